//! The transaction coordinator, request by request: error codes, failovers and hanging
//! transactions.

mod remedies;

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DescribeTransactionsRequest, EndTxnRequest,
    FindCoordinatorRequest, InitProducerIdRequest, ListOffsetsRequest, ListTransactionsRequest,
    ProduceRequest,
};
use kafka_protocol::protocol::StrBytes;
use ottla_integration::raw::{self, RawClient};
use ottla_integration::wait::wait_for;
use ottla_integration::{OttlaCluster, OttlaOptions, OttlaProcess};
use ottla_wire::base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use ottla_wire::record::{BatchBuilder, BatchIter, Compression, Marker};

use crate::cluster::stall_tolerant;
use crate::cluster_faults::{command_output, wait_for_line};
use crate::transactions_from_kafka::advised_resolution;

const STATE: &str = "__transaction_state";
const LIMIT: Duration = Duration::from_secs(60);

fn options() -> OttlaOptions {
    OttlaOptions::default()
        .set("transaction.state.log.num.partitions", 3)
        .set("offsets.topic.num.partitions", 1)
}

fn text<T: From<StrBytes>>(text: &str) -> T {
    StrBytes::from_string(text.to_owned()).into()
}

fn connect(port: u16) -> RawClient {
    RawClient::connect(port).expect("a connection")
}

fn is_retriable(code: i16) -> bool {
    is_coordinator_unready(code) || E::try_from_code(code).is_some_and(|error| error.is_retriable())
}

/// Whether the coordinator is moving, loading, or still ending the previous transaction.
fn is_coordinator_unready(code: i16) -> bool {
    matches!(
        E::try_from_code(code),
        Some(
            E::NotCoordinator
                | E::CoordinatorNotAvailable
                | E::CoordinatorLoadInProgress
                | E::ConcurrentTransactions
        )
    )
}

/// A transactional producer that sends each request to the current coordinator.
#[derive(Clone)]
struct Producer {
    /// The port of a broker that stays up.
    bootstrap: u16,
    name: String,
    id: i64,
    epoch: i16,
}

impl Producer {
    fn init(bootstrap: u16, name: &str) -> Self {
        let unknown = Self { bootstrap, name: name.to_owned(), id: -1, epoch: -1 };
        wait_for("a producer id", LIMIT, || {
            let response = unknown.coordinator().call(5, &unknown.init_request()).ok()?;
            let (id, epoch) = (response.producer_id.0, response.producer_epoch);
            (response.error_code == 0).then(|| Self { id, epoch, ..unknown.clone() })
        })
    }

    fn init_request(&self) -> InitProducerIdRequest {
        InitProducerIdRequest::default()
            .with_transactional_id(Some(text(&self.name)))
            .with_transaction_timeout_ms(600_000)
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
    }

    /// The coordinator's node id, and a connection to it.
    fn find_coordinator(&self) -> (u64, RawClient) {
        let request = FindCoordinatorRequest::default().with_key(text(&self.name)).with_key_type(1);
        wait_for("a coordinator", LIMIT, || {
            let found = connect(self.bootstrap).call(3, &request).ok()?;
            let client = RawClient::connect(u16::try_from(found.port).ok()?).ok()?;
            Some((u64::try_from(found.node_id.0).ok()?, client))
        })
    }

    fn coordinator(&self) -> RawClient {
        self.find_coordinator().1
    }

    /// Adds partition 0 of each topic, and returns the error codes.
    fn add(&self, version: i16, topics: &[&str]) -> Vec<i16> {
        let topics = topics.iter().map(|topic| {
            AddPartitionsToTxnTopic::default().with_name(text(topic)).with_partitions(vec![0])
        });
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(text(&self.name))
            .with_v3_and_below_producer_id(self.id.into())
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(topics.collect());
        wait_for("a final result", LIMIT, || {
            let response = self.coordinator().call(version, &request).expect("a response");
            let topics = response.results_by_topic_v3_and_below.iter();
            let codes: Vec<i16> =
                topics.map(|topic| topic.results_by_partition[0].partition_error_code).collect();
            let is_final = !codes.iter().copied().any(is_coordinator_unready);
            is_final.then_some(codes)
        })
    }

