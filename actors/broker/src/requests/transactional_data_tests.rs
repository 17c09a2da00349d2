//! Tests of transactional Produce, WriteTxnMarkers and committed reads against a whole broker.

use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use ottla_coordinator::transaction::{EndTransaction, InitProducer, Producer, TransactionVersion};
use ottla_runtime::now;
use ottla_wire::base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicPartition};
use ottla_wire::record::{BatchBuilder, Compression, Marker};

use super::*;
use crate::partition::testing::{idempotent, until};

const ID: &str = "id";

async fn init(node: &Node) -> Producer {
    node.controller.auto_create(vec![ottla_metadata::TRANSACTION_STATE.into()]).await.unwrap();
    let mut producer = None;
    until(async || {
        let init = InitProducer { transactional_id: ID.into(), timeout_ms: 60_000, current: None };
        producer = node.transactions.init(init).await.ok();
        producer.is_some()
    })
    .await;
    producer.unwrap()
}

async fn end(node: &Node, producer: Producer, commit: bool) -> Producer {
    let (transactional_id, version) = (ID.into(), TransactionVersion::V2);
    let end = EndTransaction { transactional_id, producer, commit, version };
    node.transactions.end(end, None).await.unwrap()
}

fn transactional(producer: Producer, sequence: i32) -> Bytes {
    let builder = BatchBuilder::new().producer(producer.id, producer.epoch, sequence);
    let mut builder = builder.transactional();
    builder.push(now().wall_ms, None, Some(b"value"), &[]);
    builder.build(Offset::ZERO, LeaderEpoch::NONE, Compression::None)
}

fn in_transaction(version: i16, topic: &Topic, records: Bytes) -> ProduceRequest {
    let id = StrBytes::from_static_str(ID).into();
    produce(version, topic, 0, -1, records).with_transactional_id(Some(id))
}

impl Client {
    async fn produced(&mut self, version: i16) -> Result<i64, ResponseError> {
        let response: ProduceResponse = self.receive(ApiKey::Produce, version).await;
        let result = &response.responses[0].partition_responses[0];
        ResponseError::try_from_code(result.error_code).map_or(Ok(result.base_offset), Err)
    }

    async fn write(
        &mut self,
        version: i16,
        request: &ProduceRequest,
    ) -> Result<i64, ResponseError> {
        self.send(ApiKey::Produce, version, request).await;
        self.produced(version).await
    }

    async fn latest(&mut self, isolation_level: i8) -> i64 {
        let partition = ListOffsetsPartition::default().with_timestamp(-1);
        let topic = ListOffsetsTopic::default().with_name(name("t"));
        let request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_isolation_level(isolation_level)
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        let response: ListOffsetsResponse = self.call(ApiKey::ListOffsets, 7, &request).await;
        response.topics[0].partitions[0].offset
    }

    /// Aborts as an administrator, and returns the error for each partition.
    async fn abort(
        &mut self,
        producer: Producer,
        coordinator: i32,
        partitions: &[i32],
    ) -> Vec<i16> {
        self.write_markers(producer, coordinator, partitions, false).await
    }

    async fn write_markers(
        &mut self,
        producer: Producer,
        coordinator: i32,
        partitions: &[i32],
        commit: bool,
    ) -> Vec<i16> {
        let topic = WritableTxnMarkerTopic::default().with_name(name("t"));
        let marker = WritableTxnMarker::default()
            .with_producer_id(producer.id.0.into())
            .with_producer_epoch(producer.epoch.0)
            .with_coordinator_epoch(coordinator)
            .with_transaction_result(commit)
            .with_topics(vec![topic.with_partition_indexes(partitions.to_vec())]);
        let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
        let response: WriteTxnMarkersResponse =
            self.call(ApiKey::WriteTxnMarkers, 1, &request).await;
        response.markers[0].topics[0].partitions.iter().map(|it| it.error_code).collect()
    }
}

