//! The outcome of each transaction, and the group offsets that transactions commit.
//!
//! A transaction is committed if its producer was told so, or if any reader saw one of its records
//! or its offset. The ledger then expects all of its records everywhere, which checks atomicity
//! also for a commit whose result the producer never learned.
//!
//! Atomicity rests on the decisions in `__transaction_state`. If power losses take every copy of
//! one, a commit may be torn or undone, and is only checked if its markers were fsynced. If faults
//! also destroy files, no outcome of that run is checked.

use std::fmt;

use super::observer::{Observer, ReplicatedEnd};
use crate::trace::elapsed_text;

/// The number of a transaction, counted across all producers. It is also the group offset that the
/// transaction commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TransactionId(usize);

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "transaction {}", self.0)
    }
}

/// What a producer knows about its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// No commit was requested. A transaction that is aborted or abandoned stays in this state.
    Open,
    /// A successor started before any commit was requested.
    Fenced,
    /// A commit was requested, and its result is unknown.
    Committing,
    Committed,
    /// The producer was told that the commit has failed.
    Rejected,
}

/// The outcome of a transaction, as far as the whole run shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Committed,
    Aborted,
    Unknown,
}

#[derive(Debug)]
struct Transaction {
    /// The index of the transactional id.
    owner: i32,
    state: State,
    has_offset: bool,
    /// Whether a reader has seen one of its records, or its offset.
    is_seen: bool,
    /// The number of disk faults before it began.
    faults_before: usize,
    /// Whether each of its partitions has fsynced its marker.
    is_settled: bool,
    /// The end of the transaction log when the commit was requested.
    before_decision: Option<ReplicatedEnd>,
}

/// A group offset that was fetched while its application had no open transaction.
#[derive(Debug)]
struct StableOffset {
    owner: i32,
    offset: Option<i64>,
    /// The number of transactions that had begun.
    begun: usize,
    at: String,
}

/// The transactions of a run.
#[derive(Debug, Default)]
pub(crate) struct Transactions {
    all: Vec<Transaction>,
    stable_offsets: Vec<StableOffset>,
    /// The number of faults that have hit a disk.
    faults: usize,
    has_lost_files: bool,
    has_lost_decisions: bool,
    /// Whether a marker or a decision may be lost although it was fsynced.
    has_lost_synced: bool,
    has_lost_offsets: bool,
    /// Whether the output topic was read to its end, after all transactions had ended.
    is_output_read: bool,
    /// The findings that are violations unless decisions were lost.
    findings: Vec<String>,
}

impl Transactions {
    /// Records that the transactional id with index `owner` begins a transaction.
    pub(crate) fn begin(&mut self, owner: i32) -> TransactionId {
        let (state, before_decision) = (State::Open, None);
        self.all.push(Transaction {
            owner,
            state,
            has_offset: false,
            is_seen: false,
            faults_before: self.faults,
            is_settled: false,
            before_decision,
        });
        TransactionId(self.all.len() - 1)
    }

    /// Records that a transaction includes a group offset, and returns that offset.
    pub(crate) fn send_offset(&mut self, id: TransactionId) -> i64 {
        self.all[id.0].has_offset = true;
        offset_of(id.0)
    }

    /// Records that a successor has started while the transaction was open.
    pub(crate) fn fence(&mut self, id: TransactionId) {
        self.all[id.0].state = State::Fenced;
    }

    /// Records that a producer is about to commit; `before_decision` is the end of its
    /// coordinator's log, if the run inspects commits.
    pub(crate) fn request_commit(
        &mut self,
        id: TransactionId,
        before_decision: Option<ReplicatedEnd>,
    ) {
        let transaction = &mut self.all[id.0];
        if transaction.state == State::Open {
            transaction.state = State::Committing;
            transaction.before_decision = before_decision;
        }
    }

    pub(crate) fn acknowledge_commit(&mut self, id: TransactionId) {
        if std::mem::replace(&mut self.all[id.0].state, State::Committed) == State::Fenced {
            self.report(format!("{id} was committed by a fenced producer"));
        }
    }

    pub(crate) fn reject_commit(&mut self, id: TransactionId) {
        self.all[id.0].state = State::Rejected;
        if self.all[id.0].is_seen {
            self.report(format!("{id} is visible, but its producer was told that it failed"));
        }
    }

    /// Records that the producer has written again after a commit whose markers are fsynced.
    pub(crate) fn settle(&mut self, id: TransactionId) {
        let transaction = &mut self.all[id.0];
        transaction.is_settled = transaction.faults_before == self.faults;
    }

    /// Records that a reader has seen `what`, which is a part of a transaction.
    pub(crate) fn observe(&mut self, id: TransactionId, what: impl FnOnce() -> String) {
        let transaction = &mut self.all[id.0];
        let (state, was_seen) =
            (transaction.state, std::mem::replace(&mut transaction.is_seen, true));
        if !was_seen && !matches!(state, State::Committing | State::Committed) {
            self.report(format!("{} is visible, but {id} is not committed: {state:?}", what()));
        }
    }

