//! Runs one coordinator from the start of its load until it must be loaded again.

use std::collections::VecDeque;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{Bug, Offset, Tick, TopicPartition, is_validating};
use ottla_wire::record::Compression;

use super::batches::{InFlight, Queued, Round};
use super::load::Loading;
use super::{Append, AppendResult, Chunk, Content, Coordinator, Outbox, Waiter};

/// The pause before a rejected batch of applied records is sent again, or an uncommitted batch is
/// checked again.
const RETRY_BACKOFF_MS: u64 = 100;

/// A state with more entries is validated once in as many steps as it has entries, so that the cost
/// of filling it stays linear.
const VALIDATED_AT_EVERY_STEP: usize = 256;

/// How a runtime writes its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RuntimeSettings {
    /// The maximum bytes of records in flight, unless a single record is larger.
    pub append_max_bytes: usize,
    /// The codec of the batches.
    pub compression: Compression,
    /// How long calls wait for a round of batches to be committed.
    pub commit_timeout_ms: u32,
}

impl Default for RuntimeSettings {
    fn default() -> Self {
        Self { append_max_bytes: 900_000, compression: Compression::None, commit_timeout_ms: 5_000 }
    }
}

/// An action for the coordinator's actor.
pub enum Output<C: Coordinator> {
    /// Send a response.
    Reply(Waiter, C::Response),
    /// Reject a call, as before a reload. It may still take effect.
    Reject(Waiter),
    /// Start one of the coordinator's own actions.
    Effect(C::Effect),
    /// Read the log from this offset, or from the next that exists, up to the log end offset, and
    /// report to [`Runtime::on_read`].
    Read(Offset),
    /// The coordinator has started serving.
    Loaded,
    /// Append a batch and report to [`Runtime::on_appended`].
    Append(Append),
    /// The state may differ from the log: replace the runtime and its coordinator, and reject the
    /// calls that have no response yet. This is the last output, and no read or append is in
    /// flight.
    Reload,
}

/// A coordinator together with its load and its writes.
pub struct Runtime<C: Coordinator> {
    machine: C,
    partition: TopicPartition,
    settings: RuntimeSettings,
    loading: Option<Loading<C>>,
    outbox: Outbox<C>,
    /// The batches of the current round, in log order.
    in_flight: VecDeque<InFlight<C>>,
    last_append: u64,
    /// The offset after the last record that the state reflects.
    log_end: Offset,
    /// When the first batch in flight is sent again if it was rejected, or else checked again.
    retry_at: Option<u64>,
    /// Whether that batch is uncommitted, and a check of the log is scheduled or in flight.
    is_checking: bool,
    /// When the calls that wait for the log fail, if the round is still held up.
    time_out_at: u64,
    /// Whether that has happened in this round.
    is_overdue: bool,
    /// Whether the state may differ from the log.
    pub(super) is_stale: bool,
    steps_until_validation: usize,
}

impl<C: Coordinator> Runtime<C> {
    /// Starts loading `machine`, which must be empty, from the log of `partition`.
    pub fn start(
        machine: C,
        partition: TopicPartition,
        settings: RuntimeSettings,
        out: &mut Vec<Output<C>>,
    ) -> Self {
        out.push(Output::Read(Offset::ZERO));
        Self {
            machine,
            loading: Some(Loading::new(partition.clone())),
            partition,
            settings,
            outbox: Outbox::new(),
            in_flight: VecDeque::new(),
            last_append: 0,
            log_end: Offset::NONE,
            retry_at: None,
            is_checking: false,
            time_out_at: 0,
            is_overdue: false,
            is_stale: false,
            steps_until_validation: 0,
        }
    }

    /// The coordinator, once it is loaded. Its state may include uncommitted records, so this is
    /// for monitoring only.
    pub fn loaded(&self) -> Option<&C> {
        self.loading.is_none().then_some(&self.machine)
    }

