//! Opening, releasing and closing logs.

use std::sync::Arc;

use actix::{Context, Handler};
use ottla_log::storage::{Checkpoint, PartitionLog, StorageError};
use ottla_runtime::{ReplyPort, new_id, now};
use ottla_wire::base::TopicPartition;

use super::StorageActor;
use super::events::{Attached, AttachedLog, LogLost, NotOpenYet};
use super::messages::{
    Attach, CloseAll, Closing, DirectoryFailed, Evict, FAILED, Job, JobDone, LaneName, LogId,
    Opened, Reconfigure, Release,
};
use super::ops::LogOp;
use super::slot::Slot;

impl StorageActor {
    pub(super) fn push_job(&mut self, job: Job) {
        if let Some(me) = &self.me {
            self.jobs.push(job, me, &self.dir);
        }
    }

    fn opened(&mut self, opened: Opened) {
        let Opened { attach, log } = opened;
        let name = attach.spec.partition.clone();
        let later = self.opening.remove(&name).flatten();
        if let Some(Evict { delete, reply, .. }) = self.evicted.remove(&name) {
            return match log {
                Ok(log) => self.release(log, delete.is_some(), reply),
                Err(_) => self.delete_unopened(&name, delete, reply),
            };
        }
        let topic_id = attach.spec.topic_id;
        let attach = later.unwrap_or(attach);
        if attach.spec.topic_id != topic_id {
            // The log was opened for a partition that has ended, and its topic has been replaced.
            drop(log);
            return self.attach(attach);
        }
        if log.is_err() && self.dir.has_moved_out(&name) {
            // The log has moved, and its partition already knows the new directory.
            self.dir.detach(self.core, &name);
            return attach.partition.notify(LogLost::Reattach);
        }
        match log {
            Ok(mut log) if !self.closed => {
                let bounds =
                    log.bounds(self.dir.log_dir().checkpoint(Checkpoint::HighWatermark, &name));
                let unstable = log.unstable_offsets(Some(bounds.high_watermark));
                if self.dir.log_dir().lost_power() {
                    // The directory counts as recovered only once it has every log's checkpoints.
                    self.dir.log_dir().update_log_checkpoints(log.log());
                }
                let partition = Arc::clone(&attach.partition);
                let high_watermark = Arc::clone(&attach.high_watermark);
                let mut slot =
                    Slot::new(log, topic_id, partition, high_watermark, self.dir.dirty());
                if !self.dir.log_dir().take_high_watermark_confirmation(&name) {
                    slot.commits.distrust_below(bounds.log_end);
                }
                slot.publish_dropped_end();
                let id = self.slots.insert(slot);
                self.publish_damage(id);
                if let Some(slot) = self.slots.get_mut(id) {
                    self.sweep.touched(id, slot);
                    self.sweep.note_deletions(id, slot);
                }
                self.send_attached(&attach, Some(AttachedLog { id, topic_id, bounds, unstable }));
            }
            Ok(_) => self.send_attached(&attach, None),
            // The topic that has the name may be about to be deleted.
            Err(error) if error.may_pass() || matches!(error, StorageError::NameTaken { .. }) => {
                tracing::warn!(partition = %name, %error, "cannot open the log yet, will retry");
                self.dir.log_dir().health().handle_error(error);
                attach.partition.notify(NotOpenYet { attempt: attach.attempt });
                self.sweep.reopen.push(attach.partition);
            }
            Err(error) => {
                tracing::error!(partition = %name, %error, "cannot open the log");
                self.dir.log_dir().health().handle_error(error);
                self.send_attached(&attach, None);
                self.check_health();
            }
        }
    }

    /// Closes or deletes an open log.
    pub(super) fn release_open(&mut self, id: LogId, delete: bool, reply: ReplyPort<Option<()>>) {
        self.write_out(id);
        let Some(slot) = self.slots.remove(id) else {
            // A log that has moved must be released in its new directory.
            let is_elsewhere = self.moved.iter().any(|(log, _)| *log == id);
            return reply.send((!is_elsewhere).then_some(()));
        };
        self.handles.remove(&slot);
        self.release(slot.log, delete, reply);
    }

