//! Damaged segments and indexes: whoever meets one waits until a helper thread has read the segment
//! whole, and then goes around the damage.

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
    /// Lets a request wait if its error may be another one when the segment has been read whole;
    /// gives it back if the error stands.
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

    /// Has a segment read whole if the error says that something is wrong with it. False if that
    /// would be in vain.
    pub(super) fn look_into(&mut self, id: LogId, error: &StorageError) -> bool {
        let Some(slot) = self.slots.get_mut(id) else { return false };
        match slot.log.look_into(now(), error) {
            Ok(Look::Begin(job)) => {
                tracing::info!(%error, "reading the whole segment");
                self.push_job(Job::Look(id, job));
                // it may have been closed for this
                self.flush(id);
                true
            }
            Ok(Look::UnderWay) => true,
            Ok(Look::InVain) => false,
            Err(error) => {
                tracing::error!(%error, "cannot close a damaged segment");
                self.check_health();
                false
            }
        }
    }

    /// A segment was read whole: who waited for that tries again.
    pub(super) fn looked(&mut self, id: LogId, found: LookFound) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        if let Err(error) = slot.log.looked(now(), found) {
            // Whoever waits tries again below, and is told of this error.
            tracing::error!(%error, "cannot read the segment whole");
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
