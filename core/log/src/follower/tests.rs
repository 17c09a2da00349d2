//! Tests of the follower state machine, with the test as the leader and the local logs.
#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use bytes::{Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchableTopicResponse, PartitionData,
};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{FetchRequest, FetchResponse, ListOffsetsResponse};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, Tick, TopicId, TopicPartition};
use ottla_wire::record::{BatchBuilder, Compression};

use super::*;
use crate::partition::{Expired, PartitionError};

const TOPIC: TopicId = TopicId::from_u128(7);
const OTHER: BrokerId = BrokerId(3);
const MAX_BYTES: u32 = 10 << 20;
const PARTITION_MAX_BYTES: u32 = 1 << 20;

type Applied = Result<FollowerPosition, PartitionError>;

struct Rig {
    machine: FollowerMachine,
    now_ms: u32,
    conditions: Conditions,
    out: Vec<FollowerOutput>,
}

fn id(index: i32) -> PartitionId {
    PartitionId { topic_id: TOPIC, index }
}

fn in_sync(index: i32) -> Assignment {
    Assignment {
        partition: TopicPartition::new("t", index),
        epoch: LeaderEpoch(4),
        in_sync: true,
        throttled: false,
        rate_limited: false,
        large_fetches: false,
        other_followers: Vec::new(),
    }
}

fn at(end: i64) -> Applied {
    Ok(FollowerPosition { start: Offset::ZERO, end: Offset(end), last_epoch: LeaderEpoch(4) })
}

fn records(index: i32, bytes: usize) -> PartitionData {
    let records = Some(Bytes::from(vec![0; bytes]));
    PartitionData::default().with_partition_index(index).with_records(records)
}

fn error(index: i32, error: ResponseError) -> PartitionData {
    PartitionData::default().with_partition_index(index).with_error_code(error.code())
}

fn response(partitions: Vec<PartitionData>) -> FetchResponse {
    let topic = FetchableTopicResponse::default().with_topic_id(TOPIC).with_partitions(partitions);
    FetchResponse::default().with_session_id(9).with_responses(vec![topic])
}

/// Requests and responses pass through the generated codec, which so checks the follower's own.
fn decoded(request: &ReplicaFetch) -> FetchRequest {
    let mut body = Bytes::from(request.encode());
    let decoded = FetchRequest::decode(&mut body, ReplicaFetch::VERSION).unwrap();
    assert!(body.is_empty());
    decoded
}

fn encoded(response: &FetchResponse) -> Bytes {
    let mut body = BytesMut::new();
    response.encode(&mut body, ReplicaFetch::VERSION).unwrap();
    body.freeze()
}

/// The partition indexes and fetch offsets of a request.
fn listed(request: &FetchRequest) -> Vec<(i32, i64)> {
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|it| (it.partition, it.fetch_offset)).collect()
}

impl Rig {
    /// A fetcher whose partitions have reported empty logs, and that is about to fetch.
    fn new(assignments: Vec<Assignment>) -> Self {
        let machine = FollowerMachine::new(FollowerConfig {
            broker: BrokerId(2),
            max_wait_ms: 500,
            partition_max_bytes: PARTITION_MAX_BYTES,
            response_max_bytes: MAX_BYTES,
            serves_consumers: false,
        });
        let conditions = Conditions { broker_epoch: Some(5), ..Conditions::default() };
        let mut rig = Self { machine, now_ms: 1, conditions, out: Vec::new() };
        let empty = vec![at(0); assignments.len()];
        for assignment in assignments {
            rig.machine.on_assignment(id(assignment.partition.partition), Some(assignment));
        }
        rig.apply(empty);
        rig
    }

    fn now(&self) -> Tick {
        Tick::at(self.now_ms)
    }

    fn poll(&mut self) {
        self.machine.poll(self.now(), self.conditions, &mut self.out);
    }

    /// Polls, skipping any backoff, and takes the last output.
    fn next(&mut self) -> FollowerOutput {
        self.poll();
        while let Some(deadline) = self.machine.next_deadline() {
            self.now_ms = self.now_ms.max(u32::try_from(deadline).unwrap());
            self.poll();
        }
        self.out.pop().expect("an output")
    }

    fn request(&mut self) -> FetchRequest {
        match self.next() {
            FollowerOutput::Fetch(request) => decoded(&request),
            other => panic!("{other:?} is not a fetch"),
        }
    }

