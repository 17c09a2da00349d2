//! Decides which batches to send, and when.

use std::collections::BTreeMap;

use ottla_wire::base::{BrokerId, Tick, TopicPartition};

use super::{Accumulator, Output, Outputs, PartitionBatch, ProduceError, ProducerIdState};
use crate::machine::Metadata;

/// The limit on in-flight batches per partition for an idempotent producer. The leader retains that
/// many for deduplication (KIP-98, KAFKA-5494).
pub(super) const MAX_IDEMPOTENT_IN_FLIGHT: usize = 5;

impl<W> Accumulator<W> {
    /// Expires old records and sends ready batches. Call it after every input and at
    /// [`next_deadline`](Self::next_deadline).
    pub(crate) fn poll(&mut self, now: Tick, metadata: &Metadata, out: &mut Outputs<W>) {
        self.expire(now, out);
        if self.busy.is_empty() {
            return;
        }
        // Before the check for a producer id, because a bump may find that a new one is needed.
        self.maybe_bump_epochs();
        if self.identity == ProducerIdState::Missing {
            self.identity = ProducerIdState::Requested;
            out.push(Output::NeedProducerId);
        }
        if self.identity != ProducerIdState::Requested {
            self.send_ready(now, metadata, &|_| true, out);
        }
    }

    /// Sends the ready batches of the partitions that `admits` allows. A transactional producer
    /// calls [`expire`](Self::expire) and this instead of [`poll`](Self::poll).
    pub(crate) fn send_ready(
        &mut self,
        now: Tick,
        metadata: &Metadata,
        admits: &dyn Fn(&TopicPartition) -> bool,
        out: &mut Outputs<W>,
    ) {
        let mut ready = self.ready(now, metadata, admits, out);
        while !ready.is_empty() {
            ready.retain(|node, partitions| self.send_one(*node, partitions, out));
            // A partition may have more than one batch to send.
            let more = |partition: &TopicPartition| self.may_send(now, partition);
            for partitions in ready.values_mut() {
                partitions.retain(more);
            }
            ready.retain(|_, partitions| !partitions.is_empty());
        }
    }

