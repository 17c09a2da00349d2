//! Tests of the mirror fetcher's machine, against a model of one source partition and its copy.

use std::num::NonZeroU64;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{FetchResponse, ListOffsetsResponse, MetadataResponse};
use ottla_wire::base::{LeaderEpoch, Offset, Tick, TopicId, TopicPartition};
use ottla_wire::codec::text;
use ottla_wire::record::{BatchBuilder, BatchHeader, Compression};

use super::*;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

fn batches(offsets: impl IntoIterator<Item = i64>, epoch: i32, value: &str) -> Vec<Bytes> {
    let mut builder = BatchBuilder::new();
    builder.push(0, None, Some(value.as_bytes()), &[]);
    let build = |offset| builder.build(Offset(offset), LeaderEpoch(epoch), Compression::None);
    offsets.into_iter().map(build).collect()
}

fn header(batch: &Bytes) -> BatchHeader {
    BatchHeader::parse_any(batch).unwrap()
}

struct World {
    machine: MirrorMachine,
    assignment: Assignment,
    now: Tick,
    cluster_id: &'static str,
    source: Vec<Bytes>,
    source_start: Offset,
    /// The source's high watermark, if that is beyond its last batch.
    source_end: Offset,
    copy: Vec<Bytes>,
    copy_start: Offset,
    stop: Option<StopReason>,
}

impl World {
    /// A mirror that has copied the offsets 0 to 4, and whose broker has restarted.
    fn new(delete_retention_ms: Option<i64>) -> Self {
        Self {
            machine: MirrorMachine::new("source".to_owned()),
            assignment: Assignment {
                partition: TopicPartition::new("t", 0),
                topic_id: TopicId::from_u128(1),
                source_topic_id: TopicId::nil(),
                leader_epoch: LeaderEpoch(5),
                delete_retention_ms,
                may_drop_jobs: false,
                since_ms: 0,
                is_paused: false,
            },
            now: Tick { monotonic_ms: 0, wall_ms: 0 },
            cluster_id: "source",
            source: batches(0..5, 1, "a"),
            source_start: Offset::ZERO,
            source_end: Offset::ZERO,
            copy: batches(0..5, 1, "a"),
            copy_start: Offset::ZERO,
            stop: None,
        }
    }

    fn pass(&mut self, ms: u64) {
        self.now.monotonic_ms += ms;
        self.now.wall_ms += ms.cast_signed();
    }

    /// Runs for ten seconds.
    fn run(&mut self) {
        for _ in 0..1_000 {
            self.pass(10);
            let mut out = Vec::new();
            self.machine.assign(vec![self.assignment.clone()]);
            self.machine.poll(self.now, &mut out);
            while let Some(output) = out.pop() {
                self.execute(output, &mut out);
            }
        }
    }

    fn execute(&mut self, output: MirrorOutput, out: &mut Vec<MirrorOutput>) {
        match output {
            MirrorOutput::Metadata(request) => {
                assert!(!request.allow_auto_topic_creation);
                let topic = MetadataResponseTopic::default()
                    .with_name(Some(text("t").into()))
                    .with_partitions(vec![MetadataResponsePartition::default()]);
                let response = MetadataResponse::default()
                    .with_cluster_id(Some(text(self.cluster_id)))
                    .with_brokers(vec![MetadataResponseBroker::default()]);
                self.machine.on_metadata(self.now, Ok(response.with_topics(vec![topic])));
            }
            MirrorOutput::Fetch(broker, request) => {
                let data = self.fetch(Offset(request.topics[0].partitions[0].fetch_offset));
                let topic = FetchableTopicResponse::default().with_topic(text("t").into());
                let response = FetchResponse::default()
                    .with_responses(vec![topic.with_partitions(vec![data])]);
                self.machine.on_fetched(self.now, broker.id, &response, out);
            }
            MirrorOutput::ListOffsets(broker, _) => {
                let found =
                    ListOffsetsPartitionResponse::default().with_offset(self.source_start.0);
                let topic = ListOffsetsTopicResponse::default().with_name(text("t").into());
                let topics = vec![topic.with_partitions(vec![found])];
                let response = ListOffsetsResponse::default().with_topics(topics);
                self.machine.on_listed(self.now, broker.id, &response, out);
            }
            MirrorOutput::Apply { source, commands } => {
                let results = commands.into_iter().map(|it| (it.ticket, Ok(self.write(it.write))));
                let results = results.collect();
                self.machine.on_applied(self.now, source, results);
            }
            MirrorOutput::DeleteRecords(_, before) => self.copy_start = before,
            MirrorOutput::RaiseEpochs(epochs) => {
                self.assignment.leader_epoch = LeaderEpoch(epochs[0].1.0 + 1);
            }
            MirrorOutput::Stop(_, reason) => self.stop = Some(reason),
        }
    }