#[test]
fn pipelined_transactions_become_readable_with_their_markers() {
    with_internals(&[], |internals, mut client, topic| async move {
        let first = init(&internals.node).await;
        for sequence in 0..5 {
            let request = in_transaction(12, &topic, transactional(first, sequence));
            client.send(ApiKey::Produce, 12, &request).await;
        }
        for offset in 0..5 {
            assert_eq!(client.produced(12).await, Ok(offset));
        }
        assert_eq!((client.latest(0).await, client.latest(1).await), (5, 0));

        let mut consumer = internals.client().await;
        let committed = fetch(12, &topic, &[(0, 0)]).with_isolation_level(1).with_session_epoch(0);
        consumer.send(ApiKey::Fetch, 12, &committed.with_max_wait_ms(60_000)).await;
        let second = end(&internals.node, first, false).await;
        let response: FetchResponse = consumer.receive(ApiKey::Fetch, 12).await;
        assert_eq!(offsets(&response), [0, 1, 2, 3, 4, 5]);
        let aborted = response.responses[0].partitions[0].aborted_transactions.iter().flatten();
        let aborted: Vec<_> = aborted.map(|txn| (txn.producer_id.0, txn.first_offset)).collect();
        assert_eq!(aborted, [(first.id.0, 0)]);

        let request = in_transaction(13, &topic, transactional(second, 0));
        assert_eq!(client.write(13, &request).await, Ok(6));
        let incremental = fetch(12, &topic, &[(0, 6)]).with_isolation_level(1);
        let incremental = incremental.with_session_id(response.session_id).with_session_epoch(1);
        consumer.send(ApiKey::Fetch, 12, &incremental.with_max_wait_ms(60_000)).await;
        end(&internals.node, second, true).await;
        let response: FetchResponse = consumer.receive(ApiKey::Fetch, 12).await;
        assert_eq!(offsets(&response), [6, 7]);
        let partition = &response.responses[0].partitions[0];
        assert_eq!(
            (partition.last_stable_offset, &partition.aborted_transactions),
            (8, &Some(vec![]))
        );
    });
}

#[test]
fn the_partitions_of_one_request_join_the_transaction_in_one_record() {
    let settings = [("transaction.state.log.num.partitions", "1"), ("ottla.cores", "1")];
    with_internals(&settings, |internals, mut client, topic| async move {
        let producer = init(&internals.node).await;
        let log = TopicPartition::new("__transaction_state", 0);
        let records = || internals.node.partitions.high_watermark(&log).unwrap();
        until(async || records() == Offset(1)).await;
        let mut request = in_transaction(12, &topic, transactional(producer, 0));
        let batches = &mut request.topic_data[0].partition_data;
        *batches = [0, 1, 2, 9].map(|index| batches[0].clone().with_index(index)).into();
        let response: ProduceResponse = client.call(ApiKey::Produce, 12, &request).await;
        let results = response.responses[0].partition_responses.iter();
        let codes: Vec<_> = results.map(|it| it.error_code).collect();
        assert_eq!(codes, [0, 0, 0, ResponseError::UnknownTopicOrPartition.code()]);
        assert_eq!(records(), Offset(2));
    });
}

#[test]
fn a_transaction_may_be_larger_than_the_memory_budget_and_than_a_segment() {
    let settings = [
        ("ottla.request.memory.bytes", "8388608"),
        ("socket.request.max.bytes", "2097152"),
        ("log.segment.bytes", "4194304"),
    ];
    with_internals(&settings, |internals, mut client, topic| async move {
        let (producer, value) = (init(&internals.node).await, vec![0; 1_000_000]);
        for sequence in 0..24 {
            let builder = BatchBuilder::new().producer(producer.id, producer.epoch, sequence);
            let mut builder = builder.transactional();
            builder.push(now().wall_ms, None, Some(&value), &[]);
            let records = builder.build(Offset::ZERO, LeaderEpoch::NONE, Compression::None);
            let written = client.write(12, &in_transaction(12, &topic, records)).await;
            assert_eq!(written, Ok(sequence.into()));
        }
        end(&internals.node, producer, false).await;
        until(async || client.latest(1).await == 25).await;
        for offset in [0, 11, 23] {
            let request = fetch(12, &topic, &[(0, offset)]).with_isolation_level(1);
            let response: FetchResponse = client.call(ApiKey::Fetch, 12, &request).await;
            let aborted = response.responses[0].partitions[0].aborted_transactions.iter().flatten();
            assert_eq!(Vec::from_iter(aborted.map(|txn| txn.first_offset)), [0]);
        }
    });
}

