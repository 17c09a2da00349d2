//! The end of a transaction: the decision, its markers, and the completion.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{ProducerEpoch, ProducerId, Tick, TopicPartition};

use super::TransactionState::{
    CompleteAbort, CompleteCommit, Ongoing, PrepareAbort, PrepareCommit,
};
use super::TransactionVersion::{V1, V2};
use super::coordinator::Step;
use super::records::{BOUND_BYTES, batch_bytes};
use super::{
    EndTransaction, MarkerBound, Markers, Producer, Response, Transaction, TransactionCoordinator,
    TransactionRecord, TransactionVersion, TransactionalId,
};
use crate::runtime::{MAX_RECORD_BYTES, Outbox};

impl TransactionCoordinator {
    /// Handles EndTxn.
    pub(super) fn end(
        &mut self,
        now: Tick,
        end: &EndTransaction,
        fresh_id: Option<ProducerId>,
        out: &mut Outbox<Self>,
    ) -> Result<Step, ResponseError> {
        let id = &end.transactional_id;
        let known = self.transaction(id).ok_or(ResponseError::InvalidProducerIdMapping)?;
        if end.commit && self.predates_restore(end.producer.id) {
            return Err(ResponseError::ProducerFenced);
        }
        let outcome = known.state.is_committed();
        if outcome.is_some() && known.predecessor() == Some(end.producer) {
            check_retry(known, end)?;
            return self.repeat_successor(now, end, fresh_id, out);
        }
        known.check_producer(end.producer)?;
        if known.state != Ongoing {
            // A decision that kept the epoch is retried with that epoch.
            let kept_epoch = end.version == V1 || end.commit && known.version == V1;
            // librdkafka aborts the transaction that a retired id was not allowed to start.
            let was_refused = end.version == V1 && !end.commit && self.is_retired(end.producer.id);
            if kept_epoch && outcome == Some(end.commit) || was_refused {
                return Ok(Step::Respond(Response::Producer(end.producer)));
            }
            // Version 2 may abort without an open transaction: the producer cannot know whether a
            // write that failed has started one, or still will.
            if end.version == V1 || end.commit {
                return Err(ResponseError::InvalidTxnState);
            }
            if known.state.is_completing() {
                return Ok(Step::Park);
            }
        }
        if end.commit && self.may_lack_abort(known) {
            // Kafka and 0.1.0 would commit it, and leave nothing that tells a loss from a kill.
            if !self.open.get(id).is_some_and(|it| it.is_legacy) {
                return Err(self.refuse_retired(id));
            }
            tracing::warn!(
                transactional_id = ?id,
                "committing a transaction that Kafka or version 0.1.0 left open at an unclean \
                 stop; if that lost writes, it may lack records or include aborted ones"
            );
        }
        let mut decision = Transaction {
            next_id: ProducerId::NONE,
            is_renewed: false,
            state: if end.commit { PrepareCommit } else { PrepareAbort },
            version: end.version,
            updated_ms: now.wall_ms,
            started_ms: if known.state == Ongoing { known.started_ms } else { now.wall_ms },
            ..known.clone()
        };
        if end.version == V2 {
            decision.producer = end.producer.bumped().expect("a usable epoch is not the highest");
            decision.outcomes = match end.commit {
                true => known.outcomes.after_commit(end.producer),
                false => known.outcomes.in_next_epoch(),
            };
            if !decision.producer.is_usable() || self.is_rotated(end.producer.id) {
                let Some(fresh_id) = fresh_id else {
                    return Ok(Step::Respond(Response::NeedsProducerId));
                };
                decision.next_id = fresh_id;
            }
        } else {
            decision.outcomes.has_abort_in_epoch |= !end.commit;
        }
        let successor = decision.successor();
        self.decide(now, id, decision, out)?;
        Ok(Step::Respond(Response::Producer(successor)))
    }

    /// Responds to a producer that missed an epoch bump. An abort by the coordinator does not wait
    /// for a new producer id, so the id may have to be replaced now (KAFKA-20090).
    fn repeat_successor(
        &mut self,
        now: Tick,
        end: &EndTransaction,
        fresh_id: Option<ProducerId>,
        out: &mut Outbox<Self>,
    ) -> Result<Step, ResponseError> {
        let id = &end.transactional_id;
        let known = self.transaction(id).expect("the caller has found the id");
        // A commit that left a rotated id is older than the loss, and has handed out its epoch.
        if known.successor().is_usable() && (end.commit || !self.is_rotated(known.successor().id)) {
            return Ok(Step::Respond(Response::Producer(known.successor())));
        }
        if known.state.is_completing() {
            return Ok(Step::Park);
        }
        let Some(fresh_id) = fresh_id else { return Ok(Step::Respond(Response::NeedsProducerId)) };
        let producer = Producer::new(fresh_id.0, 0);
        let Producer { id: previous_id, epoch: previous_epoch } = end.producer;
        let rotated = Transaction { producer, previous_id, previous_epoch, ..known.clone() };
        self.store(now, id, rotated, out)?;
        Ok(Step::Respond(Response::Producer(producer)))
    }