    /// Records a fetched group offset.
    pub(crate) fn observe_offset(&mut self, offset: i64) {
        let is_sent = |index: &usize| self.all.get(*index).is_some_and(|it| it.has_offset);
        match usize::try_from(offset).ok().filter(is_sent) {
            Some(index) => self.observe(TransactionId(index), || "a group offset".to_owned()),
            None => self.report(format!("the group offset {offset} was never sent")),
        }
    }

    /// Records a group offset that was fetched with `require_stable` while `owner` had no open
    /// transaction. It must be that of the owner's last committed one.
    pub(crate) fn observe_stable_offset(&mut self, owner: i32, offset: Option<i64>) {
        offset.into_iter().for_each(|offset| self.observe_offset(offset));
        let (begun, at) = (self.all.len(), elapsed_text());
        self.stable_offsets.push(StableOffset { owner, offset, begun, at });
    }

    /// Records that the output topic, to which every transaction writes, was read to its end.
    pub(super) fn on_output_read(&mut self) {
        self.is_output_read = true;
    }

    /// Checks that the decision of a transaction that is known to be committed is replicated. This
    /// finds a premature marker even if the coordinator survives.
    pub(crate) fn check_decided(&mut self, id: TransactionId, observer: &mut Observer) {
        if let Some(before) = self.all[id.0].before_decision.take()
            && observer.is_still_at(&before)
        {
            let log = before.partition;
            self.report(format!("{id} took effect before its decision was committed in {log}"));
        }
    }

    /// Checks that the marker of a completed transaction is replicated; `before` is the end of one
    /// of its partitions before the commit. This finds a premature completion even if the leader
    /// survives.
    pub(crate) fn check_completed(&mut self, before: &ReplicatedEnd, observer: &mut Observer) {
        if observer.is_still_at(before) {
            let log = &before.partition;
            self.report(format!("{log}: a transaction completed before its marker was committed"));
        }
    }

    fn report(&mut self, what: String) {
        tracing::error!("suspected violation: {what}");
        self.findings.push(format!("{}: {what}", elapsed_text()));
    }

    /// Records a fault that has destroyed unsynced data, or any data if it `destroys_files`.
    pub(crate) fn on_fault(&mut self, destroys_files: bool) {
        self.faults += 1;
        self.has_lost_files |= destroys_files;
    }

    /// Excuses the loss of a marker. Unless files were destroyed, that changes no outcome.
    pub(crate) fn excuse_marker(&mut self) {
        if self.has_lost_files {
            self.excuse_decisions();
        }
    }

    /// Excuses the loss of a record of `__transaction_state`.
    pub(crate) fn excuse_decisions(&mut self) {
        self.has_lost_decisions = true;
        self.has_lost_synced |= self.has_lost_files;
    }

    /// Excuses the loss of transactional offset commits.
    pub(crate) fn excuse_offsets(&mut self) {
        self.has_lost_offsets = true;
    }

    pub(crate) fn has_lost_decisions(&self) -> bool {
        self.has_lost_decisions
    }

    /// The number of acknowledged commits.
    pub(crate) fn committed(&self) -> usize {
        self.all.iter().filter(|it| it.state == State::Committed).count()
    }

    /// The outcome of a transaction. `may_be_lost` says whether faults destroyed output records,
    /// in which case their absence does not prove an abort.
    pub(super) fn outcome(&self, id: TransactionId, may_be_lost: bool) -> Outcome {
        let transaction = &self.all[id.0];
        match transaction.state {
            _ if self.has_lost_synced => Outcome::Unknown,
            State::Open | State::Fenced => Outcome::Aborted,
            _ if self.has_lost_decisions && !transaction.is_settled => Outcome::Unknown,
            State::Committed => Outcome::Committed,
            State::Committing if transaction.is_seen => Outcome::Committed,
            State::Committing if may_be_lost || !self.is_output_read => Outcome::Unknown,
            State::Committing | State::Rejected => Outcome::Aborted,
        }
    }

    /// Returns the violations among the outcomes and the group offsets.
    pub(super) fn check(&self) -> Vec<String> {
        if self.has_lost_decisions {
            let seen = (0..self.all.len()).map(TransactionId).filter(|id| self.all[id.0].is_seen);
            let aborted = seen.filter(|id| self.outcome(*id, true) == Outcome::Aborted);
            return aborted.map(|id| format!("{id} is visible, but was aborted")).collect();
        }
        let reads = self.stable_offsets.iter().filter(|_| !self.has_lost_offsets);
        let wrong = reads.filter_map(|StableOffset { owner, offset, begun, at }| {
            let last = (0..*begun).rfind(|&index| {
                let it = &self.all[index];
                let outcome = self.outcome(TransactionId(index), false);
                it.owner == *owner && it.has_offset && outcome == Outcome::Committed
            });
            let expected = last.map(offset_of);
            (*offset != expected).then(|| {
                format!(
                    "{at}: the group offset of transactional id {owner} is {offset:?}, but its \
                     last committed transaction sent {expected:?}"
                )
            })
        });
        self.findings.iter().cloned().chain(wrong).collect()
    }
}

fn offset_of(index: usize) -> i64 {
    i64::try_from(index).unwrap_or(i64::MAX)
}