    fn add_offsets(&self, version: i16) -> i16 {
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(text(&self.name))
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_group_id(text("g"));
        self.coordinator().call(version, &request).expect("a response").error_code
    }

    /// Writes the epoch's first record to partition 0 of `topic`, and returns the error code.
    fn write(&self, version: i16, port: u16, topic: &str) -> i16 {
        let builder =
            BatchBuilder::new().producer(ProducerId(self.id), ProducerEpoch(self.epoch), 0);
        let mut builder = builder.transactional();
        builder.push(raw::now_ms(), None, Some(b"v"), &[]);
        let batch = builder.build(Offset::ZERO, LeaderEpoch::NONE, Compression::None);
        let data = vec![PartitionProduceData::default().with_records(Some(batch))];
        let topic = TopicProduceData::default().with_name(text(topic)).with_partition_data(data);
        let request = ProduceRequest::default()
            .with_transactional_id(Some(text(&self.name)))
            .with_acks(-1)
            .with_timeout_ms(30_000)
            .with_topic_data(vec![topic]);
        wait_for("a final result", LIMIT, || {
            let response = connect(port).call(version, &request).expect("a response");
            Some(response.responses[0].partition_responses[0].error_code)
                .filter(|code| !is_retriable(*code))
        })
    }

    fn commit_request(&self) -> EndTxnRequest {
        EndTxnRequest::default()
            .with_transactional_id(text(&self.name))
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_committed(true)
    }

    /// Commits, adopts the next epoch, and returns the error code.
    fn commit(&mut self, version: i16) -> i16 {
        let request = self.commit_request();
        let response = wait_for("a final result", LIMIT, || {
            self.coordinator()
                .call(version, &request)
                .ok()
                .filter(|it| !is_retriable(it.error_code))
        });
        if version >= 5 && response.error_code == 0 {
            (self.id, self.epoch) = (response.producer_id.0, response.producer_epoch);
        }
        response.error_code
    }

    #[track_caller]
    fn wait_for_state(&self, state: &str) {
        let ids = vec![text(&self.name)];
        let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
        wait_for(state, LIMIT, || {
            let response = self.coordinator().call(0, &request).ok()?;
            (response.transaction_states[0].transaction_state.as_str() == state).then_some(())
        });
    }
}

/// The last stable offset of partition 0 of `topic`, or -1.
fn stable_offset(port: u16, topic: &str) -> i64 {
    let latest = vec![ListOffsetsPartition::default().with_timestamp(-1)];
    let topic = ListOffsetsTopic::default().with_name(text(topic)).with_partitions(latest);
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_isolation_level(1)
        .with_topics(vec![topic]);
    connect(port).call(5, &request).expect("a response").topics[0].partitions[0].offset
}

#[track_caller]
fn wait_for_stable_offset(port: u16, topic: &str, offset: i64) {
    wait_for("the marker", LIMIT, || (stable_offset(port, topic) == offset).then_some(()));
}

fn create_on(node: u64, topic: &str, bootstrap: &str) {
    let create = format!("topics --create --topic {topic} --replica-assignment {node}");
    let output = command_output(&create, bootstrap);
    assert!(output.contains("Created"), "{output}");
}

fn broker_with_topic(options: OttlaOptions) -> OttlaProcess {
    let broker = options.start();
    assert_eq!(connect(broker.port()).create_topic("t", 1).expect("a response"), 0);
    broker
}

