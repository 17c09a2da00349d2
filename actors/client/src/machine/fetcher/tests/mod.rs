//! Tests of positions, responses and seeks, and of in-order delivery without duplicates.
#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{
    FetchResponse, ListOffsetsResponse, MetadataResponse, OffsetForLeaderEpochResponse,
};
use kafka_protocol::protocol::StrBytes;
use ottla_wire::base::TopicId;
use ottla_wire::record::{BatchBuilder, Compression};

use super::*;

mod model;

fn tp(index: i32) -> TopicPartition {
    TopicPartition::new("t", index)
}

fn set(indexes: &[i32]) -> BTreeSet<TopicPartition> {
    indexes.iter().map(|index| tp(*index)).collect()
}

fn name() -> StrBytes {
    StrBytes::from_static_str("t")
}

/// Metadata with the given leader and epoch for each partition.
fn metadata(leaders: &[(i32, i32)]) -> Metadata {
    metadata_of(0, leaders)
}

fn metadata_of(topic_id: u128, leaders: &[(i32, i32)]) -> Metadata {
    let partitions = leaders.iter().zip(0..).map(|((leader, epoch), index)| {
        MetadataResponsePartition::default()
            .with_partition_index(index)
            .with_leader_id((*leader).into())
            .with_leader_epoch(*epoch)
    });
    let topic = MetadataResponseTopic::default()
        .with_name(Some(name().into()))
        .with_topic_id(TopicId::from_u128(topic_id))
        .with_partitions(partitions.collect());
    let brokers = (1..4).map(|id| {
        let host = StrBytes::from_static_str("h");
        MetadataResponseBroker::default().with_node_id(id.into()).with_host(host).with_port(1)
    });
    let mut metadata = Metadata::default();
    let response =
        MetadataResponse::default().with_brokers(brokers.collect()).with_topics(vec![topic]);
    assert_eq!(metadata.update(&response, false), []);
    metadata
}

/// `count` records of one batch, the first at `base`.
fn records(base: i64, count: i64) -> bytes::Bytes {
    records_of(LeaderEpoch(1), base, count)
}

/// Like [`records`], written in the given leader epoch.
fn records_of(epoch: LeaderEpoch, base: i64, count: i64) -> bytes::Bytes {
    let mut builder = BatchBuilder::new();
    for offset in base..base + count {
        builder.push(offset, None, Some(offset.to_string().as_bytes()), &[]);
    }
    builder.build(Offset(base), epoch, Compression::None)
}

fn data(index: i32, code: i16, bytes: Option<bytes::Bytes>) -> PartitionData {
    PartitionData::default()
        .with_partition_index(index)
        .with_error_code(code)
        .with_high_watermark(100)
        .with_last_stable_offset(90)
        .with_log_start_offset(2)
        .with_records(bytes)
}

fn fetched(session: i32, partitions: Vec<PartitionData>) -> FetchResponse {
    let topic = FetchableTopicResponse::default().with_topic(name().into());
    FetchResponse::default()
        .with_session_id(session)
        .with_responses(vec![topic.with_partitions(partitions)])
}

fn offset(index: i32, code: i16, offset: i64) -> ListOffsetsResponse {
    let found = ListOffsetsPartitionResponse::default()
        .with_partition_index(index)
        .with_error_code(code)
        .with_offset(offset)
        .with_leader_epoch(1);
    let topic = ListOffsetsTopicResponse::default().with_name(name().into());
    ListOffsetsResponse::default().with_topics(vec![topic.with_partitions(vec![found])])
}

fn epoch_end(index: i32, epoch: i32, end: i64) -> OffsetForLeaderEpochResponse {
    let found = EpochEndOffset::default()
        .with_partition(index)
        .with_leader_epoch(epoch)
        .with_end_offset(end);
    let topic = OffsetForLeaderTopicResult::default().with_topic(name().into());
    OffsetForLeaderEpochResponse::default().with_topics(vec![topic.with_partitions(vec![found])])
}

fn fetcher(reset: ResetPolicy) -> Fetcher {
    Fetcher::new(FetcherConfig { reset, ..FetcherConfig::default() })
}