    #[cfg(test)]
    pub(super) fn machine_mut(&mut self) -> &mut C {
        &mut self.machine
    }

    /// Handles the result of an [`Output::Read`]. `NotCoordinator` means that the broker is giving
    /// up the partition, and is passed on to the calls that wait for a load. A load retries any
    /// failed read.
    pub fn on_read(
        &mut self,
        now: Tick,
        read: Result<Chunk, ResponseError>,
        out: &mut Vec<Output<C>>,
    ) {
        let Some(mut loading) = self.loading.take() else {
            self.on_checked(now, read);
            return self.advance(now, out);
        };
        let Some(log_end) = loading.on_read(now, read, &mut self.machine, out) else {
            self.loading = Some(loading);
            return;
        };
        self.log_end = log_end;
        self.machine.on_loaded(now, &mut self.outbox);
        for image in loading.images {
            self.machine.on_image(now, image, &mut self.outbox);
        }
        for (waiter, request) in loading.calls {
            self.machine.on_request(now, request, waiter, &mut self.outbox);
        }
        out.push(Output::Loaded);
        self.advance(now, out);
    }

    /// Handles a request.
    pub fn on_request(
        &mut self,
        now: Tick,
        request: C::Request,
        waiter: Waiter,
        out: &mut Vec<Output<C>>,
    ) {
        if let Some(loading) = &mut self.loading {
            return loading.defer(now, request, waiter, out);
        }
        if self.is_stale || self.outbox.is_full() {
            let response = C::error_response(&request, ResponseError::CoordinatorNotAvailable);
            self.machine.on_refusal(now);
            return out.push(Output::Reply(waiter, response));
        }
        self.machine.on_request(now, request, waiter, &mut self.outbox);
        self.advance(now, out);
    }

    /// The broker refuses the coordinator's calls, or has since the last input. See
    /// [`Coordinator::on_refusal`].
    pub fn on_refusal(&mut self, now: Tick) {
        if self.loading.is_none() {
            self.machine.on_refusal(now);
        }
    }

    /// Handles the result of an [`Output::Effect`] of this runtime.
    pub fn on_event(&mut self, now: Tick, event: C::Event, out: &mut Vec<Output<C>>) {
        assert!(self.loading.is_none(), "a loading coordinator has started no effects");
        self.machine.on_event(now, event, &mut self.outbox);
        self.advance(now, out);
    }

    /// Handles a change of the cluster metadata.
    pub fn on_image(&mut self, now: Tick, image: C::Image, out: &mut Vec<Output<C>>) {
        if let Some(loading) = &mut self.loading {
            return loading.defer_image(image);
        }
        self.machine.on_image(now, image, &mut self.outbox);
        self.advance(now, out);
    }

    /// When [`Self::on_time`] is due next, in monotonic milliseconds.
    pub fn next_deadline(&self) -> Option<u64> {
        match &self.loading {
            Some(loading) => loading.next_deadline(),
            None => self.machine.next_deadline().into_iter().chain(self.retry_at).min(),
        }
    }

    /// Fires the timers that are due.
    pub fn on_time(&mut self, now: Tick, out: &mut Vec<Output<C>>) {
        if let Some(loading) = &mut self.loading {
            return loading.on_time(now, out);
        }
        if self.retry_at.take_if(|at| *at <= now.monotonic_ms).is_some() {
            if !self.is_checking {
                let rejected = self.in_flight.front().expect("a batch waits for its retry");
                out.push(Output::Append(rejected.append.clone()));
            } else if self.in_flight.iter().all(|batch| batch.result.is_some()) {
                out.push(Output::Read(self.round_end()));
            } else {
                self.retry_later(now);
            }
        }
        if self.is_overdue || self.outbox.is_full() {
            self.machine.on_refusal(now);
        }
        self.machine.on_time(now, &mut self.outbox);
        self.advance(now, out);
    }

