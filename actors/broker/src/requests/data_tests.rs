//! Tests against a whole broker, in every version of the data-plane requests.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    CreateTopicsRequest, CreateTopicsResponse, DeleteRecordsRequest, DeleteRecordsResponse,
    DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeProducersRequest,
    DescribeProducersResponse, FetchRequest, FetchResponse, InitProducerIdRequest,
    InitProducerIdResponse, ListOffsetsRequest, ListOffsetsResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse, ProduceRequest, ProduceResponse, RequestHeader, ResponseHeader,
    TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use ottla_client::ByteStream;
use ottla_config::Settings;
use ottla_log::storage::RealDisk;
use ottla_metadata::{MetadataRecord, PartitionRecord, TopicRecord};
use ottla_runtime::Clock;
use ottla_wire::base::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use ottla_wire::codec::ApiKey;
use ottla_wire::record::BatchIter;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::broker::{Broker, StartOptions};
use crate::node::Node;
use crate::partition::testing::batch;
use crate::protocol::Server;

#[path = "leaving_tests.rs"]
mod leaving_tests;
#[path = "memory_tests.rs"]
mod memory_tests;
#[path = "transactional_data_tests.rs"]
mod transactional_data_tests;

struct Client<S = TcpStream>(S);

impl<S: ByteStream> Client<S> {
    async fn send<R: Encodable>(&mut self, key: ApiKey, version: i16, request: &R) {
        let mut body = vec![0; 4];
        RequestHeader::default()
            .with_request_api_key(key as i16)
            .with_request_api_version(version)
            .with_correlation_id(7)
            .encode(&mut body, key.request_header_version(version))
            .unwrap();
        request.encode(&mut body, version).unwrap();
        let length = u32::try_from(body.len() - 4).unwrap();
        body[..4].copy_from_slice(&length.to_be_bytes());
        self.0.write_all(&body).await.unwrap();
    }

    async fn receive<A: Decodable>(&mut self, key: ApiKey, version: i16) -> A {
        let length = self.0.read_u32().await.unwrap();
        let mut frame = vec![0; length as usize];
        self.0.read_exact(&mut frame).await.unwrap();
        let mut frame = Bytes::from(frame);
        ResponseHeader::decode(&mut frame, key.response_header_version(version)).unwrap();
        let response = A::decode(&mut frame, version).unwrap();
        assert!(frame.is_empty(), "{key:?} version {version}");
        response
    }

    async fn call<R: Encodable, A: Decodable>(
        &mut self,
        key: ApiKey,
        version: i16,
        request: &R,
    ) -> A {
        self.send(key, version, request).await;
        self.receive(key, version).await
    }

    async fn create(&mut self, topic: &'static str, partitions: i32) -> TopicId {
        let topic = CreatableTopic::default()
            .with_name(name(topic))
            .with_num_partitions(partitions)
            .with_replication_factor(1);
        let request =
            CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(10_000);
        let made: CreateTopicsResponse = self.call(ApiKey::CreateTopics, 7, &request).await;
        assert_eq!(made.topics[0].error_code, 0);
        made.topics[0].topic_id
    }

    async fn produce(&mut self, version: i16, topic: &Topic, partition: i32) -> (i16, i64) {
        let request = produce(version, topic, partition, -1, batch(2));
        let response: ProduceResponse = self.call(ApiKey::Produce, version, &request).await;
        let partition = &response.responses[0].partition_responses[0];
        (partition.error_code, partition.base_offset)
    }

    async fn fetch(&mut self, version: i16, request: &FetchRequest) -> FetchResponse {
        self.call(ApiKey::Fetch, version, request).await
    }
}

struct Topic {
    name: &'static str,
    id: TopicId,
}

fn name(name: &'static str) -> TopicName {
    StrBytes::from_static_str(name).into()
}

fn produce(version: i16, topic: &Topic, index: i32, acks: i16, records: Bytes) -> ProduceRequest {
    let partition = PartitionProduceData::default().with_index(index).with_records(Some(records));
    let mut data = TopicProduceData::default().with_partition_data(vec![partition]);
    if version >= 13 {
        data.topic_id = topic.id;
    } else {
        data.name = name(topic.name);
    }
    ProduceRequest::default().with_acks(acks).with_timeout_ms(5_000).with_topic_data(vec![data])
}