fn poll(fetcher: &mut Fetcher, at: u32, metadata: &Metadata) -> Outputs {
    let mut out = Outputs::new();
    fetcher.poll(Tick::at(at), metadata, &mut out);
    out
}

/// The only fetch in `out`: its id, and its partitions with their offsets.
#[track_caller]
fn the_fetch(out: &Outputs) -> (u64, Vec<(i32, i64)>) {
    let mut fetches = out.iter().filter_map(|output| match output {
        Output::Fetch { id, request, .. } => Some((*id, request)),
        _ => None,
    });
    let (id, request) = fetches.next().expect("a fetch");
    assert!(fetches.next().is_none(), "{out:?}");
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    (id, partitions.map(|p| (p.partition, p.fetch_offset)).collect())
}

#[track_caller]
fn the_lookup(out: &Outputs) -> (u64, i64) {
    let [Output::ListOffsets { id, queries, .. }] = &out[..] else { panic!("{out:?}") };
    (*id, queries[0].timestamp)
}

fn taken(fetcher: &mut Fetcher, limit: usize) -> Vec<i64> {
    fetcher.take(limit).unwrap().iter().map(|record| record.offset.0).collect()
}

/// A fetcher at offset 5 of partition 0, with its first fetch in flight.
fn reading(reset: ResetPolicy, leaders: &Metadata) -> (Fetcher, u64) {
    let mut fetcher = fetcher(reset);
    fetcher.assign(&set(&[0]), false);
    assert!(fetcher.seek(&tp(0), Position { offset: Offset(5), epoch: LeaderEpoch(1) }));
    let out = poll(&mut fetcher, 0, leaders);
    let (id, asks) = the_fetch(&out);
    assert_eq!(asks, [(0, 5)]);
    (fetcher, id)
}

#[test]
fn the_reset_policy_selects_the_first_offset() {
    let leaders = metadata(&[(1, 1)]);
    for (policy, timestamp) in [
        (ResetPolicy::Earliest, -2),
        (ResetPolicy::Latest, -1),
        (ResetPolicy::ByDuration(400), 600),
    ] {
        let mut fetcher = fetcher(policy);
        fetcher.assign(&set(&[0]), false);
        let (id, asked) = the_lookup(&poll(&mut fetcher, 1_000, &leaders));
        assert_eq!(asked, timestamp);
        assert_eq!(poll(&mut fetcher, 1_001, &leaders), [], "only one lookup is in flight");
        assert_eq!(fetcher.position(&tp(0)), None);
        let mut out = Outputs::new();
        fetcher.on_offsets(Tick::at(1_002), id, &offset(0, 0, 7), &mut out);
        assert_eq!(fetcher.position(&tp(0)).map(|p| p.offset), Some(Offset(7)));
        assert_eq!(the_fetch(&poll(&mut fetcher, 1_003, &leaders)).1, [(0, 7)]);
    }
    // No record is as recent as the reset policy's duration requires, so the fetcher looks up the
    // end of the log instead.
    let mut fetcher = fetcher(ResetPolicy::ByDuration(1));
    fetcher.assign(&set(&[0]), false);
    let (id, _) = the_lookup(&poll(&mut fetcher, 1_000, &leaders));
    fetcher.on_offsets(Tick::at(1_000), id, &offset(0, 0, -1), &mut Outputs::new());
    assert_eq!(the_lookup(&poll(&mut fetcher, 1_000, &leaders)).1, -1);
}

#[test]
fn a_missing_reset_policy_is_reported_once() {
    let mut fetcher = fetcher(ResetPolicy::None);
    fetcher.assign(&set(&[0]), false);
    assert_eq!(poll(&mut fetcher, 0, &metadata(&[(1, 1)])), []);
    assert!(fetcher.has_records());
    assert_eq!(fetcher.take(1), Err(FetchError::NoOffset(tp(0))));
    assert_eq!(fetcher.take(1), Ok(vec![]));
    assert!(fetcher.seek_to(&tp(0), SeekTo::Beginning));
    the_lookup(&poll(&mut fetcher, 0, &metadata(&[(1, 1)])));
}

