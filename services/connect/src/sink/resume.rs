//! Decides where a sink resumes in a partition.
//!
//! The group's offset goes back with the log in a restore or a failover, but the target does not.
//! So the target's offset counts only up to the end of its leader epoch (KIP-320). If the target
//! has no epoch, it counts up to the first jump in the epochs since the group's checkpoint.
//!
//! A task commits a checkpoint before it delivers anything. So a commit without one is a tool's
//! reset, which is newer than the target's offset unless a restore has brought it back.

use std::collections::{BTreeMap, BTreeSet};

pub(super) use ottla_client::machine::EPOCH_JUMP;

use super::checkpoint::{Checkpoint, Mismatch, StoredPosition};

/// A restore raises the leader epoch by 100,000.
const RESTORE_JUMP: i32 = 50_000;

/// The response to OffsetForLeaderEpoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct EpochEnd {
    /// The log's largest epoch that is not above the requested one.
    pub(super) epoch: i32,
    pub(super) offset: i64,
}

/// What a partition's leader says about its log.
#[derive(Clone, Debug, Default)]
pub(super) struct Log {
    pub(super) start: i64,
    /// The [dropped end](ottla_wire::dropped_jobs).
    pub(super) dropped_end: i64,
    pub(super) end: i64,
    /// The current leader epoch.
    pub(super) epoch: i32,
    pub(super) is_mirrored: bool,
    /// Kafka before 2.8 has no topic ids, so a topic that was created again looks truncated.
    pub(super) has_topic_id: bool,
    /// The known ends of [`Evidence::epochs_to_look_up`].
    pub(super) epoch_ends: BTreeMap<i32, EpochEnd>,
}

impl Log {
    /// The end of the gap before a sink at `offset`, if there is one.
    pub(super) fn gap_end(&self, offset: i64, accepted_end: i64) -> Option<i64> {
        let dropped_end = if self.dropped_end > accepted_end { self.dropped_end } else { 0 };
        Some(self.start.max(dropped_end)).filter(|end| offset < *end)
    }

    /// The part of `offset` that the log still shares with the leader of an earlier `epoch`.
    fn shared(&self, offset: i64, epoch: i32) -> i64 {
        let end = self.epoch_ends.get(&epoch).filter(|_| epoch < self.epoch);
        end.map_or(offset, |end| end.offset.min(offset))
    }
}

/// What the group and the target say about a partition.
#[derive(Clone, Debug, Default)]
pub(super) struct Evidence {
    pub(super) committed: Option<i64>,
    /// The jobs that were dropped below this offset are no gap.
    pub(super) accepted_end: i64,
    pub(super) checkpoint: Option<Checkpoint>,
    /// Whether `committed` was committed for another topic id, whose log this may not continue.
    pub(super) is_of_other_topic: bool,
    /// Whether a task committed it in this cluster, so that no tool has translated it.
    pub(super) is_of_this_cluster: bool,
    pub(super) stored: Option<StoredPosition>,
    /// Whether the target would tell of records that it has received since the checkpoint.
    pub(super) stores_offsets: bool,
    /// Whether the target has an offset for a topic of this name, under any id.
    pub(super) knows_name: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resume {
    /// At this offset, which may be before the log's start.
    At(i64, Option<Mismatch>),
    /// By `auto.offset.reset`, because the sink has no position.
    New,
    /// By `auto.offset.reset`, because no position fits the log.
    Lost,
    /// Not before the mirror has reached the sink's position, or is promoted.
    AheadOfMirror,
    /// Not at all, because a cluster that has replaced this one writes to the target.
    Superseded,
    /// Not at all, because the group was reset to this offset, which may be outdated.
    UncertainReset(i64),
}

fn diverged(offset: i64) -> Resume {
    Resume::At(offset, Some(Mismatch::Divergence(offset)))
}

impl Evidence {
    pub(super) fn epochs_to_look_up(&self, log: &Log) -> BTreeSet<i32> {
        let of_group = self.checkpoint.as_ref().map(|it| it.epoch);
        let all = [of_group, self.stored.and_then(|it| it.epoch), self.epoch_in_jump(log)];
        let earlier = all.into_iter().flatten().filter(|epoch| *epoch < log.epoch);
        // The high watermark of a new leader may lag, but the end of its own epoch does not.
        let current = self.is_ahead_of(log).then_some(log.epoch);
        earlier.chain(current).filter(|epoch| *epoch >= 0).collect()
    }

