//! Logs lent to helper threads while the disk is slow.
//!
//! A write to the page cache takes microseconds, and is done on the core. When more is written than
//! the disk can take, the system lets whoever writes, creates or renames a file wait, for up to a
//! second. Then a log is handed to a helper as a whole, with what is to be written to it: the
//! helper waits, the core serves the other logs, and what comes for this one is done in order when
//! it is given back.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;

use ottla_log::storage::StorageError;
use ottla_runtime::now;
use ottla_wire::base::{HashSet, Offset, Tick, TopicPartition, without_blocking};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::append::Written;
use super::events::LogOwner;
use super::follow::Followed;
use super::messages::{HighWatermark, Job, LogId, LogSize};
use super::slot::Slot;
use super::{StorageActor, StorageDir};

/// The logs that helpers have. One whose storage actor has panicked may still be written to: it is
/// not opened again before that has ended.
#[derive(Default)]
pub(super) struct Loans {
    names: Mutex<HashSet<TopicPartition>>,
    returned: Notify,
}

impl Loans {
    /// Waits until no helper has the log.
    pub(super) async fn await_return(&self, partition: &TopicPartition) {
        loop {
            let mut returned = pin!(self.returned.notified());
            returned.as_mut().enable();
            if !self.names.lock().contains(partition) {
                return;
            }
            returned.await;
        }
    }
}

/// What is kept of a log that is lent.
pub(super) struct Lent {
    pub(super) partition: Arc<dyn LogOwner>,
    /// What has come for it since, in order.
    later: VecDeque<Later>,
    bytes: u64,
    end: Offset,
    high_watermark: Arc<HighWatermark>,
}

type Later = Box<dyn FnOnce(&mut StorageActor)>;

impl Lent {
    pub(super) fn of(slot: &Slot) -> Self {
        Self {
            partition: Arc::clone(&slot.partition),
            later: VecDeque::new(),
            bytes: slot.log.log().size_in_bytes(),
            end: slot.log.log().log_end_offset(),
            high_watermark: Arc::clone(&slot.high_watermark),
        }
    }

    /// What waits for the log finds that it is gone.
    pub(super) fn refuse(self, storage: &mut StorageActor) {
        for waiting in self.later {
            waiting(storage);
        }
    }

    pub(super) fn size(&self, partition: &TopicPartition) -> LogSize {
        let lag = self.high_watermark.get().map_or(0, |high| (self.end.0 - high.0).max(0));
        LogSize { partition: partition.clone(), bytes: self.bytes, lag }
    }
}

/// What a helper does with a log.
#[derive(Clone, Copy, Debug)]
pub(super) enum Errand {
    /// Write all that waits for it.
    Write,
    /// Remove what is too old or too much.
    Retain,
    /// Do what its leader's log asks for.
    Follow,
    /// Let its copy in another directory take its place.
    Leave,
}

/// What has come of it.
pub(super) enum Done {
    Written(Written),
    Retained(Result<(), StorageError>),
    Followed(Option<Followed>),
    Left(Result<(), StorageError>),
}

/// A log on its way to a helper and back.
pub(super) struct Loan {
    id: LogId,
    slot: Box<Slot>,
    errand: Errand,
    /// Given up behind the log.
    claim: Claim,
}

struct Claim {
    dir: Arc<StorageDir>,
    partition: TopicPartition,
}

impl Claim {
    fn new(dir: &Arc<StorageDir>, partition: &TopicPartition) -> Self {
        dir.loans().names.lock().insert(partition.clone());
        Self { dir: Arc::clone(dir), partition: partition.clone() }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let loans = self.dir.loans();
        loans.names.lock().remove(&self.partition);
        loans.returned.notify_waiters();
    }
}

impl Loan {
    /// Runs on the helper.
    pub(super) fn run(mut self) -> (Self, Done) {
        let begun = now();
        let work = self.claim.dir.pace().begin(begun);
        let done = without_blocking(|| match self.errand {
            Errand::Write => Done::Written(self.slot.write_all(&mut Vec::new())),
            Errand::Retain => Done::Retained(self.slot.retain(begun)),
            Errand::Follow => Done::Followed(self.slot.follow(self.claim.dir.log_dir())),
            Errand::Leave => Done::Left(self.slot.leave(&self.claim.dir)),
        });
        self.claim.dir.pace().end(work);
        (self, done)
    }
}

impl StorageActor {
    /// Whether logs are lent for work with files.
    pub(super) fn lends(&self, now: Tick) -> bool {
        self.close_later.is_none() && self.dir.pace().is_slow(now)
    }

    /// Does something with a log: at once, or when it is given back.
    pub(super) fn soon(&mut self, id: LogId, act: impl FnOnce(&mut Self) + 'static) {
        match self.slots.lent(id) {
            Some(lent) => lent.later.push_back(Box::new(act)),
            None => act(self),
        }
    }

    /// Has a helper do something that may have to wait for the disk.
    pub(super) fn lend(&mut self, id: LogId, errand: Errand) {
        let Some(slot) = self.slots.lend(id) else { return };
        let claim = Claim::new(&self.dir, slot.log.log().partition());
        self.push_job(Job::Lend(Loan { id, slot, errand, claim }));
    }

    /// A helper has done its work with a log.
    pub(super) fn given_back(&mut self, loan: Loan, done: Done) {
        let Loan { id, slot, claim, .. } = loan;
        let lent = match self.slots.put_back(id, slot) {
            Ok(lent) => lent,
            Err(mut slot) => {
                // the directory has failed meanwhile
                slot.refuse_inbox();
                return;
            }
        };
        drop(claim);
        match done {
            Done::Written(written) => self.written(id, written),
            Done::Retained(retained) => self.retained(id, retained),
            Done::Followed(followed) => self.followed(id, followed),
            Done::Left(left) => self.left(id, left),
        }
        self.catch_up(id, lent.later);
        if !self.slots.any_lent()
            && let Some(close) = self.close_later.take()
        {
            self.close_all(close);
        }
    }

    /// Does what has come for a log while it was lent.
    fn catch_up(&mut self, id: LogId, mut later: VecDeque<Later>) {
        while let Some(next) = later.pop_front() {
            next(self);
            if let Some(lent) = self.slots.lent(id) {
                // lent again: the rest waits for that
                later.append(&mut lent.later);
                lent.later = later;
                return;
            }
        }
    }
}

#[cfg(test)]
#[path = "lending_tests.rs"]
mod tests;
