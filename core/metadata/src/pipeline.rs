//! The write pipeline of the controller: decide on the latest state, write, commit, apply, respond.
//!
//! One metadata log entry is in flight at a time. The records of decisions (handled requests) made
//! meanwhile are batched into the next entry, so a burst of requests needs only one fsync. Each
//! decision is based on the state that all earlier entries will produce, so if an entry fails to be
//! written, all later ones fail too.
//!
//! When several nodes act as controller, each on its own copy of the metadata, an entry is only
//! written if it directly follows the entry it was based on. If another node's entry was written
//! first, the node handles its requests again on the newer metadata.

use std::collections::VecDeque;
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
    /// Send the waiter its response.
    Release(W),
    /// Tell the waiter that the write failed.
    Fail(W),
}

/// Tracks the records of the controller's decisions, and the requests that wait for them, until the
/// records are committed and applied.
#[derive(Debug)]
pub struct Pipeline<W> {
    tip: Arc<MetadataImage>,
    pending_records: Vec<MetadataRecord>,
    pending_waiters: Vec<W>,
    in_flight: Option<Vec<W>>,
    committed: VecDeque<(Offset, Vec<W>)>,
    applied: Offset,
    /// The offset of the entry that the next proposal must follow.
    base: Offset,
    /// A newer image from the metadata log. It replaces `tip` once none of this node's own records
    /// are pending or in flight.
    newer: Option<Arc<MetadataImage>>,
    is_shared: bool,
    is_paused: bool,
}

impl<W> Pipeline<W> {
    /// Creates a pipeline that starts at `image`, which is already applied.
    #[must_use]
    pub fn new(image: Arc<MetadataImage>) -> Self {
        let applied = image.offset();
        Self {
            applied,
            tip: image,
            pending_records: Vec::new(),
            pending_waiters: Vec::new(),
            in_flight: None,
            committed: VecDeque::new(),
            base: applied,
            newer: None,
            is_shared: false,
            is_paused: false,
        }
    }

    /// Like [`new`](Self::new), but decisions wait until `image` is [applied](Self::applied).
    /// A starting broker waits on an empty decision until its logs are open.
    #[must_use]
    pub fn starting(image: Arc<MetadataImage>) -> Self {
        let committed = [(image.offset(), Vec::new())].into();
        Self { applied: Offset(i64::MIN), committed, ..Self::new(image) }
    }

    /// Like [`starting`](Self::starting), for a cluster in which several nodes make decisions.
    /// Even a decision without records may be based on stale metadata, so it is checked by
    /// proposing an empty entry that is never written.
    #[must_use]
    pub fn shared(image: Arc<MetadataImage>) -> Self {
        Self { is_shared: true, ..Self::starting(image) }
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

    /// Whether the log has an entry that [`tip`](Self::tip) may lack, because this node's own
    /// proposal is still in flight. A decision that finds nothing to change must then be submitted
    /// nevertheless, so that it is made again if that proposal turns out to be stale.
    #[must_use]
    pub fn is_behind_log(&self) -> bool {
        self.newer.as_ref().is_some_and(|image| image.offset() > self.base)
    }

    /// Submits the `records` of a decision; `waiter` gets its response once they are applied. If
    /// there are no records, `waiter` still waits for the pending entries that the decision was
    /// based on.
    ///
    /// # Panics
    /// If the records violate an invariant of the metadata. They are then not written.
    pub fn decided(
        &mut self,
        mut records: Vec<MetadataRecord>,
        waiter: W,
        out: &mut Vec<PipelineOutput<W>>,
    ) -> Result<(), (ApplyError, W)> {
        if records.is_empty() && !self.is_shared {
            self.wait(waiter, out);
            return Ok(());
        }
        match self.tip.apply(&records) {
            Ok((image, delta)) => {
                assert_preserved(&self.tip, &image, &delta);
                self.tip = Arc::new(image);
            }
            Err(error) => return Err((error, waiter)),
        }
        self.pending_records.append(&mut records);
        self.pending_waiters.push(waiter);
        self.propose(out);
        Ok(())
    }

    fn wait(&mut self, waiter: W, out: &mut Vec<PipelineOutput<W>>) {
        if !self.pending_waiters.is_empty() {
            self.pending_waiters.push(waiter);
        } else if let Some(in_flight) = &mut self.in_flight {
            in_flight.push(waiter);
        } else if let Some((_, last)) = self.committed.back_mut() {
            last.push(waiter);
        } else {
            out.push(PipelineOutput::Release(waiter));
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
        self.committed.push_back((offset, waiters));
        self.base = self.base.max(offset);
        self.maybe_adopt_newer();
        self.release(out);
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

    /// Everything up to `offset` has been applied on this broker.
    pub fn applied(&mut self, offset: Offset, out: &mut Vec<PipelineOutput<W>>) {
        self.applied = self.applied.max(offset);
        self.release(out);
    }

    fn release(&mut self, out: &mut Vec<PipelineOutput<W>>) {
        while let Some((offset, _)) = self.committed.front() {
            if *offset > self.applied {
                break;
            }
            let waiters = self.committed.pop_front().map(|(_, waiters)| waiters);
            out.extend(waiters.into_iter().flatten().map(PipelineOutput::Release));
        }
    }
}

#[cfg(test)]
#[path = "pipeline_tests.rs"]
mod tests;