    /// Handles the result of an [`Output::Append`]. Results may arrive in any order.
    pub fn on_appended(
        &mut self,
        now: Tick,
        id: u64,
        result: AppendResult,
        out: &mut Vec<Output<C>>,
    ) {
        let batch = self.in_flight.iter_mut().find(|batch| batch.append.id == id);
        batch.expect("a completed append was in flight").result = Some(result);
        self.advance(now, out);
    }

    /// Completes batches in log order, starts the next round when all are complete, and hands over
    /// the outputs that are ready.
    fn advance(&mut self, now: Tick, out: &mut Vec<Output<C>>) {
        loop {
            if self.in_flight.is_empty() && !self.is_stale {
                self.start_round(now);
            }
            let Some(result) = self.in_flight.front().and_then(|it| it.result) else { break };
            if self.schedule_retry(now, result) {
                break;
            }
            self.is_overdue = false;
            let batch = self.in_flight.pop_front().expect("the batch has a result");
            self.complete(now, batch, result);
        }
        out.append(&mut self.outbox.ready);
        if self.is_stale && self.in_flight.is_empty() {
            out.push(Output::Reload);
        }
        if is_validating() {
            self.steps_until_validation =
                self.steps_until_validation.checked_sub(1).unwrap_or_else(|| {
                    let entries = self.machine.validate();
                    if entries > VALIDATED_AT_EVERY_STEP { entries } else { 0 }
                });
        }
    }

    fn start_round(&mut self, now: Tick) {
        self.restart_commit_timeout(now);
        let mut round = Round::new(&mut self.outbox.queue, &self.settings);
        while let Some(batch) = round.next_batch(now, self.last_append + 1) {
            self.last_append += 1;
            if batch.result.is_none() {
                self.outbox.ready.push(Output::Append(batch.append.clone()));
            }
            self.in_flight.push_back(batch);
        }
    }

    fn restart_commit_timeout(&mut self, now: Tick) {
        self.time_out_at = now.monotonic_ms.saturating_add(self.settings.commit_timeout_ms.into());
    }

    /// Whether the first batch in flight must wait despite its `result`. One that is in the log
    /// waits for its commit. Applied records cannot be taken back, so a rejected batch of them is
    /// sent again: until the commit timeout, or for as long as replicas or the lease are missing.
    fn schedule_retry(&mut self, now: Tick, result: AppendResult) -> bool {
        use ResponseError as E;
        let Some(batch) = self.in_flight.front_mut().filter(|_| !self.is_stale) else {
            return false;
        };
        match result {
            AppendResult::Uncommitted(_) if self.is_checking => return true,
            AppendResult::Uncommitted(_) => self.is_checking = true,
            AppendResult::Rejected(error)
                if batch.applied.is_some()
                    && (now.monotonic_ms < self.time_out_at
                        || matches!(error, E::NotEnoughReplicas | E::NotLeaderOrFollower)) =>
            {
                batch.result = None;
            }
            _ => return false,
        }
        self.retry_later(now);
        true
    }

    fn retry_later(&mut self, now: Tick) {
        self.retry_at = Some(now.monotonic_ms.saturating_add(RETRY_BACKOFF_MS));
        if now.monotonic_ms >= self.time_out_at {
            self.restart_commit_timeout(now);
            self.time_out(now);
        }
    }

    /// Fails the calls that wait for the log, and the writes that have not been sent.
    fn time_out(&mut self, now: Tick) {
        if !std::mem::replace(&mut self.is_overdue, true) {
            let partition = &self.partition;
            tracing::warn!(%partition, "coordinator write timed out, waiting for the replicas");
        }
        for operation in self.in_flight.iter_mut().flat_map(|batch| &mut batch.operations) {
            let partial = operation.timed_out();
            self.machine.on_timed_out(now, &mut operation.then, partial, &mut self.outbox);
        }
        for operation in self.outbox.take_operations() {
            let outcome = Err(operation.timed_out());
            self.machine.on_written(now, operation.then, outcome, &mut self.outbox);
        }
        self.outbox.reject_held();
    }