#[test]
fn a_fenced_producer_gets_the_code_of_its_request_version() {
    let broker = broker_with_topic(options());
    let mut old = Producer::init(broker.port(), "tx");
    assert_eq!((old.add(3, &["t"]), old.add_offsets(3)), (vec![0], 0));
    assert_eq!(old.write(9, broker.port(), "t"), 0);
    let new = Producer::init(broker.port(), "tx");
    assert_eq!((new.id, new.epoch), (old.id, old.epoch + 2));
    assert_eq!(stable_offset(broker.port(), "t"), 2);
    for (version, error) in [(1, E::InvalidProducerEpoch), (2, E::ProducerFenced)] {
        assert_eq!(old.add(version, &["t"]), [error.code()]);
        assert_eq!([old.add_offsets(version), old.commit(version)], [error.code(); 2]);
        let renewed = old.coordinator().call(version + 2, &old.init_request()).expect("a response");
        assert_eq!(renewed.error_code, error.code());
    }
    assert_eq!(old.write(12, broker.port(), "t"), E::InvalidProducerEpoch.code());
}

#[test]
fn a_delayed_commit_does_not_commit_a_part_of_the_next_transaction() {
    let broker = broker_with_topic(options());
    let mut producer = Producer::init(broker.port(), "tx");
    let mut abandoned = producer.coordinator();
    assert_eq!((producer.add(3, &["t"]), producer.commit(3)), (vec![0], 0));
    assert_eq!((producer.add(3, &["t"]), producer.write(9, broker.port(), "t")), (vec![0], 0));
    assert!(abandoned.call(3, &producer.commit_request()).is_err());
    producer.wait_for_state("Ongoing");
    assert_eq!((stable_offset(broker.port(), "t"), producer.commit(3)), (1, 0));
    wait_for_stable_offset(broker.port(), "t", 3);
}

#[test]
fn bad_requests_start_no_transaction_and_leave_the_topic_alone() {
    let broker = broker_with_topic(options());
    let mut producer = Producer::init(broker.port(), "tx");
    let errors = [E::OperationNotAttempted, E::UnknownTopicOrPartition, E::InvalidTopicException];
    assert_eq!(producer.add(3, &["t", "none", STATE]), errors.map(|it| it.code()));
    assert_eq!(producer.write(10, broker.port(), "t"), E::InvalidTxnState.code());
    assert_eq!(producer.write(11, broker.port(), "t"), E::TransactionAbortable.code());
    assert_eq!(producer.commit(5), E::InvalidTxnState.code());
    let mut client = connect(broker.port());
    let long = producer.init_request().with_transaction_timeout_ms(900_001);
    let code = client.call(5, &long).expect("a response").error_code;
    assert_eq!(code, E::InvalidTransactionTimeout.code());
    producer.wait_for_state("Empty");

    client.send_batch(STATE, 0, 1, raw::batch(None, &[Bytes::new()])).expect("sent");
    assert_eq!(client.produced().expect("a response").error, E::InvalidTopicException.code());
    let grow = format!("topics --alter --topic {STATE} --partitions 9");
    let refused = command_output(&grow, &broker.bootstrap());
    assert!(refused.contains("would lose their transactions"), "{refused}");
}

#[test]
fn a_transaction_that_is_too_large_is_accepted_after_following_the_advice() {
    let broker = broker_with_topic(options().set("message.max.bytes", 400));
    let topic = "t".repeat(240);
    assert_eq!(connect(broker.port()).create_topic(&topic, 1).expect("a response"), 0);
    let producer = Producer::init(broker.port(), "tx");
    assert_eq!(producer.add(3, &[&topic]), [E::InvalidRequest.code()]);
    wait_for_line("raise max.message.bytes of __transaction_state", || broker.log());
    let raised = connect(broker.port()).set_topic_config(STATE, "max.message.bytes", "4000");
    assert_eq!((raised.expect("a response"), producer.add(3, &[&topic])), (0, vec![0]));
}