    fn is_ahead_of(&self, log: &Log) -> bool {
        self.stored.map(|it| it.offset).max(self.committed) > Some(log.end)
    }

    /// An epoch within the first jump after the checkpoint or, without one, within the last jump.
    fn epoch_in_jump(&self, log: &Log) -> Option<i32> {
        let epoch = match &self.checkpoint {
            Some(checkpoint) => checkpoint.epoch.saturating_add(EPOCH_JUMP),
            None => log.epoch.saturating_sub(EPOCH_JUMP),
        };
        (!log.is_mirrored && (0..log.epoch).contains(&epoch)).then_some(epoch)
    }

    /// The offset at which that jump happened.
    fn jump_offset(&self, log: &Log) -> Option<i64> {
        self.epoch_in_jump(log).map(|epoch| log.shared(log.end, epoch))
    }

    /// The offset up to which the group knows that this log's records are delivered.
    fn delivered(&self, log: &Log) -> Option<i64> {
        self.checkpoint.as_ref().map(|it| log.shared(it.offset, it.epoch)).or(self.committed)
    }

    /// The target's position, unless the checkpoint stands for it.
    fn unconfirmed(&self) -> Option<StoredPosition> {
        let known = self.checkpoint.as_ref().and_then(|it| it.stored);
        self.stored.filter(|stored| {
            known.is_none_or(|known| {
                known.offset != stored.offset
                    || (stored.epoch.is_some() && known.epoch != stored.epoch)
            })
        })
    }

    /// The offset to which a tool has moved the group, if the target has another.
    pub(super) fn reset(&self) -> Option<i64> {
        let is_of_tool = self.checkpoint.is_none() && !self.is_of_other_topic;
        let stored = self.stored.filter(|_| is_of_tool)?;
        self.committed.filter(|offset| *offset != stored.offset)
    }

    /// Replaces the target's position by a reset that is known to be newer. Returns the offset,
    /// which the target must store before anything is delivered.
    pub(super) fn follow_reset(&mut self, log: &Log) -> Option<i64> {
        let offset = self.reset()?;
        let epoch = self.stored?.epoch;
        let is_same_history = epoch.is_some_and(|it| (it - log.epoch).abs() <= EPOCH_JUMP);
        let may_be_restored = !is_same_history && self.jump_offset(log) >= Some(offset);
        let is_superseded = self.resume_without_reset(log) == Resume::Superseded;
        if may_be_restored || is_superseded || log.is_mirrored || offset > log.end {
            return None;
        }
        self.stored = Some(StoredPosition { offset, epoch: None });
        Some(offset)
    }

    /// The position to show. For a sink that cannot resume, it is the one that an operator may
    /// confirm.
    pub(super) fn position(&self, log: &Log) -> Option<i64> {
        let checkpoint = self.checkpoint.as_ref().map(|it| it.offset);
        match self.resume_without_reset(log) {
            // The commit also covers the markers that follow.
            Resume::At(offset, None) if checkpoint == Some(offset) => self.committed,
            Resume::At(offset, _) => Some(offset),
            Resume::New | Resume::Lost => None,
            Resume::Superseded | Resume::UncertainReset(_) => self.committed,
            Resume::AheadOfMirror => self.stored.map(|it| it.offset).or(self.committed),
        }
    }

    /// Call [`Self::follow_reset`] first.
    pub(super) fn resume(&self, log: &Log) -> Resume {
        match (self.resume_without_reset(log), self.reset()) {
            (resume @ (Resume::Superseded | Resume::AheadOfMirror), _) | (resume, None) => resume,
            (_, Some(offset)) => Resume::UncertainReset(offset),
        }
    }

    fn resume_without_reset(&self, log: &Log) -> Resume {
        if log.is_mirrored && self.is_ahead_of(log) {
            return Resume::AheadOfMirror;
        }
        let resume = match self.unconfirmed() {
            None => self.by_group(log),
            Some(StoredPosition { offset, epoch: Some(epoch) }) => {
                self.by_epoch(log, offset, epoch)
            }
            Some(StoredPosition { offset, epoch: None }) => self.by_jump(log, offset),
        };
        match resume {
            Resume::At(offset, _) if offset > log.end => self.unverified(log),
            Resume::At(_, Some(_)) if !log.has_topic_id => self.unverified(log),
            // The log no longer tells how far before its start it diverged.
            Resume::At(offset, mismatch @ Some(_)) if offset == log.start => {
                Resume::At(self.delivered(log).unwrap_or(offset).min(offset), mismatch)
            }
            Resume::At(offset, None) if offset < log.start && self.has_passed(log.start) => {
                Resume::At(log.start, None)
            }
            other => other,
        }
    }

