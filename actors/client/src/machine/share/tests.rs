//! Tests of what a share consumer acquires, acknowledges and confirms.
#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use kafka_protocol::messages::share_fetch_response::*;
use kafka_protocol::messages::{
    ShareAcknowledgeResponse, ShareFetchResponse, share_acknowledge_response as acknowledge,
};
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::{BatchBuilder, Compression};

use super::*;
use crate::machine::testing::{TOPIC_ID, metadata_of};

const BROKER: BrokerId = BrokerId(0);

/// A fetcher with one partition on each broker.
fn fetcher(brokers: i32, options: Options) -> ShareFetcher {
    let mut fetcher = ShareFetcher::new(Options { max_wait_ms: 500, check_crcs: true, ..options });
    let assigned = (0..brokers).map(|index| (TOPIC_ID, index)).collect();
    fetcher.assign(assigned, &metadata_of(TOPIC_ID, brokers));
    fetcher
}

fn batches(offsets: &[i64]) -> Vec<u8> {
    let batch = |offset: &i64| {
        let mut builder = BatchBuilder::new();
        builder.push(0, None, Some(b"v"), &[]);
        builder.build(Offset(*offset), LeaderEpoch(0), Compression::None).to_vec()
    };
    offsets.iter().flat_map(batch).collect()
}

/// Fetches, and gets these bytes with one acquired range.
fn acquire(
    fetcher: &mut ShareFetcher,
    now: u64,
    bytes: Vec<u8>,
    range: [i64; 2],
) -> Vec<ShareRecord> {
    fetcher.take(now, 10);
    assert_eq!(fetcher.poll(now).len(), 1);
    deliver(fetcher, now, bytes, range)
}

fn deliver(
    fetcher: &mut ShareFetcher,
    now: u64,
    bytes: Vec<u8>,
    range: [i64; 2],
) -> Vec<ShareRecord> {
    let range = AcquiredRecords::default()
        .with_first_offset(range[0])
        .with_last_offset(range[1])
        .with_delivery_count(1);
    let data = PartitionData::default().with_records(Some(bytes.into()));
    let partitions = vec![data.with_acquired_records(vec![range])];
    let topics = vec![
        ShareFetchableTopicResponse::default().with_topic_id(TOPIC_ID).with_partitions(partitions),
    ];
    fetcher.on_fetched(now, BROKER, &ShareFetchResponse::default().with_responses(topics));
    fetcher.take(now, 10)
}

/// Flushes, and returns the first offset, last offset and type of each range that is sent.
fn sent(fetcher: &mut ShareFetcher, now: u64) -> Vec<(i64, i64, i8)> {
    fetcher.flush(now);
    let [(_, Request::Acknowledge(request))] = &fetcher.poll(now)[..] else { return Vec::new() };
    let batches = request.topics[0].partitions[0].acknowledgement_batches.iter();
    batches.map(|it| (it.first_offset, it.last_offset, it.acknowledge_types[0])).collect()
}

#[test]
fn only_a_hole_between_batches_is_acknowledged_as_a_gap() {
    let mut corrupt = batches(&[0, 1, 2, 5, 6]);
    *corrupt.last_mut().unwrap() ^= 1;
    for bytes in [batches(&[0, 1, 2, 5]), corrupt] {
        let mut fetcher =
            fetcher(1, Options { implicit_acknowledgement: true, ..Options::default() });
        assert_eq!(acquire(&mut fetcher, 0, bytes, [1, 8]).len(), 3);
        assert_eq!(sent(&mut fetcher, 0), [(1, 2, 1), (3, 4, 0), (5, 5, 1), (6, 8, 2)]);
    }
}

