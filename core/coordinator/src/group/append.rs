//! The queue of writes to the offsets log, and the calls that wait for them.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{HashMap, HashSet, Offset, Tick};

use super::calls::reply;
use super::sync::PendingAssignment;
use super::{
    Call, EncodedRecord, GroupCoordinator, GroupId, GroupRecord, OffsetKey, Output, Outputs,
    Response, Waiter, membership,
};

/// The maximum number of queued writes plus client calls that wait for such writes, per
/// coordinator.
const MAX_WAITING: usize = 10_000;

/// The maximum record size in bytes. Far above any legitimate group, and small enough that a batch
/// with such a record can be loaded again.
pub(super) const MAX_RECORD_BYTES: usize = 64 << 20;

/// Why an append failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendFailure(pub ResponseError);

impl fmt::Display for AppendFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "append to the offsets topic failed: {}", self.0)
    }
}

impl std::error::Error for AppendFailure {}

impl AppendFailure {
    /// The error code for the client (Kafka: `appendGroupMetadataErrorToResponseError`).
    pub(super) fn code(self) -> ResponseError {
        use ResponseError as E;
        match self.0 {
            E::UnknownTopicOrPartition | E::NotEnoughReplicas | E::RequestTimedOut => {
                E::CoordinatorNotAvailable
            }
            E::NotLeaderOrFollower | E::KafkaStorageError => E::NotCoordinator,
            E::MessageTooLarge | E::RecordListTooLarge | E::InvalidFetchSize => {
                E::UnknownServerError
            }
            other => other,
        }
    }
}

/// The action to run once an operation's records have been written, or have failed.
#[derive(Clone, Debug)]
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

/// The error of a write to the offsets log that failed before all its records were written. Records
/// are written in order, so a prefix of them is in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PartialWrite {
    /// The number of records written.
    pub(super) stored: usize,
    /// Why the remaining records were not written.
    pub(super) cause: AppendFailure,
}

/// The records that one call writes for one group.
///
/// An operation's records may span several record batches. The operation completes once, when the
/// outcome of every record is known; after a failed batch, none of its remaining records are
/// written.
#[derive(Debug)]
pub(super) struct Operation {
    group: GroupId,
    /// The records in the in-flight append.
    in_flight: Vec<GroupRecord>,
    /// The records still to be written after the in-flight append.
    left: VecDeque<GroupRecord>,
    /// The encoded size of `left`, possibly slightly underestimated.
    size: usize,
    /// The number of records already written.
    stored: usize,
    failure: Option<AppendFailure>,
    then: Completion,
}

impl Operation {
    fn new(group: &GroupId, records: Vec<GroupRecord>, then: Completion) -> Self {
        Self {
            group: Arc::clone(group),
            in_flight: Vec::new(),
            size: records.iter().map(GroupRecord::size).sum(),
            left: records.into(),
            stored: 0,
            failure: None,
            then,
        }
    }

    /// Moves records into `batch` while they fit in `capacity`, but always at least one.
    fn fill(&mut self, capacity: &mut usize, batch: &mut Vec<EncodedRecord>) {
        while let Some(record) = self.left.pop_front() {
            let size = match record.encode() {
                Ok(encoded) if encoded.size() > MAX_RECORD_BYTES => {
                    let (group, size) = (&*self.group, encoded.size());
                    tracing::warn!(
                        group,
                        size,
                        limit = MAX_RECORD_BYTES,
                        "group record is too large to store"
                    );
                    return self.fail(ResponseError::MessageTooLarge);
                }
                Ok(encoded) if encoded.size() > *capacity && !self.in_flight.is_empty() => {
                    return self.left.push_front(record);
                }
                Ok(encoded) => {
                    let size = encoded.size();
                    batch.push(encoded);
                    size
                }
                Err(error) => {
                    tracing::warn!(group = %self.group, %error, "cannot encode group record");
                    return self.fail(ResponseError::UnknownServerError);
                }
            };
            *capacity = capacity.saturating_sub(size);
            self.size = self.size.saturating_sub(size);
            self.in_flight.push(record);
        }
    }

