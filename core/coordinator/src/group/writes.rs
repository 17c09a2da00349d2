//! What happens when a group's records are committed, and the calls that wait for that.

use std::collections::VecDeque;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{HashMap, HashSet, Tick};

use super::sync::PendingAssignment;
use super::{
    Call, GroupCoordinator, GroupId, GroupRecord, OffsetKey, Outputs, Response, membership,
};
use crate::runtime::{MAX_WAITING, PartialWrite, Sequence, Transaction, Waiter, Write};

/// The action to run once a write has been committed, or has failed.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly every write has a reply")]
pub(super) enum Completion {
    /// No action: there is no waiter.
    Nothing,
    /// Send this response, with errors for any records that were not written.
    Reply(Waiter, Response),
    /// Send the members of a generation their assignments.
    Assign(PendingAssignment),
    /// Complete the replacement of a static member's id.
    Replaced(membership::Replacement),
    /// The records were tombstones for these offsets of deleted topics: schedule a retry if the
    /// write failed.
    OffsetsPurged(Vec<OffsetKey>),
}

/// A write of the group coordinator whose outcome is not known yet.
#[derive(Debug)]
pub struct PendingWrite {
    /// `None` for a marker, which may concern any group.
    group: Option<GroupId>,
    then: Completion,
}

impl PendingWrite {
    pub(super) fn marker(waiter: Waiter) -> Self {
        Self { group: None, then: Completion::Reply(waiter, Response::Marker(Ok(()))) }
    }
}

/// The groups that have uncommitted writes, and the calls that must wait for those.
#[derive(Debug, Default)]
pub(super) struct Writes {
    /// The number of uncommitted writes per group.
    busy: HashMap<GroupId, usize>,
    deleting: HashSet<GroupId>,
    parked: HashMap<GroupId, VecDeque<(Waiter, Call)>>,
    parked_count: usize,
}

impl Writes {
    /// Returns the call's group if the call must wait for that group's writes.
    fn blocking<'a>(&self, call: &'a Call, is_creating: bool) -> Option<&'a str> {
        call.request.group().filter(|group| {
            self.parked.contains_key(*group)
                || self.deleting.contains(*group)
                || (is_creating || call.request.waits_for_pending_writes()) && self.is_busy(group)
        })
    }

    /// Whether the group has uncommitted records.
    pub(super) fn is_busy(&self, group: &str) -> bool {
        self.busy.contains_key(group)
    }

    /// Parks all further calls for this group until its pending records are written.
    pub(super) fn seal(&mut self, group: &GroupId) {
        self.deleting.insert(Arc::clone(group));
    }

    /// Asserts that only groups with uncommitted writes hold up calls.
    pub(super) fn validate(&self) -> usize {
        for group in self.parked.keys().chain(&self.deleting) {
            assert!(self.is_busy(group), "calls of {group} wait for no write");
        }
        let parked: usize = self.parked.values().map(VecDeque::len).sum();
        assert_eq!(parked, self.parked_count, "parked calls are miscounted");
        self.parked.len() + self.deleting.len()
    }

    /// Rejects a group's parked calls, except the coordinator's own, which nothing would retry.
    fn reject_parked(&mut self, group: &GroupId, error: ResponseError, out: &mut Outputs) {
        for (waiter, call) in self.parked.remove(group).into_iter().flatten() {
            if waiter == Waiter::NONE {
                self.parked.entry(Arc::clone(group)).or_default().push_back((waiter, call));
            } else {
                self.parked_count -= 1;
                out.reply_after(Sequence::default(), waiter, call.request.error_response(error));
            }
        }
    }

    fn finished(&mut self, group: &GroupId) -> Option<VecDeque<(Waiter, Call)>> {
        let left = self.busy.get_mut(group)?;
        *left -= 1;
        if *left > 0 {
            return None;
        }
        self.busy.remove(group);
        self.deleting.remove(group);
        let calls = self.parked.remove(group)?;
        self.parked_count -= calls.len();
        assert_eq!(self.parked.is_empty(), self.parked_count == 0, "parked calls are miscounted");
        Some(calls)
    }
}

impl GroupCoordinator {
    /// Runs a call, or parks it until its group's pending records are written.
    pub(super) fn admit(&mut self, now: Tick, call: Call, waiter: Waiter, out: &mut Outputs) {
        let is_creating = call.request.creates_group()
            && call.request.group().is_some_and(|id| !self.modern.contains_key(id));
        let Some(group) = self.writes.blocking(&call, is_creating).map(GroupId::from) else {
            return self.run(now, call, waiter, out);
        };
        // Calls that the coordinator makes itself have no waiter and bypass the limit: they are
        // few, and nothing would retry them.
        if self.writes.parked_count >= MAX_WAITING && waiter != Waiter::NONE {
            let error = ResponseError::CoordinatorNotAvailable;
            return out.reply(waiter, call.request.error_response(error));
        }
        self.writes.parked_count += 1;
        self.writes.parked.entry(group).or_default().push_back((waiter, call));
    }