    fn respond(&mut self, response: &FetchResponse) -> Bytes {
        let body = encoded(response);
        self.machine.on_fetched(self.now(), Fetched::decode(&body).unwrap(), &mut self.out);
        body
    }

    fn fetch(&mut self, partitions: Vec<PartitionData>) -> FetchRequest {
        let request = self.request();
        self.respond(&response(partitions));
        request
    }

    fn apply(&mut self, results: Vec<Applied>) -> Vec<LogCommand> {
        let FollowerOutput::Apply(commands) = self.next() else { panic!("no commands") };
        self.machine.on_applied(self.now(), results, &mut self.out);
        commands
    }

    fn list(&mut self, start: i64) {
        assert!(matches!(self.next(), FollowerOutput::ListOffsets(_)));
        let topic = ListOffsetsTopicResponse::default()
            .with_name(StrBytes::from_static_str("t").into())
            .with_partitions(vec![ListOffsetsPartitionResponse::default().with_offset(start)]);
        let response = ListOffsetsResponse::default().with_topics(vec![topic]);
        self.machine.on_listed(self.now(), &response, &mut self.out);
    }

    fn fail(&mut self) {
        self.request();
        let failure = FetchFailure::Connection("refused".to_owned());
        self.machine.on_failure(self.now(), failure, &mut self.out);
    }

    fn events(&mut self) -> Vec<FollowerEvent> {
        let events = self.out.extract_if(.., |output| matches!(output, FollowerOutput::Log(_)));
        let event = |output| match output {
            FollowerOutput::Log(event) => event,
            _ => unreachable!(),
        };
        events.map(event).collect()
    }
}

#[test]
fn only_changed_and_lagging_partitions_are_listed() {
    let lagging = Assignment { in_sync: false, ..in_sync(2) };
    let mut rig = Rig::new(vec![in_sync(0), in_sync(1), lagging]);
    let data = records(0, 100).with_high_watermark(3);
    let full = rig.request();
    let body = rig.respond(&response(vec![data, records(1, 0)]));
    assert_eq!((full.session_epoch, listed(&full)), (0, vec![(0, 0), (1, 0), (2, 0)]));
    assert_eq!(full.replica_state.replica_epoch, 5);

    let commands = rig.apply(vec![at(10), at(0)]);
    assert_eq!(commands[0].committed, Offset(3));
    let FollowerAction::Append(appended) = &commands[0].action else { panic!("no append") };
    assert!(body.as_ptr_range().contains(&appended.as_ptr()), "records are not copied");
    let next = rig.request();
    assert_eq!((next.session_id, next.session_epoch), (9, 1));
    assert_eq!(listed(&next), [(0, 10), (2, 0)]);
}

#[test]
fn a_response_is_applied_under_the_epoch_of_its_request() {
    let mut rig = Rig::new(vec![in_sync(0)]);
    rig.request();
    rig.machine.on_assignment(id(0), Some(Assignment { epoch: LeaderEpoch(5), ..in_sync(0) }));
    rig.poll();
    rig.respond(&response(vec![records(0, 100)]));
    assert_eq!(rig.apply(vec![Err(PartitionError::LEADER_UNKNOWN)])[0].epoch, LeaderEpoch(4));
    assert_eq!(rig.apply(vec![at(0)])[0].epoch, LeaderEpoch(5));
    let request = rig.request();
    assert_eq!(request.forgotten_topics_data[0].partitions, [0]);
    assert_eq!(request.topics[0].partitions[0].current_leader_epoch, 5);
}

#[test]
fn resending_the_assignments_keeps_the_session_and_drops_the_rest() {
    let mut rig = Rig::new(vec![in_sync(0), in_sync(1)]);
    rig.fetch(Vec::new());
    rig.machine.on_assignment(id(1), None);
    rig.machine.on_assignment(id(0), Some(in_sync(0)));
    let request = rig.fetch(Vec::new());
    assert_eq!((request.session_epoch, listed(&request)), (1, Vec::new()));
    assert_eq!(request.forgotten_topics_data[0].partitions, [1]);
    rig.machine.on_assignment(id(0), None);
    assert_eq!(rig.next(), FollowerOutput::Disconnect);
}

