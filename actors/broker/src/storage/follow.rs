//! Follower logs: append what the leader has, and truncate what it does not.
//!
//! Every truncation here runs on a worker thread and takes its cause from [`Slot::truncation`], so
//! that the removed tail is saved in a separate file if it may hold committed records.

use std::ops::Range;

use actix::{Context, Handler, Message};
use ottla_log::follower::{FollowerAction, FollowerPosition};
use ottla_log::mirror::MirrorWrite;
use ottla_log::partition::{PartitionError, TieredHistory};
use ottla_log::storage::{
    Checkpoint, Expired, LogDir, StorageError, Truncation, TruncationReason, has_abort_marker,
};
use ottla_runtime::{ReplyPort, now};
use ottla_wire::base::{Bug, LeaderEpoch, Offset, Tick};

use super::StorageActor;
use super::data::NOT_OPEN;
use super::events::{LogAppended, LogFollowed};
use super::messages::{AckPort, LogId};
use super::offload::OffloadTask;
use super::ops::LogOp;
use super::replies::ReplicateReply;
use super::room::Copier;
use super::slot::{Slot, WriteReply};

/// Sent by the partition actor to the storage actor: apply a follower action; the reply is
/// `LogFollowed`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct FollowLog {
    pub(crate) log: LogId,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) action: FollowerAction,
    pub(crate) committed: Offset,
    pub(crate) leader_start: Offset,
    pub(crate) expired: Option<Expired>,
    pub(crate) late_writes_start: Option<Offset>,
    pub(crate) dropped_end: Offset,
    /// Whether the replica was outside Kafka's ISR at a takeover, and still is.
    pub(crate) is_stale_from_kafka: bool,
    /// Whether a reassignment is adding the replica.
    pub(crate) is_adding: bool,
    /// Whether the partition is mirrored.
    pub(crate) is_mirrored: bool,
    pub(crate) reply: ReplyPort<ReplicateReply>,
}

impl FollowLog {
    /// The batches to append.
    fn records(&self) -> &[u8] {
        match &self.action {
            FollowerAction::Append(records)
            | FollowerAction::Mirror(MirrorWrite::Append { records, .. }) => records,
            _ => &[],
        }
    }

    fn is_merge(&self) -> bool {
        matches!(self.action, FollowerAction::AddPending { .. } | FollowerAction::Merge(..))
    }
}

/// Sent by the partition actor to the storage actor: this broker's leader epoch starts at the log
/// end offset.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct BeginEpoch {
    pub(crate) log: LogId,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) is_replicated: bool,
    /// Whether the log keeps the epochs of a mirror's source, and copies lost records again.
    pub(crate) is_mirrored: bool,
    /// Whether the log may also append the batch that marks the offsets of records lost from its
    /// end, for example in a power failure.
    pub(crate) writes: bool,
}

/// The result of a follower action, with the message that still needs its reply.
pub(super) struct Followed {
    message: FollowLog,
    result: Result<(), StorageError>,
    rolled: bool,
    /// Whether the leader's log start offset has made a segment obsolete.
    is_trimmed: bool,
}

impl Handler<FollowLog> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: FollowLog, _: &mut Context<Self>) {
        self.submit(msg.log, LogOp::Follow(msg));
    }
}

impl Handler<BeginEpoch> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: BeginEpoch, _: &mut Context<Self>) {
        self.submit(msg.log, LogOp::BeginEpoch(msg));
    }
}

impl StorageActor {
    pub(super) fn begin_epoch(&mut self, msg: &BeginEpoch) {
        if let Some(end) = self.slots.get_mut(msg.log).and_then(|it| it.log.unreached_tiered_end())
            && self.close_later.is_none()
        {
            return self.offload(msg.log, OffloadTask::RestartAtTieredEnd(end));
        }
        self.write_epoch_start(msg);
        self.flush_inherited(msg.log, msg.epoch);
        let Some(Slot { log, .. }) = self.slots.get_mut(msg.log) else { return };
        // Without a power loss, an operator may yet restore the file that is missing.
        let fills = !msg.is_replicated
            && !msg.is_mirrored
            && self.dir.log_dir().may_have_holes()
            && log.log().replacing().is_none();
        let fill_in = log.log().lost_tail_start().filter(|_| fills).map(|_| msg.epoch);
        if (log.pending().is_some() || fill_in.is_some()) && self.close_later.is_none() {
            self.offload(msg.log, OffloadTask::FinishRecovery(fill_in));
        }
    }