    /// Returns one batch and, as Kafka may, the start of another.
    fn fetch(&self, from: Offset) -> PartitionData {
        let end = self.source.last().map_or(self.source_start, |it| header(it).next_offset());
        let end = end.max(self.source_end);
        if !(self.source_start..=end).contains(&from) {
            return PartitionData::default()
                .with_error_code(ResponseError::OffsetOutOfRange.code());
        }
        let batch = self.source.iter().find(|it| header(it).last_offset() >= from);
        PartitionData::default()
            .with_high_watermark(end.0)
            .with_log_start_offset(self.source_start.0)
            .with_records(batch.map(|it| [&it[..], &it[..30]].concat().into()))
    }

    fn write(&mut self, write: MirrorWrite) -> LogEnd {
        match write {
            MirrorWrite::Locate => {}
            MirrorWrite::Append { records, .. } => {
                assert!(header(&records).partition_leader_epoch < self.assignment.leader_epoch);
                self.copy.push(records);
            }
            MirrorWrite::StartAt(start) => {
                self.copy.clear();
                self.copy_start = start;
            }
        }
        let last_batch = self.copy.last().map(header);
        LogEnd { offset: last_batch.map_or(self.copy_start, |it| it.next_offset()), last_batch }
    }
}

#[test]
fn batches_are_copied_unchanged_and_below_the_local_epoch() {
    let mut world = World::new(None);
    world.source.extend(batches([5, 9], 5, "b"));
    world.source.extend(batches([10], 70, "c"));
    world.run();
    assert_eq!((&world.copy, world.stop), (&world.source, None));
    let progress = world.machine.progress(world.now).remove(0);
    assert_eq!((progress.lag(), progress.lag_ms, progress.error), (Some(0), Some(0), None));
    world.assignment.is_paused = true;
    world.run();
    assert_eq!(world.machine.progress(world.now)[0].lag_ms, Some(10_000));
}

#[test]
fn a_source_with_another_history_stops_the_copy_and_deletes_nothing() {
    let diverged = StopReason::Diverged(Offset(4));
    for (source, reason) in [
        (batches(2..3, 1, "a"), StopReason::Truncated(Offset(5))),
        (batches(2..4, 1, "a"), StopReason::Truncated(Offset(5))),
        (batches(2..9, 1, "b"), diverged),
        (batches(2..9, 2, "a"), diverged),
    ] {
        let mut world = World { source, source_start: Offset(2), ..World::new(None) };
        world.run();
        assert_eq!(world.stop, Some(reason));
        assert_eq!((world.copy, world.copy_start), (batches(0..5, 1, "a"), Offset::ZERO));
    }
}

#[test]
fn the_copy_follows_the_log_start_offset_of_the_source() {
    for (start, end) in [(3, 9), (5, 9), (7, 9), (9, 9)] {
        let source = batches(start..end, 1, "a");
        let mut world = World { source, source_start: Offset(start), ..World::new(None) };
        world.assignment.source_topic_id = TopicId::from_u128(1);
        world.run();
        assert_eq!((world.copy_start, world.stop), (Offset(start), None));
        assert_eq!(world.machine.progress(world.now)[0].local_end, Some(end));
    }
}