#[test]
fn a_denied_lookup_is_reported_and_repeated() {
    let (leaders, mut fetcher) = (metadata(&[(1, 1)]), fetcher(ResetPolicy::Earliest));
    let error = ResponseError::TopicAuthorizationFailed;
    fetcher.assign(&set(&[0]), false);
    for at in [0, 100] {
        let (id, _) = the_lookup(&poll(&mut fetcher, at, &leaders));
        fetcher.on_offsets(Tick::at(at), id, &offset(0, error.code(), -1), &mut Outputs::new());
    }
    assert_eq!(fetcher.take(1), Err(FetchError::Refused { partition: tp(0), error }));
    assert_eq!(fetcher.take(1), Ok(vec![]));
}

#[test]
fn committed_offsets_override_the_reset_policy() {
    let leaders = metadata(&[(1, 1), (1, 1)]);
    let mut fetcher = fetcher(ResetPolicy::Earliest);
    fetcher.assign(&set(&[0, 1]), true);
    let out = poll(&mut fetcher, 0, &leaders);
    let [Output::Committed { id, partitions }] = &out[..] else { panic!("{out:?}") };
    assert_eq!(*partitions, [tp(0), tp(1)]);
    let committed = BTreeMap::from([(tp(1), Position::at(Offset(9)))]);
    fetcher.on_committed(*id, &committed);
    let out = poll(&mut fetcher, 1, &leaders);
    assert!(
        matches!(&out[0], Output::ListOffsets { queries, .. } if queries[0].partition == tp(0))
    );
    assert_eq!(the_fetch(&out).1, [(1, 9)]);
    assert_eq!(fetcher.processed(), committed, "committed offsets count as processed");
}

#[test]
fn records_arrive_in_order_and_are_prefetched() {
    let leaders = metadata(&[(1, 1)]);
    let (mut fetcher, id) = reading(ResetPolicy::Latest, &leaders);
    assert_eq!(poll(&mut fetcher, 0, &leaders), [], "one fetch at a time");
    let response = fetched(3, vec![data(0, 0, Some(records(4, 4)))]);
    assert!(fetcher.on_fetched(Tick::at(1), id, &response, &mut Outputs::new()));
    assert_eq!((fetcher.lag(&tp(0)), fetcher.log_start(&tp(0))), (Some(95), Some(Offset(2))));
    assert_eq!(the_fetch(&poll(&mut fetcher, 1, &leaders)).1, [(0, 8)]);
    assert_eq!(taken(&mut fetcher, 2), [5, 6]);
    assert_eq!(fetcher.position(&tp(0)).map(|p| p.offset), Some(Offset(7)));
    assert_eq!(
        fetcher.processed()[&tp(0)].offset,
        Offset(5),
        "returned records may be unprocessed"
    );
    fetcher.on_application_poll();
    assert_eq!(fetcher.processed()[&tp(0)], Position { offset: Offset(7), epoch: LeaderEpoch(1) });
    assert!(!fetcher.has_freed_space());
    assert_eq!(taken(&mut fetcher, 9), [7]);
    assert!(fetcher.has_freed_space());
    assert!(taken(&mut fetcher, 9).is_empty());
}