    fn write_epoch_start(&mut self, msg: &BeginEpoch) {
        // Write the queued appends first, so that they come before the start of the new leader
        // epoch.
        self.write_out(msg.log);
        let Some(slot) = self.slots.get_mut(msg.log) else { return };
        if msg.is_mirrored {
            return slot.log.begin_mirroring();
        }
        slot.log.begin_epoch(msg.epoch, msg.is_replicated);
        if !msg.writes {
            return;
        }
        if let Some(lost) = slot.take_unreported_loss().filter(|_| msg.is_replicated) {
            self.dir.damaged().note_loss(slot.log.log().partition(), lost);
        }
        // A leader that is alone in the ISR has already moved its high watermark past a lost tail.
        let partition = slot.log.log().partition();
        let committed = self.dir.log_dir().checkpoint(Checkpoint::HighWatermark, partition);
        let marked =
            slot.log.end_copy().and_then(|()| slot.log.mark_lost_tail(now(), msg.epoch, committed));
        let flush = match marked {
            Ok(None) => return,
            Ok(Some(info)) => {
                let reply = ReplyPort::new(drop);
                let ack = AckPort { acks: 1, deadline_ms: 0, leader_epoch: msg.epoch, reply };
                slot.respond_in_order(LogAppended { result: Ok(info), ack, batch: None })
            }
            Err(error) => {
                self.read_failed(msg.log, error);
                return;
            }
        };
        self.sweep.touched(msg.log, slot);
        self.handles.used(msg.log, &mut self.slots);
        if flush {
            self.flush(msg.log);
        }
    }

    pub(super) fn follow(&mut self, mut msg: FollowLog) {
        let (id, now) = (msg.log, now());
        // First write the appends that were queued while this broker was the leader.
        self.write_out(id);
        let should_offload = self.should_offload(now);
        let Some(slot) = self.slots.get_mut(id) else { return msg.reply.send(Err(NOT_OPEN)) };
        slot.was_mirrored |= msg.is_mirrored;
        if !matches!(msg.action, FollowerAction::Mirror(_)) {
            slot.leader_epoch = None;
        }
        let (copier, bytes) = (slot.copier(&msg), msg.records().len() as u64);
        let is_paused = copier.is_some_and(|it| !slot.admit_copy(&self.dir, self.core, it, bytes))
            && !slot.allows_probe(&msg, now);
        // With a full disk, fail instead of reporting the log position: the follower would then
        // fetch, and the leader would treat this replica as able to store records.
        if !msg.is_merge() && (is_paused || slot.log.check_free_space().is_err()) {
            slot.admission = None;
            let log = slot.log.log();
            if copier == Some(Copier::Mirror) && self.dir.is_online() {
                return msg.reply.send(Err(PartitionError::NoRoom));
            }
            if msg.leader_start.min(log.log_end_offset()) <= log.log_start_offset() {
                return msg.reply.send(Err(NOT_OPEN));
            }
            // Deleting what the leader has deleted is what frees the disk, so do only that.
            let reply = msg.reply;
            msg.reply = ReplyPort::new(move |_| reply.send(Err(NOT_OPEN)));
            (msg.action, msg.committed) = (FollowerAction::ReportPosition, Offset::NONE);
        }
        let may_truncate = slot.may_truncate(&msg);
        if !may_truncate {
            slot.record_leader_start(self.dir.log_dir(), msg.leader_start);
        }
        // Truncation waits for fsyncs and may copy a segment, so every action that may truncate or
        // fsync runs on a worker thread.
        let is_scrubbed = slot.is_being_scrubbed() && self.close_later.is_none();
        if may_truncate || slot.may_sync(&msg) || should_offload || is_scrubbed {
            return self.offload(id, OffloadTask::Follow(Box::new(msg)));
        }
        let work = self.dir.slow_disk_detector().begin(now);
        let followed = slot.follow(self.dir.log_dir(), now, msg);
        self.dir.slow_disk_detector().end(work);
        self.followed(id, followed);
    }