#[test]
fn a_compacted_copy_stops_only_if_tombstones_may_be_gone() {
    let missed = Some(StopReason::MissedTombstones(Offset(5)));
    for (absence_ms, next, stop) in
        [(DAY_MS / 2, 8, None), (2 * DAY_MS, 5, None), (2 * DAY_MS, 8, missed)]
    {
        let mut world = World::new(Some(DAY_MS.cast_signed()));
        world.source = batches([next], 1, "b");
        world.pass(absence_ms);
        world.run();
        assert_eq!((world.stop, world.copy.len()), (stop, if stop.is_some() { 5 } else { 6 }));
        world.assignment.since_ms = world.now.wall_ms;
        world.run();
        assert_eq!(world.copy.len(), 6, "resuming accepts the gap");
    }
}

#[test]
fn nothing_is_copied_from_another_cluster() {
    let mut world = World { cluster_id: "other", copy: Vec::new(), ..World::new(None) };
    world.run();
    assert!(world.copy.is_empty());
    assert!(world.machine.first_error(world.now).unwrap().1.contains("another cluster"));
}

#[test]
fn the_throttle_limits_the_fetched_bytes() {
    let mut world = World { source: batches(0..500, 1, "a"), ..World::new(None) };
    world.machine.set_rate(NonZeroU64::new(1_000));
    world.run();
    assert!((9_500..10_500).contains(&world.machine.fetched_bytes()));
}

#[test]
fn messages_without_leader_epochs_are_compared_by_checksum() {
    // Format 0 with no key and a value of eight bytes. Only the log verifies the checksum.
    let message = |offset: i64, crc: u8| {
        let fields = [0, 0, 0, 22, 0, 0, 0, crc, 0, 0, 255, 255, 255, 255, 0, 0, 0, 8];
        Bytes::from([&offset.to_be_bytes()[..], &fields[..], &[0; 8][..]].concat())
    };
    for (crc, stop, copied) in [(1, None, 2), (2, Some(StopReason::Diverged(Offset(0))), 1)] {
        let source = vec![message(0, crc), message(1, 3)];
        let mut world = World { source, copy: vec![message(0, 1)], ..World::new(None) };
        world.run();
        assert_eq!((world.stop, world.copy.len()), (stop, copied));
    }
}

#[test]
fn only_a_compacted_copy_passes_a_tail_without_batches() {
    let compacted = Some(DAY_MS.cast_signed());
    for (retention_ms, kept, end) in [(None, 5, 5), (compacted, 5, 9), (compacted, 3, 9)] {
        let source = batches(0..kept, 1, "a");
        let mut world = World { source, source_end: Offset(9), ..World::new(retention_ms) };
        world.run();
        assert_eq!(world.machine.progress(world.now)[0].local_end, Some(end));
        world.source.extend(batches([9], 2, "b"));
        world.run();
        assert_eq!((world.copy.last(), world.stop), (world.source.last(), None));
    }
}

#[test]
fn records_that_appear_in_a_passed_tail_stop_the_copy() {
    let mut world = World { source_end: Offset(9), ..World::new(Some(DAY_MS.cast_signed())) };
    world.run();
    world.source = batches(0..9, 1, "a");
    world.run();
    assert_eq!(world.stop, Some(StopReason::Diverged(Offset(8))));
}

#[test]
fn a_source_without_topic_ids_that_starts_later_may_be_another_topic() {
    let source = batches(7..9, 1, "a");
    let mut world = World { source, source_start: Offset(7), ..World::new(None) };
    world.run();
    assert_eq!((world.stop, world.copy.len()), (Some(StopReason::StartsLater(Offset(7))), 5));
}
