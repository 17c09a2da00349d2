//! Fsyncs of a log, and the replies that wait for them.

use actix::{Context, Handler};
use ottla_log::storage::{Flushed, StorageError};
use ottla_runtime::{ReplyPort, now, tell};
use tokio::time::{Instant, sleep_until};

use super::StorageActor;
use super::group_commit::Start;
use super::messages::{FlushDue, Job, LogId, SyncLog};
use super::ops::LogOp;

impl Handler<FlushDue> for StorageActor {
    type Result = ();

    fn handle(&mut self, FlushDue(id): FlushDue, _: &mut Context<Self>) {
        self.submit(id, LogOp::Flush);
    }
}

impl Handler<SyncLog> for StorageActor {
    type Result = ();

    fn handle(&mut self, SyncLog { log, reply }: SyncLog, _: &mut Context<Self>) {
        self.submit(log, LogOp::Sync(reply));
    }
}

impl StorageActor {
    /// Replies when all that the log has now is fsynced.
    pub(super) fn sync(&mut self, id: LogId, reply: ReplyPort<Option<()>>) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        slot.sync_waiters.push((slot.log.log().log_end_offset(), reply));
        self.flush(id);
    }

    /// Starts an fsync of a log or, if one is in flight, schedules another after it.
    pub(super) fn flush(&mut self, id: LogId) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        if slot.flushing {
            slot.flush_again = true;
            return;
        }
        // This is the runtime's time, not the broker's clock, which a test may have stopped.
        match (slot.group_commit.on_due(Instant::now(), slot.waiting.len()), self.me.clone()) {
            (Start::By(deadline), Some(me)) => {
                ottla_runtime::spawn(async move {
                    sleep_until(deadline).await;
                    tell(&me, FlushDue(id));
                });
                return;
            }
            (Start::Later, Some(_)) => return,
            (Start::Now, _) | (_, None) => {}
        }
        slot.flush_again = false;
        let job = if !slot.awaits_sync() && !slot.log.log().flush_due(now()) {
            slot.log.take_closed_flush_job(now())
        } else {
            slot.log.take_records_flush_job(now())
        };
        self.handles.used(id, &mut self.slots);
        match job {
            Ok(Some(job)) => {
                if let Some(slot) = self.slots.get_mut(id) {
                    slot.flushing = true;
                }
                self.push_job(Job::Flush(id, job));
            }
            Ok(None) => self.release_synced(id),
            Err(_) => {
                // The fsync could not be started, perhaps because of a transient resource shortage.
                // Retry on the next housekeeping tick.
                if !self.sweep.flush_retries.contains(&id) {
                    self.sweep.flush_retries.push(id);
                }
                self.check_health();
            }
        }
    }

    pub(super) fn flushed(&mut self, id: LogId, result: Result<Flushed, StorageError>) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        slot.flushing = false;
        slot.group_commit.on_synced(Instant::now(), slot.waiting.len());
        match result {
            Ok(done) => {
                let upto = done.upto;
                slot.log.flushed(done);
                // An fsync from before a truncation or a replacement does not count.
                slot.flush_again |= !slot.is_synced(upto);
                self.sweep.touched(id, slot);
                self.release_synced(id);
                self.checkpoint_synced(id);
            }
            Err(error) => {
                tracing::error!(partition = %slot.log.log().partition(), %error, "fsync failed");
                self.check_health();
            }
        }
    }

    /// Replies to the appends whose fsync is done; the rest wait for the next one.
    fn release_synced(&mut self, id: LogId) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        while let Some(response) = slot.pop_synced() {
            response.send(&*slot.partition);
        }
        slot.release_sync_waiters();
        if slot.awaits_sync() && !slot.flushing || slot.flush_again {
            self.flush(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;

    use super::*;
    use crate::partition::messages::SyncReplica;
    use crate::partition::testing::{Rig, batch, spec, until};
    use crate::storage::slow_disk::SlowDisk;

    #[test]
    fn a_requested_fsync_delays_no_append() {
        let dir = tempfile::tempdir().unwrap();
        actix_rt::System::new().block_on(async {
            let (disk, spec) = (SlowDisk::default(), spec("heavy", 0));
            let rig = Rig::on(Arc::new(disk.clone()), dir.path());
            rig.open(spec.clone()).await;
            rig.append(&spec.partition, -1, batch(1)).await.unwrap();
            disk.syncs.set(true);
            let (reply, mut synced) = ReplyPort::oneshot();
            rig.partitions.send(&spec.partition, SyncReplica(reply));
            until(async || *disk.syncs.waiting.lock() > 0).await;
            rig.append(&spec.partition, -1, batch(1)).await.unwrap();
            assert!((&mut synced).now_or_never().is_none());
            disk.syncs.set(false);
            assert_eq!(synced.await, Some(()));
            assert!(rig.close().await);
        });
    }
}