    /// Replies to the partition after a `FollowerAction` was applied, and starts an fsync or
    /// write-back if one is due.
    pub(super) fn followed(&mut self, id: LogId, followed: Followed) {
        let Followed { message, result, rolled, is_trimmed } = followed;
        if is_trimmed {
            self.sweep.trimmed.insert(id);
        }
        let result = match result {
            Ok(()) => Ok(()),
            Err(error) => {
                let name = |slot: &mut Slot| slot.log.log().partition().to_string();
                let partition = self.slots.get_mut(id).map(name).unwrap_or_default();
                tracing::warn!(partition, %error, "follower cannot apply the leader's data");
                Err(self.read_failed(id, error))
            }
        };
        let Some(slot) = self.slots.get_mut(id) else { return message.reply.send(Err(NOT_OPEN)) };
        slot.admission = None;
        let mirrored_bytes = matches!(message.action, FollowerAction::Mirror(_))
            .then_some(message.records().len() as u64);
        let FollowLog { epoch, committed, is_adding, mut reply, .. } = message;
        let end = slot.log.log().log_end_offset();
        let caught_up_at = (Offset::ZERO..=end).contains(&committed).then_some(end);
        slot.copied_upto = slot.copied_upto.or(caught_up_at).filter(|_| is_adding);
        // The next fetch may complete the reassignment, which deletes the durable copies of records
        // that are only in the page cache here. So the fetcher gets no position until the fsync is
        // done. A delayed reply would stall its other partitions, for which producers wait.
        let is_syncing = slot.copied_upto.is_some_and(|upto| !slot.is_synced(upto));
        if is_syncing {
            reply = ReplyPort::new(move |_| reply.send(Err(PartitionError::LEADER_UNKNOWN)));
        }
        let starts_sync = is_syncing && slot.sync_waiters.is_empty();
        if starts_sync {
            slot.sync_waiters.push((end, ReplyPort::new(drop)));
        }
        let position = slot.position();
        let unstable = slot.log.unstable_offsets(slot.high_watermark.get());
        let answer = WriteReply::Followed(LogFollowed {
            epoch,
            committed,
            unstable,
            position,
            mirrored_bytes,
            has_pending: slot.log.pending().is_some(),
            result,
            reply,
        });
        let flush =
            slot.respond_when_synced(end, answer) || rolled || starts_sync || slot.awaits_commit();
        // A mirror's write may have truncated the log, and lowered the flushed offset with it.
        slot.report_flushed();
        self.sweep.touched(id, slot);
        self.sweep.note_deletions(id, slot);
        self.handles.used(id, &mut self.slots);
        if flush {
            self.flush(id);
        }
        self.maybe_write_back(id);
    }
}

impl Slot {
    /// The lost offsets at the end of a new leader's log, which no replica will supply any more.
    fn take_unreported_loss(&mut self) -> Option<Range<Offset>> {
        let log = self.log.log();
        let end = log.log_end_offset();
        let lost =
            log.lost_tail_start().unwrap_or(end)..self.dropped_tail_end.take().unwrap_or(end);
        (!lost.is_empty()).then_some(lost)
    }

    /// The copy that a follower action serves, if it needs room. One that only removes records
    /// never waits.
    fn copier(&mut self, message: &FollowLog) -> Option<Copier> {
        if message.is_adding && self.copied_upto.is_none() {
            return Some(Copier::Move);
        }
        if !message.is_mirrored {
            self.awaited_room = 0;
            return None;
        }
        match message.action {
            FollowerAction::Mirror(MirrorWrite::Append { .. } | MirrorWrite::Locate) => {
                Some(Copier::Mirror)
            }
            FollowerAction::Append(_) | FollowerAction::ReportPosition => {
                Some(Copier::MirrorFollower)
            }
            _ => None,
        }
    }

