//! Corrupt segments and indexes: a request that hits one waits until a worker thread has scanned
//! the whole segment, and then skips the corrupt range.

use ottla_log::storage::{ScanDecision, ScanResult, StorageError};
use ottla_runtime::now;

use super::StorageActor;
use super::messages::{AwaitingScan, FindOffset, Job, LogId, ReadLog};

impl From<ReadLog> for AwaitingScan {
    fn from(read: ReadLog) -> Self {
        Self::Read(Box::new(read))
    }
}

impl From<FindOffset> for AwaitingScan {
    fn from(find: FindOffset) -> Self {
        Self::Find(find)
    }
}

impl StorageActor {
    /// If `error` suggests corruption, holds the request until the segment has been scanned and
    /// returns `None`. Otherwise hands the request back.
    pub(super) fn defer_for_scan<T: Into<AwaitingScan>>(
        &mut self,
        id: LogId,
        error: &StorageError,
        request: T,
    ) -> Option<T> {
        if !self.start_scan(id, error) {
            return Some(request);
        }
        if let Some(slot) = self.slots.get_mut(id) {
            slot.awaiting_scan.push(request.into());
        }
        None
    }

    /// Starts a scan of the segment if the error suggests corruption. Returns false if a scan would
    /// not help.
    pub(super) fn start_scan(&mut self, id: LogId, error: &StorageError) -> bool {
        let Some(slot) = self.slots.get_mut(id) else { return false };
        match slot.log.request_scan(now(), error) {
            Ok(ScanDecision::Start(job)) => {
                tracing::info!(%error, "scanning the segment for corruption");
                self.push_job(Job::Scan(id, job));
                // The segment may have been closed for the scan, and then needs an fsync.
                self.flush(id);
                true
            }
            Ok(ScanDecision::InFlight) => true,
            Ok(ScanDecision::Skip) => false,
            Err(error) => {
                tracing::error!(%error, "cannot close a corrupt segment");
                self.check_health();
                false
            }
        }
    }

    /// Handles a completed segment scan and retries the requests that waited for it.
    pub(super) fn scan_done(&mut self, id: LogId, found: ScanResult) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        if let Err(error) = slot.log.complete_scan(now(), found) {
            // The waiting requests retry below and get this error.
            tracing::error!(%error, "cannot scan the segment for corruption");
        }
        let Some(slot) = self.slots.get_mut(id) else { return };
        for request in std::mem::take(&mut slot.awaiting_scan) {
            match request {
                AwaitingScan::Read(read) => self.read_when_warm(*read),
                AwaitingScan::Find(find) => self.find(find),
            }
        }
    }
}
