//! The state machine of a transactional producer: which request goes to a coordinator next, and
//! what its response means for the transaction. The producer actor runs it.
//!
//! ```text
//!                      ┌─ on_commit ─► Committing ─┐
//! Initializing ─► Open ┤                   ▼ fails ├─► Open, or Initializing to bump the epoch
//!                      └─ on_abort ──► Aborting ───┘
//! ```
//!
//! There is no request to begin: a transaction starts with its first write. One request is in
//! flight at a time, and is retried for as long as its error is retriable. Any other failure within
//! a transaction only dooms that transaction; whether the producer was fenced shows when it aborts.
//!
//! In transaction version 2 (KIP-890), writes add their partitions themselves and each transaction
//! has its own epoch. Before that, a request of one transaction that arrives late can take effect
//! in the next (KAFKA-17754). So the epoch is bumped (KIP-360) after a transaction in which a
//! request was repeated or abandoned.

mod config;
mod error;
mod request;

use std::collections::BTreeSet;

pub use config::TransactionConfig;
pub use error::{TransactionCause, TransactionError};
use kafka_protocol::error::ResponseError;
use ottla_wire::base::{Backoff, TopicPartition};
pub use request::{GroupOffsets, ProducerIdAndEpoch, Request, Response};

use crate::ClientError;

/// The first backoff is short, because the usual reason for a retry is that the markers of the
/// previous transaction are still being written.
const MIN_BACKOFF_MS: u64 = 2;

/// What a caller waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// A transaction can begin: the producer is initialized, and the last transaction has ended.
    Ready,
    /// The offsets of [`Transactor::on_offsets`] are written.
    OffsetsSent,
    /// The last [`Transactor::on_commit`] has its outcome.
    Committed,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    Initializing,
    Open,
    Committing,
    Aborting,
    Failed(TransactionError),
}

/// The request in flight.
#[derive(Debug)]
enum InFlight {
    Init,
    AddPartitions(BTreeSet<TopicPartition>),
    AddOffsets(String),
    CommitOffsets,
    End,
}

/// The state of the current transaction.
#[derive(Debug, Default)]
struct Transaction {
    /// Whether the coordinator may know of the transaction.
    is_started: bool,
    /// The partitions that the coordinator has added, and those still to add.
    partitions: BTreeSet<TopicPartition>,
    new_partitions: BTreeSet<TopicPartition>,
    /// The groups that the coordinator has added.
    groups: BTreeSet<String>,
    /// The offsets still to write.
    offsets: Option<GroupOffsets>,
    /// The first failure, after which the transaction can only be aborted.
    failure: Option<TransactionCause>,
    /// Whether an attempt to commit may have taken effect.
    is_in_doubt: bool,
    /// Whether a request may still be on its way, or a sequence number was skipped.
    needs_epoch_bump: bool,
}

/// Runs the transactions of one transactional id, one after another.
#[derive(Debug)]
pub struct Transactor {
    config: TransactionConfig,
    max_backoff_ms: u64,
    phase: Phase,
    producer: Option<ProducerIdAndEpoch>,
    is_v2: bool,
    transaction: Transaction,
    /// The outcome of the last commit, once it is decided.
    outcome: Option<Result<(), TransactionCause>>,
    in_flight: Option<InFlight>,
    /// The number of failed attempts in a row, and the last one's error.
    failures: u32,
    last_error: Option<ClientError>,
    retry_at_ms: Option<u64>,
}

impl Transactor {
    /// Creates a machine that first initializes the producer.
    #[must_use]
    pub fn new(config: TransactionConfig, max_backoff_ms: u64) -> Self {
        Self {
            config,
            max_backoff_ms,
            phase: Phase::Initializing,
            producer: None,
            is_v2: false,
            transaction: Transaction::default(),
            outcome: None,
            in_flight: None,
            failures: 0,
            last_error: None,
            retry_at_ms: None,
        }
    }