#[test]
fn an_unregistered_broker_does_not_fetch() {
    let mut rig = Rig::new(vec![in_sync(0)]);
    rig.conditions.broker_epoch = None;
    rig.poll();
    assert!(rig.out.is_empty() && rig.machine.next_deadline().is_some());
}

#[test]
fn a_diverging_or_out_of_range_log_is_truncated() {
    let mut rig = Rig::new(vec![in_sync(0)]);
    let diverging = EpochEndOffset::default().with_epoch(2).with_end_offset(0);
    rig.fetch(vec![records(0, 0).with_diverging_epoch(diverging)]);
    let truncate = FollowerAction::Truncate(LeaderEpoch(2), Offset(0));
    assert_eq!(rig.apply(vec![at(0)])[0].action, truncate);
    assert_eq!(listed(&rig.fetch(vec![error(0, ResponseError::OffsetOutOfRange)])), [(0, 0)]);
    rig.list(50);
    let restart = FollowerAction::TruncateFullyAndStartAt(Offset(50));
    assert_eq!(rig.apply(vec![at(50)])[0].action, restart);
    assert_eq!(listed(&rig.request()), [(0, 50)]);
}

#[test]
fn a_log_that_only_starts_too_late_is_copied_again() {
    let mut rig = Rig::new(vec![in_sync(0)]);
    rig.fetch(vec![error(0, ResponseError::OffsetOutOfRange).with_log_start_offset(0)]);
    rig.list(0);
    assert_eq!(rig.apply(vec![at(0)])[0].action, FollowerAction::CopyAgainFrom(Offset(0)));
}

#[test]
fn a_diverging_response_does_not_move_the_high_watermark() {
    let mut rig = Rig::new(vec![in_sync(0)]);
    let diverging = EpochEndOffset::default().with_epoch(2).with_end_offset(5);
    rig.fetch(vec![records(0, 0).with_diverging_epoch(diverging).with_high_watermark(9)]);
    assert_eq!(rig.apply(vec![at(0)])[0].committed, Offset::NONE);
}

/// A response with one batch for each of the leader epochs.
fn batches(epochs: &[i32]) -> PartitionData {
    let batch = |(offset, epoch): (i64, &i32)| {
        BatchBuilder::new().build(Offset(offset), LeaderEpoch(*epoch), Compression::None)
    };
    records(0, 0).with_records(Some((0..).zip(epochs).flat_map(batch).collect()))
}

#[test]
fn no_batch_of_a_later_epoch_than_the_fetch_is_appended() {
    let mut rig = Rig::new(vec![in_sync(0)]);
    rig.fetch(vec![batches(&[3, 4, 5, 4])]);
    let expected = FollowerAction::Append(batches(&[3, 4]).records.unwrap());
    assert_eq!(rig.apply(vec![at(2)])[0].action, expected);

    // Only a leader that sends the batch a second time has a corrupt one.
    for events in [0, 1] {
        rig.fetch(vec![batches(&[5])]);
        assert_eq!(rig.events().len(), events);
        assert_eq!(rig.apply(vec![at(2)])[0].action, FollowerAction::ReportPosition);
    }
}

#[test]
fn a_lost_session_is_replaced_at_once_and_silently() {
    let mut rig = Rig::new(vec![in_sync(0)]);
    rig.fetch(Vec::new());
    rig.request();
    let code = ResponseError::FetchSessionIdNotFound.code();
    rig.respond(&FetchResponse::default().with_error_code(code));
    let full = rig.request();
    assert_eq!((full.session_epoch, listed(&full), rig.now_ms), (0, vec![(0, 0)], 1));
    assert!(rig.out.is_empty(), "{:?}", rig.out);
}

#[test]
fn only_a_lasting_failure_is_logged_and_only_once() {
    let mut rig = Rig::new(vec![in_sync(0)]);
    while rig.now_ms < 4_000 {
        rig.fail();
    }
    rig.fetch(Vec::new());
    assert_eq!(rig.events(), []);
    while rig.now_ms < 20_000 {
        rig.fail();
    }
    assert_eq!(rig.fetch(Vec::new()).session_epoch, 0);
    assert!(matches!(rig.events()[..], [FollowerEvent::Failing(_), FollowerEvent::Recovered]));
}

