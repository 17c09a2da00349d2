//! The restore point before a clean stop.
//!
//! No broker knows whether the others will stop too, and the last ones have no quorum. So each
//! takes a point while it still leads its partitions.

use std::time::Duration;

use ottla_metadata::reports::BackupProgress;
use ottla_remote::CHALLENGE_TIMEOUT;
use tokio::time::{sleep, timeout};

use super::{BackupHandle, BackupHost, Shared};

/// How long a stop waits for the last restore point.
const LAST_POINT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long it waits to release the bucket, which only speeds up the next start.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
const QUORUM_POLL: Duration = Duration::from_millis(100);

impl BackupHost {
    fn is_only_broker(&self) -> bool {
        let image = self.image.load();
        image.brokers().filter(|it| it.has_broker_role()).map(|it| it.id).eq([self.broker_id])
    }

    async fn await_loss_of_quorum(&self) {
        while self.controller.cluster().is_none_or(|it| it.leader().is_some()) {
            sleep(QUORUM_POLL).await;
        }
    }
}

impl BackupHandle {
    /// Whether there is a backup, and no other broker would save this one's newest records.
    pub(crate) fn is_only_uploader(&self) -> bool {
        self.0.as_deref().is_some_and(|it| it.host.is_backup_enabled() && it.host.is_only_broker())
    }

    /// Takes a restore point before a stop, if that is possible within a few seconds.
    pub(crate) async fn take_last_point(&self) {
        let Some(shared) = self.0.as_deref().filter(|_| self.fence().is_none()) else { return };
        let host = &shared.host;
        let is_alone = host.is_only_broker();
        if host.is_backup_enabled() {
            let mut limit = LAST_POINT_TIMEOUT;
            if !host.bucket.is_ownership_confirmed() {
                limit += CHALLENGE_TIMEOUT;
            }
            let mut reason = "the other nodes do not respond".to_owned();
            let is_taken = tokio::select! {
                biased;
                () = host.await_loss_of_quorum(), if !is_alone => false,
                is_taken = self.await_last_point(shared, &mut reason) => is_taken,
                () = sleep(limit) => false,
            };
            if !is_taken {
                // This is normal for the nodes of a cluster that stop after the first.
                match is_alone {
                    true => tracing::warn!(%reason, "stopping without a last restore point"),
                    false => tracing::info!(%reason, "stopping without a last restore point"),
                }
                return;
            }
        }
        if is_alone && !host.is_trial() {
            drop(timeout(RELEASE_TIMEOUT, host.bucket.release()).await);
        }
    }

    /// Returns whether the point was taken. `obstacle` gets what it is waiting for.
    async fn await_last_point(&self, shared: &Shared, obstacle: &mut String) -> bool {
        let mut last_ticket = None;
        loop {
            match self.now(last_ticket).await {
                Ok(BackupProgress::Done(_)) => return true,
                Ok(BackupProgress::Pending { ticket, reason }) => {
                    last_ticket = ticket;
                    *obstacle = reason;
                }
                Err(error) => {
                    *obstacle = error.to_string();
                    return false;
                }
            }
            // A backup that fails must not hold up each step of a rolling restart.
            if !shared.host.is_only_broker() && shared.status.borrow().is_failing() {
                return false;
            }
        }
    }
}
