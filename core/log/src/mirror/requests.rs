//! Builds a mirror fetcher's requests. None of them changes the source.

use std::collections::BTreeSet;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{FetchRequest, ListOffsetsRequest, MetadataRequest};
use ottla_wire::base::BrokerId;
use ottla_wire::codec::text;

use super::partition::{Partition, State};
use super::{HEADER_ONLY_TAG, MirrorMachine, MirrorOutput, Ticket};

/// The timestamp with which ListOffsets asks for the log start offset.
const EARLIEST: i64 = -2;

/// The size of the responses of all source brokers together, and of one. A larger batch still
/// arrives whole, once its partition is the first with records in a request.
const TOTAL_BYTES: u64 = 12 << 20;
const RESPONSE_BYTES: u64 = 4 << 20;

/// How long a fetch waits for the first record. Even an empty response lists every partition, so
/// the wait grows with their number.
const IDLE_WAIT_MS_PER_PARTITION: i32 = 10;
const MIN_IDLE_WAIT_MS: i32 = 500;
const MAX_IDLE_WAIT_MS: i32 = 2_000;

/// While records keep arriving, a fetch waits this long for this many bytes, so that a trickle
/// does not cost a request per batch.
const LINGER_MS: i32 = 100;
const LINGER_BYTES: i32 = 256 << 10;

/// The size from which a batch is compared by its header alone, which costs a round trip.
const LARGE_BATCH_BYTES: usize = 4 << 10;

impl MirrorMachine {
    /// Asks for the topics in which a partition has no known leader.
    pub(super) fn metadata_request(&self) -> MetadataRequest {
        let wanted = self.partitions.values().filter(|it| it.leader.is_none());
        let names: BTreeSet<&str> = wanted.map(|it| &*it.assignment.partition.topic).collect();
        let topic = |name| MetadataRequestTopic::default().with_name(Some(text(name).into()));
        MetadataRequest::default()
            .with_topics(Some(names.into_iter().map(topic).collect()))
            .with_allow_auto_topic_creation(false)
    }

    /// The next request to `broker`, which leads the partitions of `tickets`; `None` if it is busy.
    pub(super) fn request(
        &mut self,
        broker: BrokerId,
        mut tickets: Vec<Ticket>,
    ) -> Option<MirrorOutput> {
        let total = self.rate.map_or(TOTAL_BYTES, |rate| TOTAL_BYTES.min(rate.get() / 2));
        let share = total.checked_div(self.exchanges.len() as u64)?.clamp(1, RESPONSE_BYTES);
        let max_bytes = i32::try_from(share).ok()?;
        let exchange = self.exchanges.get_mut(&broker).filter(|it| !it.is_busy)?;
        let find = |ticket: &Ticket| self.partitions.get(ticket);
        let is_out_of_range =
            |it: &Ticket| find(it).is_some_and(|it| it.state == State::OutOfRange);
        let output = if tickets.iter().any(is_out_of_range) {
            tickets.retain(is_out_of_range);
            let request = list_offsets(tickets.iter().filter_map(find).collect());
            MirrorOutput::ListOffsets(exchange.broker.clone(), request)
        } else {
            tickets.sort_by_cached_key(|ticket| find(ticket).map(|it| it.served_in));
            let partitions: Vec<_> = tickets.iter().filter_map(find).collect();
            let is_behind = partitions.iter().any(|it| it.end < it.source_end);
            let request = fetch(&partitions, max_bytes);
            let request = match exchange.is_active && !is_behind {
                true => {
                    request.with_max_wait_ms(LINGER_MS).with_min_bytes(LINGER_BYTES.min(max_bytes))
                }
                false => request.with_max_wait_ms(idle_wait_ms(partitions.len())).with_min_bytes(1),
            };
            MirrorOutput::Fetch(exchange.broker.clone(), Box::new(request))
        };
        for ticket in &tickets {
            self.partitions.entry(*ticket).and_modify(|it| it.state = State::Requested);
        }
        exchange.requested = tickets;
        exchange.is_busy = true;
        Some(output)
    }
}

fn idle_wait_ms(partitions: usize) -> i32 {
    let count = i32::try_from(partitions).unwrap_or(i32::MAX);
    count.saturating_mul(IDLE_WAIT_MS_PER_PARTITION).clamp(MIN_IDLE_WAIT_MS, MAX_IDLE_WAIT_MS)
}

/// Splits `partitions` into runs of one topic, each with its first partition.
fn by_topic<'a>(
    partitions: &'a [&'a Partition],
) -> impl Iterator<Item = (&'a Partition, &'a [&'a Partition])> {
    let runs = partitions.chunk_by(|a, b| a.assignment.topic_id == b.assignment.topic_id);
    runs.filter_map(|run| Some((*run.first()?, run)))
}

/// A fetch without a session, so that every response has the offsets of every partition.
fn fetch(partitions: &[&Partition], max_bytes: i32) -> FetchRequest {
    let requested = |it: &&Partition| {
        // If compaction has removed the last batch, only its epoch can show a truncation.
        let compared = it.last_batch.filter(|_| !it.is_verified && it.is_compacted());
        // An empty batch may have been added here, with the epoch of its predecessor.
        let compared = compared.filter(|last| last.records_count > 0);
        let mut requested = FetchPartition::default();
        if it.fetch_offset() < it.end()
            && it.last_batch.is_some_and(|last| last.size_in_bytes() >= LARGE_BATCH_BYTES)
        {
            requested.unknown_tagged_fields.insert(HEADER_ONLY_TAG.into(), Default::default());
        }
        requested
            .with_partition(it.assignment.partition.partition)
            .with_current_leader_epoch(it.leader.map_or(-1, |leader| leader.epoch.0))
            .with_fetch_offset(it.fetch_offset().0)
            .with_last_fetched_epoch(compared.map_or(-1, |last| last.partition_leader_epoch.0))
            .with_partition_max_bytes(max_bytes)
    };
    let topics = by_topic(partitions).map(|(first, run)| {
        FetchTopic::default()
            .with_topic(text(&first.assignment.partition.topic).into())
            .with_topic_id(first.assignment.source_topic_id)
            .with_partitions(run.iter().map(requested).collect())
    });
    FetchRequest::default()
        .with_max_bytes(max_bytes)
        .with_topics(topics.collect())
        .with_unknown_tagged_fields(ottla_wire::dropped_jobs::ask())
}

fn list_offsets(mut partitions: Vec<&Partition>) -> ListOffsetsRequest {
    partitions.sort_by_key(|it| it.assignment.topic_id);
    let requested = |it: &&Partition| {
        ListOffsetsPartition::default()
            .with_partition_index(it.assignment.partition.partition)
            .with_current_leader_epoch(it.leader.map_or(-1, |leader| leader.epoch.0))
            .with_timestamp(EARLIEST)
    };
    let topics = by_topic(&partitions).map(|(first, run)| {
        ListOffsetsTopic::default()
            .with_name(text(&first.assignment.partition.topic).into())
            .with_partitions(run.iter().map(requested).collect())
    });
    ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(topics.collect())
}