#[test]
fn listings_are_filtered() {
    let broker = broker_with_topic(options());
    let [first, _, _] = ["a-1", "a-2", "ba-1"].map(|name| Producer::init(broker.port(), name));
    assert_eq!(first.add(3, &["t"]), [0]);
    let list = |request| connect(broker.port()).call(2, &request).expect("a response");
    let all = ListTransactionsRequest::default;
    let matching = |pattern| list(all().with_transactional_id_pattern(Some(text(pattern))));
    assert_eq!(list(all()).transaction_states.len(), 3);
    assert_eq!(matching("a-.").transaction_states.len(), 2);
    assert_eq!(matching("a)(b").error_code, E::InvalidRegularExpression.code());
    let by_state = list(all().with_state_filters(["Ongoing", "Dead", "Late"].map(text).into()));
    let by_id = list(all().with_producer_id_filters(vec![first.id.into()]));
    assert_eq!(by_state.unknown_state_filters, [text::<StrBytes>("Late")]);
    assert_eq!(
        (by_id.transaction_states.len(), &by_id.transaction_states),
        (1, &by_state.transaction_states)
    );
}

#[test]
fn a_transaction_survives_a_crash_and_the_deletion_of_one_of_its_topics() {
    let mut broker = broker_with_topic(options());
    create_on(1, "gone", &broker.bootstrap());
    let mut producer = Producer::init(broker.port(), "tx");
    assert_eq!(["t", "gone"].map(|topic| producer.write(12, broker.port(), topic)), [0, 0]);
    broker.crash();
    producer.bootstrap = broker.port();
    command_output("topics --delete --topic gone", &broker.bootstrap());
    assert_eq!(stable_offset(broker.port(), "t"), 0);
    assert_eq!(producer.commit(5), 0);
    producer.wait_for_state("CompleteCommit");
    assert_eq!(stable_offset(broker.port(), "t"), 2);
}

#[test]
#[ignore = "gate"]
fn a_new_coordinator_sends_the_markers_of_a_topic_that_grew_from_one_replica() {
    let options = stall_tolerant(options());
    let mut cluster = OttlaCluster::start_single(&options);
    let mut producer = Producer::init(cluster.node(1).port(), "tx");
    cluster.join(&options, true);
    cluster.join(&options, true);
    cluster.wait_for_isr(STATE, 3);
    let bootstrap = cluster.node(2).bootstrap();
    let quorum = "metadata-quorum describe --replication";
    wait_for_line("2", || {
        command_output(quorum, &bootstrap).matches("Follower").count().to_string()
    });
    producer.bootstrap = cluster.node(2).port();
    for (node, topic) in [(2, "up"), (3, "down")] {
        create_on(node, topic, &bootstrap);
        assert_eq!(producer.write(12, cluster.node(node).port(), topic), 0);
    }

    cluster.node(3).stop();
    assert_eq!(producer.commit(5), 0);
    wait_for_stable_offset(producer.bootstrap, "up", 2);
    producer.wait_for_state("PrepareCommit");
    assert_eq!(producer.find_coordinator().0, 1);
    cluster.node(1).kill();
    cluster.start_again(&[1, 3]);
    producer.wait_for_state("CompleteCommit");
    wait_for_stable_offset(cluster.node(3).port(), "down", 2);
    assert_eq!(producer.write(12, cluster.node(3).port(), "down"), 0);
}