#[test]
fn bad_transactional_writes_get_kafkas_codes_and_change_nothing() {
    use ResponseError::*;
    with_internals(&[], |internals, mut client, topic| async move {
        let stale = init(&internals.node).await;
        let producer = init(&internals.node).await;
        let unknown = Producer { id: ProducerId(producer.id.0 + 1), ..producer };
        let (producer_id, producer_epoch) = (producer.id, producer.epoch);
        let marker = Marker { producer_id, producer_epoch, coordinator_epoch: 0, commit: true };
        let before_the_transaction = [
            (10, transactional(producer, 0), InvalidTxnState),
            (11, transactional(producer, 0), TransactionAbortable),
            (12, transactional(stale, 0), InvalidProducerEpoch),
            (12, transactional(unknown, 0), InvalidProducerIdMapping),
            (12, marker.to_batch(now().wall_ms), InvalidRecord),
            (12, transactional(producer, 1), OutOfOrderSequenceNumber),
        ];
        for (version, records, error) in before_the_transaction {
            let request = in_transaction(version, &topic, records);
            assert_eq!(client.write(version, &request).await, Err(error));
        }
        let request = in_transaction(12, &topic, transactional(producer, 0));
        assert_eq!(client.write(12, &request).await, Ok(0));
        let gap = in_transaction(12, &topic, transactional(producer, 2));
        assert_eq!(client.write(12, &gap).await, Err(OutOfOrderSequenceNumber));
        let committed = client.write_markers(producer, 0, &[0], true).await;
        assert_eq!(committed, [ClusterAuthorizationFailed.code()]);
        let plain = idempotent(1, producer_id.0, producer_epoch.0, 1);
        assert_eq!(
            client.write(12, &produce(12, &topic, 0, -1, plain)).await,
            Err(InvalidTxnState)
        );
        let mut nameless = produce(12, &topic, 0, -1, transactional(producer, 1));
        assert_eq!(client.write(12, &nameless).await, Err(TransactionalIdAuthorizationFailed));
        let other = PartitionProduceData::default().with_records(Some(batch(1)));
        nameless.topic_data[0].partition_data.push(other);
        assert_eq!(client.write(12, &nameless).await, Err(TransactionalIdAuthorizationFailed));
        assert_eq!((client.latest(0).await, client.latest(1).await), (1, 0));
        end(&internals.node, producer, true).await;
        until(async || client.latest(1).await == 2).await;
    });
}

#[test]
fn a_producer_can_write_after_a_power_loss_took_the_coordinators_records() {
    let dir = tempfile::tempdir().unwrap();
    let pairs = [
        ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ("log.dirs", dir.path().to_str().unwrap()),
        ("transaction.state.log.num.partitions", "1"),
    ];
    let settings = Arc::new(Settings::with(pairs).unwrap());
    let start = async || {
        let broker = Broker::start(Arc::clone(&settings), Arc::new(RealDisk)).await.unwrap();
        let client = Client(TcpStream::connect(broker.listeners()[0].bound).await.unwrap());
        (broker, client)
    };
    let segment = dir.path().join("__transaction_state-0/00000000000000000000.log");
    actix_rt::System::new().block_on(async {
        let (broker, mut client) = start().await;
        let topic = Topic { name: "t", id: client.create("t", 1).await };
        let mut producer = init(broker.node()).await;
        let early = std::fs::read(&segment).unwrap();
        for offset in [0, 2, 4] {
            let request = in_transaction(12, &topic, transactional(producer, 0));
            assert_eq!(client.write(12, &request).await, Ok(offset));
            producer = end(broker.node(), producer, true).await;
        }
        until(async || broker.node().transactions.view().open == 0).await;
        broker.stop().await;

        std::fs::write(&segment, early).unwrap();
        std::fs::write(dir.path().join(".boot"), "an earlier boot").unwrap();
        for file in [".kafka_cleanshutdown", "recovery-point-offset-checkpoint"] {
            std::fs::remove_file(dir.path().join(file)).unwrap();
        }
        let (broker, mut client) = start().await;
        let producer = init(broker.node()).await;
        let request = in_transaction(12, &topic, transactional(producer, 0));
        assert_eq!(client.write(12, &request).await, Ok(6));
        broker.stop().await;
    });
}