    /// Aborts the ongoing transaction of `id` with a bumped epoch, so that partitions reject its
    /// late writes. With `V2` its producer may continue with that epoch.
    pub(super) fn force_abort(
        &mut self,
        now: Tick,
        id: &TransactionalId,
        version: TransactionVersion,
        out: &mut Outbox<Self>,
    ) -> Result<(), ResponseError> {
        let known = self.transaction(id).expect("the caller has found the id");
        assert_eq!(known.state, Ongoing, "only an ongoing transaction of {id} can be aborted");
        // Kafka could leave a transaction open at the highest epoch (KAFKA-20090).
        let bumped = known.producer.bumped();
        let decision = Transaction {
            producer: bumped.unwrap_or(known.producer),
            next_id: ProducerId::NONE,
            state: PrepareAbort,
            outcomes: known.outcomes.in_next_epoch(),
            version: if bumped.is_some() { version } else { V1 },
            updated_ms: now.wall_ms,
            ..known.clone()
        };
        self.decide(now, id, decision, out)
    }

    fn decide(
        &mut self,
        now: Tick,
        id: &TransactionalId,
        decision: Transaction,
        out: &mut Outbox<Self>,
    ) -> Result<(), ResponseError> {
        let is_commit = decision.state == PrepareCommit;
        self.store(now, id, decision, out)?;
        if is_commit { &self.stats.committed } else { &self.stats.aborted }.fetch_add(1, Relaxed);
        self.start_completing(now, id, out);
        Ok(())
    }

    /// Starts the work on a decision that has just been made or loaded.
    pub(super) fn start_completing(
        &mut self,
        now: Tick,
        id: &TransactionalId,
        out: &mut Outbox<Self>,
    ) {
        self.set_timer(id, None);
        self.start_parking(now, id);
        self.send_markers(id, out);
    }

    /// Orders the markers of `id`. The runtime holds the order until the decision is committed.
    pub(super) fn send_markers(&self, id: &TransactionalId, out: &mut Outbox<Self>) {
        let known = self.completing(id);
        // A commit that the producer has just requested is that of its open transaction.
        let is_loaded = self.entries.get(id).is_some_and(|it| it.written_at.is_none());
        let is_new_commit = known.state == PrepareCommit && !is_loaded;
        // The record of an abort may have outlasted those of the transaction's start.
        let has_legacy_id =
            known.producer.id <= self.forgotten.legacy && self.is_retired(known.producer.id);
        let is_legacy = self.open.get(id).is_some_and(|it| it.is_legacy) && !is_new_commit
            || known.state == PrepareAbort && is_loaded && has_legacy_id;
        out.emit(Markers {
            transactional_id: Arc::clone(id),
            producer: known.producer,
            commit: known.state == PrepareCommit,
            version: known.version,
            partitions: Arc::clone(&known.partitions),
            legacy_decision_ms: is_legacy.then_some(known.updated_ms),
        });
    }

    /// Completes the transaction of `id`, whose markers are committed, and handles the requests
    /// that waited for it. Their records share a batch with the completion.
    pub(super) fn complete(
        &mut self,
        now: Tick,
        id: &TransactionalId,
        mut bounds: Vec<(TopicPartition, MarkerBound)>,
        out: &mut Outbox<Self>,
    ) {
        let known = self.completing(id);
        bounds.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        let room = self.settings.max_batch_bytes.min(MAX_RECORD_BYTES);
        let used = batch_bytes(id, &known.partitions, &known.outcomes);
        bounds.truncate(room.saturating_sub(used) / BOUND_BYTES);
        let producer = known.successor();
        let is_rotated = producer.id != known.producer.id;
        let ended_epoch = ProducerEpoch(known.producer.epoch.0.saturating_sub(1));
        let completed = Transaction {
            producer,
            previous_id: if is_rotated { known.producer.id } else { known.previous_id },
            previous_epoch: if is_rotated { ended_epoch } else { known.previous_epoch },
            next_id: ProducerId::NONE,
            state: if known.state == PrepareCommit { CompleteCommit } else { CompleteAbort },
            partitions: Arc::default(),
            updated_ms: now.wall_ms.max(known.updated_ms),
            outcomes: known.outcomes.clone(),
            ..*known
        };
        let parked = self.take_parked(id);
        let record =
            TransactionRecord { bounds, ..TransactionRecord::new(Arc::clone(id), Some(completed)) };
        self.store_record(now, record, out).expect("it has only the bounds that fit");
        self.resume(now, parked, out);
    }

    /// A transaction leaves the completing states only through the answer to its one order for
    /// markers.
    fn completing(&self, id: &str) -> &Transaction {
        let known = self.transaction(id).filter(|it| it.state.is_completing());
        known.expect("markers belong to a completing transaction")
    }
}

/// Checks an EndTxn with the epoch from before the last decision.
fn check_retry(known: &Transaction, end: &EndTransaction) -> Result<(), ResponseError> {
    let is_committed = known.state.is_committed() == Some(true);
    match (is_committed, end.commit) {
        // The version may differ: Flink repeats a commit from another process.
        (true, true) => Ok(()),
        // A client of version 1 would not learn the new epoch.
        _ if end.version == V1 => Err(ResponseError::ProducerFenced),
        (false, false) => Ok(()),
        // The commit came too late. Applications recover from this error, but take an invalid state
        // for a bug.
        (false, true) if known.updated_ms >= known.deadline_ms() => {
            Err(ResponseError::ProducerFenced)
        }
        _ => Err(ResponseError::InvalidTxnState),
    }
}