/// Builds a fetch for each listed partition from its offset.
fn fetch(version: i16, topic: &Topic, from: &[(i32, i64)]) -> FetchRequest {
    let partitions = from.iter().map(|(partition, offset)| {
        FetchPartition::default()
            .with_partition(*partition)
            .with_fetch_offset(*offset)
            .with_partition_max_bytes(1 << 20)
    });
    let mut requested = FetchTopic::default().with_partitions(partitions.collect());
    if version >= 13 {
        requested.topic_id = topic.id;
    } else {
        requested.topic = name(topic.name);
    }
    let topics = if from.is_empty() { Vec::new() } else { vec![requested] };
    let mut request = FetchRequest::default()
        .with_max_wait_ms(0)
        .with_min_bytes(1)
        .with_max_bytes(50 << 20)
        .with_topics(topics);
    if version < 15 {
        request.replica_id = (-1).into();
    }
    request
}

fn offsets(response: &FetchResponse) -> Vec<i64> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let records = partitions.filter_map(|partition| partition.records.as_ref());
    let mut offsets = Vec::new();
    for bytes in records {
        let headers = BatchIter::new(bytes).map(|batch| batch.unwrap().header);
        offsets.extend(headers.map(|header| header.base_offset.0));
    }
    offsets
}

/// The broker internals that a test may inspect.
struct Internals {
    node: Arc<Node>,
    server: Arc<Server>,
    bound: SocketAddr,
}

impl Internals {
    async fn client(&self) -> Client {
        Client(TcpStream::connect(self.bound).await.unwrap())
    }
}

fn with_broker<F: Future<Output = ()>>(test: impl FnOnce(Client, Topic) -> F) {
    with_internals(&[("log.segment.bytes", "1048576")], |_, client, topic| test(client, topic));
}

fn with_internals<F: Future<Output = ()>>(
    settings: &[(&str, &str)],
    test: impl FnOnce(Internals, Client, Topic) -> F,
) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("data").to_string_lossy().into_owned();
    let own = [("listeners", "PLAINTEXT://127.0.0.1:0"), ("log.dirs", path.as_str())];
    let settings = Settings::with(own.into_iter().chain(settings.iter().copied()));
    let settings = Arc::new(settings.unwrap());
    actix_rt::System::new().block_on(async {
        let broker = Broker::start(settings, Arc::new(RealDisk)).await.unwrap();
        let bound = broker.listeners()[0].bound;
        let server = Arc::clone(broker.server().unwrap());
        let internals = Internals { node: Arc::clone(broker.node()), server, bound };
        let mut client = internals.client().await;
        let topic = Topic { name: "t", id: client.create("t", 3).await };
        let test = test(internals, client, topic);
        let done = tokio::time::timeout(Duration::from_secs(30), test).await;
        assert!(done.is_ok(), "the test timed out");
        broker.stop().await;
    });
}

#[test]
fn a_deleted_topics_partition_does_not_serve_its_successor() {
    with_internals(&[], |internals, mut client, topic| async move {
        assert_eq!(client.produce(9, &topic, 0).await, (0, 0));
        // The image and the partition name different topics, as while the replica manager lags.
        let mut spec =
            (*internals.node.partitions.spec(&TopicPartition::new("t", 0)).unwrap()).clone();
        spec.topic_id = ottla_runtime::new_id();
        let partitions = &internals.node.partitions;
        let dir = partitions.dir(&spec.partition).unwrap();
        partitions.stop(&spec.partition, true).await;
        partitions.start(spec, &dir).await.expect("the log opens");
        let not_leader = kafka_protocol::error::ResponseError::NotLeaderOrFollower.code();
        assert_eq!(client.produce(9, &topic, 0).await.0, not_leader);
        let response = client.fetch(12, &fetch(12, &topic, &[(0, 0)])).await;
        assert_eq!(response.responses[0].partitions[0].error_code, not_leader);
    });
}