    pub(super) fn release(
        &mut self,
        mut log: PartitionLog,
        delete: bool,
        reply: ReplyPort<Option<()>>,
    ) {
        let now = now();
        self.dir.detach(self.core, log.log().partition());
        self.dir.damaged().remove(log.log().partition(), self.dir.id());
        if delete {
            let log_dir = Arc::clone(self.dir.log_dir());
            let name = log.log().partition().to_string();
            self.dir.damaged().forget_loss(log.log().partition());
            if let Err(error) = log_dir.delete_log(log.into_log(), new_id(), now) {
                tracing::error!(partition = name, %error, "cannot delete the log");
                self.check_health();
            }
            return reply.send(Some(()));
        }
        match log.close(now) {
            Ok(job) => {
                self.dir.log_dir().update_log_checkpoints(log.log());
                self.push_job(Job::Release(job, reply));
            }
            Err(_) => {
                reply.send(Some(()));
                self.check_health();
            }
        }
    }

    /// Deletes a log that is not open, if deletion was requested and the log exists.
    fn delete_unopened(
        &mut self,
        partition: &TopicPartition,
        delete: Option<u64>,
        reply: ReplyPort<Option<()>>,
    ) {
        self.dir.detach(self.core, partition);
        if let Some(delay_ms) = delete {
            let log_dir = Arc::clone(self.dir.log_dir());
            let deleted = match log_dir.has_partition_dir(partition) {
                Ok(false) => Ok(()),
                Ok(true) => log_dir.delete_unopened(partition, delay_ms, new_id(), now()),
                Err(error) => Err(error),
            };
            if let Err(error) = deleted {
                tracing::error!(%partition, %error, "cannot delete the log");
                self.check_health();
            }
        }
        reply.send(Some(()));
    }

    fn send_attached(&self, attach: &Attach, log: Option<AttachedLog>) {
        if let Some(storage) = self.me.clone() {
            attach.partition.notify(Attached { log, storage, attempt: attach.attempt });
        }
    }

    fn job_panicked(&mut self) {
        let source = std::io::Error::other("a job panicked");
        let path = self.dir.log_dir().path().to_owned();
        let error = StorageError::Io { action: "work in", path, source };
        self.dir.log_dir().health().fail(error);
        self.check_health();
        for (_, later) in std::mem::take(&mut self.opening) {
            if let Some(attach) = later {
                self.send_attached(&attach, None);
            }
        }
        for partition in self.dir.attached(self.core) {
            partition.notify(LogLost::Failed);
        }
    }
}

impl Handler<Attach> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: Attach, _: &mut Context<Self>) {
        let name = &msg.spec.partition;
        self.dir.attach(self.core, name, &msg.partition);
        match self.slots.by_name(name) {
            Some(id) => self.submit(id, LogOp::Attach(Box::new(msg))),
            None => self.attach(msg),
        }
    }
}

impl StorageActor {
    pub(super) fn attach(&mut self, msg: Attach) {
        if self.closed {
            return self.send_attached(&msg, None);
        }
        let name = &msg.spec.partition;
        let known = self.slots.by_name(name);
        if let Some(id) = known {
            self.write_out(id);
        }
        if let Some((id, slot)) = known.and_then(|id| Some((id, self.slots.get_mut(id)?))) {
            let bounds = slot.log.bounds(slot.high_watermark.get());
            // A restarted partition actor has forgotten its high watermark, so any record in the
            // log may be committed.
            slot.commits.distrust_below(bounds.log_end);
            let same = slot.topic_id == msg.spec.topic_id;
            slot.partition = Arc::clone(&msg.partition);
            slot.high_watermark = Arc::clone(&msg.high_watermark);
            let unstable = slot.log.unstable_offsets(None);
            let log = AttachedLog { id, topic_id: slot.topic_id, bounds, unstable };
            return self.send_attached(&msg, same.then_some(log));
        }
        if let Some(later) = self.opening.get_mut(name) {
            *later = Some(msg);
            return;
        }
        self.opening.insert(name.clone(), None);
        self.push_job(Job::Open(vec![msg]));
    }
}

