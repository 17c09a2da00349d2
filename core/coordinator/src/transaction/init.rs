//! InitProducerId: gives a producer its id and epoch, and fences earlier instances.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{ProducerId, Tick};

use super::coordinator::Step;
use super::records::batch_bytes;
use super::state::LAST_PRODUCER_EPOCH;
use super::{
    InitProducer, Outcomes, Producer, Response, Transaction, TransactionCoordinator,
    TransactionState, TransactionVersion,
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
        let fits = batch_bytes(id, &[], &Outcomes::default()) <= self.settings.max_batch_bytes;
        if id.is_empty() || i16::try_from(id.len()).is_err() || !fits {
            return Err(ResponseError::InvalidRequest);
        }
        if !(1..=self.settings.max_timeout_ms).contains(&init.timeout_ms) {
            return Err(ResponseError::InvalidTransactionTimeout);
        }
        let known = self.transaction(id);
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
        } else if !self.has_memory_for(id) {
            return Err(ResponseError::PolicyViolation);
        }
        // For a new instance the epoch goes on under a new id, because Flink takes epoch 0 for the
        // end of the ids that it has used.
        let epoch = producer.filter(|_| init.current.is_none()).map_or(0, |it| it.epoch.0);
        let fresh = fresh_id.map(|id| Producer::new(id.0, epoch));
        let Some(producer) = producer.filter(|it| !self.is_rotated(it.id)).or(fresh) else {
            return Ok(Step::Respond(Response::NeedsProducerId));
        };
        let previous = match known {
            Some(known) if known.producer.id != producer.id => {
                init.current.unwrap_or(known.producer)
            }
            Some(known) => Producer { id: known.previous_id, epoch: known.previous_epoch },
            None => Producer { id: ProducerId::NONE, epoch: LAST_PRODUCER_EPOCH },
        };
        let transaction = Transaction {
            producer,
            previous_id: previous.id,
            previous_epoch: previous.epoch,
            next_id: ProducerId::NONE,
            is_renewed: init.current.is_some() && known.is_some(),
            timeout_ms: init.timeout_ms,
            state: TransactionState::Empty,
            version: TransactionVersion::V1,
            partitions: Arc::default(),
            updated_ms: now.wall_ms,
            started_ms: -1,
            outcomes: known.map(|it| it.outcomes.in_next_epoch()).unwrap_or_default(),
        };
        self.store(now, id, transaction, out)?.refusals = 0;
        Ok(Step::Respond(Response::Producer(producer)))
    }
}
