//! Takes a restore point on request.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ottla_metadata::acl::{Operation, Resource};
use ottla_metadata::reports::BackupProgress;

use super::{Engine, EngineError};

impl Engine {
    /// Takes a restore point with all that was acknowledged so far, and returns its time. It waits
    /// for as long as the bucket is unreachable, so give it a timeout if you cannot.
    ///
    /// # Errors
    /// `ottla.backup.enable` is off, the bucket rejects this engine, or the engine's principal
    /// lacks Alter on the cluster.
    pub async fn backup_now(&self) -> Result<SystemTime, EngineError> {
        let shared = &self.shared;
        shared.check(Operation::Alter, Resource::CLUSTER)?;
        let mut last_ticket = None;
        loop {
            match shared.node()?.backup.now(last_ticket).await? {
                BackupProgress::Done(point) => {
                    return Ok(UNIX_EPOCH + Duration::from_millis(point.time_ms.unsigned_abs()));
                }
                BackupProgress::Pending { ticket, .. } => last_ticket = ticket,
            }
        }
    }
}