#[test]
fn fetch_and_idle_timeouts_use_the_broker_clock() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("data").to_string_lossy().into_owned();
    let settings = [("listeners", "PLAINTEXT://127.0.0.1:0"), ("log.dirs", &path)];
    let settings = Arc::new(Settings::with(settings).unwrap());
    actix_rt::System::new().block_on(async {
        let clock = Clock::still();
        let manner = StartOptions { clock: clock.clone(), ..StartOptions::default() };
        let broker =
            Broker::start_with_options(settings, Arc::new(RealDisk), manner).await.unwrap();
        let bound = broker.listeners()[0].bound;
        let mut client = Client(TcpStream::connect(bound).await.unwrap());
        let topic = Topic { name: "t", id: client.create("t", 1).await };
        let mut request = fetch(12, &topic, &[(0, 0)]);
        request.max_wait_ms = 300_000;
        client.send(ApiKey::Fetch, 12, &request).await;
        for passed in 0.. {
            // The fetch may not have arrived yet, and its wait only starts when it does.
            assert!(passed < 1_000, "the fetch got no response");
            clock.advance(Duration::from_secs(30)).await;
            let soon = Duration::from_millis(10);
            if tokio::time::timeout(soon, client.0.peek(&mut [0])).await.is_ok() {
                assert!(passed >= 9, "responded after {passed} half minutes");
                break;
            }
        }
        let response: FetchResponse = client.receive(ApiKey::Fetch, 12).await;
        assert!(offsets(&response).is_empty());
        // Exceed `connections.max.idle.ms`.
        for passed in 0.. {
            // The connection may not have become idle yet when the clock advances, so keep
            // advancing it.
            assert!(passed < 1_000, "the connection was not closed");
            clock.advance(Duration::from_secs(601)).await;
            let soon = Duration::from_millis(10);
            if let Ok(read) = tokio::time::timeout(soon, client.0.read(&mut [0])).await {
                assert_eq!(read.unwrap(), 0);
                break;
            }
        }
        broker.stop().await;
    });
}

#[test]
fn every_version_of_produce_and_fetch() {
    with_broker(|mut client, topic| async move {
        for version in 3..=13 {
            let written = client.produce(version, &topic, 0).await;
            assert_eq!(written, (0, i64::from(version - 3) * 2), "version {version}");
        }
        let all: Vec<i64> = (0..11).map(|at| at * 2).collect();
        for version in 4..=18 {
            let response = client.fetch(version, &fetch(version, &topic, &[(0, 0)])).await;
            assert_eq!(offsets(&response), all, "version {version}");
            let partition = &response.responses[0].partitions[0];
            assert_eq!((partition.error_code, partition.high_watermark), (0, 22));
        }
    });
}

#[test]
fn unknown_resources_get_kafkas_errors() {
    with_broker(|mut client, topic| async move {
        let stranger = Topic { name: "stranger", id: TopicId::from_u128(9) };
        let unknown = ResponseError::UnknownTopicOrPartition.code();
        let unknown_id = ResponseError::UnknownTopicId.code();
        assert_eq!(client.produce(9, &stranger, 0).await, (unknown, -1));
        assert_eq!(client.produce(13, &stranger, 0).await, (unknown_id, -1));
        assert_eq!(client.produce(13, &topic, 8).await, (unknown, -1));
        for (version, code) in [(12, unknown), (13, unknown_id)] {
            let response = client.fetch(version, &fetch(version, &stranger, &[(0, 0)])).await;
            assert_eq!(response.responses[0].partitions[0].error_code, code);
        }
        let response = client.fetch(12, &fetch(12, &topic, &[(0, 5)])).await;
        let code = ResponseError::OffsetOutOfRange.code();
        assert_eq!(response.responses[0].partitions[0].error_code, code);
        let request = produce(9, &topic, 0, 2, batch(1));
        let response: ProduceResponse = client.call(ApiKey::Produce, 9, &request).await;
        let code = ResponseError::InvalidRequiredAcks.code();
        assert_eq!(response.responses[0].partition_responses[0].error_code, code);
    });
}