    /// Whether a paused mirror may go on to fetch, which it does now and then: the response tells
    /// it of the source's deletions, and those may free the room that it waits for.
    fn allows_probe(&mut self, message: &FollowLog, now: Tick) -> bool {
        const INTERVAL_MS: u64 = 10_000;
        let is_due = matches!(message.action, FollowerAction::Mirror(MirrorWrite::Locate))
            && self.next_probe_ms <= now.monotonic_ms;
        if is_due {
            self.next_probe_ms = now.monotonic_ms + INTERVAL_MS;
        }
        is_due
    }

    /// Whether applying a follower action may truncate the log.
    pub(super) fn may_truncate(&self, message: &FollowLog) -> bool {
        let truncates = match &message.action {
            FollowerAction::Truncate(..)
            | FollowerAction::TruncateFullyAndStartAt(_)
            | FollowerAction::StartAfterTiered(_)
            | FollowerAction::CopyAgainFrom(_)
            | FollowerAction::Rewind(_)
            | FollowerAction::AddPending { .. }
            | FollowerAction::Merge(..) => true,
            FollowerAction::Append(records) => {
                self.log.ends_inside(records).is_some()
                    || !records.is_empty() && !self.log.matches_source(message.expired)
            }
            FollowerAction::Mirror(write) => self.log.restarts_for(write),
            FollowerAction::ReportPosition => {
                self.is_half_emptied() || self.distrusts_tail(message)
            }
        };
        truncates || self.log.log().lost_tail_start().is_some()
    }

    /// Whether applying a follower action waits for an fsync even if it does not truncate.
    pub(super) fn may_sync(&self, message: &FollowLog) -> bool {
        self.log.pending().is_some()
            || has_abort_marker(message.records())
            || message.leader_start > self.log.log().log_start_offset()
    }

    /// Puts the log start offset that a follower action is about to set into the checkpoint, before
    /// the action waits for a worker thread. One fetch response may move the start of thousands of
    /// logs, and the next fetch waits for all of them, so they must share a write of that file.
    fn record_leader_start(&self, dir: &LogDir, leader_start: Offset) {
        let log = self.log.log();
        let start = leader_start.min(log.log_end_offset());
        if start > log.log_start_offset() {
            dir.update_checkpoint(Checkpoint::LogStart, log.partition(), Some(start));
        }
    }

    /// Whether to truncate to the high watermark before fetching. Without leader epochs, that is
    /// the only way to remove what a deposed Kafka leader wrote last (KIP-101).
    fn distrusts_tail(&self, message: &FollowLog) -> bool {
        message.is_stale_from_kafka && self.log.ends_without_epoch()
            || Bug::TruncateToHighWatermark.is_planted()
    }

    /// Whether a crash has interrupted the emptying of a compacted log. What is left may match the
    /// leader's log, so that no fetch would reveal that it lacks keys.
    fn is_half_emptied(&self) -> bool {
        self.log.cleaned_end() > self.log.log().log_end_offset()
    }

