//! Flushes of a log, and the replies that wait for them.
//!
//! A few appended bytes go to the directory's journal, and anything else takes an fsync of the
//! log's own files. Each way has at most one job per log in flight, so the fsyncs of a checkpoint
//! delay no small commit.

use std::sync::Arc;

use actix::{Context, Handler};
use ottla_log::storage::{Flushed, StorageError};
use ottla_runtime::{ReplyPort, now, tell};
use ottla_wire::base::LeaderEpoch;
use tokio::time::{Instant, sleep_until};

use super::StorageActor;
use super::group_commit::Start;
use super::journal::{FlushToJournal, MaintainJournal};
use super::messages::{FlushDue, Job, Journaled, LogId, SyncLog};
use super::ops::LogOp;

impl Handler<FlushDue> for StorageActor {
    type Result = ();

    fn handle(&mut self, FlushDue(id): FlushDue, _: &mut Context<Self>) {
        self.submit(id, LogOp::Flush);
    }
}

impl Handler<Journaled> for StorageActor {
    type Result = ();

    fn handle(&mut self, Journaled(id, done): Journaled, _: &mut Context<Self>) {
        self.submit(id, LogOp::Journaled(done));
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

    /// Flushes what a new leader has inherited, and tells its partition how far the log is durable.
    pub(super) fn flush_inherited(&mut self, id: LogId, epoch: LeaderEpoch) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        (slot.leader_epoch, slot.reported_flushed) = (Some(epoch), None);
        slot.report_flushed();
        if slot.awaits_commit() {
            self.flush(id);
        }
    }

    /// Starts the flushes that a log needs now, or has them follow those in flight.
    pub(super) fn flush(&mut self, id: LogId) {
        self.flush_to_journal(id);
        self.fsync(id);
    }

    /// Hands the unflushed records to the journal, if something waits for them and they qualify.
    fn flush_to_journal(&mut self, id: LogId) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        if slot.journaling || !slot.log.log().can_use_journal() {
            return;
        }
        let (now, journal) = (now(), self.dir.journal.load());
        let is_due = slot.awaits_sync() || slot.log.log().are_records_due(now);
        let (true, Some(journal), Some(me)) = (is_due, &*journal, self.me.clone()) else { return };
        if !self.dir.log_dir().has_journal_room() {
            if !slot.flushing && self.dir.log_dir().count_journal_miss() {
                tell(journal, MaintainJournal);
            }
        } else if let Some(job) = slot.log.take_journal_job(now) {
            slot.journaling = true;
            let reply = ReplyPort::new(move |done| tell(&me, Journaled(id, done)));
            tell(journal, FlushToJournal { topic_id: slot.topic_id, job, reply });
        }
    }

    pub(super) fn journaled(&mut self, id: LogId, done: Option<Flushed>) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        slot.journaling = false;
        let Some(done) = done else {
            // `flush.ms` has nobody who waits, and would take the records for flushed.
            slot.sync_waiters.push((slot.log.log().log_end_offset(), ReplyPort::new(drop)));
            return self.fsync(id);
        };
        slot.log.flushed(done);
        self.release_synced(id);
    }

    /// Starts an fsync of a log or, if one is in flight, schedules another after it. Records for
    /// which the journal is at work need none.
    fn fsync(&mut self, id: LogId) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        if slot.flushing {
            slot.flush_again = true;
            return;
        }
        // This is the runtime's time, not the broker's clock, which a test may have stopped.
        let start = match slot.journaling {
            true => Start::Now,
            false => slot.group_commit.on_due(Instant::now(), slot.waiting.len()),
        };
        match (start, &self.me) {
            (Start::By(deadline), Some(me)) => {
                let me = Arc::clone(me);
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
        let (now, log) = (now(), slot.log.log());
        let covers_all = match slot.journaling {
            true => log.has_unfinished_checkpoint(),
            false => slot.awaits_sync() || log.flush_due(now),
        };
        // A checkpoint takes several fsyncs, so its time says little about the disk.
        let is_watched =
            slot.awaits_commit() && !slot.journaling && !log.has_unfinished_checkpoint();
        let job = match covers_all {
            true => slot.log.take_records_flush_job(now),
            false => slot.log.take_closed_flush_job(now),
        };
        self.handles.used(id, &mut self.slots);
        match job {
            Ok(Some(job)) => {
                if let Some(slot) = self.slots.get_mut(id) {
                    slot.flushing = true;
                }
                self.push_job(Job::Flush(id, job, is_watched));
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
                slot.dirty.synced(slot.log.log().dirty_bytes());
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
        // Those who wait may rely on the partition's high watermark.
        slot.report_flushed();
        slot.release_sync_waiters();
        let is_waiting = slot.awaits_sync() && !slot.journaling;
        if is_waiting || slot.flush_again && !slot.flushing {
            self.flush(id);
        }
    }
}

#[cfg(test)]
#[path = "flush_tests.rs"]
mod tests;