    /// Queues records of a group; `then` runs once the outcome of all of them is known.
    pub(super) fn append(
        &mut self,
        group: &GroupId,
        mut records: Vec<GroupRecord>,
        then: Completion,
        out: &mut Outputs,
    ) {
        if records.iter().any(|record| matches!(record, GroupRecord::Group(..))) {
            // A group has a single type, so before writing a classic group's record, delete the
            // records that an unsupported group type left under the same id.
            let foreign = self.foreign.tombstones(group);
            records.splice(0..0, foreign);
        }
        self.append_in(None, group, records, then, out);
    }

    /// Like [`Self::append`], for offsets that may be part of a transaction.
    pub(super) fn append_in(
        &mut self,
        transaction: Option<Transaction>,
        group: &GroupId,
        records: Vec<GroupRecord>,
        then: Completion,
        out: &mut Outputs,
    ) {
        *self.writes.busy.entry(Arc::clone(group)).or_default() += 1;
        let then = PendingWrite { group: Some(Arc::clone(group)), then };
        out.write(Write { records, transaction, then });
    }

    pub(super) fn finish_write(
        &mut self,
        now: Tick,
        write: PendingWrite,
        outcome: Result<(), PartialWrite>,
        out: &mut Outputs,
    ) {
        let PendingWrite { group, then } = write;
        self.complete_write(now, group.as_ref(), then, outcome, out);
        let calls = group.and_then(|group| self.writes.finished(&group));
        for (waiter, call) in calls.into_iter().flatten() {
            self.admit(now, call, waiter, out);
        }
    }

    /// Fails the calls that wait for a write. Its group stays busy, because the records may yet be
    /// committed.
    pub(super) fn time_out_write(
        &mut self,
        now: Tick,
        write: &mut PendingWrite,
        partial: PartialWrite,
        out: &mut Outputs,
    ) {
        // A static member's JoinGroup goes on waiting: its failure would bring back the old member
        // id, while the log gets the new one.
        if !matches!(write.then, Completion::Replaced(_)) {
            let then = std::mem::replace(&mut write.then, Completion::Nothing);
            self.complete_write(now, write.group.as_ref(), then, Err(partial), out);
        }
        if let Some(group) = &write.group {
            self.writes.reject_parked(group, partial.cause.code(), out);
        }
    }

    fn complete_write(
        &mut self,
        now: Tick,
        group: Option<&GroupId>,
        then: Completion,
        outcome: Result<(), PartialWrite>,
        out: &mut Outputs,
    ) {
        let result = outcome.map_err(|partial| partial.cause);
        let Some(group) = group else {
            let Completion::Reply(waiter, _) = then else { return };
            return out.reply(waiter, Response::Marker(result.map_err(|cause| cause.0)));
        };
        match then {
            Completion::Nothing => {}
            Completion::Reply(waiter, response) => {
                let response = match outcome {
                    Ok(()) => response,
                    Err(partial) => self.with_write_errors(group, response, partial),
                };
                // Whatever the response depends on precedes its records in the log.
                out.reply_after(Sequence::default(), waiter, response);
            }
            Completion::Assign(assigned) => {
                self.assignment_stored(now, group, assigned, result, out);
            }
            Completion::Replaced(change) => {
                self.static_member_stored(now, group, change, result, out);
            }
            Completion::OffsetsPurged(keys) if outcome.is_err() => self.schedule_purge_retry(keys),
            Completion::OffsetsPurged(_) => {}
        }
    }

    /// Adds errors to the prepared response for the records that were not written.
    fn with_write_errors(
        &self,
        group: &GroupId,
        response: Response,
        partial: PartialWrite,
    ) -> Response {
        let error = partial.cause.code();
        match response {
            Response::Commit(mut commit) => {
                let partitions = commit.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
                // Each partition without an earlier error has one record, in the order of the
                // response, so all but the first `partial.stored` of them were not written.
                let written = partitions.filter(|partition| partition.error_code == 0);
                for partition in written.skip(partial.stored) {
                    partition.error_code = error.code();
                }
                Response::Commit(commit)
            }
            Response::DeleteOffsets(answer) => {
                Response::DeleteOffsets(self.mark_undeleted(group, answer, error))
            }
            Response::Delete(_) => Response::Delete(Err(error)),
            Response::Recovered(_) => Response::Recovered(Err(error)),
            Response::Leave(answer) => Response::Leave(answer.with_error_code(error.code())),
            other => other,
        }
    }
}

/// Sends `response` to `waiter` when the most recently queued write completes. That write must have
/// no completion yet.
pub(super) fn reply_with_last(out: &mut Outputs, waiter: Waiter, response: Response) {
    let Some(PendingWrite { then: then @ Completion::Nothing, .. }) = out.last_completion() else {
        panic!("no write without a completion was just queued");
    };
    *then = Completion::Reply(waiter, response);
}