/// Without verification, a write outside a transaction leaves what a lost marker would.
#[test]
#[ignore = "gate"]
fn hanging_transactions_are_aborted_and_long_ones_are_not() {
    let options = stall_tolerant(options()).set("transaction.partition.verification.enable", false);
    let mut cluster = OttlaCluster::start(3, &options);
    let (port, bootstrap) = (cluster.node(1).port(), cluster.node(1).bootstrap());
    create_on(1, "long", &bootstrap);
    create_on(1, "hanging", &bootstrap);
    // These ids belong to different partitions, so local and remote coordinators are asked.
    let long = ["a", "b", "c"].map(|name| Producer::init(port, name));
    let hanging = ["d", "e", "f"].map(|name| Producer::init(port, name));
    let unknown = Producer { id: 1 << 40, ..hanging[0].clone() };
    create_on(1, "decided", &bootstrap);
    create_on(1, "other", &bootstrap);
    cluster.wait_for_isr("other", 1);
    for mut it in ["g", "h", "i"].map(|name| Producer::init(port, name)) {
        assert_eq!(
            (it.add(3, &["other"]), it.write(9, port, "decided"), it.commit(5)),
            (vec![0], 0, 0)
        );
    }
    assert!(long.iter().all(|it| it.write(12, port, "long") == 0));
    assert!(hanging.iter().chain([&unknown]).all(|it| it.write(9, port, "hanging") == 0));

    wait_for_stable_offset(port, "hanging", 8);
    wait_for_stable_offset(port, "decided", 6);
    assert_eq!(markers(&cluster.node(1).data_dir(), "decided"), [true; 3]);
    assert_eq!(stable_offset(port, "long"), 0);
    for producer in hanging {
        assert_eq!(producer.add(3, &["hanging"]), [E::ProducerFenced.code()]);
        let renewed = wait_for("a final result", LIMIT, || {
            let response = producer.coordinator().call(5, &producer.init_request());
            response.ok().filter(|it| !is_coordinator_unready(it.error_code))
        });
        assert_eq!((renewed.error_code, renewed.producer_epoch), (0, producer.epoch + 1));
    }
    assert_eq!(long.map(|mut it| it.commit(5)), [0; 3]);
    wait_for_stable_offset(port, "long", 6);
}

const SEGMENT: &str = "00000000000000000000.log";

/// For each marker in partition 0 of `topic`, whether it commits.
fn markers(data: &Path, topic: &str) -> Vec<bool> {
    let bytes = std::fs::read(data.join(format!("{topic}-0/{SEGMENT}"))).expect("a segment");
    BatchIter::new(&bytes).flatten().filter_map(|it| Some(Marker::parse(&it)?.commit)).collect()
}

#[test]
fn a_transaction_that_lost_its_marker_keeps_its_outcome_when_the_producer_continues() {
    for commit in [true, false] {
        let mut broker = broker_with_topic(options());
        let mut producer = Producer::init(broker.port(), "tx");
        assert_eq!(producer.write(12, broker.port(), "t"), 0);
        let end = producer.commit_request().with_committed(commit);
        producer.epoch = producer.coordinator().call(5, &end).expect("a response").producer_epoch;
        producer.wait_for_state(if commit { "CompleteCommit" } else { "CompleteAbort" });
        lose_power(&mut broker, |data| cut_last_batch(data, "t"));

        producer.bootstrap = broker.port();
        let retired = producer.id;
        assert_eq!((producer.write(12, broker.port(), "t"), producer.commit(5)), (0, 0));
        assert_ne!(producer.id, retired);
        producer.wait_for_state("CompleteCommit");
        assert_eq!(markers(&broker.data_dir(), "t"), [commit, true]);
    }
}

#[test]
fn a_transaction_whose_marker_was_on_a_lost_page_keeps_its_outcome() {
    for commit in [true, false] {
        let mut broker = broker_with_topic(options());
        let mut producer = Producer::init(broker.port(), "tx");
        for commit in [commit, !commit] {
            assert_eq!(producer.write(12, broker.port(), "t"), 0);
            let end = producer.commit_request().with_committed(commit);
            producer.epoch =
                producer.coordinator().call(5, &end).expect("a response").producer_epoch;
            producer.wait_for_state(if commit { "CompleteCommit" } else { "CompleteAbort" });
        }
        lose_power(&mut broker, |data| crate::replica_recovery::lose_pages(data, "t", &[1]));
        assert_eq!(markers(&broker.data_dir(), "t"), [commit, !commit]);
        wait_for_stable_offset(broker.port(), "t", 4);
    }
}