    /// The transactional id.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.config.id
    }

    /// The id and epoch to write with. Sequence numbers restart at 0 whenever it changes.
    #[must_use]
    pub fn producer(&self) -> Option<ProducerIdAndEpoch> {
        self.producer
    }

    /// Whether transaction version 2 is in use.
    #[must_use]
    pub fn is_v2(&self) -> bool {
        self.is_v2
    }

    /// Whether records may be written now. If not, those that are not sent yet must be failed.
    #[must_use]
    pub fn accepts_writes(&self) -> bool {
        matches!(self.phase, Phase::Open | Phase::Committing) && self.transaction.failure.is_none()
    }

    /// Whether a partition may be written to, after [`on_write`](Self::on_write) has named it.
    #[must_use]
    pub fn may_write(&self, partition: &TopicPartition) -> bool {
        self.accepts_writes() && (self.is_v2 || self.transaction.partitions.contains(partition))
    }

    /// Notes that records wait for a partition.
    pub fn on_write(&mut self, partition: &TopicPartition) {
        if !self.accepts_writes() {
            return;
        }
        let transaction = &mut self.transaction;
        if self.is_v2 {
            transaction.is_started = true;
        } else if !transaction.partitions.contains(partition) {
            transaction.new_partitions.insert(partition.clone());
        }
    }

    /// Dooms the transaction, because a part of it has failed.
    pub fn on_failure(&mut self, cause: TransactionCause) {
        if matches!(self.phase, Phase::Open | Phase::Committing | Phase::Aborting) {
            self.transaction.failure.get_or_insert(cause);
            self.transaction.needs_epoch_bump = true;
        }
    }

    /// Adds a group's offsets to the transaction.
    pub fn on_offsets(&mut self, offsets: GroupOffsets) {
        if self.transaction.offsets.is_some() {
            // The caller has stopped waiting for the earlier offsets.
            self.on_timeout(Goal::OffsetsSent);
        } else if self.phase == Phase::Open && !offsets.offsets.is_empty() {
            self.transaction.offsets = Some(offsets);
        }
    }

    /// Commits the transaction once its writes have completed, or aborts it if one has failed.
    pub fn on_commit(&mut self) {
        self.outcome = None;
        if self.phase == Phase::Open {
            self.phase = Phase::Committing;
        }
    }

    /// Aborts the transaction, unless it is already ending.
    pub fn on_abort(&mut self) {
        if self.phase == Phase::Open {
            self.phase = Phase::Aborting;
        }
    }

    /// Bumps the epoch between two transactions. That restores an id which the coordinator has
    /// expired, and does not fence a successor.
    pub fn renew(&mut self) {
        if self.phase == Phase::Open && !self.transaction.is_started {
            self.phase = Phase::Initializing;
        }
    }

    /// The result for a caller that waits for `goal`; `None` if it has to wait longer.
    #[must_use]
    pub fn result(&self, goal: Goal) -> Option<Result<(), TransactionError>> {
        let abortable = |cause: &TransactionCause| TransactionError::Abortable(cause.clone());
        match (goal, &self.phase) {
            (Goal::Committed, _) if self.outcome == Some(Ok(())) => Some(Ok(())),
            (_, Phase::Failed(error)) => Some(Err(error.clone())),
            (Goal::Ready, Phase::Open) => Some(Ok(())),
            // A failed commit is reported after its abort, which may find the producer fenced.
            (Goal::Committed, Phase::Open) => {
                self.outcome.as_ref().map(|outcome| outcome.as_ref().copied().map_err(abortable))
            }
            (Goal::Ready | Goal::Committed, _) => None,
            (Goal::OffsetsSent, _) => match &self.transaction.failure {
                Some(cause) => Some(Err(abortable(cause))),
                None => self.transaction.offsets.is_none().then_some(Ok(())),
            },
        }
    }

    /// Returns the error for a caller that stops waiting for `goal`.
    pub fn on_timeout(&mut self, goal: Goal) -> TransactionError {
        let cause =
            TransactionCause::from(self.last_error.clone().unwrap_or(ClientError::TimedOut));
        match (goal, &self.outcome) {
            (Goal::Ready, _) => TransactionError::TimedOut(cause),
            (Goal::Committed, Some(Err(cause))) => TransactionError::Abortable(cause.clone()),
            (Goal::Committed, _) => TransactionError::CommitPending(cause),
            (Goal::OffsetsSent, _) => {
                self.on_failure(cause.clone());
                TransactionError::Abortable(cause)
            }
        }
    }

    /// Whether a commit or an abort has yet to reach the coordinator.
    #[must_use]
    pub fn is_ending(&self) -> bool {
        matches!(self.phase, Phase::Committing | Phase::Aborting)
    }

    /// When [`poll`](Self::poll) is due if nothing else happens, in monotonic milliseconds.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        self.retry_at_ms
    }

    /// Returns the request to send now, if any. Call it after every input and at the deadline.
    /// `is_drained` says that every record has its result, and that failures have been reported.
    pub fn poll(&mut self, now_ms: u64, is_drained: bool) -> Option<Request> {
        self.abort_failed_commit();
        if self.in_flight.is_some() || self.retry_at_ms.is_some_and(|at| at > now_ms) {
            return None;
        }
        self.retry_at_ms = None;
        if self.accepts_writes()
            && let Some(request) = self.next_addition()
        {
            return Some(request);
        }
        if self.is_ending() && is_drained {
            if let Some(producer) = self.producer.filter(|_| self.transaction.is_started) {
                self.in_flight = Some(InFlight::End);
                let commit = self.phase == Phase::Committing;
                return Some(request::end(&self.config.id, producer, commit));
            }
            // Nothing was sent, so there is nothing for the coordinator to end.
            self.transaction.needs_epoch_bump = false;
            self.finish();
        }
        (self.phase == Phase::Initializing).then(|| {
            self.in_flight = Some(InFlight::Init);
            request::init(&self.config, self.producer)
        })
    }

    fn abort_failed_commit(&mut self) {
        let is_sent = self.transaction.is_in_doubt || matches!(self.in_flight, Some(InFlight::End));
        if self.phase == Phase::Committing
            && !is_sent
            && let Some(cause) = &self.transaction.failure
        {
            self.outcome = Some(Err(cause.clone()));
            self.phase = Phase::Aborting;
        }
    }

    /// The next request that adds partitions or offsets to the transaction.
    fn next_addition(&mut self) -> Option<Request> {
        let (id, producer, transaction) = (&self.config.id, self.producer?, &mut self.transaction);
        let (in_flight, request) = if transaction.new_partitions.is_empty() {
            let offsets = transaction.offsets.as_ref()?;
            if self.is_v2 || transaction.groups.contains(&offsets.group) {
                (InFlight::CommitOffsets, request::commit_offsets(id, producer, offsets))
            } else {
                let request = request::add_offsets(id, producer, &offsets.group);
                (InFlight::AddOffsets(offsets.group.clone()), request)
            }
        } else {
            let request = request::add_partitions(id, producer, &transaction.new_partitions);
            (InFlight::AddPartitions(transaction.new_partitions.clone()), request)
        };
        transaction.is_started = true;
        self.in_flight = Some(in_flight);
        Some(request)
    }

    /// Handles the result of the request that [`poll`](Self::poll) returned last.
    pub fn on_response(&mut self, now_ms: u64, result: Result<Response, ClientError>) {
        let in_flight = self.in_flight.take().expect("a response follows its request");
        match result {
            Err(error) if is_retriable(&error) => self.retry(now_ms, &in_flight, error),
            result => {
                (self.failures, self.last_error) = (0, None);
                match result {
                    Ok(response) => self.on_success(in_flight, response),
                    Err(error) => self.on_error(&in_flight, error),
                }
            }
        }
    }

    fn retry(&mut self, now_ms: u64, in_flight: &InFlight, error: ClientError) {
        // Even NOT_COORDINATOR can follow a decision that the next coordinator finds in the log.
        self.transaction.is_in_doubt |=
            matches!(in_flight, InFlight::End) && self.phase == Phase::Committing;
        self.transaction.needs_epoch_bump |= !matches!(error, ClientError::Refused(_));
        self.failures = self.failures.saturating_add(1);
        let backoff = Backoff::from_millis(MIN_BACKOFF_MS, self.max_backoff_ms);
        self.retry_at_ms = Some(now_ms.saturating_add(backoff.delay_ms(self.failures)));
        self.last_error = Some(error);
    }

    fn on_success(&mut self, in_flight: InFlight, response: Response) {
        match (in_flight, response) {
            (InFlight::Init, Response::Initialized { producer, transaction_version }) => {
                self.producer = Some(producer);
                self.is_v2 = transaction_version.min(self.config.max_version) >= 2;
                self.transaction = Transaction::default();
                self.phase = Phase::Open;
            }
            (InFlight::AddPartitions(mut added), Response::Done) => {
                self.transaction.new_partitions.retain(|partition| !added.contains(partition));
                self.transaction.partitions.append(&mut added);
            }
            (InFlight::AddOffsets(group), Response::Done) => {
                self.transaction.groups.insert(group);
            }
            (InFlight::CommitOffsets, Response::Done) => self.transaction.offsets = None,
            (InFlight::End, Response::Ended(next)) => {
                if self.is_v2 {
                    // The old epoch must not be used again, even if the response names no new one.
                    self.transaction.needs_epoch_bump = next.is_none();
                    self.producer = next.or(self.producer);
                }
                self.finish();
            }
            (in_flight, response) => unreachable!("{response:?} does not answer {in_flight:?}"),
        }
    }

    fn on_error(&mut self, in_flight: &InFlight, error: ClientError) {
        use ResponseError as E;
        let code = if let ClientError::Refused(code) = error { Some(code) } else { None };
        let cause = TransactionCause::from(error);
        let is_in_doubt = self.transaction.is_in_doubt;
        let is_commit = self.phase == Phase::Committing;
        match (in_flight, code) {
            (InFlight::AddPartitions(_) | InFlight::AddOffsets(_) | InFlight::CommitOffsets, _) => {
                self.on_failure(cause);
            }
            // The coordinator has aborted the transaction or will only abort it, so no earlier
            // attempt has committed it.
            (InFlight::End, Some(E::InvalidTxnState | E::UnknownProducerId)) if is_commit => {
                self.transaction.is_in_doubt = false;
                self.on_failure(cause);
            }
            (InFlight::End, Some(E::TransactionAbortable)) if is_commit && !is_in_doubt => {
                self.on_failure(cause);
            }
            // A commit after the timeout gets this error too. In version 2 the abort then succeeds,
            // whereas a producer that has a successor is fenced again.
            (InFlight::End, Some(E::ProducerFenced)) if is_commit && !is_in_doubt && self.is_v2 => {
                self.on_failure(cause);
            }
            // The coordinator has no open transaction: the request that would have begun it failed.
            (InFlight::End, Some(E::InvalidTxnState)) => {
                self.transaction.needs_epoch_bump = true;
                self.finish();
            }
            (InFlight::End, _) if is_commit && (is_in_doubt || !code.is_some_and(is_rejection)) => {
                self.phase = Phase::Failed(TransactionError::CommitUnknown(cause));
            }
            (InFlight::Init | InFlight::End, _) => {
                self.phase = Phase::Failed(TransactionError::Fatal(cause));
            }
        }
    }

    /// Completes a commit or an abort.
    fn finish(&mut self) {
        if self.phase == Phase::Committing {
            self.outcome = Some(Ok(()));
        }
        let needs_epoch_bump = std::mem::take(&mut self.transaction).needs_epoch_bump;
        self.phase = if needs_epoch_bump { Phase::Initializing } else { Phase::Open };
    }
}

fn is_retriable(error: &ClientError) -> bool {
    error.is_retriable() || *error == ClientError::Refused(ResponseError::ConcurrentTransactions)
}

/// Whether a coordinator returns this error before it has changed anything.
fn is_rejection(code: ResponseError) -> bool {
    use ResponseError as E;
    matches!(
        code,
        E::ProducerFenced
            | E::InvalidProducerEpoch
            | E::InvalidProducerIdMapping
            | E::TransactionalIdAuthorizationFailed
    )
}

#[cfg(test)]
mod tests;