    /// Fails the operation and drops the records that are not in flight yet.
    fn fail(&mut self, why: ResponseError) {
        self.left.clear();
        self.failure = Some(AppendFailure(why));
    }

    /// Handles the result of the in-flight batch; returns this operation's records that were
    /// written.
    fn on_batch_done(&mut self, result: Result<(), AppendFailure>) -> Vec<GroupRecord> {
        let records = std::mem::take(&mut self.in_flight);
        match result {
            Ok(()) => {
                self.stored += records.len();
                records
            }
            Err(failure) => {
                self.left.clear();
                self.failure = Some(failure);
                Vec::new()
            }
        }
    }

    fn outcome(&self) -> Result<(), PartialWrite> {
        self.failure.map_or(Ok(()), |cause| Err(PartialWrite { stored: self.stored, cause }))
    }
}

/// The pending writes to the offsets log, oldest first, and the parked calls: those that must wait
/// until their group's writes are done.
#[derive(Debug, Default)]
pub(super) struct Appends {
    queue: VecDeque<Operation>,
    in_flight: Option<Vec<Operation>>,
    /// The number of queued or in-flight operations per group.
    busy: HashMap<GroupId, usize>,
    deleting: HashSet<GroupId>,
    parked: HashMap<GroupId, VecDeque<Call>>,
    parked_count: usize,
}

impl Appends {
    /// Returns the call if it may run now. `Err(None)`: the call was parked until its group's
    /// pending writes are done. `Err(Some)`: too many writes and calls are waiting, and the call is
    /// handed back to be rejected.
    #[expect(clippy::result_large_err, reason = "a call is handed back, not an error")]
    pub(super) fn gate(&mut self, call: Call) -> Result<Call, Option<Call>> {
        let Some(group) = call.request.group() else { return Ok(call) };
        let behind_others = self.parked.contains_key(group) || self.deleting.contains(group);
        let too_early = call.request.waits_for_pending_writes() && self.busy.contains_key(group);
        let full = self.queue.len() + self.parked_count >= MAX_WAITING;
        // Calls that the coordinator makes itself have no waiter and bypass `MAX_WAITING`: they are
        // few, and nothing would retry them.
        if full && call.waiter != Waiter::NONE {
            return Err(Some(call));
        }
        if !behind_others && !too_early {
            return Ok(call);
        }
        let group = GroupId::from(group);
        self.parked_count += 1;
        self.parked.entry(group).or_default().push_back(call);
        Err(None)
    }

    /// Whether the group has queued or in-flight records.
    pub(super) fn is_busy(&self, group: &str) -> bool {
        self.busy.contains_key(group)
    }

    /// The number of queued operations.
    pub(super) fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Parks all further calls for this group until its pending records are written.
    pub(super) fn seal(&mut self, group: &GroupId) {
        self.deleting.insert(Arc::clone(group));
    }

    fn finished(&mut self, group: &GroupId) -> Option<VecDeque<Call>> {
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

    /// Fills a batch with as many whole operations as fit, or with a part of the first one.
    fn next_batch(
        &mut self,
        mut capacity: usize,
        batch: &mut Vec<EncodedRecord>,
    ) -> Vec<Operation> {
        let mut taken: Vec<Operation> = Vec::new();
        while self.queue.front().is_some_and(|next| taken.is_empty() || next.size <= capacity) {
            let Some(mut next) = self.queue.pop_front() else { break };
            next.fill(&mut capacity, batch);
            let is_partial = !next.left.is_empty();
            taken.push(next);
            if is_partial {
                break;
            }
        }
        taken
    }
}

impl GroupCoordinator {
    /// Queues the records of one operation; `then` runs once the outcome of all of them is known.
    pub(super) fn append(
        &mut self,
        group: &GroupId,
        mut records: Vec<GroupRecord>,
        then: Completion,
    ) {
        if records.iter().any(|record| matches!(record, GroupRecord::Group(..))) {
            // A group has a single type, so before writing a classic group's record, delete the
            // records that an unsupported group type (such as KIP-848) left under the same id.
            let foreign = self.foreign.tombstones(group);
            records.splice(0..0, foreign);
        }
        *self.appends.busy.entry(Arc::clone(group)).or_default() += 1;
        self.appends.queue.push_back(Operation::new(group, records, then));
    }

