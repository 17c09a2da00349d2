//! Fsyncs of a log, and the replies that wait for them.

use actix::{Context, Handler};
use ottla_log::storage::{Flushed, StorageError};
use ottla_runtime::{now, tell};
use tokio::time::{Instant, sleep_until};

use super::StorageActor;
use super::group_commit::Start;
use super::messages::{FlushDue, Job, LogId};
use super::ops::LogOp;

impl Handler<FlushDue> for StorageActor {
    type Result = ();

    fn handle(&mut self, FlushDue(id): FlushDue, _: &mut Context<Self>) {
        self.submit(id, LogOp::Flush);
    }
}

impl StorageActor {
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
                actix_rt::spawn(async move {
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
        slot.release_pass();
        if slot.awaits_sync() && !slot.flushing || slot.flush_again {
            self.flush(id);
        }
    }
}