    /// Whether the log was copied from another topic id, under which the target may have received
    /// the records from `offset` on. Only a checkpoint would tell which id that was.
    pub(super) fn may_repeat(&self, log: &Log, offset: i64) -> bool {
        let is_unlinked = self.knows_name && self.stored.is_none() && self.checkpoint.is_none();
        is_unlinked && self.jump_offset(log) > Some(offset)
    }

    /// Drops the group's offset if it belongs to a deleted topic, and returns whether it does. A
    /// commit that does not expire names no topic id, so it can outlive its topic.
    pub(super) fn forget_deleted_topic(&mut self, log: &Log) -> bool {
        let is_deleted =
            self.is_of_other_topic && self.is_of_this_cluster && log.epoch <= EPOCH_JUMP;
        if is_deleted {
            self.committed = None;
        }
        is_deleted
    }

    /// Whether `offset` was committed for a topic whose log this one may not continue.
    pub(super) fn may_skip(&self, log: &Log, offset: i64) -> bool {
        let is_copy = log.epoch > EPOCH_JUMP;
        self.is_of_other_topic && self.stored.is_none() && !is_copy && offset > log.start
    }

    /// Whether only markers and aborted records lie between the sink's position and `offset`.
    pub(super) fn has_passed(&self, offset: i64) -> bool {
        self.committed >= Some(offset)
            && (self.checkpoint.is_none() || self.unconfirmed().is_none())
    }

    /// Repeats records rather than skip any.
    fn unverified(&self, log: &Log) -> Resume {
        let delivered = self.delivered(log).filter(|offset| *offset <= log.end);
        delivered.map_or(Resume::Lost, |at| Resume::At(at, Some(Mismatch::Unverified(at))))
    }

    fn by_group(&self, log: &Log) -> Resume {
        let Some(offset) = self.delivered(log) else { return Resume::New };
        let Some(checkpoint) = &self.checkpoint else { return Resume::At(offset, None) };
        if offset < checkpoint.offset {
            return diverged(offset);
        }
        // A task that was stopped at a restore point may have been resumed after it.
        let is_planned =
            checkpoint.is_settled && log.epoch < checkpoint.epoch.saturating_add(RESTORE_JUMP);
        let jump = self.jump_offset(log).filter(|_| !self.stores_offsets && !is_planned);
        Resume::At(offset, jump.map(Mismatch::Divergence))
    }

    fn by_epoch(&self, log: &Log, offset: i64, epoch: i32) -> Resume {
        if log.epoch >= 0 && epoch > log.epoch {
            let has_jumped = epoch - log.epoch > EPOCH_JUMP;
            return if has_jumped { Resume::Superseded } else { self.unverified(log) };
        }
        let shared = log.shared(offset, epoch);
        // The epoch is that of an earlier restore, which this log does not continue.
        let is_foreign = log.epoch_ends.get(&epoch).is_some_and(|it| epoch - it.epoch > EPOCH_JUMP);
        if shared == offset && !is_foreign {
            return Resume::At(offset, None);
        }
        diverged(shared.max(self.delivered(log).unwrap_or(0)))
    }

    fn by_jump(&self, log: &Log, offset: i64) -> Resume {
        let jump = self.jump_offset(log).filter(|jump| *jump < offset);
        let Some(delivered) = self.delivered(log) else {
            return Resume::At(offset, jump.map(|_| Mismatch::Unverified(offset)));
        };
        if self.checkpoint.as_ref().is_some_and(|it| delivered < it.offset.min(offset)) {
            return diverged(delivered);
        }
        // A commit beyond the jump shows that the sink has run since.
        jump.filter(|jump| delivered <= *jump).map_or(Resume::At(offset, None), diverged)
    }
}

#[cfg(test)]
#[path = "resume_tests.rs"]
mod tests;
