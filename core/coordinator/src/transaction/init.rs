//! InitProducerId: gives a producer its id and epoch, and fences earlier instances.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{ProducerId, Tick};

use super::coordinator::Step;
use super::records::batch_bytes;
use super::{
    InitProducer, Producer, Response, Transaction, TransactionCoordinator, TransactionState,
    TransactionVersion,
};
use crate::runtime::Outbox;

impl TransactionCoordinator {
    pub(super) fn init(
        &mut self,
        now: Tick,
        init: &InitProducer,
        fresh_id: Option<ProducerId>,
        out: &mut Outbox<Self>,
    ) -> Result<Step, ResponseError> {
        let id = &init.transactional_id;
        let fits = batch_bytes(id, &[]) <= self.settings.max_batch_bytes;
        if id.is_empty() || i16::try_from(id.len()).is_err() || !fits {
            return Err(ResponseError::InvalidRequest);
        }
        if !(1..=self.settings.max_timeout_ms).contains(&init.timeout_ms) {
            return Err(ResponseError::InvalidTransactionTimeout);
        }
        let known = self.transaction(id);
        let mut previous_id = known.map_or(ProducerId::NONE, |it| it.previous_id);
        let mut producer = None;
        if let Some(known) = known {
            let is_retry = init.current.is_some() && init.current == known.predecessor();
            if !is_retry && init.current.is_some_and(|current| current != known.successor()) {
                return Err(ResponseError::ProducerFenced);
            }
            if known.state == TransactionState::Ongoing {
                // The epoch of the markers goes to a producer that aborts its own transaction, but
                // never to one that is being fenced.
                let version = match init.current {
                    Some(_) => TransactionVersion::V2,
                    None => TransactionVersion::V1,
                };
                self.force_abort(now, id, version, out)?;
                return Ok(Step::Park);
            }
            if known.state.is_completing() {
                return Ok(Step::Park);
            }
            let next = if is_retry { Some(known.producer) } else { known.producer.bumped() };
            producer = next.filter(|next| next.is_usable());
            if producer.is_none() {
                previous_id = known.producer.id;
            }
        } else if !self.has_memory_for(id) {
            return Err(ResponseError::PolicyViolation);
        }
        // Partitions that are ahead of the log would fence the next epochs, take their batches for
        // duplicates, or add them to a transaction that is still open there. The epoch goes on
        // under the new id, because Flink takes epoch 0 for the end of the ids that it has used.
        let retired = known
            .map(|it| it.producer.id)
            .filter(|id| init.current.is_none() && *id < self.settings.min_producer_id);
        let epoch = producer.map_or(0, |it| it.epoch.0);
        let fresh = fresh_id.map(|id| Producer::new(id.0, epoch));
        let Some(producer) = producer.filter(|_| retired.is_none()).or(fresh) else {
            return Ok(Step::Respond(Response::NeedsProducerId));
        };
        let transaction = Transaction {
            producer,
            previous_id: retired.unwrap_or(previous_id),
            next_id: ProducerId::NONE,
            is_renewed: init.current.is_some() && known.is_some(),
            timeout_ms: init.timeout_ms,
            state: TransactionState::Empty,
            version: TransactionVersion::V1,
            partitions: Arc::default(),
            updated_ms: now.wall_ms,
            started_ms: -1,
        };
        self.store(now, id, transaction, out)?;
        Ok(Step::Respond(Response::Producer(producer)))
    }
}
