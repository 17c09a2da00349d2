//! What is on its way into the log, and what waits for it.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{HashMap, HashSet, Offset, Tick};

use super::calls::reply;
use super::sync::Assigned;
use super::{
    Call, EncodedRecord, GroupCoordinator, GroupId, GroupRecord, OffsetKey, Output, Outputs,
    Response, Waiter, membership,
};

/// The most operations that may be queued or parked in one coordinator.
const MAX_WAITING: usize = 10_000;

/// The most bytes of one record. No group of honest members comes near it, and a batch with one
/// can be read again.
pub(super) const LARGEST_RECORD: usize = 64 << 20;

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
    /// What a group's client is told (Kafka: `appendGroupMetadataErrorToResponseError`).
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

/// What happens when an operation's records are in the log, or could not be put there.
#[derive(Clone, Debug)]
pub(super) enum Then {
    /// Nothing: nobody waits.
    Nothing,
    /// This answer goes out; where records are missing in the log it says so.
    Reply(Waiter, Response),
    /// The members of a generation get their assignments.
    Assign(Assigned),
    /// A static member has its new id.
    Replaced(membership::Replacement),
    /// Offsets of deleted topics are gone; those that are not are tried again.
    Forgotten(Vec<OffsetKey>),
}

/// An operation ended before all of its records were in the log. They go there in their order, so
/// the first ones are there and the others are not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Unstored {
    /// How many are in the log.
    pub(super) stored: usize,
    /// Why the others are not.
    pub(super) why: AppendFailure,
}

/// What one call wants to have in the log about one group.
///
/// It may take several batches. Its answer is given once, when the fate of each record is known:
/// after a batch that failed, nothing more of it is written.
#[derive(Debug)]
pub(super) struct Operation {
    group: GroupId,
    /// In the append under way.
    under_way: Vec<GroupRecord>,
    /// To be written after that.
    left: VecDeque<GroupRecord>,
    /// What `left` takes in a batch, or a little less.
    size: usize,
    /// How many records are in the log.
    stored: usize,
    failure: Option<AppendFailure>,
    then: Then,
}

impl Operation {
    fn new(group: &GroupId, records: Vec<GroupRecord>, then: Then) -> Self {
        Self {
            group: Arc::clone(group),
            under_way: Vec::new(),
            size: records.iter().map(GroupRecord::size).sum(),
            left: records.into(),
            stored: 0,
            failure: None,
            then,
        }
    }

    /// Moves records into a batch as long as there is room, and one in any case.
    fn fill(&mut self, room: &mut usize, batch: &mut Vec<EncodedRecord>) {
        while let Some(record) = self.left.pop_front() {
            let size = match record.encode() {
                Ok(encoded) if encoded.size() > LARGEST_RECORD => {
                    let (group, size) = (&*self.group, encoded.size());
                    tracing::warn!(
                        group,
                        size,
                        limit = LARGEST_RECORD,
                        "group is too large to store"
                    );
                    return self.give_up(ResponseError::MessageTooLarge);
                }
                Ok(encoded) if encoded.size() > *room && !self.under_way.is_empty() => {
                    return self.left.push_front(record);
                }
                Ok(encoded) => {
                    let size = encoded.size();
                    batch.push(encoded);
                    size
                }
                Err(error) => {
                    tracing::warn!(group = %self.group, %error, "group cannot be stored");
                    return self.give_up(ResponseError::UnknownServerError);
                }
            };
            *room = room.saturating_sub(size);
            self.size = self.size.saturating_sub(size);
            self.under_way.push(record);
        }
    }

    /// What is not under way yet is never written.
    fn give_up(&mut self, why: ResponseError) {
        self.left.clear();
        self.failure = Some(AppendFailure(why));
    }

    /// The batch with some of its records is in the log, or is not: gives back those that are.
    fn batch_over(&mut self, result: Result<(), AppendFailure>) -> Vec<GroupRecord> {
        let records = std::mem::take(&mut self.under_way);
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

    fn fate(&self) -> Result<(), Unstored> {
        self.failure.map_or(Ok(()), |why| Err(Unstored { stored: self.stored, why }))
    }
}

/// The operations on their way, oldest first, and the calls that wait for them.
#[derive(Debug, Default)]
pub(super) struct Appends {
    queue: VecDeque<Operation>,
    in_flight: Option<Vec<Operation>>,
    /// How many operations each group has queued or under way.
    busy: HashMap<GroupId, usize>,
    deleting: HashSet<GroupId>,
    parked: HashMap<GroupId, VecDeque<Call>>,
    parked_count: usize,
}

impl Appends {
    /// Whether a call may run now. `Err(None)`: it is parked; `Err(Some)`: there is no room.
    #[expect(clippy::result_large_err, reason = "a call is handed back, not an error")]
    pub(super) fn gate(&mut self, call: Call) -> Result<Call, Option<Call>> {
        let Some(group) = call.request.group() else { return Ok(call) };
        let behind_others = self.parked.contains_key(group) || self.deleting.contains(group);
        let too_early = call.request.needs_all_stored() && self.busy.contains_key(group);
        let full = self.queue.len() + self.parked_count >= MAX_WAITING;
        // the coordinator's own calls are few, and nobody would make them again
        if full && call.waiter != Waiter::NOBODY {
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

    /// Whether the group has records on their way.
    pub(super) fn is_busy(&self, group: &str) -> bool {
        self.busy.contains_key(group)
    }

    /// How many operations wait to be written.
    pub(super) fn queued(&self) -> usize {
        self.queue.len()
    }

    /// From here until its records are in the log, nothing else happens to this group.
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
        Some(calls)
    }

    /// Fills a batch: with as many whole operations as have room in it, or with a part of the
    /// first.
    fn next_batch(&mut self, mut room: usize, batch: &mut Vec<EncodedRecord>) -> Vec<Operation> {
        let mut taken: Vec<Operation> = Vec::new();
        while self.queue.front().is_some_and(|next| taken.is_empty() || next.size <= room) {
            let Some(mut next) = self.queue.pop_front() else { break };
            next.fill(&mut room, batch);
            let torn = !next.left.is_empty();
            taken.push(next);
            if torn {
                break;
            }
        }
        taken
    }
}

impl GroupCoordinator {
    /// Queues the records of one operation; `then` happens when the fate of all of them is known.
    pub(super) fn append(&mut self, group: &GroupId, mut records: Vec<GroupRecord>, then: Then) {
        if records.iter().any(|record| matches!(record, GroupRecord::Group(..))) {
            // a group is of one kind only: what another kind left of it goes first
            let foreign = self.foreign.tombstones(group);
            records.splice(0..0, foreign);
        }
        *self.appends.busy.entry(Arc::clone(group)).or_default() += 1;
        self.appends.queue.push_back(Operation::new(group, records, then));
    }