#[test]
fn a_partition_that_is_full_is_waited_for() {
    let leaders = metadata(&[(1, 1), (1, 1), (2, 1)]);
    let mut fetcher = Fetcher::new(FetcherConfig { partition_max_bytes: 10, ..Default::default() });
    fetcher.assign(&set(&[0, 1, 2]), false);
    for index in 0..3 {
        assert!(fetcher.seek(&tp(index), Position::at(Offset(0))));
    }
    let out = poll(&mut fetcher, 0, &leaders);
    let [Output::Fetch { id, .. }, Output::Fetch { id: other, .. }] = &out[..] else { panic!() };
    let response = fetched(1, vec![data(0, 0, Some(records(0, 3))), data(1, 0, None)]);
    fetcher.on_fetched(Tick::at(0), *id, &response, &mut Outputs::new());
    fetcher.on_fetched(Tick::at(0), *other, &fetched(1, vec![data(2, 0, None)]), &mut vec![]);
    // Partition 0's buffer is full, so broker 1 gets no fetch at all: a long poll for partition 1
    // alone would delay the next fetch of partition 0.
    let out = poll(&mut fetcher, 0, &leaders);
    assert!(matches!(&out[..], [Output::Fetch { node: BrokerId(2), .. }]), "{out:?}");
    // A paused partition does not block the others.
    assert!(fetcher.pause(&tp(0), true));
    assert!(taken(&mut fetcher, 9).is_empty());
    assert!(matches!(&poll(&mut fetcher, 0, &leaders)[..], [Output::Fetch { .. }]));
    assert!(fetcher.pause(&tp(0), false));
    assert_eq!(fetcher.paused().count(), 0);
    assert_eq!(taken(&mut fetcher, 9), [0, 1, 2]);
}

#[test]
fn a_seek_discards_buffered_and_in_flight_fetches() {
    let leaders = metadata(&[(1, 1)]);
    let (mut fetcher, id) = reading(ResetPolicy::Latest, &leaders);
    let response = fetched(3, vec![data(0, 0, Some(records(5, 2)))]);
    fetcher.on_fetched(Tick::at(1), id, &response, &mut Outputs::new());
    let (id, _) = the_fetch(&poll(&mut fetcher, 1, &leaders));
    assert!(fetcher.seek(&tp(0), Position::at(Offset(50))));
    assert!(!fetcher.has_records());
    let stale = fetched(3, vec![data(0, 0, Some(records(7, 2)))]);
    assert!(!fetcher.on_fetched(Tick::at(2), id, &stale, &mut Outputs::new()));
    assert!(taken(&mut fetcher, 9).is_empty());
    assert_eq!(the_fetch(&poll(&mut fetcher, 2, &leaders)).1, [(0, 50)]);
    assert!(!fetcher.seek(&tp(3), Position::at(Offset(0))));
}

#[test]
fn an_offset_out_of_range_is_reset_or_reported() {
    let leaders = metadata(&[(1, 1)]);
    let code = ResponseError::OffsetOutOfRange.code();
    let (mut fetcher, id) = reading(ResetPolicy::Earliest, &leaders);
    let response = fetched(3, vec![data(0, code, None)]);
    fetcher.on_fetched(Tick::at(1), id, &response, &mut Outputs::new());
    assert_eq!(the_lookup(&poll(&mut fetcher, 1, &leaders)).1, -2);
    let (mut fetcher, id) = reading(ResetPolicy::None, &leaders);
    fetcher.on_fetched(Tick::at(1), id, &response, &mut Outputs::new());
    let told = FetchError::OffsetOutOfRange { partition: tp(0), offset: Offset(5) };
    assert_eq!(fetcher.take(1), Err(told));
    assert_eq!(poll(&mut fetcher, 1, &leaders), []);
}

/// Seeks to offset 5 of a log that starts later, and lets the reset policy skip to its start.
fn seek_below_log_start(fetcher: &mut Fetcher, leaders: &Metadata, log_start: i64) {
    assert!(fetcher.seek(&tp(0), Position::at(Offset(5))));
    let (id, _) = the_fetch(&poll(fetcher, 0, leaders));
    let response = fetched(0, vec![data(0, ResponseError::OffsetOutOfRange.code(), None)]);
    fetcher.on_fetched(Tick::at(0), id, &response, &mut Outputs::new());
    let (id, _) = the_lookup(&poll(fetcher, 0, leaders));
    fetcher.on_offsets(Tick::at(0), id, &offset(0, 0, log_start), &mut Outputs::new());
}

#[test]
fn a_fetcher_that_stops_at_gaps_skips_nothing_but_still_moves_back() {
    let leaders = metadata(&[(1, 1)]);
    let mut fetcher = fetcher(ResetPolicy::Earliest);
    fetcher.stops_at_gaps = true;
    fetcher.assign(&set(&[0]), false);
    seek_below_log_start(&mut fetcher, &leaders, 8);
    let gap = FetchError::OffsetOutOfRange { partition: tp(0), offset: Offset(5) };
    assert_eq!((fetcher.take(1), fetcher.position(&tp(0))), (Err(gap), None));
    seek_below_log_start(&mut fetcher, &leaders, 2);
    assert_eq!(fetcher.position(&tp(0)).unwrap().offset, Offset(2));
}

