//! The state machine that writes one partition's appends once and in order, across leader changes.
//!
//! **To a local leader**, appends are plain pipelined messages without a producer id. If leadership
//! is lost, the rejection says whether a batch was written, and at which offset and leader epoch.
//! The next leader has that batch exactly if its log has that epoch at that offset (KIP-101). So
//! the queue asks: a batch that is there completes once it is committed, any other is sent again.
//!
//! **Forwarded** appends carry a producer id and sequence (KIP-98), so they can simply be repeated.
//! They are sent in rounds, under the rules of the client's producer (`Sequencer`). A batch
//! whose outcome is in doubt is always forwarded, even to a local leader.
//!
//! The two paths are never in use at the same time. On either, appends go one at a time until the
//! leader has accepted one: a leader that is not ready yet could reject one and accept the next.

use std::collections::VecDeque;
use std::time::Duration;

use ottla_broker::storage::replies::{AppendRejected, AppendReply, WriteStatus};
use ottla_client::machine::accumulator::{Sequence, Sequencer};
use ottla_log::partition::PartitionError;
use ottla_log::storage::AppendInfo;
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::{BatchHeader, Records};
use tokio::time::Instant;

use super::leaders::Leader;
use super::retry::{backoff, is_leader_error};

/// An append, and the value that comes back with its result.
pub(in crate::engine) struct NewAppend<W> {
    pub(in crate::engine) records: Records,
    pub(in crate::engine) acks: i16,
    pub(in crate::engine) timeout_ms: u32,
    pub(in crate::engine) expected_offset: Option<Offset>,
    pub(in crate::engine) waiter: W,
}

/// One attempt to write a batch. Its reply is reported under `id`.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) id: u64,
    pub(super) records: Records,
    pub(super) acks: i16,
    pub(super) timeout_ms: u32,
    pub(super) expected_offset: Option<Offset>,
    pub(super) sequence: Option<Sequence>,
}

/// An action to perform after any input.
pub(super) enum Output<W> {
    /// Send `Append` to the local partition, and report to [`AppendQueue::on_local_reply`].
    SendLocal(Attempt),
    /// An append has its final result.
    Complete { waiter: W, result: AppendReply },
    /// Call [`AppendQueue::poll`] until it returns [`Step::Idle`].
    StartDriver,
}

/// What the driver, the one task that polls the queue, does next.
#[derive(Debug)]
pub(super) enum Step {
    /// End: no append is waiting to be sent.
    Idle,
    /// Poll again at once.
    Continue,
    /// Poll again at this time, or after any input or leader change.
    Wait(Instant),
    /// Get a producer id, and report to [`AppendQueue::on_producer_id`].
    InitProducerId,
    /// Find where this epoch ends in the leader's log, and report to [`AppendQueue::on_epoch_end`].
    FindEpochEnd(LeaderEpoch),
    /// Send these Produce requests in order, and report to [`AppendQueue::on_forwarded`].
    Forward(Vec<Attempt>),
}

/// A leader's answer to [`Step::FindEpochEnd`].
#[derive(Clone, Copy, Debug)]
pub(super) struct EpochEnd {
    /// The epoch that was asked for.
    pub(super) requested: LeaderEpoch,
    /// The largest epoch in the log that is not above the requested one.
    pub(super) found: LeaderEpoch,
    pub(super) end: Offset,
    pub(super) high_watermark: Offset,
}

/// The reply to one forwarded attempt.
pub(super) struct Forwarded {
    pub(super) id: u64,
    pub(super) reply: AppendReply,
}

/// A batch that this node wrote as the leader but could not commit.
#[derive(Clone, Copy)]
struct LocalWrite {
    info: AppendInfo,
    leader_epoch: LeaderEpoch,
    /// The epoch whose leader is known not to have the batch. A later leader may have it again.
    absent_in: Option<LeaderEpoch>,
}

struct Entry<W> {
    id: u64,
    records: Records,
    acks: i16,
    expected_offset: Option<Offset>,
    deadline: Instant,
    waiter: W,
    /// The leader epoch in which the append was sent to the local partition, until that replies.
    sent_locally: Option<LeaderEpoch>,
    local_write: Option<LocalWrite>,
    times_forwarded: u32,
    /// Whether the leader rejected the sequence of the last attempt.
    is_out_of_sequence: bool,
    /// Whether a later batch was acknowledged, so that this one must not get a new sequence.
    is_overtaken: bool,
    last_error: Option<AppendRejected>,
}

impl<W> Entry<W> {
    /// Whether the batch is certainly in no log.
    fn is_unwritten(&self) -> bool {
        self.sent_locally.is_none() && self.local_write.is_none() && self.times_forwarded == 0
    }