#[test]
fn a_connection_to_the_wrong_broker_is_closed() {
    let mut rig = Rig::new(vec![in_sync(0)]);
    // A broker that does not identify itself gives itself away by serving no partition.
    let reject = |rig: &mut Rig| {
        rig.fetch(vec![error(0, ResponseError::NotLeaderOrFollower)]);
        rig.apply(vec![at(0)]);
    };
    (0..11).for_each(|_| reject(&mut rig));
    assert_eq!(rig.out.pop(), Some(FollowerOutput::Disconnect));

    rig.fetch(vec![records(0, 0)]);
    rig.apply(vec![at(0)]);
    (0..30).for_each(|_| reject(&mut rig));
    assert!(rig.out.is_empty(), "a verified connection stays open");
}

#[test]
fn the_throttle_holds_back_only_listed_replicas_outside_the_isr() {
    let listed_replica = |index| Assignment { throttled: true, ..in_sync(index) };
    let mut rig = Rig::new(vec![
        listed_replica(0),
        Assignment { in_sync: false, ..listed_replica(1) },
        Assignment { in_sync: false, ..in_sync(2) },
    ]);
    rig.fetch(vec![records(0, 10), records(1, 20), records(2, 40)]);
    rig.apply(vec![at(1), at(1), at(1)]);
    assert_eq!(rig.out, [FollowerOutput::CountThrottled(20)]);
    rig.conditions.throttle_pause_ms = Some(30);
    let request = rig.fetch(Vec::new());
    assert_eq!((listed(&request), request.max_wait_ms), (vec![(0, 1), (2, 1)], 30));
    rig.conditions.throttle_pause_ms = None;
    assert_eq!(listed(&rig.request()), [(1, 1), (2, 1)]);
}

#[test]
fn a_replica_outside_the_isr_asks_again_soon() {
    assert_eq!(Rig::new(vec![in_sync(0)]).request().max_wait_ms, 500);
    let outside = Assignment { in_sync: false, ..in_sync(1) };
    assert_eq!(Rig::new(vec![in_sync(0), outside]).request().max_wait_ms, 100);
}

#[test]
fn a_corrupt_batch_is_fetched_from_another_follower() {
    let mut rig = Rig::new(vec![Assignment { other_followers: vec![OTHER], ..in_sync(0) }]);
    rig.fetch(vec![records(0, 100)]);
    rig.apply(vec![at(0)]);
    let FollowerOutput::FetchFromFollower { follower, request } = rig.next() else { panic!() };
    assert_eq!(follower, OTHER);
    assert_eq!(decoded(&request).replica_state.replica_id.0, -1, "it reads only committed records");
    let supplied = Fetched::decode(&encoded(&response(vec![records(0, 100)])));
    rig.machine.on_repair_fetched(rig.now(), supplied.ok(), &mut rig.out);
    assert_eq!(rig.apply(vec![at(10)])[0].committed, Offset::NONE);
    assert_eq!(listed(&rig.request()), [(0, 10)]);
    let events = rig.events();
    assert!(matches!(events[..], [FollowerEvent::Corrupt { .. }, FollowerEvent::Repaired { .. }]));
}

#[test]
fn a_corrupt_batch_without_another_copy_is_retried_rarely_and_logged_once() {
    let mut rig = Rig::new(vec![in_sync(0)]);
    for _ in 0..12 {
        rig.fetch(vec![error(0, ResponseError::CorruptMessage)]);
        rig.apply(vec![at(0)]);
    }
    assert!(rig.now_ms > 60_000, "{}", rig.now_ms);
    assert_eq!(rig.events().len(), 1);
}

#[test]
fn a_full_log_does_not_fetch_but_learns_the_leaders_log_start() {
    let full = || vec![Err(PartitionError::StorageError)];
    let mut rig = Rig::new(vec![in_sync(0)]);
    rig.fetch(vec![records(0, 100)]);
    rig.apply(full());
    rig.list(70);
    assert_eq!(rig.apply(full())[0].leader_start, Offset(70));
    assert_eq!(rig.apply(vec![at(70)])[0].action, FollowerAction::ReportPosition);
    assert_eq!(listed(&rig.request()), [(0, 70)]);
}

#[test]
fn retention_of_an_idle_partition_is_reported_if_consumers_read_it() {
    let mut rig = Rig::new(vec![in_sync(0)]);
    rig.fetch(Vec::new());
    rig.machine.config.serves_consumers = true;
    rig.apply(vec![at(9).map(|position| FollowerPosition { start: Offset(6), ..position })]);
    assert_eq!(rig.request().topics[0].partitions[0].log_start_offset, 6);
}

