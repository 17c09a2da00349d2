//! Corrupt segments and indexes: a request that hits one waits until a worker thread has scanned
//! the whole segment, and then skips the corrupt range.

use ottla_log::storage::{ScanDecision, ScanResult, StorageError};
use ottla_runtime::now;

use super::StorageActor;
use super::messages::{FindOffset, Job, LogId, ReadLog};
use super::ops::{LogOp, Wait};
use super::repair::RepairStep;

impl From<ReadLog> for LogOp {
    fn from(read: ReadLog) -> Self {
        Self::Read(read)
    }
}

impl From<FindOffset> for LogOp {
    fn from(find: FindOffset) -> Self {
        Self::FindOffset(find)
    }
}

impl StorageActor {
    /// If `error` suggests corruption, holds the request until the segment has been scanned and
    /// returns `None`. Otherwise hands the request back.
    pub(super) fn defer_for_scan<T: Into<LogOp>>(
        &mut self,
        id: LogId,
        error: &StorageError,
        request: T,
    ) -> Option<T> {
        if !self.start_scan(id, error) {
            return Some(request);
        }
        self.slots.enqueue(id, request.into(), Wait::Scan);
        None
    }

    /// Has the corruption that `error` reports looked into, for a request that does not wait.
    pub(super) fn queue_scan(&mut self, id: LogId, error: StorageError) {
        let is_first = self.slots.queue(id).is_some_and(|queue| !queue.has_scan_request());
        if is_first && matches!(error, StorageError::Corrupt { .. }) {
            let scan = LogOp::Repair(Box::new(RepairStep::Scan(error)));
            self.slots.enqueue(id, scan, Wait::Turn);
        }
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
            // The waiting requests retry and get this error.
            tracing::error!(%error, "cannot scan the segment for corruption");
        }
        self.publish_damage(id);
        if let Some(queue) = self.slots.queue(id) {
            queue.scan_done();
        }
        self.check_health();
    }
}
