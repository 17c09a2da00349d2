//! One fetch as all its share partitions see it.
//!
//! A partition acquires records under the demand's lock, and only while the demand is open. So the
//! limits hold over all partitions, and whatever is acquired is in the response.
//!
//! A fetch that ends empty only pauses its demand. The claims stay with the partitions, so the
//! session's next fetch can resume it without a message. A partition that has records for a paused
//! demand drops its claim, and the next fetch then starts with a new demand.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use actix::Message;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::share_fetch_response::AcquiredRecords;
use ottla_coordinator::share_partition::{Budget, Holder, Member, PartitionId, SharePartition};
use ottla_wire::base::{Offset, Tick};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::chunk::Chunk;
use super::excerpt::RESPONSE_BYTES;
use crate::protocol::Segment;

/// How long a demand can be resumed. New claims tell the partitions that they are still in use.
const RESUMABLE_MS: u64 = 60_000;

/// What one partition contributes to a response: records, or else an error.
#[derive(Debug, Default)]
pub(crate) struct Delivery {
    pub(crate) error: Option<ResponseError>,
    pub(crate) batches: Vec<Segment>,
    pub(crate) records: Vec<AcquiredRecords>,
    /// Whether further records seem to wait for the member's next fetch.
    pub(crate) has_backlog: bool,
}

struct Demand {
    member: Arc<Member>,
    state: Mutex<State>,
    changed: Notify,
}

struct State {
    budget: Budget,
    /// The bytes beyond which a quota would pause the member for long.
    quota_bytes: usize,
    excerpt_room: usize,
    deliveries: BTreeMap<PartitionId, Delivery>,
    /// The claims whose partitions have yet to add what they have at hand.
    untried: usize,
    /// Whether the fetch waits for that. Otherwise an empty partition need not wake it.
    awaits_tries: bool,
    /// Whether a partition wants the response to be sent.
    is_due: bool,
    /// Whether the demand is between two fetches. Its budget has no records then.
    is_paused: bool,
}

/// The member's side of a demand. Dropping it closes the demand.
pub(crate) struct DemandHandle {
    demand: Arc<Demand>,
    /// The offset of the metadata with which the partitions were claimed.
    metadata_offset: Offset,
    resumable_until_ms: u64,
}

/// What a fetch opens or resumes a demand with.
#[derive(Clone, Copy)]
pub(crate) struct DemandParameters {
    pub(crate) now_ms: u64,
    pub(crate) metadata_offset: Offset,
    pub(crate) budget: Budget,
    pub(crate) quota_bytes: usize,
}

impl DemandHandle {
    pub(crate) fn new(member: Arc<Member>, parameters: DemandParameters) -> Self {
        let state = State {
            budget: parameters.budget,
            quota_bytes: parameters.quota_bytes,
            excerpt_room: RESPONSE_BYTES,
            deliveries: BTreeMap::new(),
            untried: 0,
            awaits_tries: false,
            is_due: false,
            is_paused: false,
        };
        Self {
            demand: Arc::new(Demand { member, state: Mutex::new(state), changed: Notify::new() }),
            metadata_offset: parameters.metadata_offset,
            resumable_until_ms: parameters.now_ms + RESUMABLE_MS,
        }
    }

    /// Opens a paused demand again. Returns false if a partition has dropped its claim, or may
    /// have new settings, which it reads only when it gets a message.
    pub(crate) fn resume(&self, parameters: DemandParameters) -> bool {
        let mut state = self.demand.state.lock();
        if state.is_due
            || parameters.metadata_offset != self.metadata_offset
            || parameters.now_ms >= self.resumable_until_ms
        {
            return false;
        }
        state.budget = parameters.budget;
        state.quota_bytes = parameters.quota_bytes;
        state.is_paused = false;
        true
    }

    pub(crate) fn claim(&self, partition: PartitionId) -> Claim {
        self.demand.state.lock().untried += 1;
        let demand = Arc::clone(&self.demand);
        Claim { demand, partition, is_tried: false, from: 0, reads: 0, hurry_ms: None }
    }

    /// Whether the response has room for more.
    pub(crate) fn is_open(&self) -> bool {
        self.demand.state.lock().budget.records > 0
    }