    /// Applies a follower action, on whichever thread holds the log.
    pub(super) fn follow(&mut self, dir: &LogDir, now: Tick, message: FollowLog) -> Followed {
        let mut rolled = false;
        // If records at the end of the log were lost in a power failure, first truncate to where
        // the loss begins, so that they are fetched from the leader again.
        let is_merge = message.is_merge();
        let lost_end = self.log.log().lost_tail_start().filter(|_| !is_merge);
        if lost_end.is_some() {
            self.dropped_tail_end = Some(self.log.log().log_end_offset());
        }
        let begun =
            lost_end.map_or(Ok(()), |end| self.truncate(dir, end, TruncationReason::LostTail));
        let result = begun.and_then(|()| match &message.action {
            FollowerAction::ReportPosition if self.is_half_emptied() => {
                // Where the logs diverged is no longer known.
                self.truncate_diverged(dir, self.log.log().log_start_offset())
            }
            FollowerAction::ReportPosition if self.distrusts_tail(&message) => {
                let mark = self.high_watermark.get().unwrap_or_default();
                self.truncate_diverged(dir, mark)
            }
            FollowerAction::ReportPosition => Ok(()),
            FollowerAction::Append(records) => {
                if !records.is_empty() && !self.switch_source(dir, now, message.expired)? {
                    return Ok(());
                }
                let begun = match (self.log.begins_inside(records), self.log.ends_inside(records)) {
                    (Some(at), _) => self.truncate_fully(
                        dir,
                        at,
                        self.truncation(TruncationReason::StartsInsideBatch),
                    ),
                    (None, Some(at)) => self.truncate(dir, at, TruncationReason::Diverged),
                    (None, None) => Ok(()),
                };
                let begun =
                    begun.and_then(|()| self.log.inherit_dropped_end(message.dropped_end, records));
                let late_start = message.late_writes_start.unwrap_or(Offset::ZERO);
                begun.and_then(|()| self.log.append_copied(now, records, late_start)).map(|done| {
                    rolled = done.rolled;
                    self.commits.replicated(self.log.log().log_end_offset(), message.committed);
                    if let Some(damage) = done.corruption {
                        let partition = self.log.log().partition();
                        // The replica fetcher logs it once, however often it is fetched.
                        tracing::debug!(%partition, %damage, "corrupt records from the leader");
                    }
                })
            }
            FollowerAction::Mirror(write) => {
                self.log.inherit_dropped_end(message.dropped_end, message.records())?;
                self.log.write_mirrored(dir, now, write).map(|done| rolled = done.rolled)
            }
            FollowerAction::Rewind(fork) => {
                self.log.rewind(dir, now, fork)?;
                self.commits.truncated(self.log.log().log_end_offset());
                Ok(())
            }
            FollowerAction::Truncate(epoch, end) => {
                let common = self.log.truncation_offset(*epoch, *end)?;
                self.truncate_diverged(dir, common)
            }
            FollowerAction::TruncateFullyAndStartAt(at) => {
                self.truncate_fully(dir, *at, self.truncation(TruncationReason::OutOfRange))
            }
            FollowerAction::StartAfterTiered(history) => self.start_after_tiered(dir, history),
            FollowerAction::CopyAgainFrom(at) => {
                self.truncate_fully(dir, *at, TruncationReason::StartsAfterLeader.into())
            }
            FollowerAction::AddPending { records, may_lack_aborts } => {
                self.log.add_pending(records, *may_lack_aborts)
            }
            FollowerAction::Merge(merge, committed) => {
                // The flush that follows a roll also advances the recovery point.
                rolled = true;
                let cause = self.truncation(TruncationReason::Diverged);
                self.log.merge_pending(dir, now, merge, committed, cause)?;
                self.commits.distrust_below(self.log.log().log_end_offset());
                Ok(())
            }
        });
        self.publish_dropped_end();
        let mut is_trimmed = false;
        let result = result.and_then(|()| {
            if !is_merge {
                let is_at_end =
                    matches!(&message.action, FollowerAction::Append(it) if it.is_empty());
                self.log.settle_pending(
                    is_at_end && message.committed <= self.log.log().log_end_offset(),
                )?;
            }
            let start = message.leader_start.min(self.log.log().log_end_offset());
            if start > self.log.log().log_start_offset() {
                self.log.advance_log_start(start)?;
                is_trimmed = self.log.log().has_segment_below_start();
                // The next fetch reports this offset, which may complete a DeleteRecords request.
                dir.update_log_checkpoints(self.log.log());
                dir.write_log_starts()?;
            }
            Ok(())
        });
        Followed { message, result, rolled, is_trimmed }
    }