    /// The epoch of the local write, if `leader` has not been asked about it yet.
    fn unverified_epoch(&self, leader: Leader) -> Option<LeaderEpoch> {
        let write = self.local_write.filter(|write| write.absent_in != Some(leader.epoch))?;
        Some(write.leader_epoch)
    }

    /// The sequence numbers that the batch needs. `None` if it is an encoded batch with the
    /// application's own producer id, or is malformed.
    fn sequences_needed(&self) -> Option<usize> {
        match &self.records {
            Records::Built(batch) => Some(batch.len()),
            Records::Untrusted(bytes) => {
                let header = BatchHeader::parse(bytes).ok().filter(|it| !it.has_producer_id())?;
                usize::try_from(i64::from(header.last_offset_delta) + 1).ok()
            }
            Records::Checked(_) => None,
        }
    }

    fn attempt(&self, now: Instant) -> Attempt {
        let left = self.deadline.saturating_duration_since(now);
        Attempt {
            id: self.id,
            records: self.records.clone(),
            acks: self.acks,
            timeout_ms: u32::try_from(left.as_millis()).unwrap_or(u32::MAX),
            expected_offset: self.expected_offset,
            sequence: None,
        }
    }
}

/// The incomplete appends of one partition, oldest first.
pub(super) struct AppendQueue<W> {
    entries: VecDeque<Entry<W>>,
    next_id: u64,
    /// Whether a driver runs. Without one, every entry is with the local partition.
    has_driver: bool,
    /// The epochs whose leader has accepted a local or a forwarded append since the last failure.
    accepts_local: Option<LeaderEpoch>,
    accepts_forwarded: Option<LeaderEpoch>,
    sequencer: Sequencer,
    failures: u32,
    retry_at: Option<Instant>,
}