impl Handler<JobDone> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: JobDone, _: &mut Context<Self>) {
        if let Some(me) = &self.me {
            self.jobs.done(msg.lane(), me, &self.dir);
        }
        match msg {
            JobDone::Opened(logs) => logs.into_iter().for_each(|log| self.opened(log)),
            JobDone::Flushed(id, result) => self.submit(id, LogOp::Flushed(result)),
            JobDone::Swept(result) => {
                self.sweep.running = false;
                if let Err(error) = result {
                    tracing::error!(%error, "housekeeping failed");
                    self.check_health();
                }
            }
            JobDone::LogStartWritten(Ok(start), reply) => reply.send(Ok(start)),
            JobDone::LogStartWritten(Err(_), reply) => {
                reply.send(Err(FAILED));
                self.check_health();
            }
            JobDone::Closed(good, reply) => reply.send(Some(good)),
            JobDone::Released(reply) => reply.send(Some(())),
            JobDone::WrittenBack(id, result) => self.submit(id, LogOp::WrittenBack(result)),
            JobDone::Prefetched(range, read) => {
                self.submit(read.log, LogOp::ReadWarmed(Box::new(range), read));
            }
            JobDone::ReadAhead(id, next) => self.read_ahead_done(id, next),
            JobDone::Scanned(id, found) => self.submit(id, LogOp::Scanned(found)),
            JobDone::Replaced(done) => self.submit(done.id, LogOp::Replaced(done)),
            JobDone::Discarded => {}
            JobDone::OffloadDone(offload_job, done) => self.offload_done(offload_job, done),
            JobDone::Panicked(LaneName::Offload) => {
                panic!("a worker thread panicked on an offloaded log")
            }
            JobDone::Panicked(_) => self.job_panicked(),
        }
        self.close_if_idle();
    }
}

impl Handler<Reconfigure> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: Reconfigure, _: &mut Context<Self>) {
        self.submit(msg.log, LogOp::Reconfigure(msg));
    }
}

impl StorageActor {
    pub(super) fn reconfigure(&mut self, msg: Reconfigure) {
        self.write_out(msg.log);
        if let Some(slot) = self.slots.get_mut(msg.log) {
            slot.log.set_config(msg.config, msg.rules);
            self.sweep.touched(msg.log, slot);
        }
        self.publish_damage(msg.log);
    }
}

impl Handler<Release> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: Release, _: &mut Context<Self>) {
        self.submit(msg.log, LogOp::Release { delete: msg.delete, reply: msg.reply });
    }
}

impl Handler<Evict> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: Evict, _: &mut Context<Self>) {
        if let Some(id) = self.slots.by_name(&msg.partition) {
            let Evict { delete, reply, .. } = msg;
            return self.submit(id, LogOp::Release { delete: delete.is_some(), reply });
        }
        if let Some(later) = self.opening.get_mut(&msg.partition) {
            // Drop any attach request that is queued behind this open: the partition actor that
            // sent it is dead too.
            *later = None;
            self.evicted.insert(msg.partition.clone(), msg);
            return;
        }
        if self.dir.has_moved_out(&msg.partition) {
            // The log has moved, so the caller must retry in the new directory.
            return msg.reply.send(None);
        }
        self.delete_unopened(&msg.partition, msg.delete, msg.reply);
    }
}

impl Handler<CloseAll> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: CloseAll, _: &mut Context<Self>) {
        self.close_later = Some(msg);
        self.close_if_idle();
    }
}

impl StorageActor {
    /// Carries out a pending shutdown once no worker thread has a log or its segments, or changes
    /// the directory's files.
    fn close_if_idle(&mut self) {
        if !self.slots.any_offloaded()
            && self.replacing == 0
            && !self.jobs.is_housekeeping()
            && let Some(close) = self.close_later.take()
        {
            self.close_all(close);
        }
    }

    fn close_all(&mut self, msg: CloseAll) {
        if self.closed {
            return msg.0.send(Some(false));
        }
        self.write_all_out();
        // A failed write may have taken the directory offline just now.
        let good = !std::mem::replace(&mut self.closed, true) && self.opening.is_empty();
        let closing = |slot: Slot| Closing {
            log: slot.log,
            high_watermark: slot.high_watermark.get(),
            commits: slot.commits,
        };
        let logs = self.slots.drain().0.into_iter().map(closing).collect();
        self.fail_orphans();
        self.push_job(Job::Close(logs, good, msg.0));
    }
}

impl Handler<DirectoryFailed> for StorageActor {
    type Result = ();

    fn handle(&mut self, _: DirectoryFailed, _: &mut Context<Self>) {
        self.fail(true);
    }
}

#[cfg(test)]
impl Handler<super::messages::PanicNow> for StorageActor {
    type Result = ();

    fn handle(&mut self, _: super::messages::PanicNow, _: &mut Context<Self>) {
        panic!("injected panic");
    }
}