#[test]
fn dropped_jobs_are_a_gap_only_ahead_of_a_reader_that_began_before_them() {
    // Begins at offset 2, and then finds records from there on.
    let first_offset = |end_at_start, end_at_fetch| {
        let (leaders, mut out) = (metadata(&[(1, 1)]), Outputs::new());
        let mut fetcher = fetcher(ResetPolicy::Earliest);
        fetcher.stops_at_gaps = true;
        fetcher.assign(&set(&[0]), false);
        let [Output::ListOffsets { id, .. }] = poll(&mut fetcher, 0, &leaders)[..] else {
            panic!()
        };
        let mut listed = offset(0, 0, 2);
        let fields = &mut listed.topics[0].partitions[0].unknown_tagged_fields;
        ottla_wire::dropped_jobs::set_end(fields, Offset(end_at_start));
        fetcher.on_offsets(Tick::at(0), id, &listed, &mut out);
        let (id, _) = the_fetch(&poll(&mut fetcher, 0, &leaders));
        let mut found = data(0, 0, Some(records(2, 1)));
        ottla_wire::dropped_jobs::set_end(&mut found.unknown_tagged_fields, Offset(end_at_fetch));
        fetcher.on_fetched(Tick::at(0), id, &fetched(0, vec![found]), &mut out);
        fetcher.take(1).map(|records| records[0].offset)
    };
    let gap = Err(FetchError::OffsetOutOfRange { partition: tp(0), offset: Offset(2) });
    assert_eq!([first_offset(0, 2), first_offset(9, 9)], [Ok(Offset(2)), Ok(Offset(2))]);
    assert_eq!([first_offset(0, 4), first_offset(9, 10)], [gap.clone(), gap]);
}

#[test]
fn an_expired_offset_is_counted_once() {
    let (leaders, recreated) = (metadata_of(1, &[(1, 1)]), metadata_of(2, &[(1, 1)]));
    let expired = |fetcher: &mut Fetcher| fetcher.take_batches(&tp(0), 1).unwrap().unwrap().expired;
    let mut fetcher = fetcher(ResetPolicy::Earliest);
    fetcher.assign(&set(&[0]), false);
    seek_below_log_start(&mut fetcher, &leaders, 8);
    seek_below_log_start(&mut fetcher, &leaders, 8);
    assert_eq!(expired(&mut fetcher), 3, "a seek after the prefetch");
    seek_below_log_start(&mut fetcher, &leaders, 8);
    assert_eq!(expired(&mut fetcher), 0, "a seek after a rollback");
    seek_below_log_start(&mut fetcher, &leaders, 10);
    assert_eq!(expired(&mut fetcher), 2, "retention has deleted more");
    seek_below_log_start(&mut fetcher, &recreated, 9);
    assert_eq!(expired(&mut fetcher), 4, "the offsets of a new topic");
}

#[test]
fn a_position_is_reset_only_if_the_missing_topic_was_recreated() {
    let (old, new) = (metadata_of(1, &[(1, 1)]), metadata_of(2, &[(1, 0)]));
    let missing = |reset| {
        let (mut fetcher, id) = reading(reset, &old);
        let unknown = data(0, ResponseError::UnknownTopicOrPartition.code(), None);
        fetcher.on_fetched(Tick::at(1), id, &fetched(0, vec![unknown]), &mut Outputs::new());
        fetcher
    };
    assert_eq!(the_fetch(&poll(&mut missing(ResetPolicy::Earliest), 101, &old)).1, [(0, 5)]);
    assert_eq!(the_lookup(&poll(&mut missing(ResetPolicy::Earliest), 101, &new)).1, -2);
    let mut fetcher = missing(ResetPolicy::None);
    assert_eq!(poll(&mut fetcher, 101, &new), []);
    let error = FetchError::OffsetOutOfRange { partition: tp(0), offset: Offset(5) };
    assert_eq!(fetcher.take(1), Err(error));
}

