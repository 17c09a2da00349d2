//! The write pipeline of the controller: decide on the latest state, write, commit, apply, respond.
//!
//! One entry is in flight at a time. Decisions made meanwhile are batched into the next entry, so a
//! burst of requests costs one fsync. Each decision is based on the state that all earlier entries
//! will produce; if an entry fails to be written, all later ones fail too.
//!
//! When several nodes make decisions, each on its own view, an entry is only written if it directly
//! follows the entry it was based on. A node that loses the race decides again.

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

/// Tracks decisions until they are committed and applied.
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
    /// A newer image from the log, adopted as the tip once no local decision is pending.
    newer: Option<Arc<MetadataImage>>,
    is_shared: bool,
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
        }
    }

    /// Like [`new`](Self::new), for one of several deciding nodes. A decision without records is
    /// also checked for staleness, by proposing an empty entry that is never written.
    #[must_use]
    pub fn shared(image: Arc<MetadataImage>) -> Self {
        Self { is_shared: true, ..Self::new(image) }
    }

    /// The offset of the entry that a proposal is based on and must follow.
    #[must_use]
    pub fn base(&self) -> Offset {
        self.base
    }

    /// The image to base new decisions on, including pending records.
    #[must_use]
    pub fn tip(&self) -> &Arc<MetadataImage> {
        &self.tip
    }

    /// Submits the `records` of a decision; `waiter` is released once they are applied. A decision
    /// without records waits for the entries it was based on.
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

    fn propose(&mut self, out: &mut Vec<PipelineOutput<W>>) {
        if self.in_flight.is_none() && !self.pending_waiters.is_empty() {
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

    /// Adopts the newer image as the tip, unless a local decision is pending.
    fn maybe_adopt_newer(&mut self) {
        if self.in_flight.is_some() || !self.pending_waiters.is_empty() {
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
