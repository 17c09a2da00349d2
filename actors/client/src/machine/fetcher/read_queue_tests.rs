//! Tests of how reads are combined into Fetch requests.

use kafka_protocol::messages::fetch_response::FetchableTopicResponse;
use ottla_wire::record::{BatchBuilder, Compression};

use super::*;

struct Fixture {
    queue: ReadQueue,
    now: Instant,
    readers: Vec<oneshot::Receiver<Result<Fetched, ReadError>>>,
}

impl Fixture {
    fn new() -> Self {
        Self { queue: ReadQueue::default(), now: Instant::now(), readers: Vec::new() }
    }

    fn read(&mut self, index: i32, offset: i64, wait: Duration) {
        let (reply, reader) = oneshot::channel();
        self.readers.push(reader);
        self.queue.on_read(RemoteRead {
            partition: TopicPartition::new("t", index),
            topic_id: TopicId::nil(),
            leader_epoch: LeaderEpoch(0),
            offset: Offset(offset),
            max_bytes: 1 << 20,
            is_committed_only: false,
            wait_until: self.now + wait,
            reply,
        });
    }

    /// Responds with this high watermark for all partitions, and with records for partition 0.
    fn respond(&mut self, fetch: InFlightFetch, high_watermark: i64, first: &[u8]) -> Vec<Fetched> {
        let partitions = requested(&fetch).into_iter().map(|index| {
            PartitionData::default()
                .with_partition_index(index)
                .with_high_watermark(high_watermark)
                .with_records((index == 0).then(|| Bytes::copy_from_slice(first)))
        });
        let topic = FetchableTopicResponse::default().with_partitions(partitions.collect());
        let response = FetchResponse::default().with_responses(vec![topic]);
        let finished = self.queue.on_response(self.now, fetch, Ok(response));
        finished.into_iter().map(|read| read.result.unwrap()).collect()
    }
}

fn requested(fetch: &InFlightFetch) -> Vec<i32> {
    let topics = fetch.request().topics;
    topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.partition).collect()
}

const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn idle_reads_merge_into_long_polls_and_leave_a_connection_free() {
    let mut fixture = Fixture::new();
    let mut fetches = Vec::new();
    for index in 0..100 {
        fixture.read(index, 0, MINUTE);
        fetches.extend(fixture.queue.next_fetch(fixture.now));
    }
    let waits: Vec<_> = fetches.iter().map(InFlightFetch::wait).collect();
    assert_eq!(waits, [LONG_POLL, LONG_POLL, LONG_POLL, SHORT_POLL]);
    let short = fetches.pop().unwrap();
    assert_eq!(fixture.respond(fetches.remove(0), 0, &[]), []);
    assert!(fixture.queue.next_fetch(fixture.now).is_none(), "it waits for the short poll");
    assert_eq!(fixture.respond(short, 0, &[]), []);
    let merged = fixture.queue.next_fetch(fixture.now).unwrap();
    assert_eq!((requested(&merged).len(), merged.wait()), (98, LONG_POLL));
    fixture.read(200, 0, Duration::ZERO);
    let immediate = fixture.queue.next_fetch(fixture.now).unwrap();
    assert_eq!(immediate.wait(), Duration::ZERO);
    assert_eq!(fixture.respond(immediate, 0, &[]).len(), 1);
}

#[test]
fn a_request_names_a_partition_once_and_omits_cancelled_reads() {
    let mut fixture = Fixture::new();
    for offset in [0, 0, 1] {
        fixture.read(0, offset, Duration::ZERO);
    }
    fixture.read(1, 0, MINUTE);
    fixture.readers.pop();
    for readers in [2, 1] {
        let fetch = fixture.queue.next_fetch(fixture.now).unwrap();
        assert_eq!(requested(&fetch), [0]);
        assert_eq!(fixture.respond(fetch, 0, &[]).len(), readers);
    }
    assert!(fixture.queue.is_idle());
}

#[test]
fn records_that_did_not_fit_are_fetched_first_and_a_partial_batch_is_dropped() {
    let mut batch = BatchBuilder::new();
    batch.push(0, None, Some(b"v"), &[]);
    let batch = batch.build(Offset(0), LeaderEpoch(0), Compression::None);
    let mut fixture = Fixture::new();
    fixture.read(0, 0, Duration::ZERO);
    fixture.read(1, 0, Duration::ZERO);
    let fetch = fixture.queue.next_fetch(fixture.now).unwrap();
    fixture.read(2, 0, Duration::ZERO);
    let finished = fixture.respond(fetch, 5, &[&batch[..], &batch.slice(..30)].concat());
    assert_eq!(finished.iter().map(|it| &it.records).collect::<Vec<_>>(), [&batch]);
    assert_eq!(requested(&fixture.queue.next_fetch(fixture.now).unwrap()), [1, 2]);
}