#[test]
fn the_position_is_validated_after_a_leader_change() {
    let (old, new) = (metadata(&[(1, 1)]), metadata(&[(2, 3)]));
    for (end, epoch, goes_on_at) in [(5, 1, 5), (9, 1, 5), (4, 0, 4)] {
        let (mut fetcher, id) = reading(ResetPolicy::Earliest, &old);
        let mut out = Outputs::new();
        let code = ResponseError::NotLeaderOrFollower.code();
        fetcher.on_fetched(Tick::at(1), id, &fetched(3, vec![data(0, code, None)]), &mut out);
        assert_eq!(out, [Output::NeedMetadata("t".into())]);
        assert_eq!(poll(&mut fetcher, 2, &old), [], "not before the backoff is over");
        assert_eq!(fetcher.next_deadline(Tick::at(2)), Some(101));
        let out = poll(&mut fetcher, 101, &new);
        let [Output::EpochEnds { id, node: BrokerId(2), queries }] = &out[..] else {
            panic!("{out:?}")
        };
        assert_eq!((queries[0].epoch, queries[0].leader_epoch), (LeaderEpoch(1), LeaderEpoch(3)));
        fetcher.on_epoch_ends(Tick::at(102), *id, &epoch_end(0, epoch, end), &mut Outputs::new());
        assert_eq!(the_fetch(&poll(&mut fetcher, 102, &new)).1, [(0, goes_on_at)]);
    }
    // Without a reset policy, the log truncation is reported to the application as an error.
    let (mut fetcher, _) = reading(ResetPolicy::None, &old);
    let out = poll(&mut fetcher, 1, &new);
    let [Output::EpochEnds { id, .. }] = &out[..] else { panic!("{out:?}") };
    fetcher.on_epoch_ends(Tick::at(2), *id, &epoch_end(0, 0, 4), &mut Outputs::new());
    let (partition, offset, diverges_at) = (tp(0), Offset(5), Some(Offset(4)));
    let told = FetchError::Truncated { partition, offset, diverges_at };
    assert_eq!(fetcher.take(1), Err(told));
}

#[test]
fn fetching_resumes_at_a_new_leader_that_cannot_validate_the_position() {
    let (mut fetcher, _) = reading(ResetPolicy::None, &metadata(&[(1, 1)]));
    let new = metadata(&[(2, 3)]);
    let out = poll(&mut fetcher, 1, &new);
    let [Output::EpochEnds { id, .. }] = &out[..] else { panic!("{out:?}") };
    fetcher.on_validation_unsupported(*id);
    assert_eq!(the_fetch(&poll(&mut fetcher, 2, &new)).1, [(0, 5)]);
}

#[test]
fn corrupt_records_are_reported_until_a_seek() {
    let leaders = metadata(&[(1, 1), (1, 1)]);
    let mut fetcher = fetcher(ResetPolicy::Latest);
    fetcher.assign(&set(&[0, 1]), false);
    assert!(fetcher.seek(&tp(0), Position::at(Offset(0))));
    assert!(fetcher.seek(&tp(1), Position::at(Offset(0))));
    let (id, _) = the_fetch(&poll(&mut fetcher, 0, &leaders));
    let mut bytes = [records(0, 1), records(1, 1)].concat();
    *bytes.last_mut().unwrap() ^= 1;
    let (broken, good) = (Some(bytes.into()), Some(records(0, 2)));
    let response = fetched(3, vec![data(0, 0, broken), data(1, 0, good)]);
    fetcher.on_fetched(Tick::at(0), id, &response, &mut Outputs::new());
    // The readable records of both partitions are returned before the corrupt batch is reported.
    assert_eq!(taken(&mut fetcher, 9), [0, 0, 1]);
    for _ in 0..2 {
        let error = fetcher.take(9).unwrap_err();
        assert!(matches!(error, FetchError::Broken { offset: Offset(1), .. }), "{error}");
    }
    // Partition 1, which has no corrupt batch, is still fetched.
    assert_eq!(the_fetch(&poll(&mut fetcher, 0, &leaders)).1, [(1, 2)]);
    assert!(fetcher.seek(&tp(0), Position::at(Offset(2))));
    assert!(taken(&mut fetcher, 9).is_empty());
}