    /// Sends `response` to `waiter` when the most recently queued write completes. That write's
    /// completion must still be `Completion::Nothing`, because it is overwritten.
    pub(super) fn reply_with_last(&mut self, waiter: Waiter, response: Response) {
        let last = self.appends.queue.back_mut().expect("an operation was just queued");
        debug_assert!(
            matches!(last.then, Completion::Nothing),
            "already has a completion: {:?}",
            last.then
        );
        last.then = Completion::Reply(waiter, response);
    }

    /// Starts the next append if none is in flight and records are queued.
    pub(super) fn maybe_append(&mut self, now: Tick, out: &mut Outputs) {
        while self.appends.in_flight.is_none() {
            let mut batch = self.rewrite_part();
            let taken = self.appends.next_batch(self.settings.append_max_bytes, &mut batch);
            if !batch.is_empty() {
                self.appends.in_flight = Some(taken);
                out.push(Output::Append(batch));
            } else if taken.is_empty() {
                return;
            } else {
                self.complete_batch(now, taken, Ok(()), out);
            }
        }
    }

    /// Handles the result of the in-flight append: its base offset and record count, or the error.
    pub fn on_appended(
        &mut self,
        now: Tick,
        result: Result<(Offset, i64), AppendFailure>,
        out: &mut Outputs,
    ) {
        let done = self.appends.in_flight.take().expect("a completed append was in flight");
        self.rewrite_appended(&result, out);
        if let Err(failure) = result {
            tracing::warn!(error = %failure, operations = done.len(), "group write failed");
        }
        self.complete_batch(now, done, result.map(|_| ()), out);
        self.maybe_rewrite(out);
        self.maybe_append(now, out);
    }

    fn complete_batch(
        &mut self,
        now: Tick,
        done: Vec<Operation>,
        result: Result<(), AppendFailure>,
        out: &mut Outputs,
    ) {
        for mut operation in done {
            for record in operation.on_batch_done(result) {
                self.apply(record);
            }
            if !operation.left.is_empty() {
                // This operation has more records than fit in the batch. Put it back at the front
                // of the queue to keep the write order; only the last operation of a batch can be
                // split.
                self.appends.queue.push_front(operation);
                continue;
            }
            let outcome = operation.outcome();
            let Operation { group, then, .. } = operation;
            self.then(now, &group, then, outcome, out);
            for call in self.appends.finished(&group).into_iter().flatten() {
                self.admit(now, call, out);
            }
        }
    }

    fn then(
        &mut self,
        now: Tick,
        group: &GroupId,
        then: Completion,
        outcome: Result<(), PartialWrite>,
        out: &mut Outputs,
    ) {
        let result = outcome.map_err(|partial| partial.cause);
        match then {
            Completion::Nothing => {}
            Completion::Reply(waiter, response) => {
                let response = match outcome {
                    Ok(()) => response,
                    Err(partial) => self.with_write_errors(group, response, partial),
                };
                reply(out, waiter, response);
            }
            Completion::Assign(assigned) => {
                self.assignment_stored(now, group, assigned, result, out)
            }
            Completion::Replaced(change) => {
                self.static_member_stored(now, group, change, result, out)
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
            Response::Leave(answer) => Response::Leave(answer.with_error_code(error.code())),
            other => other,
        }
    }
}