    /// Waits until every partition so far has added what it has at hand.
    pub(crate) async fn tried(&self) {
        self.demand.state.lock().awaits_tries = true;
        self.until(|state| state.untried == 0 || state.budget.records <= 0).await;
        self.demand.state.lock().awaits_tries = false;
    }

    /// Waits until there is something to respond with.
    pub(crate) async fn due(&self) {
        self.until(|state| state.is_due || state.budget.records <= 0).await;
    }

    async fn until(&self, holds: fn(&State) -> bool) {
        while !holds(&self.demand.state.lock()) {
            self.demand.changed.notified().await;
        }
    }

    /// Pauses the demand if all its partitions wait for records. Returns whether it did.
    pub(crate) fn pause(&self) -> bool {
        let mut state = self.demand.state.lock();
        state.is_paused = state.budget.records > 0
            && state.untried == 0
            && !state.is_due
            && state.deliveries.is_empty();
        if state.is_paused {
            state.budget.records = 0;
        }
        state.is_paused
    }

    /// Ends the acquisition, and returns its results.
    pub(crate) fn close(self) -> BTreeMap<PartitionId, Delivery> {
        let mut state = self.demand.state.lock();
        state.budget.records = 0;
        std::mem::take(&mut state.deliveries)
    }
}

impl Drop for DemandHandle {
    fn drop(&mut self) {
        let mut state = self.demand.state.lock();
        state.budget.records = 0;
        state.is_paused = false;
    }
}

/// Sent by a request handler: add records to the demand, now or when there are some. Dropping the
/// claim makes the fetch respond.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Claim {
    demand: Arc<Demand>,
    partition: PartitionId,
    is_tried: bool,
    /// The offset after the batches that it has got, which must ascend; 0 without any.
    pub(super) from: i64,
    /// The reads since it got its first records.
    pub(super) reads: u32,
    /// When the fetch ends early, because its member's acknowledgements are needed.
    pub(super) hurry_ms: Option<u64>,
}

impl Claim {
    pub(super) fn holder(&self) -> Holder {
        self.demand.member.holder
    }

    pub(super) fn is_open(&self) -> bool {
        self.demand.state.lock().budget.records > 0
    }

    /// Whether the demand is neither open nor paused.
    pub(super) fn is_closed(&self) -> bool {
        let state = self.demand.state.lock();
        state.budget.records <= 0 && !state.is_paused
    }

    pub(super) fn has_records(&self) -> bool {
        self.from > 0
    }

    /// Acquires records of `chunk`, from `offset` on. Returns false if the response takes none.
    pub(super) fn fill(
        &mut self,
        now: Tick,
        machine: &mut SharePartition,
        chunk: &mut Chunk,
        offset: i64,
    ) -> bool {
        let state = &mut *self.demand.state.lock();
        let budget = &mut state.budget;
        if budget.is_empty
            && let Some(count) = chunk.records_within(offset, state.quota_bytes)
        {
            budget.records = budget.records.min(count);
        }
        let acquired = machine.acquire(now, &self.demand.member, self.from, &chunk.batches, budget);
        if acquired.records.is_empty() {
            return false;
        }
        self.from = acquired.end;
        let delivery = state.deliveries.entry(self.partition).or_default();
        chunk.send(&acquired, &mut state.excerpt_room, &mut delivery.batches);
        delivery.has_backlog = state.budget.records <= 0 || machine.awaits_acknowledgements();
        delivery.records.extend(acquired.records);
        true
    }

    /// Reports an error, unless that would make the client discard records.
    pub(crate) fn fail(self, error: ResponseError) {
        let failed = Delivery { error: Some(error), ..Delivery::default() };
        self.demand.state.lock().deliveries.entry(self.partition).or_insert(failed);
    }

    fn report(&mut self, is_due: bool) {
        let mut state = self.demand.state.lock();
        state.untried -= usize::from(!std::mem::replace(&mut self.is_tried, true));
        state.is_due |= is_due;
        if is_due || state.untried == 0 && state.awaits_tries {
            drop(state);
            self.demand.changed.notify_one();
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.report(true);
    }
}

/// Tells the fetches that this partition has nothing more at hand.
pub(super) fn pass(claims: &mut VecDeque<Claim>) {
    if claims.front().is_some_and(Claim::has_records) {
        claims.pop_front();
    }
    claims.iter_mut().rev().take_while(|it| !it.is_tried).for_each(|it| it.report(false));
}