#[test]
fn an_unreachable_broker_is_retried_with_backoff() {
    let leaders = metadata(&[(1, 1)]);
    let (mut fetcher, id) = reading(ResetPolicy::Latest, &leaders);
    let mut out = Outputs::new();
    fetcher.on_fetch_failed(Tick::at(10), id, &mut out);
    assert_eq!(out, [Output::NeedMetadata("t".into())]);
    assert_eq!(poll(&mut fetcher, 109, &leaders), []);
    assert_eq!(the_fetch(&poll(&mut fetcher, 110, &leaders)).1, [(0, 5)]);
    // A partition without a known leader triggers a metadata refresh.
    let nobody = metadata(&[(-1, 1)]);
    let mut lost = self::fetcher(ResetPolicy::Latest);
    lost.assign(&set(&[0]), false);
    assert_eq!(poll(&mut lost, 0, &nobody), [Output::NeedMetadata("t".into())]);
}

#[test]
fn seek_to_committed_without_a_commit_rereads_the_aborted_input() {
    let (metadata, mut fetcher) = (metadata(&[(1, 1)]), fetcher(ResetPolicy::Latest));
    let find_no_commit = |fetcher: &mut Fetcher| {
        let [Output::Committed { id, .. }] = poll(fetcher, 0, &metadata)[..] else { panic!() };
        fetcher.on_committed(id, &BTreeMap::new());
    };
    fetcher.assign(&set(&[0]), true);
    find_no_commit(&mut fetcher);
    let [Output::ListOffsets { id, .. }] = poll(&mut fetcher, 0, &metadata)[..] else { panic!() };
    fetcher.on_offsets(Tick::at(0), id, &offset(0, 0, 7), &mut Outputs::new());
    let (id, _) = the_fetch(&poll(&mut fetcher, 0, &metadata));
    let response = fetched(0, vec![data(0, 0, Some(records(7, 3)))]);
    fetcher.on_fetched(Tick::at(0), id, &response, &mut Outputs::new());
    assert_eq!(fetcher.take(10).unwrap().len(), 3);
    fetcher.seek_to_committed();
    find_no_commit(&mut fetcher);
    assert_eq!(fetcher.position(&tp(0)), Some(Position::at(Offset(7))));
}

#[test]
fn a_recreated_topic_is_read_from_its_beginning_without_having_been_missing() {
    let (old, new) = (metadata_of(1, &[(1, 1)]), metadata_of(2, &[(1, 0)]));
    let (mut fetcher, id) = reading(ResetPolicy::Latest, &old);
    let mut response = fetched(3, vec![data(0, 0, Some(records(5, 2)))]);
    response.responses[0].topic = Default::default();
    response.responses[0].topic_id = TopicId::from_u128(1);
    fetcher.name_topics(id, &mut response);
    assert!(fetcher.on_fetched(Tick::at(1), id, &response, &mut Outputs::new()));
    let (id, target) = the_lookup(&poll(&mut fetcher, 1, &new));
    assert_eq!((target, fetcher.has_records()), (-2, false));
    fetcher.on_offsets(Tick::at(2), id, &offset(0, 0, 0), &mut Outputs::new());
    let out = poll(&mut fetcher, 2, &new);
    let [Output::Fetch { request, max_version: 13, .. }] = &out[..] else { panic!("{out:?}") };
    assert_eq!((request.session_epoch, request.topics[0].topic_id.as_u128()), (0, 2));
}