#[test]
fn a_lost_session_confirms_nothing_and_its_records_count_for_no_later_delivery() {
    let mut fetcher = fetcher(1, Options::default());
    let old = acquire(&mut fetcher, 0, batches(&[0, 1]), [0, 1]);
    fetcher.acknowledge(0, &old[0], AcknowledgeType::Accept);
    assert_eq!(sent(&mut fetcher, 0), [(0, 0, 1)]);
    assert!(!fetcher.is_settled(1));
    fetcher.on_failed(0, BROKER, &ClientError::Disconnected);
    assert!(fetcher.is_settled(1));
    assert_eq!(fetcher.results.pop_first().unwrap().1, Err(ClientError::Disconnected));
    acquire(&mut fetcher, 1, batches(&[1]), [1, 1]);
    fetcher.acknowledge(1, &old[1], AcknowledgeType::Reject);
    assert_eq!(sent(&mut fetcher, 1), []);
    assert!(fetcher.results.pop_first().unwrap().1.is_err());
}

#[test]
fn a_broker_without_renewals_still_gets_the_acknowledgement() {
    let mut fetcher = fetcher(1, Options { renew_locks: true, ..Options::default() });
    let records = acquire(&mut fetcher, 0, batches(&[0, 1]), [0, 1]);
    assert_eq!(sent(&mut fetcher, 5_000), []);
    fetcher.acknowledge(11_000, &records[0], AcknowledgeType::Accept);
    assert_eq!(sent(&mut fetcher, 11_000), [(1, 1, 4)]);
    let old = ClientError::Unsupported { key: 79, wanted: (2, 2), offered: Some((1, 1)) };
    fetcher.on_failed(11_000, BROKER, &old);
    assert_eq!(sent(&mut fetcher, 11_000), [(0, 0, 1)]);
}

#[test]
fn brokers_take_turns_when_one_record_is_wanted() {
    let mut fetcher = fetcher(3, Options { record_limit: true, ..Options::default() });
    assert!(fetcher.poll(0).is_empty());
    fetcher.take(0, 1);
    for turn in 0..6 {
        let [(broker, Request::Fetch(request))] = &fetcher.poll(0)[..] else { panic!() };
        assert_eq!((broker.0, request.max_records, request.max_wait_ms), (turn % 3, 1, 50));
        assert!(fetcher.poll(0).is_empty());
        fetcher.on_fetched(0, *broker, &ShareFetchResponse::default());
    }
}

#[test]
fn a_lost_lock_does_not_fail_the_records_of_other_fetches() {
    let refused = ResponseError::InvalidRecordState.code();
    for kind in [AcknowledgeType::Accept, AcknowledgeType::Renew] {
        let mut fetcher = fetcher(1, Options::default());
        let records = [0, 1].map(|n| acquire(&mut fetcher, 0, batches(&[n]), [n, n]).remove(0));
        records.iter().for_each(|record| fetcher.acknowledge(0, record, kind));
        for (first, last, code) in [(0, 1, refused), (0, 0, refused), (1, 1, 0)] {
            assert_eq!(sent(&mut fetcher, 0), [(first, last, kind as i8)]);
            assert!(!fetcher.is_settled(1));
            let partitions = vec![acknowledge::PartitionData::default().with_error_code(code)];
            let topic = acknowledge::ShareAcknowledgeTopicResponse::default()
                .with_topic_id(TOPIC_ID)
                .with_partitions(partitions);
            let response = ShareAcknowledgeResponse::default().with_responses(vec![topic]);
            fetcher.on_acknowledged(0, BROKER, &response);
        }
        assert!(fetcher.is_settled(u64::MAX));
        assert_eq!(fetcher.results.pop_first().unwrap().1, Err(LOCK_LOST));
    }
}

#[test]
fn an_acknowledgement_that_the_next_delivery_overtakes_fails() {
    let mut fetcher = fetcher(1, Options::default());
    let old = acquire(&mut fetcher, 0, batches(&[0]), [0, 0]);
    fetcher.take(0, 1);
    fetcher.poll(0);
    fetcher.acknowledge(0, &old[0], AcknowledgeType::Accept);
    assert_eq!(deliver(&mut fetcher, 0, batches(&[0]), [0, 0]).len(), 1);
    assert_eq!(sent(&mut fetcher, 0), []);
    assert_eq!(fetcher.results.pop_first().unwrap().1, Err(LOCK_LOST));
}