    fn start_after_tiered(
        &mut self,
        dir: &LogDir,
        history: &TieredHistory,
    ) -> Result<(), StorageError> {
        self.truncate_fully(dir, history.end, self.truncation(TruncationReason::OutOfRange))?;
        self.log.adopt_tiered_history(now(), history)
    }

    /// Counts the cleaner's checkpoint towards the cleaned end, because Kafka and earlier releases
    /// leave nothing else. It has no checksum, so the high watermark bounds it.
    pub(super) fn adopt_cleaner_checkpoint(&mut self, dir: &LogDir) {
        let cleaned = dir.checkpoint(Checkpoint::Cleaner, self.log.log().partition());
        self.log.raise_cleaned_end(cleaned.min(self.high_watermark.get()).unwrap_or_default());
    }

    /// Truncates to the `common` offset. If compaction may have used the records after it, the
    /// earlier values of their keys are missing, so the log starts again.
    fn truncate_diverged(&mut self, dir: &LogDir, common: Offset) -> Result<(), StorageError> {
        self.adopt_cleaner_checkpoint(dir);
        // The log may have copied the gaps of another replica's compaction, which can have used any
        // committed record. A mirror's leader makes this decision itself, and keeps its ISR.
        if let Some(committed) = self.high_watermark.get().filter(|mark| common < *mark)
            && self.log.log().config().compact
            && !self.was_mirrored
            && !Bug::CompactionForgotten.is_planted()
            && !Bug::CompactionRecordedLate.is_planted()
        {
            self.log.raise_cleaned_end(committed);
        }
        if common >= self.log.cleaned_end() {
            return self.truncate(dir, common, TruncationReason::Diverged);
        }
        // This takes one step, because a log that ends at `common` is not told to truncate again.
        let start = self.log.log().log_start_offset().min(common);
        let cause = self.truncation(TruncationReason::CompactedPastLeader { common });
        self.truncate_fully(dir, start, cause)
    }

    fn truncate(
        &mut self,
        dir: &LogDir,
        offset: Offset,
        reason: TruncationReason,
    ) -> Result<(), StorageError> {
        self.log.truncate_in(dir, now(), offset, self.truncation(reason))?;
        self.commits.truncated(self.log.log().log_end_offset());
        Ok(())
    }

    pub(super) fn truncate_fully(
        &mut self,
        dir: &LogDir,
        start: Offset,
        cause: Truncation,
    ) -> Result<(), StorageError> {
        self.log.truncate_fully_and_start_at(dir, now(), start, cause)?;
        self.commits.truncated(start);
        Ok(())
    }

    /// Returns false if the log had to start again, so that the fetched records do not follow it.
    fn switch_source(
        &mut self,
        dir: &LogDir,
        now: Tick,
        missed: Option<Expired>,
    ) -> Result<bool, StorageError> {
        let cause = self.truncation(TruncationReason::MissedTombstones);
        let continues = self.log.switch_source(dir, now, missed, cause)?;
        if !continues {
            self.commits.truncated(self.log.log().log_end_offset());
        }
        Ok(continues)
    }

    fn truncation(&self, reason: TruncationReason) -> Truncation {
        self.commits.truncation(reason, self.high_watermark.get(), self.log.log().log_end_offset())
    }

    fn position(&self) -> FollowerPosition {
        // Records in old message formats precede every epoch. Given epoch 0, the leader checks that
        // they end no later than its own do. What is fetched afterwards needs no such check,
        // unless the leader has mirrored it, so that the next leader may have less.
        let is_unchecked =
            self.log.ends_without_epoch() && (self.was_mirrored || !self.commits.has_replicated());
        FollowerPosition {
            start: self.log.log().log_start_offset(),
            end: self.log.log().log_end_offset(),
            last_epoch: self
                .log
                .last_epoch()
                .or(is_unchecked.then_some(LeaderEpoch(0)))
                .filter(|_| !Bug::KeepsDivergentRecords.is_planted())
                .unwrap_or(LeaderEpoch::NONE),
        }
    }
}

#[cfg(test)]
#[path = "follow_tests.rs"]
mod tests;