#[test]
fn a_recovered_topic_is_continued_up_to_its_restore_point() {
    let (old, recovered) = (metadata_of(1, &[(1, 1)]), metadata_of(2, &[(1, 1_001)]));
    for (end, continues_at) in [(9, 5), (3, 3)] {
        let (mut fetcher, id) = reading(ResetPolicy::Earliest, &old);
        let unknown = data(0, ResponseError::UnknownTopicId.code(), None);
        fetcher.on_fetched(Tick::at(1), id, &fetched(0, vec![unknown]), &mut Outputs::new());
        let [Output::EpochEnds { id, .. }] = poll(&mut fetcher, 101, &recovered)[..] else {
            panic!("the position is not validated")
        };
        fetcher.on_epoch_ends(Tick::at(102), id, &epoch_end(0, 1, end), &mut Outputs::new());
        assert_eq!(the_fetch(&poll(&mut fetcher, 102, &recovered)).1, [(0, continues_at)]);
    }
}

#[test]
fn a_position_in_a_successor_skips_nothing_of_the_recovered_topic() {
    let (old, successor) = (metadata_of(1, &[(1, 1)]), metadata_of(2, &[(1, 1)]));
    let (mut fetcher, id) = reading(ResetPolicy::Earliest, &old);
    let response = fetched(0, vec![data(0, 0, Some(records(5, 1)))]);
    fetcher.on_fetched(Tick::at(0), id, &response, &mut Outputs::new());
    assert_eq!(taken(&mut fetcher, 1), [5]);

    let (id, _) = the_lookup(&poll(&mut fetcher, 0, &successor));
    fetcher.on_offsets(Tick::at(0), id, &offset(0, 0, 0), &mut Outputs::new());
    let (id, _) = the_fetch(&poll(&mut fetcher, 0, &successor));
    let response = fetched(0, vec![data(0, 0, Some(records(0, 8)))]);
    fetcher.on_fetched(Tick::at(0), id, &response, &mut Outputs::new());
    assert_eq!(taken(&mut fetcher, 8).len(), 8);

    poll(&mut fetcher, 0, &metadata_of(3, &[(1, 1_001)]));
    assert_eq!(fetcher.position(&tp(0)).map(|it| it.offset), Some(Offset(6)));
}

#[test]
fn a_group_continues_a_recovered_topic_at_its_recovered_offset() {
    let mut fetcher = fetcher(ResetPolicy::Earliest);
    fetcher.assign(&set(&[0]), true);
    let (successor, recovered) = (metadata_of(2, &[(1, 1)]), metadata_of(1, &[(1, 1_001)]));
    for (topic, committed) in [(successor, 9), (recovered, 4)] {
        let out = poll(&mut fetcher, 0, &topic);
        let [Output::Committed { id, .. }] = out[..] else { panic!("{out:?}") };
        fetcher.on_committed(id, &BTreeMap::from([(tp(0), Position::at(Offset(committed)))]));
        let (id, asks) = the_fetch(&poll(&mut fetcher, 0, &topic));
        assert_eq!(asks, [(0, committed)]);
        let response = fetched(0, vec![data(0, 0, Some(records(committed, 1)))]);
        fetcher.on_fetched(Tick::at(0), id, &response, &mut Outputs::new());
        assert_eq!(taken(&mut fetcher, 1), [committed]);
    }
}

#[test]
fn a_stale_topic_id_does_not_undo_a_seek_or_a_committed_offset() {
    let (old, new) = (metadata_of(1, &[(1, 1)]), metadata_of(2, &[(1, 1)]));
    let (mut fetcher, id) = reading(ResetPolicy::Earliest, &old);
    let unknown = data(0, ResponseError::UnknownTopicId.code(), None);
    fetcher.on_fetched(Tick::at(1), id, &fetched(0, vec![unknown]), &mut Outputs::new());
    assert_eq!(the_fetch(&poll(&mut fetcher, 2, &new)).1, [(0, 5)]);

    fetcher.seek_to_committed();
    let [Output::Committed { id, .. }] = poll(&mut fetcher, 2, &new)[..] else { panic!() };
    fetcher.on_committed(id, &BTreeMap::from([(tp(0), Position::at(Offset(9)))]));
    let out = poll(&mut fetcher, 2, &metadata_of(3, &[(1, 1)]));
    assert!(matches!(out[..], [Output::Committed { .. }]), "{out:?}");
}
