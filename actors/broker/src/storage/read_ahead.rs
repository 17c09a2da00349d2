//! Read-ahead for direct reads, which get none from the kernel.
//!
//! While a response is on its way, a worker loads the records for the reader's next fetch. That
//! starts only once the reader has come back promptly for the following offset, so a single or slow
//! read costs no further I/O.

use ottla_log::storage::{ColdRange, NextRead};
use ottla_runtime::monotonic_ms;
use ottla_wire::base::{HashMap, Offset};

use super::StorageActor;
use super::messages::{Job, LogId, ReadLog};
use super::ops::LogOp;

/// The limit on the readers that one storage actor tracks. The buffer pool bounds their memory.
const MAX_READERS: usize = 1_024;
/// How long a reader has to come back.
const EXPIRY_MS: u64 = 1_000;

/// The expected reads, by log and fetch offset.
#[derive(Default)]
pub(super) struct ReadAhead(HashMap<(LogId, Offset), Expected>);

enum Expected {
    /// A worker is loading the records. Holds the read, if it has arrived.
    Loading(Option<Box<ReadLog>>),
    /// The read has not arrived.
    Idle { since_ms: u64, loaded: Option<Box<NextRead>> },
}

impl ReadAhead {
    /// Matches a read with what was loaded for it. Returns `None` if the read has to wait for the
    /// worker, after which it is submitted again.
    pub(super) fn claim(&mut self, mut read: ReadLog) -> Option<(ReadLog, Option<ColdRange>)> {
        let key = (read.log, read.start);
        match self.0.get_mut(&key) {
            None | Some(Expected::Loading(Some(_))) => Some((read, None)),
            Some(Expected::Loading(waiting)) => {
                *waiting = Some(Box::new(read));
                None
            }
            Some(Expected::Idle { loaded, .. }) => {
                let loaded = loaded.take();
                self.0.remove(&key);
                read.is_sequential = true;
                if let Some(next) = &loaded {
                    read.max_bytes = read.max_bytes.min(next.max_bytes);
                }
                Some((read, loaded.map(|next| next.range)))
            }
        }
    }

    /// Frees the buffers and files of readers that have not come back.
    pub(super) fn expire(&mut self, now_ms: u64) {
        self.0.retain(|_, expected| match expected {
            Expected::Loading(_) => true,
            Expected::Idle { since_ms, .. } => now_ms < *since_ms + EXPIRY_MS,
        });
    }
}

impl StorageActor {
    /// Prepares for the read that would follow one that has just been served.
    pub(super) fn expect_read(&mut self, log: LogId, next: NextRead, is_sequential: bool) {
        let key = (log, next.start);
        let reads = &mut self.read_ahead.0;
        if reads.len() >= MAX_READERS || reads.contains_key(&key) {
            return;
        }
        if is_sequential {
            reads.insert(key, Expected::Loading(None));
            self.push_job(Job::ReadAhead(log, Box::new(next)));
        } else {
            reads.insert(key, Expected::Idle { since_ms: monotonic_ms(), loaded: None });
        }
    }

    pub(super) fn read_ahead_done(&mut self, log: LogId, next: Box<NextRead>) {
        let Some(expected) = self.read_ahead.0.get_mut(&(log, next.start)) else { return };
        let loaded = next.is_loaded().then_some(next);
        let idle = Expected::Idle { since_ms: monotonic_ms(), loaded };
        if let Expected::Loading(Some(read)) = std::mem::replace(expected, idle) {
            self.submit(log, LogOp::Read(*read));
        }
    }
}