#[test]
fn a_transaction_whose_decision_was_compacted_waits_for_the_operator() {
    let options = options().set("transaction.state.log.num.partitions", 1);
    let mut broker = broker_with_topic(options.set("log.cleaner.backoff.ms", 100));
    let port = broker.port();
    create_on(1, "other", &broker.bootstrap());
    let mut producer = Producer::init(port, "tx");
    assert_eq!((producer.write(12, port, "t"), producer.commit(5)), (0, 0));
    for _ in 0..2 {
        producer = Producer::init(port, "tx");
        assert_eq!((producer.write(12, port, "other"), producer.commit(5)), (0, 0));
    }
    producer.wait_for_state("CompleteCommit");
    for (name, value) in [("segment.ms", "100"), ("min.cleanable.dirty.ratio", "0")] {
        assert_eq!(connect(port).set_topic_config(STATE, name, value).expect("a response"), 0);
    }
    let segment = broker.data_dir().join(format!("{STATE}-0/{SEGMENT}"));
    let size = || std::fs::metadata(&segment).map_or(0, |it| it.len());
    let uncompacted = size();
    wait_for("compaction", LIMIT, || {
        Producer::init(port, "tx");
        (size() < uncompacted / 4).then_some(())
    });
    lose_power(&mut broker, |data| cut_last_batch(data, "t"));

    let advice = advised_resolution(|| broker.log());
    let report = command_output("doctor", &broker.bootstrap());
    assert!(report.contains("it is in doubt") && report.contains(&advice), "{report}");
    let refusal = command_output("transactions --abort", &broker.bootstrap());
    assert!(refusal.contains("not aborted") && refusal.contains(&advice), "{refusal}");
    assert_eq!(stable_offset(broker.port(), "t"), 0);
    command_output(&advice, &broker.bootstrap());
    wait_for_stable_offset(broker.port(), "t", 2);
    assert_eq!(markers(&broker.data_dir(), "t"), [true]);

    let report = command_output("doctor", &broker.bootstrap());
    let deletion = report.split('`').find(|it| it.contains("--delete-config")).expect("advice");
    command_output(deletion.trim_start_matches("ottla "), &broker.bootstrap());
    wait_for("the deletion", LIMIT, || {
        (!command_output("doctor", &broker.bootstrap()).contains("in doubt")).then_some(())
    });
}

#[test]
fn a_transaction_whose_id_has_expired_waits_for_the_operator() {
    let options = options()
        .set("transactional.id.expiration.ms", 2_000)
        .set("transaction.remove.expired.transaction.cleanup.interval.ms", 100);
    let mut broker = broker_with_topic(options);
    let mut producer = Producer::init(broker.port(), "tx");
    assert_eq!((producer.write(12, broker.port(), "t"), producer.commit(5)), (0, 0));
    let listed = |bootstrap: &str| command_output("transactions list", bootstrap).lines().count();
    wait_for("the expiry", LIMIT, || (listed(&broker.bootstrap()) == 1).then_some(()));
    lose_power(&mut broker, |data| cut_last_batch(data, "t"));

    let advice = advised_resolution(|| broker.log());
    let report = command_output("doctor", &broker.bootstrap());
    assert!(report.contains("it is in doubt") && report.contains(&advice), "{report}");
    command_output(&advice, &broker.bootstrap());
    wait_for_stable_offset(broker.port(), "t", 2);
    assert_eq!((markers(&broker.data_dir(), "t"), listed(&broker.bootstrap())), (vec![true], 1));
}

#[test]
fn a_restored_broker_hands_out_no_producer_id_again() {
    let mut broker = options().start();
    broker.stop();
    let backup = tempfile::tempdir().expect("a temporary directory");
    let copy = backup.path().join("data");
    let copied =
        std::process::Command::new("cp").arg("-a").arg(broker.data_dir()).arg(&copy).status();
    assert!(copied.expect("cp runs").success());
    broker.start_again();
    let running = Producer::init(broker.port(), "running");
    broker.kill();
    let restored = options().data_dir(copy).start();
    assert!(Producer::init(restored.port(), "new").id > running.id);
}

/// Runs `lose` on the files of a killed broker, and starts it as after a power loss.
fn lose_power(broker: &mut OttlaProcess, lose: impl FnOnce(&Path)) {
    broker.kill();
    std::fs::write(broker.data_dir().join(".boot"), "earlier").expect("written");
    broker.lose_checkpoints();
    lose(&broker.data_dir());
    broker.start_again();
}