impl<W> AppendQueue<W> {
    pub(super) fn new() -> Self {
        Self {
            entries: VecDeque::new(),
            next_id: 0,
            has_driver: false,
            accepts_local: None,
            accepts_forwarded: None,
            sequencer: Sequencer::default(),
            failures: 0,
            retry_at: None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn has_driver(&self) -> bool {
        self.has_driver
    }

    /// Whether a new append would go straight to the local partition.
    pub(super) fn is_direct(&self, leader: Option<Leader>) -> bool {
        leader.is_some_and(|leader| {
            let is_ready = self.entries.is_empty() || self.accepts_local == Some(leader.epoch);
            leader.is_local && is_ready && !self.has_driver
        })
    }

    pub(super) fn on_append(
        &mut self,
        now: Instant,
        leader: Option<Leader>,
        append: NewAppend<W>,
        out: &mut Vec<Output<W>>,
    ) {
        let entry = Entry {
            id: self.next_id,
            records: append.records,
            acks: append.acks,
            expected_offset: append.expected_offset,
            deadline: now + Duration::from_millis(append.timeout_ms.into()),
            waiter: append.waiter,
            sent_locally: leader.filter(|_| self.is_direct(leader)).map(|leader| leader.epoch),
            local_write: None,
            times_forwarded: 0,
            is_out_of_sequence: false,
            is_overtaken: false,
            last_error: None,
        };
        self.next_id += 1;
        match entry.sent_locally {
            Some(_) => out.push(Output::SendLocal(entry.attempt(now))),
            None => self.start_driver(out),
        }
        self.entries.push_back(entry);
    }

    pub(super) fn on_local_reply(
        &mut self,
        now: Instant,
        id: u64,
        reply: AppendReply,
        out: &mut Vec<Output<W>>,
    ) {
        if self.has_driver {
            self.fail_overtaken(id, &reply, out);
        }
        let index = self.index_of(id).expect("an append stays queued until its partition replies");
        let entry = &mut self.entries[index];
        let sent_in = entry.sent_locally.take();
        match reply {
            // After an unknown outcome, a retry could write a duplicate.
            Err(rejected)
                if is_leader_error(rejected.code)
                    && !matches!(rejected.write, WriteStatus::Unknown) =>
            {
                if let WriteStatus::Written { info, leader_epoch } = &rejected.write {
                    let (info, leader_epoch) = (**info, *leader_epoch);
                    entry.local_write = Some(LocalWrite { info, leader_epoch, absent_in: None });
                }
                entry.last_error = Some(rejected);
                self.back_off(now);
                self.start_driver(out);
            }
            result => {
                if result.is_ok() {
                    (self.accepts_local, self.failures) = (sent_in, 0);
                }
                self.complete(index, result, out);
            }
        }
    }

    /// Fails the rejected appends before `id` if `reply` shows that it was written: retrying them
    /// would put them behind it. Uncommitted local writes are kept or truncated in log order.
    fn fail_overtaken(&mut self, id: u64, reply: &AppendReply, out: &mut Vec<Output<W>>) {
        if matches!(reply, Err(AppendRejected { write: WriteStatus::NotWritten, .. })) {
            return;
        }
        self.complete_where(out, |entry| {
            let is_overtaken = entry.id < id && (reply.is_ok() || entry.local_write.is_none());
            entry.last_error.clone().filter(|_| is_overtaken).map(Err)
        });
    }

    /// Decides the driver's next step. The driver reports a step's result before it polls again.
    pub(super) fn poll(
        &mut self,
        now: Instant,
        leader: Option<Leader>,
        out: &mut Vec<Output<W>>,
    ) -> Step {
        assert!(self.has_driver, "only the driver polls");
        let Some(deadline) = self.expire(now, out) else {
            self.has_driver = false;
            return Step::Idle;
        };
        if let Some(retry_at) = self.retry_at.filter(|at| *at > now) {
            return Step::Wait(retry_at.min(deadline));
        }
        let step = leader.and_then(|leader| {
            let next = self.entries.iter().position(|entry| entry.sent_locally.is_none())?;
            // An append that the local partition has yet to reject must not be overtaken.
            if self.entries.range(next..).any(|entry| entry.sent_locally.is_some()) {
                return None;
            }
            if leader.is_local && self.entries[next].is_unwritten() {
                return self.send_locally(now, leader, next, out);
            }
            (next == 0).then(|| self.forward(now, leader))
        });
        step.unwrap_or(Step::Wait(deadline))
    }

    fn send_locally(
        &mut self,
        now: Instant,
        leader: Leader,
        next: usize,
        out: &mut Vec<Output<W>>,
    ) -> Option<Step> {
        let count = match self.accepts_local == Some(leader.epoch) {
            true => usize::MAX,
            false if next == 0 => 1,
            false => return None,
        };
        for entry in self.entries.range_mut(next..).take(count).take_while(|it| it.is_unwritten()) {
            entry.sent_locally = Some(leader.epoch);
            out.push(Output::SendLocal(entry.attempt(now)));
        }
        Some(Step::Continue)
    }

    fn forward(&mut self, now: Instant, leader: Leader) -> Step {
        let has_producer_id = self.sequencer.prepare();
        let first = self.sequencer.head().and_then(|id| self.index_of(id)).unwrap_or(0);
        let head = &mut self.entries[first];
        if let Some(epoch) = head.unverified_epoch(leader) {
            return Step::FindEpochEnd(epoch);
        }
        if head.sequences_needed().is_none() {
            head.times_forwarded += 1;
            return Step::Forward(vec![head.attempt(now)]);
        }
        if !has_producer_id {
            return Step::InitProducerId;
        }
        let count = if self.accepts_forwarded == Some(leader.epoch) { usize::MAX } else { 1 };
        let mut attempts = Vec::new();
        for entry in self.entries.range_mut(first..).take(count) {
            let Some(needed) = entry.sequences_needed() else { break };
            if entry.unverified_epoch(leader).is_some() || leader.is_local && entry.is_unwritten() {
                break;
            }
            let Some(sequence) = self.sequencer.send(entry.id, needed) else { break };
            entry.times_forwarded += 1;
            attempts.push(Attempt { sequence: Some(sequence), ..entry.attempt(now) });
        }
        Step::Forward(attempts)
    }

    pub(super) fn on_producer_id(&mut self, first: Sequence) {
        self.sequencer.on_producer_id(first.id, first.epoch);
    }

    /// Handles a [`Step::InitProducerId`] or [`Step::FindEpochEnd`] that failed.
    pub(super) fn on_step_failed(&mut self, now: Instant, error: &AppendRejected) {
        self.entries.iter_mut().for_each(|entry| entry.last_error = Some(error.clone()));
        self.back_off(now);
    }

    pub(super) fn on_epoch_end(
        &mut self,
        now: Instant,
        leader: Leader,
        answer: EpochEnd,
        out: &mut Vec<Output<W>>,
    ) {
        let mut is_uncommitted = false;
        self.complete_where(out, |entry| {
            let write = entry.local_write.as_mut();
            let write = write.filter(|write| write.leader_epoch == answer.requested)?;
            if answer.found != answer.requested || answer.end <= write.info.last_offset {
                write.absent_in = Some(leader.epoch);
                return None;
            }
            let is_committed = answer.high_watermark > write.info.last_offset;
            is_uncommitted |= !is_committed;
            is_committed.then_some(Ok(write.info))
        });
        if is_uncommitted {
            self.back_off(now);
        }
    }

    /// Handles the replies to all attempts of a [`Step::Forward`], in their order.
    pub(super) fn on_forwarded(
        &mut self,
        now: Instant,
        leader: Leader,
        replies: Vec<Forwarded>,
        out: &mut Vec<Output<W>>,
    ) {
        let all_written = replies.iter().all(|forwarded| forwarded.reply.is_ok());
        self.accepts_forwarded = all_written.then_some(leader.epoch);
        for Forwarded { id, reply } in replies {
            // The append may have expired meanwhile.
            let Some(index) = self.index_of(id) else { continue };
            let entry = &mut self.entries[index];
            let is_resent = entry.times_forwarded > 1;
            let rejected = match reply {
                Ok(info) => {
                    self.failures = 0;
                    self.entries.range_mut(..index).for_each(|entry| entry.is_overtaken = true);
                    self.complete(index, Ok(AppendInfo { duplicate: is_resent, ..info }), out);
                    continue;
                }
                Err(rejected) => rejected,
            };
            entry.is_out_of_sequence = self.sequencer.on_failed(id, rejected.code);
            // Only a retry can tell whether an earlier attempt was written.
            let is_in_doubt = is_resent && rejected.code.is_retriable();
            if entry.is_out_of_sequence || is_leader_error(rejected.code) || is_in_doubt {
                entry.last_error = Some(rejected);
                self.back_off(now);
            } else {
                self.complete(index, Err(rejected), out);
            }
        }
        self.complete_where(out, |entry| {
            let is_lost = entry.is_overtaken && entry.is_out_of_sequence;
            entry.last_error.as_ref().filter(|_| is_lost).cloned().map(Err)
        });
    }

    /// Fails the appends whose timeout has passed, and returns the next deadline. Appends that are
    /// with the local partition are left out, because it enforces their timeout.
    pub(super) fn expire(&mut self, now: Instant, out: &mut Vec<Output<W>>) -> Option<Instant> {
        self.complete_where(out, |entry| {
            (entry.deadline <= now).then(|| Err(timed_out(entry.last_error.as_ref())))
        });
        let waiting = self.entries.iter().filter(|entry| entry.sent_locally.is_none());
        waiting.map(|entry| entry.deadline).min()
    }

    /// Whether the append with this id, or an older one, is incomplete.
    pub(super) fn has_any_until(&self, id: u64) -> bool {
        self.entries.front().is_some_and(|entry| entry.id <= id)
    }

    /// Fails all appends that are not with the local partition.
    pub(super) fn fail_waiting(&mut self, error: &AppendRejected, out: &mut Vec<Output<W>>) {
        self.complete_where(out, |_| Some(Err(error.clone())));
    }

    /// Handles a driver that ended before [`Step::Idle`], because its actor stopped.
    pub(super) fn on_driver_lost(&mut self, out: &mut Vec<Output<W>>) {
        let error = PartitionError::LEADER_UNKNOWN.into();
        self.fail_waiting(&AppendRejected { write: WriteStatus::Unknown, ..error }, out);
        self.has_driver = false;
    }

    fn start_driver(&mut self, out: &mut Vec<Output<W>>) {
        if !std::mem::replace(&mut self.has_driver, true) {
            out.push(Output::StartDriver);
        }
    }

    fn back_off(&mut self, now: Instant) {
        (self.accepts_local, self.accepts_forwarded) = (None, None);
        // Pipelined appends that fail together count as one failure.
        if self.retry_at.is_none_or(|at| at <= now) {
            self.retry_at = Some(now + backoff(self.failures));
            self.failures = self.failures.saturating_add(1);
        }
    }

    fn index_of(&self, id: u64) -> Option<usize> {
        self.entries.binary_search_by_key(&id, |entry| entry.id).ok()
    }

    fn complete(&mut self, index: usize, result: AppendReply, out: &mut Vec<Output<W>>) {
        let entry = self.entries.remove(index).expect("the index was just found");
        self.sequencer.complete(entry.id, result.is_ok());
        out.push(Output::Complete { waiter: entry.waiter, result });
    }

    /// Completes the appends for which `result` returns one, except those that are with the local
    /// partition.
    fn complete_where(
        &mut self,
        out: &mut Vec<Output<W>>,
        mut result: impl FnMut(&mut Entry<W>) -> Option<AppendReply>,
    ) {
        let mut index = 0;
        while let Some(entry) = self.entries.get_mut(index) {
            match entry.sent_locally.is_none().then(|| result(entry)).flatten() {
                Some(result) => self.complete(index, result, out),
                None => index += 1,
            }
        }
    }
}

fn timed_out(last_error: Option<&AppendRejected>) -> AppendRejected {
    let mut message = "no leader acknowledged the append in time".to_owned();
    if let Some(last) = last_error {
        let cause = last.message.clone().unwrap_or_else(|| last.code.to_string());
        message = format!("{message}; the last attempt failed with: {cause}");
    }
    let error = PartitionError::TimedOut.into();
    AppendRejected { message: Some(message), write: WriteStatus::Unknown, ..error }
}

#[cfg(test)]
#[path = "append_queue_tests.rs"]
mod tests;