#[test]
fn a_fetcher_waits_briefly_or_pauses_for_its_siblings() {
    let mut rig = Rig::new(vec![in_sync(0)]);
    rig.conditions.max_wait_ms = Some(10);
    assert_eq!(rig.fetch(Vec::new()).max_wait_ms, 10);
    rig.conditions.is_paused = true;
    rig.poll();
    assert!(rig.out.is_empty() && rig.machine.next_deadline().is_some());
    rig.conditions.is_paused = false;
    assert_eq!(rig.request().session_epoch, 1);
}

#[test]
fn lagging_partitions_share_the_response_if_all_may_fetch_more() {
    let partition_limit = |large: &[bool]| {
        let lagging = |(index, &large_fetches)| Assignment {
            in_sync: false,
            large_fetches,
            ..in_sync(index)
        };
        let mut rig = Rig::new((0..).zip(large).map(lagging).collect());
        for end in 1..=5 {
            rig.fetch(vec![records(0, MAX_BYTES as usize / 2)]);
            rig.apply(vec![at(end)]);
        }
        rig.request().topics[0].partitions[0].partition_max_bytes.unsigned_abs()
    };
    assert_eq!(partition_limit(&[true]), 8 << 20);
    assert_eq!(partition_limit(&[true; 2]), MAX_BYTES / 2);
    assert_eq!(partition_limit(&[true; 40]), PARTITION_MAX_BYTES);
    assert_eq!(partition_limit(&[true, false]), PARTITION_MAX_BYTES);
}

#[test]
fn the_fetch_size_follows_the_speed_of_the_link() {
    let mut rig = Rig::new(vec![in_sync(0)]);
    let mut end = 0;
    // Runs ten full responses; returns the last size and the slowest round trip.
    let mut transfer = |rig: &mut Rig, latency_ms: u32, bytes_per_ms: u32| {
        let (mut size, mut slowest_ms) = (0, 0);
        for _ in 0..10 {
            size = rig.request().max_bytes.unsigned_abs();
            let elapsed_ms = latency_ms + size / bytes_per_ms;
            slowest_ms = elapsed_ms.max(slowest_ms);
            rig.now_ms += elapsed_ms;
            rig.respond(&response(vec![records(0, size as usize)]));
            end += 1;
            rig.apply(vec![at(end)]);
        }
        (size, slowest_ms)
    };
    let (size, slowest_ms) = transfer(&mut rig, 300, 1_250);
    assert!(size > 1_000_000 && slowest_ms < 1_500, "{size} bytes, {slowest_ms} ms");
    assert_eq!(transfer(&mut rig, 1, 1_000_000).0, MAX_BYTES);
    let (size, slowest_ms) = transfer(&mut rig, 300, 1_250);
    assert!(size < 1_500_000 && slowest_ms > 8_000, "{size} bytes, {slowest_ms} ms");
}

#[test]
fn tagged_fields_reach_the_log_and_a_truncated_response_is_an_error() {
    let number = |value: i64| Bytes::copy_from_slice(&value.to_be_bytes());
    let expired = Expired::unknown(Offset(4), 1);
    let data = records(0, 200)
        .with_log_start_offset(2)
        .with_aborted_transactions(Some(vec![AbortedTransaction::default()]))
        .with_unknown_tagged_field(Expired::TAG.into(), expired.encode().to_vec().into())
        .with_unknown_tagged_field(LogCommand::LATE_WRITES_TAG.into(), number(6))
        .with_unknown_tagged_field(70_000, number(0));
    let dated =
        response(vec![data]).with_unknown_tagged_field(Fetched::CLOCK_TAG.into(), number(8));
    let mut rig = Rig::new(vec![in_sync(0)]);
    rig.request();
    let body = rig.respond(&dated);
    let command = &rig.apply(vec![at(1)])[0];
    assert_eq!(command.leader_start, Offset(2));
    assert_eq!((command.expired, command.late_writes_start), (Some(expired), Some(Offset(6))));
    assert_eq!(Fetched::decode(&body).unwrap().wall_ms, Some(8));
    assert!((0..body.len()).all(|end| Fetched::decode(&body.slice(..end)).is_err()));
}
