//! Requests that wait for the markers of the previous transaction.
//!
//! Kafka rejects them with `CONCURRENT_TRANSACTIONS`, after which clients sleep for 20 to 100 ms.
//! Markers usually take far less, so here the requests wait and go on at the completion.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::Tick;

use super::coordinator::Timer;
use super::{Call, Response, TransactionCoordinator, TransactionVersion, TransactionalId};
use crate::runtime::{Coordinator, Outbox, Waiter};

/// How long after a decision requests wait for its completion. It counts from the decision and not
/// from the request, so that a transaction with an offline partition does not keep delaying the
/// other ids in a broker's batched requests.
const PARKING_MS: u64 = 500;

/// The same in version 1, whose markers wait for an fsync. Its producers send their requests
/// themselves, and KafkaJS does not retry AddOffsetsToTxn.
pub(super) const V1_PARKING_MS: u64 = 5_000;

/// The most requests that wait for one transaction. Each partition of the next one sends its own.
pub(super) const MAX_PARKED_PER_ID: usize = 1_024;

/// The most requests that wait in one coordinator.
const MAX_PARKED: usize = 4_096;

const BUSY: Response = Response::Failed(ResponseError::ConcurrentTransactions);

/// A request that waits.
#[derive(Debug)]
pub(super) struct Parked {
    pub(super) call: Call,
    pub(super) waiter: Waiter,
}

impl TransactionCoordinator {
    /// Starts the time in which requests wait for the transaction of `id`.
    pub(super) fn start_parking(&mut self, now: Tick, id: &str) {
        let is_v1 = self.transaction(id).is_some_and(|it| it.version == TransactionVersion::V1);
        let open = self.open.get_mut(id).expect("the transaction is completing");
        open.parks_until = now.monotonic_ms + if is_v1 { V1_PARKING_MS } else { PARKING_MS };
    }

    /// Keeps a request until its transaction completes, or rejects it with a retriable error.
    pub(super) fn park(&mut self, now: Tick, parked: Parked, out: &mut Outbox<Self>) {
        let id = Arc::clone(parked.call.request.transactional_id().expect("a request for one id"));
        let open = self.open.get_mut(&id).expect("the transaction is completing");
        let is_full = open.parked.len() >= MAX_PARKED_PER_ID || self.parked >= MAX_PARKED;
        if is_full || now.monotonic_ms >= open.parks_until {
            return self.respond(Some(&id), parked.waiter, BUSY, out);
        }
        if open.timer.is_none() {
            open.timer = Some(self.timers.insert(open.parks_until, Timer::Unpark(id)));
        }
        open.parked.push(parked);
        self.parked += 1;
    }

    pub(super) fn take_parked(&mut self, id: &str) -> Vec<Parked> {
        let open = self.open.get_mut(id).expect("the transaction is completing");
        self.parked -= open.parked.len();
        std::mem::take(&mut open.parked)
    }

    /// Handles requests again, in the order of their arrival.
    pub(super) fn resume(&mut self, now: Tick, parked: Vec<Parked>, out: &mut Outbox<Self>) {
        for Parked { call, waiter } in parked {
            self.on_request(now, call, waiter, out);
        }
    }

    /// Ends the wait of the requests of `id`, whose markers are slow.
    pub(super) fn reject_parked(&mut self, id: &TransactionalId, out: &mut Outbox<Self>) {
        for parked in self.take_parked(id) {
            self.respond(Some(id), parked.waiter, BUSY, out);
        }
    }
}