#[test]
fn errors_about_leadership_name_the_new_leader() {
    with_internals(&[], async |internals, mut client, topic| {
        assert_eq!(client.produce(10, &topic, 0).await.0, 0);
        let partitions = &internals.node.partitions;
        let mut moved = (*partitions.spec(&TopicPartition::new("t", 0)).unwrap()).clone();
        moved.leadership.leader = BrokerId(7);
        moved.leadership.epoch = LeaderEpoch(4);
        moved.leadership.replicas = vec![BrokerId(7)];
        moved.leadership.isr = vec![BrokerId(7)];
        partitions.update(moved);

        let request = produce(10, &topic, 0, 1, batch(1));
        let response: ProduceResponse = client.call(ApiKey::Produce, 10, &request).await;
        let named = &response.responses[0].partition_responses[0].current_leader;
        assert_eq!((named.leader_id.0, named.leader_epoch), (7, 4));
        let response = client.fetch(16, &fetch(16, &topic, &[(0, 0)])).await;
        let named = &response.responses[0].partitions[0].current_leader;
        assert_eq!((named.leader_id.0, named.leader_epoch), (7, 4));
    });
}

#[test]
fn without_acks_nothing_is_answered_and_an_error_closes() {
    with_broker(|mut client, topic| async move {
        client.send(ApiKey::Produce, 9, &produce(9, &topic, 0, 0, batch(2))).await;
        // The produce with `acks=0` got no response, so the next response on the connection belongs
        // to the next request.
        assert_eq!(client.produce(9, &topic, 0).await, (0, 2));
        client.send(ApiKey::Produce, 9, &produce(9, &topic, 77, 0, batch(2))).await;
        assert_eq!(client.0.read(&mut [0; 1]).await.unwrap(), 0);
    });
}

#[test]
fn a_long_poll_ends_with_its_time_or_with_data() {
    with_broker(|mut client, topic| async move {
        let mut producer = Client(TcpStream::connect(client.0.peer_addr().unwrap()).await.unwrap());
        let waiting = fetch(12, &topic, &[(0, 0), (1, 0), (2, 0)]).with_max_wait_ms(150);
        let begun = Instant::now();
        assert!(offsets(&client.fetch(12, &waiting).await).is_empty());
        assert!(begun.elapsed() >= Duration::from_millis(148));
        let waiting = waiting.with_max_wait_ms(20_000);
        client.send(ApiKey::Fetch, 12, &waiting).await;
        assert_eq!(producer.produce(12, &topic, 1).await, (0, 0));
        let response: FetchResponse = client.receive(ApiKey::Fetch, 12).await;
        assert_eq!(offsets(&response), [0]);
        // One batch does not satisfy this fetch's `min_bytes`.
        let size = i32::try_from(batch(2).len()).unwrap();
        let waiting = fetch(12, &topic, &[(0, 0), (2, 0)]).with_max_wait_ms(20_000);
        client.send(ApiKey::Fetch, 12, &waiting.with_min_bytes(size + 1)).await;
        assert_eq!(producer.produce(12, &topic, 0).await, (0, 0));
        assert_eq!(producer.produce(12, &topic, 2).await, (0, 0));
        let response: FetchResponse = client.receive(ApiKey::Fetch, 12).await;
        assert_eq!(offsets(&response), [0, 0]);
    });
}

#[test]
fn a_long_poll_of_an_older_segment_has_nothing_to_wait_for() {
    with_broker(|mut client, topic| async move {
        let records = 40_000;
        for base in [0, records] {
            let request = produce(9, &topic, 0, -1, batch(records));
            let response: ProduceResponse = client.call(ApiKey::Produce, 9, &request).await;
            let offset = response.responses[0].partition_responses[0].base_offset;
            assert_eq!(usize::try_from(offset), Ok(base));
        }
        // The rest of the older segment is below `min_bytes`, and no append can add to it.
        let waiting = fetch(12, &topic, &[(0, 0)]).with_max_wait_ms(60_000);
        let response = client.fetch(12, &waiting.with_min_bytes(5_000_000)).await;
        assert_eq!(offsets(&response), [0]);
    });
}

#[test]
fn only_the_first_batch_may_exceed_the_fetch_limit() {
    with_broker(|mut client, topic| async move {
        for partition in [0, 1, 2] {
            for _ in 0..3 {
                client.produce(9, &topic, partition).await;
            }
        }
        let from = [(0, 0), (1, 0), (2, 0)];
        let tiny = fetch(12, &topic, &from).with_max_bytes(10);
        assert_eq!(offsets(&client.fetch(12, &tiny).await), [0]);
        let size = i32::try_from(batch(2).len()).unwrap();
        let some = fetch(12, &topic, &from).with_max_bytes(4 * size);
        assert_eq!(offsets(&client.fetch(12, &some).await), [0, 2, 4, 0]);
    });
}

