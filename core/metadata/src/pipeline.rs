//! The write pipeline of the controller: decide on the latest state, write, commit.
//!
//! One metadata log entry is in flight at a time. The records of decisions (handled requests) made
//! meanwhile are batched into the next entry, so a burst of requests needs only one fsync. Each
//! decision is based on the state that all earlier entries will produce, so if an entry fails to be
//! written, all later ones fail too.
//!
//! In a cluster, an entry is only written if it directly follows the entry that it was based on,
//! because another node may have become the active controller. If another node's entry was written
//! first, the requests are handled again on the newer metadata.

use std::sync::Arc;

use ottla_wire::base::Offset;

use super::apply::ApplyError;
use super::image::MetadataImage;
use super::invariants::assert_preserved;
use super::record::MetadataRecord;

/// An action for the pipeline's owner to perform. `W` is a waiter for a response.
#[derive(Debug, PartialEq)]
pub enum PipelineOutput<W> {
    /// Write these records as one entry.
    Propose(Vec<MetadataRecord>),
    /// The waiter's decision holds in the image at this offset, which is committed.
    Committed(W, Offset),
    /// Tell the waiter that the write failed.
    Fail(W),
}

/// Tracks the records of the controller's decisions, and the requests that wait for them, until the
/// records are committed.
#[derive(Debug)]
pub struct Pipeline<W> {
    tip: Arc<MetadataImage>,
    pending_records: Vec<MetadataRecord>,
    pending_waiters: Vec<W>,
    in_flight: Option<Vec<W>>,
    /// The offset of the entry that the next proposal must follow.
    base: Offset,
    /// A newer image from the metadata log. It replaces `tip` once none of this node's own records
    /// are pending or in flight.
    newer: Option<Arc<MetadataImage>>,
    is_shared: bool,
    is_paused: bool,
}

impl<W> Pipeline<W> {
    /// Creates a pipeline that starts at `image`.
    #[must_use]
    pub fn new(image: Arc<MetadataImage>) -> Self {
        Self {
            base: image.offset(),
            tip: image,
            pending_records: Vec::new(),
            pending_waiters: Vec::new(),
            in_flight: None,
            newer: None,
            is_shared: false,
            is_paused: false,
        }
    }

    /// Like [`new`](Self::new), for a cluster, in which another node may make decisions too.
    /// Even a decision without records may be based on stale metadata, so it is checked by
    /// proposing an empty entry that is never written.
    #[must_use]
    pub fn shared(image: Arc<MetadataImage>) -> Self {
        Self { is_shared: true, ..Self::new(image) }
    }

    /// The offset of the metadata log entry that this node's next proposed entry is based on and
    /// must directly follow.
    #[must_use]
    pub fn base(&self) -> Offset {
        self.base
    }

    /// The image to base new decisions on, including pending records.
    #[must_use]
    pub fn tip(&self) -> &Arc<MetadataImage> {
        &self.tip
    }

    /// Whether no decision is pending or in flight.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.in_flight.is_none() && self.pending_waiters.is_empty()
    }

    /// The number of records that wait for the next entry.
    #[must_use]
    pub fn pending_records(&self) -> usize {
        self.pending_records.len()
    }

    /// Adds the `records` of a decision to the next entry. [`await_staged`](Self::await_staged)
    /// must follow.
    ///
    /// # Panics
    /// If the records violate an invariant of the metadata. They are then not written.
    pub fn stage(&mut self, mut records: Vec<MetadataRecord>) -> Result<(), ApplyError> {
        if !records.is_empty() {
            let (image, delta) = self.tip.apply(&records)?;
            assert_preserved(&self.tip, &image, &delta);
            self.tip = Arc::new(image);
            self.pending_records.append(&mut records);
        }
        Ok(())
    }

    /// Has `waiter` wait until all staged records are committed. A decision without records waits
    /// too, for those that it was based on.
    pub fn await_staged(&mut self, waiter: W, out: &mut Vec<PipelineOutput<W>>) {
        if self.is_shared || !self.pending_records.is_empty() {
            self.pending_waiters.push(waiter);
            self.propose(out);
        } else if let Some(in_flight) = &mut self.in_flight {
            in_flight.push(waiter);
        } else {
            out.push(PipelineOutput::Committed(waiter, self.base));
        }
    }

    /// Collects all decisions until [`resume`](Self::resume) in one entry.
    pub fn pause(&mut self) {
        self.is_paused = true;
    }

    /// Proposes the decisions since [`pause`](Self::pause).
    pub fn resume(&mut self, out: &mut Vec<PipelineOutput<W>>) {
        self.is_paused = false;
        self.propose(out);
    }

    fn propose(&mut self, out: &mut Vec<PipelineOutput<W>>) {
        if !self.is_paused && self.in_flight.is_none() && !self.pending_waiters.is_empty() {
            self.in_flight = Some(std::mem::take(&mut self.pending_waiters));
            out.push(PipelineOutput::Propose(std::mem::take(&mut self.pending_records)));
        }
    }

    /// The entry in flight is committed at `offset`.
    pub fn committed(&mut self, offset: Offset, out: &mut Vec<PipelineOutput<W>>) {
        let waiters = self.in_flight.take().unwrap_or_default();
        out.extend(waiters.into_iter().map(|waiter| PipelineOutput::Committed(waiter, offset)));
        if offset > self.base {
            self.base = offset;
            // Broker epochs are derived from the offset, and must never repeat.
            self.tip = Arc::new(MetadataImage::clone(&self.tip).at(offset, self.tip.epoch()));
        }
        self.maybe_adopt_newer();
        self.propose(out);
    }

    /// Reports a committed entry, written by any node; `image` is the state after it.
    pub fn arrived(&mut self, image: &Arc<MetadataImage>) {
        self.newer = Some(Arc::clone(image));
        self.maybe_adopt_newer();
    }

    /// Replaces `tip`, the image that new decisions are based on, with the newer image from the
    /// log, unless this node's own records are pending or in flight.
    fn maybe_adopt_newer(&mut self) {
        if !self.is_idle() {
            return;
        }
        if let Some(image) = self.newer.take().filter(|image| image.offset() > self.base) {
            self.base = image.offset();
            self.tip = image;
        }
    }

    /// The entry in flight was not written; `image` is the state without it.
    pub fn failed(&mut self, image: Arc<MetadataImage>, out: &mut Vec<PipelineOutput<W>>) {
        self.base = image.offset();
        self.tip = image;
        self.newer = None;
        self.pending_records.clear();
        let in_flight = self.in_flight.take().unwrap_or_default();
        let pending = std::mem::take(&mut self.pending_waiters);
        out.extend(in_flight.into_iter().chain(pending).map(PipelineOutput::Fail));
    }
}

#[cfg(test)]
#[path = "pipeline_tests.rs"]
mod tests;