#[test]
fn an_administrator_can_abort_only_with_current_epochs() {
    with_internals(&[], |internals, mut client, topic| async move {
        let stale = init(&internals.node).await;
        let producer = init(&internals.node).await;
        assert_eq!(client.abort(producer, 5, &[0]).await, [0]);
        let request = in_transaction(12, &topic, transactional(producer, 0));
        assert_eq!(client.write(12, &request).await, Ok(1));
        let requested =
            TopicRequest::default().with_name(name("t")).with_partition_indexes(vec![0]);
        let request = DescribeProducersRequest::default().with_topics(vec![requested]);
        let response: DescribeProducersResponse =
            client.call(ApiKey::DescribeProducers, 0, &request).await;
        let state = &response.topics[0].partitions[0].active_producers[0];
        assert_eq!((state.coordinator_epoch, state.current_txn_start_offset), (5, 1));

        let nobody = Producer { id: ProducerId::NONE, epoch: ProducerEpoch(0) };
        let rejected = [
            (stale, 5, ResponseError::InvalidProducerEpoch),
            (producer, 4, ResponseError::TransactionCoordinatorFenced),
            (nobody, 5, ResponseError::InvalidRequest),
        ];
        for (producer, coordinator_epoch, error) in rejected {
            assert_eq!(client.abort(producer, coordinator_epoch, &[0]).await, [error.code()]);
        }
        assert_eq!(client.latest(1).await, 1);
        let unknown = ResponseError::UnknownTopicOrPartition.code();
        assert_eq!(client.abort(producer, 5, &[9, 0]).await, [unknown, 0]);
        assert_eq!(client.latest(1).await, 3);
    });
}

#[test]
fn a_batch_does_not_overtake_the_refused_first_batch_of_its_producer() {
    with_internals(&[], |_, mut client, _| async move {
        // A request with a transactional id does not take the fast path.
        for (version, name) in [(3, "general"), (9, "single")] {
            let topic = Topic { name, id: TopicId::nil() };
            let batch = |sequence| {
                let request = produce(version, &topic, 0, -1, idempotent(2, 7, 0, sequence));
                request.with_transactional_id((version == 3).then(|| StrBytes::from(ID).into()))
            };
            let unknown = Err(ResponseError::UnknownTopicOrPartition);
            assert_eq!(client.write(version, &batch(0)).await, unknown);
            client.create(name, 1).await;
            let retry = Err(ResponseError::NotEnoughReplicas);
            assert_eq!(client.write(version, &batch(2)).await, retry);
            assert_eq!(client.write(version, &batch(0)).await, Ok(0));
            assert_eq!(client.write(version, &batch(2)).await, Ok(2));
            // A producer that the log may have forgotten still starts anywhere.
            let forgotten = produce(version, &topic, 0, -1, idempotent(2, 8, 0, 40));
            assert_eq!(client.write(version, &forgotten).await, Ok(4));
            let restarted = produce(version, &topic, 0, -1, idempotent(2, 8, 0, 0));
            let out_of_order = Err(ResponseError::OutOfOrderSequenceNumber);
            assert_eq!(client.write(version, &restarted).await, out_of_order);
        }
    });
}

#[test]
fn a_first_batch_that_cannot_be_retried_does_not_block_the_next() {
    with_internals(&[("message.max.bytes", "500")], |_, mut client, topic| async move {
        let first = produce(9, &topic, 0, -1, idempotent(200, 7, 0, 0));
        assert_eq!(client.write(9, &first).await, Err(ResponseError::MessageTooLarge));
        let next = produce(9, &topic, 0, -1, idempotent(2, 7, 0, 200));
        assert_eq!(client.write(9, &next).await, Ok(0));
    });
}