#[test]
fn partitions_without_room_report_their_offsets_and_get_their_turn() {
    with_broker(|mut client, topic| async move {
        // The tails do not remember so many batches.
        for turn in 0..60 {
            client.produce(9, &topic, turn % 3).await;
        }
        let size = i32::try_from(batch(2).len()).unwrap();
        let full = fetch(12, &topic, &[(0, 0), (1, 0), (2, 0)]).with_max_bytes(2 * size);
        let opened = client.fetch(12, &full.with_session_epoch(0)).await;
        let ends =
            opened.responses[0].partitions.iter().map(|it| (it.error_code, it.high_watermark));
        assert_eq!((ends.collect::<Vec<_>>(), offsets(&opened)), (vec![(0, 40); 3], vec![0, 2]));
        let next =
            fetch(12, &topic, &[]).with_max_bytes(2 * size).with_session_id(opened.session_id);
        let mut served = Vec::new();
        for epoch in 1..=4 {
            let response = client.fetch(12, &next.clone().with_session_epoch(epoch)).await;
            served.extend(response.responses[0].partitions.iter().map(|it| it.partition_index));
        }
        assert_eq!(served, [0, 1, 2, 0]);
    });
}

#[test]
fn a_fetch_session_returns_only_changes() {
    with_broker(|mut client, topic| async move {
        let full = fetch(13, &topic, &[(0, 0), (1, 0), (2, 0)]).with_session_epoch(0);
        let opened = client.fetch(13, &full).await;
        assert_eq!(opened.responses[0].partitions.len(), 3);
        assert_ne!(opened.session_id, 0);
        let next = |epoch, from: &[(i32, i64)]| {
            fetch(13, &topic, from).with_session_id(opened.session_id).with_session_epoch(epoch)
        };
        assert!(client.fetch(13, &next(1, &[])).await.responses.is_empty());
        client.produce(13, &topic, 1).await;
        let news = client.fetch(13, &next(2, &[])).await;
        assert_eq!((news.responses.len(), offsets(&news)), (1, vec![0]));
        let forgotten =
            ForgottenTopic::default().with_topic_id(topic.id).with_partitions(vec![0, 2]);
        let request = next(3, &[(1, 2)]).with_forgotten_topics_data(vec![forgotten]);
        assert!(client.fetch(13, &request).await.responses.is_empty());
        let wrong = client.fetch(13, &next(9, &[])).await;
        assert_eq!(wrong.error_code, ResponseError::InvalidFetchSessionEpoch.code());
        let gone = client.fetch(13, &next(4, &[]).with_session_id(1)).await;
        assert_eq!(gone.error_code, ResponseError::FetchSessionIdNotFound.code());
    });
}

#[test]
fn offsets_are_listed_and_deleted() {
    with_broker(|mut client, topic| async move {
        for _ in 0..3 {
            client.produce(9, &topic, 0).await;
        }
        let list = |timestamp| {
            let partition =
                ListOffsetsPartition::default().with_partition_index(0).with_timestamp(timestamp);
            let topic =
                ListOffsetsTopic::default().with_name(name("t")).with_partitions(vec![partition]);
            ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic])
        };
        let mut found = Vec::new();
        for (version, timestamp) in
            [(1, -1), (1, -2), (7, -3), (8, -4), (9, -5), (6, -3), (10, 0), (10, i64::MAX)]
        {
            let response: ListOffsetsResponse =
                client.call(ApiKey::ListOffsets, version, &list(timestamp)).await;
            let partition = &response.topics[0].partitions[0];
            found.push((partition.error_code, partition.offset));
        }
        assert_eq!(found[..2], [(0, 6), (0, 0)]);
        assert!(found[2].1 >= 0 && found[2].1 < 6);
        assert_eq!(found[3..], [(0, 0), (0, -1), (35, -1), (0, 0), (0, -1)]);
        let partition = DeleteRecordsPartition::default().with_partition_index(0).with_offset(4);
        let topic =
            DeleteRecordsTopic::default().with_name(name("t")).with_partitions(vec![partition]);
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]);
        for version in 0..=2 {
            let response: DeleteRecordsResponse =
                client.call(ApiKey::DeleteRecords, version, &request).await;
            let partition = &response.topics[0].partitions[0];
            assert_eq!((partition.error_code, partition.low_watermark), (0, 4));
        }
        let response: ListOffsetsResponse = client.call(ApiKey::ListOffsets, 10, &list(-2)).await;
        assert_eq!(response.topics[0].partitions[0].offset, 4);
    });
}

