//! Corrupt segments and indexes: a request that hits one waits until a worker thread has scanned
//! the whole segment, and then skips the corrupt range.

use ottla_log::storage::{Look, LookFound, StorageError};
use ottla_runtime::now;

use super::StorageActor;
use super::messages::{FindOffset, Job, LogId, Puzzled, ReadLog};

impl From<ReadLog> for Puzzled {
    fn from(read: ReadLog) -> Self {
        Self::Read(Box::new(read))
    }
}

impl From<FindOffset> for Puzzled {
    fn from(find: FindOffset) -> Self {
        Self::Find(find)
    }
}

impl StorageActor {
    /// Parks a request if a scan of the segment may change its error; otherwise returns the
    /// request.
    pub(super) fn puzzle<T: Into<Puzzled>>(
        &mut self,
        id: LogId,
        error: &StorageError,
        request: T,
    ) -> Option<T> {
        if !self.look_into(id, error) {
            return Some(request);
        }
        if let Some(slot) = self.slots.get_mut(id) {
            slot.puzzled.push(request.into());
        }
        None
    }

    /// Starts a scan of the segment if the error suggests corruption. Returns false if a scan would
    /// not help.
    pub(super) fn look_into(&mut self, id: LogId, error: &StorageError) -> bool {
        let Some(slot) = self.slots.get_mut(id) else { return false };
        match slot.log.look_into(now(), error) {
            Ok(Look::Begin(job)) => {
                tracing::info!(%error, "scanning the segment for corruption");
                self.push_job(Job::Look(id, job));
                // The segment may have been closed for the scan, and then needs an fsync.
                self.flush(id);
                true
            }
            Ok(Look::UnderWay) => true,
            Ok(Look::InVain) => false,
            Err(error) => {
                tracing::error!(%error, "cannot close a corrupt segment");
                self.check_health();
                false
            }
        }
    }

    /// Handles a completed segment scan and retries the requests that waited for it.
    pub(super) fn looked(&mut self, id: LogId, found: LookFound) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        if let Err(error) = slot.log.looked(now(), found) {
            // The waiting requests retry below and get this error.
            tracing::error!(%error, "cannot scan the segment for corruption");
        }
        let Some(slot) = self.slots.get_mut(id) else { return };
        for puzzled in std::mem::take(&mut slot.puzzled) {
            match puzzled {
                Puzzled::Read(read) => self.read_when_warm(*read),
                Puzzled::Find(find) => self.find(find),
            }
        }
    }
}