    /// When [`poll`](Self::poll) is due next if nothing happens, in monotonic milliseconds.
    #[must_use]
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        let waiting = self.unresolved.values().flat_map(|waiting| &waiting.records);
        let blocked = waiting.map(|one| one.accepted_ms.saturating_add(self.config.max_block_ms));
        let queues = self.busy.iter().filter_map(|partition| self.partitions.get(partition));
        let batches = queues.filter_map(|queue| {
            let head = queue.head()?;
            let expiry = queue.oldest()?.created_ms.saturating_add(self.config.delivery_timeout_ms);
            let ready = self.ready_at(queue.len(), head);
            // A batch that was ready at the last poll but not sent is waiting for a producer id, a
            // leader, or room under the in-flight limit. Only its delivery timeout needs a timer.
            let is_next = ready > self.polled_ms && queue.in_order(self.max_in_flight());
            Some(if is_next { ready.min(expiry) } else { expiry })
        });
        batches.chain(blocked).min()
    }

    pub(super) fn is_transactional(&self) -> bool {
        matches!(self.identity, ProducerIdState::Transactional(..))
    }

    fn max_in_flight(&self) -> usize {
        match self.identity {
            ProducerIdState::NotNeeded => self.config.max_in_flight,
            _ => self.config.max_in_flight.min(MAX_IDEMPOTENT_IN_FLIGHT),
        }
    }

    fn ready_at(&self, batches: usize, head: &super::Batch<W>) -> u64 {
        let lingers = head.is_open && batches == 1 && head.number() >= self.no_linger_before;
        let linger = if lingers { self.config.linger_ms } else { 0 };
        head.created_ms.saturating_add(linger).max(head.retry_at)
    }

    /// Fails the records whose time is up.
    pub(crate) fn expire(&mut self, now: Tick, out: &mut Outputs<W>) {
        self.polled_ms = now.monotonic_ms;
        let block = self.config.max_block_ms;
        let mut blocked = Vec::new();
        self.unresolved.retain(|_, waiting| {
            let due = |one: &mut super::Unresolved<W>| {
                one.accepted_ms.saturating_add(block) <= now.monotonic_ms
            };
            blocked.extend(waiting.records.extract_if(.., due));
            !waiting.records.is_empty()
        });
        self.fail(blocked, ProduceError::UnknownPartition, out);
        if let Some(limit) = now.monotonic_ms.checked_sub(self.config.delivery_timeout_ms) {
            for partition in self.busy.clone() {
                let queue = self.partitions.get_mut(&partition);
                for batch in queue.map(|queue| queue.take_older_than(limit)).unwrap_or_default() {
                    let error = ProduceError::TimedOut(batch.last_error);
                    self.complete_batch(&partition, batch, Err(error), out);
                }
            }
        }
        let queues = &self.partitions;
        self.busy.retain(|partition| queues.get(partition).is_some_and(|queue| queue.len() > 0));
        self.finish_flushes(out);
    }

    /// Bumps the epoch of partitions that need it and have no batch in doubt. If one has no higher
    /// epoch left, a new producer id is needed.
    fn maybe_bump_epochs(&mut self) {
        for queue in self.partitions.values_mut() {
            if !queue.bump_epoch_if_due() && self.identity != ProducerIdState::Requested {
                self.identity = ProducerIdState::Missing;
            }
        }
    }

    fn may_send(&self, now: Tick, partition: &TopicPartition) -> bool {
        let Some(queue) = self.partitions.get(partition) else { return false };
        let due = queue.head().is_some_and(|h| self.ready_at(queue.len(), h) <= now.monotonic_ms);
        due && queue.in_order(self.max_in_flight())
    }

    /// The partitions with something to send, by leader.
    fn ready(
        &self,
        now: Tick,
        metadata: &Metadata,
        admits: &dyn Fn(&TopicPartition) -> bool,
        out: &mut Outputs<W>,
    ) -> BTreeMap<BrokerId, Vec<TopicPartition>> {
        let mut ready: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
        for partition in self.busy.iter().filter(|it| self.may_send(now, it) && admits(it)) {
            match metadata.leader(partition) {
                Some(leader) => ready.entry(leader).or_default().push(partition.clone()),
                None => out.push(Output::NeedMetadata(partition.topic.clone())),
            }
        }
        // Rotate the partitions, so that the same ones are not always left out when a request
        // reaches `max.request.size`.
        for partitions in ready.values_mut() {
            let turn = usize::try_from(self.next_request).unwrap_or(0) % partitions.len().max(1);
            partitions.rotate_left(turn);
        }
        ready
    }

    /// Sends one request with a batch from each partition, up to `max.request.size`. Returns false,
    /// without sending, if the broker is at its in-flight limit.
    fn send_one(
        &mut self,
        node: BrokerId,
        partitions: &[TopicPartition],
        out: &mut Outputs<W>,
    ) -> bool {
        let is_transactional = self.is_transactional();
        let in_flight = self.in_flight.entry(node).or_insert(0);
        if *in_flight >= self.config.max_in_flight {
            return false;
        }
        let id = self.next_request;
        let identity = match self.identity {
            ProducerIdState::Known(id, epoch) | ProducerIdState::Transactional(id, epoch) => {
                Some((id, epoch))
            }
            _ => None,
        };
        let (mut size, mut batches) = (0, Vec::new());
        for partition in partitions {
            let Some(queue) = self.partitions.get_mut(partition) else { continue };
            size += queue.head().map_or(0, super::Batch::size);
            if size > self.config.max_request_size && !batches.is_empty() {
                break;
            }
            queue.send(id, identity);
            let Some(batch) = queue.just_sent(id) else { continue };
            let records = batch.encode(&self.config, is_transactional);
            let is_conditional = batch.is_conditional;
            batches.push(PartitionBatch { partition: partition.clone(), records, is_conditional });
            if queue.len() == 0 {
                self.busy.remove(partition);
            }
        }
        *in_flight += 1;
        self.next_request += 1;
        let sent = batches.iter().map(|batch| batch.partition.clone()).collect();
        self.requests.insert(id, (node, sent));
        out.push(Output::Send { id, node, batches });
        true
    }
}