    /// The log end offset that the results of the current round imply.
    fn round_end(&self) -> Offset {
        let written = self.in_flight.iter().filter(|batch| {
            matches!(batch.result, Some(AppendResult::Committed(_) | AppendResult::Uncommitted(_)))
        });
        self.log_end.plus(written.map(|batch| batch.count).sum())
    }

    /// Decides the round's uncommitted batches by a read at its end, if that is possible yet.
    fn on_checked(&mut self, now: Tick, read: Result<Chunk, ResponseError>) {
        use ResponseError as E;
        assert!(self.is_checking, "a loaded coordinator reads only to check a batch");
        let end = self.round_end();
        let failure = match read {
            Ok(chunk) if chunk.log_end != end => Some(E::RequestTimedOut),
            Ok(chunk) if chunk.high_watermark >= end => None,
            // Either the leadership goes on, or the coordinator is about to be stopped.
            Ok(_) | Err(E::NotCoordinator | E::NotLeaderOrFollower | E::FencedLeaderEpoch) => {
                return self.retry_later(now);
            }
            Err(_) => Some(E::RequestTimedOut),
        };
        self.is_checking = false;
        for result in self.in_flight.iter_mut().filter_map(|batch| batch.result.as_mut()) {
            if let AppendResult::Uncommitted(base) = *result {
                *result = failure.map_or(AppendResult::Committed(base), AppendResult::Unknown);
            }
        }
    }

    fn complete(&mut self, now: Tick, batch: InFlight<C>, result: AppendResult) {
        self.check_result(&batch, result);
        if let Some(last) = batch.applied.filter(|_| !self.is_stale) {
            self.outbox.on_committed(last);
        }
        for mut operation in batch.operations {
            match result {
                AppendResult::Committed(base) => operation.replay(base, &mut self.machine),
                AppendResult::Rejected(error) | AppendResult::Unknown(error) => {
                    operation.fail(error);
                }
                AppendResult::Uncommitted(_) => operation.fail(ResponseError::RequestTimedOut),
            }
            if operation.is_split() {
                // A split write is alone in its round, so the front of the queue keeps the order.
                self.outbox.queue.push_front(Queued::Operation(operation));
            } else {
                let outcome = operation.outcome();
                self.machine.on_written(now, operation.then, outcome, &mut self.outbox);
            }
        }
    }

    /// Decides whether the state still matches the log after this result.
    fn check_result(&mut self, batch: &InFlight<C>, result: AppendResult) {
        let (partition, was_stale) = (&self.partition, self.is_stale);
        let is_plain = batch.append.content == Content::Plain;
        match result {
            AppendResult::Committed(base) => {
                // For example, a write of the previous instance was still on its way during the
                // load.
                if base != self.log_end && !std::mem::replace(&mut self.is_stale, true) {
                    tracing::warn!(
                        %partition, expected = %self.log_end, found = %base,
                        "the log has records that its coordinator has not seen, reloading"
                    );
                }
                self.log_end = base.plus(batch.count);
            }
            AppendResult::Rejected(error) if batch.applied.is_none() => match is_plain {
                true => tracing::warn!(%partition, %error, "coordinator write rejected"),
                // Fenced producers cause this in normal operation.
                false => tracing::debug!(%partition, %error, "transactional write rejected"),
            },
            AppendResult::Uncommitted(_) => assert!(was_stale, "an uncommitted batch was given up"),
            AppendResult::Unknown(_) if Bug::ZombieCoordinator.is_planted() => {}
            AppendResult::Rejected(error) | AppendResult::Unknown(error) => {
                self.is_stale = true;
                if !was_stale {
                    tracing::warn!(%partition, %error, "coordinator write failed, reloading");
                }
            }
        }
    }
}