    /// Answers with the fate of the operation that was queued last, which nobody waits for yet.
    pub(super) fn reply_with_last(&mut self, waiter: Waiter, answer: Response) {
        let last = self.appends.queue.back_mut().expect("an operation was just queued");
        debug_assert!(matches!(last.then, Then::Nothing), "somebody waits: {:?}", last.then);
        last.then = Then::Reply(waiter, answer);
    }

    /// Starts the next append if none is under way and something waits.
    pub(super) fn pump(&mut self, now: Tick, out: &mut Outputs) {
        while self.appends.in_flight.is_none() {
            let mut batch = self.rewrite_part();
            let taken = self.appends.next_batch(self.settings.append_max_bytes, &mut batch);
            if !batch.is_empty() {
                self.appends.in_flight = Some(taken);
                out.push(Output::Append(batch));
            } else if taken.is_empty() {
                return;
            } else {
                self.settle(now, taken, Ok(()), out);
            }
        }
    }

    /// The append under way is over: its first offset and how many records it had, or why it
    /// failed.
    pub fn on_appended(
        &mut self,
        now: Tick,
        result: Result<(Offset, i64), AppendFailure>,
        out: &mut Outputs,
    ) {
        let done = self.appends.in_flight.take().expect("an append that is over was under way");
        self.rewrite_appended(&result, out);
        if let Err(failure) = result {
            tracing::warn!(error = %failure, operations = done.len(), "groups were not stored");
        }
        self.settle(now, done, result.map(|_| ()), out);
        self.maybe_rewrite(out);
        self.pump(now, out);
    }

    fn settle(
        &mut self,
        now: Tick,
        done: Vec<Operation>,
        result: Result<(), AppendFailure>,
        out: &mut Outputs,
    ) {
        for mut operation in done {
            for record in operation.batch_over(result) {
                self.apply(record);
            }
            if !operation.left.is_empty() {
                // only the last of a batch may be torn; it goes on before any other begins
                self.appends.queue.push_front(operation);
                continue;
            }
            let fate = operation.fate();
            let Operation { group, then, .. } = operation;
            self.then(now, &group, then, fate, out);
            for call in self.appends.finished(&group).into_iter().flatten() {
                self.admit(now, call, out);
            }
        }
    }

    fn then(
        &mut self,
        now: Tick,
        group: &GroupId,
        then: Then,
        fate: Result<(), Unstored>,
        out: &mut Outputs,
    ) {
        let result = fate.map_err(|unstored| unstored.why);
        match then {
            Then::Nothing => {}
            Then::Reply(waiter, response) => {
                let response = match fate {
                    Ok(()) => response,
                    Err(unstored) => self.unstored(group, response, unstored),
                };
                reply(out, waiter, response);
            }
            Then::Assign(assigned) => self.assigned(now, group, assigned, result, out),
            Then::Replaced(change) => self.static_member_stored(now, group, change, result, out),
            Then::Forgotten(keys) if fate.is_err() => self.forget_later(keys),
            Then::Forgotten(_) => {}
        }
    }

    /// The answer that was meant, turned into one that says what is not in the log.
    fn unstored(&self, group: &GroupId, response: Response, unstored: Unstored) -> Response {
        let error = unstored.why.code();
        match response {
            Response::Commit(mut commit) => {
                let partitions = commit.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
                // each that was not refused before has its record, in this order
                let written = partitions.filter(|partition| partition.error_code == 0);
                for partition in written.skip(unstored.stored) {
                    partition.error_code = error.code();
                }
                Response::Commit(commit)
            }
            Response::DeleteOffsets(answer) => {
                Response::DeleteOffsets(self.not_all_deleted(group, answer, error))
            }
            Response::Delete(_) => Response::Delete(Err(error)),
            Response::Leave(answer) => Response::Leave(answer.with_error_code(error.code())),
            other => other,
        }
    }
}