/// Removes the last batch of partition 0 of `topic`.
pub(crate) fn cut_last_batch(data: &Path, topic: &str) {
    let path = data.join(format!("{topic}-0/{SEGMENT}"));
    let bytes = std::fs::read(&path).expect("a segment");
    let last = BatchIter::new(&bytes).flatten().last().expect("a batch").bytes.len();
    std::fs::write(&path, &bytes[..bytes.len() - last]).expect("written");
}

#[test]
fn a_transaction_of_version_1_that_lost_its_marker_keeps_its_outcome() {
    let mut broker = broker_with_topic(options().set("transaction.state.log.num.partitions", 1));
    let port = broker.port();
    let outcomes = [("committed", true), ("aborted", false)];
    for (name, commit) in outcomes {
        create_on(1, name, &broker.bootstrap());
        let mut producer = Producer::init(port, name);
        assert_eq!((producer.add(3, &[name]), producer.write(9, port, name)), (vec![0], 0));
        let end = producer.commit_request().with_committed(commit);
        assert_eq!(producer.coordinator().call(3, &end).expect("a response").error_code, 0);
        // A later transaction elsewhere says nothing about this one.
        assert_eq!((producer.add(3, &["t"]), producer.commit(3)), (vec![0], 0));
        producer.wait_for_state("CompleteCommit");
    }
    // The coordinator loses the start of a transaction that follows a commit in its partition, and
    // in a deleted topic with the same name and the same offsets as another.
    let undecided = ["undecided", "recreated"];
    undecided.iter().for_each(|topic| create_on(1, topic, &broker.bootstrap()));
    let mut producer = Producer::init(port, "undecided");
    assert_eq!((producer.add(3, &undecided), producer.commit(3)), (vec![0, 0], 0));
    producer.wait_for_state("CompleteCommit");
    command_output("topics --delete --topic recreated", &broker.bootstrap());
    create_on(1, "recreated", &broker.bootstrap());
    assert_eq!(producer.add(3, &undecided), [0, 0]);
    assert_eq!(undecided.map(|topic| producer.write(9, port, topic)), [0, 0]);
    lose_power(&mut broker, |data| {
        ["committed", "aborted", STATE].iter().for_each(|topic| cut_last_batch(data, topic));
    });

    for (name, commit) in outcomes {
        wait_for_stable_offset(broker.port(), name, 2);
        assert_eq!(markers(&broker.data_dir(), name), [commit]);
    }
    wait_for_stable_offset(broker.port(), "undecided", 3);
    assert_eq!(markers(&broker.data_dir(), "undecided"), [true, false]);
    wait_for_stable_offset(broker.port(), "recreated", 2);
    assert_eq!(markers(&broker.data_dir(), "recreated"), [false]);
}

#[test]
#[ignore = "gate"]
fn a_lost_marker_of_version_1_is_restored_from_any_coordinator() {
    let mut cluster = OttlaCluster::start(3, &stall_tolerant(options()));
    let (port, bootstrap) = (cluster.node(1).port(), cluster.node(1).bootstrap());
    // These ids belong to different partitions, so local and remote coordinators are asked.
    let names = ["a", "b", "c"];
    for name in names {
        create_on(1, name, &bootstrap);
        cluster.wait_for_isr(name, 1);
        let mut producer = Producer::init(port, name);
        assert_eq!((producer.add(3, &[name]), producer.write(9, port, name)), (vec![0], 0));
        assert_eq!(producer.commit(3), 0);
        producer.wait_for_state("CompleteCommit");
    }
    lose_power(cluster.node(1), |data| names.iter().for_each(|it| cut_last_batch(data, it)));
    for name in names {
        wait_for_stable_offset(cluster.node(1).port(), name, 2);
        assert_eq!(markers(&cluster.node(1).data_dir(), name), [true]);
    }
}