#[test]
fn producers_epochs_and_directories() {
    with_broker(|mut client, topic| async move {
        client.produce(9, &topic, 0).await;
        let mut ids = Vec::new();
        for version in 0..=5 {
            let request = InitProducerIdRequest::default()
                .with_transactional_id(None)
                .with_transaction_timeout_ms(1000);
            let response: InitProducerIdResponse =
                client.call(ApiKey::InitProducerId, version, &request).await;
            assert_eq!((response.error_code, response.producer_epoch), (0, 0));
            ids.push(response.producer_id.0);
        }
        assert!(ids.windows(2).all(|pair| pair[0] < pair[1]));
        let partition = OffsetForLeaderPartition::default()
            .with_partition(0)
            .with_current_leader_epoch(-1)
            .with_leader_epoch(0);
        let requested =
            OffsetForLeaderTopic::default().with_topic(name("t")).with_partitions(vec![partition]);
        let request = OffsetForLeaderEpochRequest::default().with_topics(vec![requested]);
        for version in 2..=4 {
            let response: OffsetForLeaderEpochResponse =
                client.call(ApiKey::OffsetForLeaderEpoch, version, &request).await;
            let partition = &response.topics[0].partitions[0];
            assert_eq!((partition.error_code, partition.end_offset), (0, 2));
        }
        for version in 1..=4 {
            let request = DescribeLogDirsRequest::default().with_topics(None);
            let response: DescribeLogDirsResponse =
                client.call(ApiKey::DescribeLogDirs, version, &request).await;
            let dir = &response.results[0];
            let topic = dir.topics.iter().find(|topic| topic.name.as_str() == "t").unwrap();
            let sizes: Vec<_> = topic.partitions.iter().map(|p| p.partition_size > 0).collect();
            assert_eq!((dir.error_code, sizes), (0, vec![true, false, false]));
            assert!(version < 4 || dir.total_bytes > 0 && dir.usable_bytes > 0);
        }
        let requested =
            kafka_protocol::messages::describe_producers_request::TopicRequest::default()
                .with_name(name("t"))
                .with_partition_indexes(vec![0, 9]);
        let request = DescribeProducersRequest::default().with_topics(vec![requested]);
        let response: DescribeProducersResponse =
            client.call(ApiKey::DescribeProducers, 0, &request).await;
        let codes: Vec<i16> = response.topics[0].partitions.iter().map(|p| p.error_code).collect();
        assert_eq!(codes, [0, ResponseError::UnknownTopicOrPartition.code()]);
    });
}

#[path = "moving_tests.rs"]
mod moving;

#[test]
fn clients_are_refused_once_the_published_image_names_another_leader() {
    with_internals(&[], |Internals { node, .. }, mut client, topic| async move {
        assert_eq!(client.produce(9, &topic, 0).await.0, 0);
        let records = [
            MetadataRecord::RemoveTopic { topic_id: topic.id },
            MetadataRecord::Topic(TopicRecord { name: topic.name.into(), topic_id: topic.id }),
            MetadataRecord::Partition(PartitionRecord::new(topic.id, 0, vec![BrokerId(7)])),
        ];
        node.image.store(Arc::new(node.image.load().apply(&records).unwrap().0));
        let refused = ResponseError::NotLeaderOrFollower.code();
        assert_eq!(client.produce(9, &topic, 0).await.0, refused);
        let ahead = client.fetch(11, &fetch(11, &topic, &[(0, 100)])).await;
        assert_eq!(ahead.responses[0].partitions[0].error_code, refused);
    });
}
