//! Tests of engines in a cluster, whose leaders and coordinators are on other nodes or move.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use actix::prelude::*;
use futures_util::future::{LocalBoxFuture, join_all, try_join_all};
use futures_util::{StreamExt, TryStreamExt, stream};
use kafka_protocol::error::ResponseError;
use ottla_client::{ByteStream, ClientConfig, Tcp, TopicPartition, Transport};
use ottla_coordinator::group::OFFSETS_TOPIC;
use ottla_log::partition::PartitionError;
use ottla_wire::base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use ottla_wire::record::{BatchBuilder, Compression};
use tokio::sync::mpsc;

use super::*;

/// A timeout far above what a test takes on a busy machine.
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

/// Three engines, and an admin client to place and move leaders.
struct Nodes {
    cluster: EphemeralCluster,
    admin: ottla_client::Admin,
}

fn with_nodes(test: impl AsyncFnOnce(&mut Nodes)) {
    System::new().block_on(async {
        let builder = Engine::ephemeral_cluster(3).config("auto.leader.rebalance.enable", false);
        let cluster = tokio::time::timeout(TIMEOUT, builder.start()).await;
        let cluster = cluster.expect("the cluster forms in time").expect("started");
        let admin = ottla_client::Admin::start(ClientConfig::new(&cluster.bootstrap())).unwrap();
        let mut nodes = Nodes { cluster, admin };
        tokio::time::timeout(TIMEOUT, test(&mut nodes)).await.expect("the test ends in time");
        nodes.cluster.stop().await;
    });
}

pub(super) async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

impl Nodes {
    fn engine(&self, id: i32) -> &Engine {
        self.cluster.engine(id).expect("the node runs")
    }

    /// The leader and the ISR size of partition 0, as node `id` knows them.
    fn state(&self, id: i32, topic: &str) -> Option<(i32, usize)> {
        let image = self.engine(id).shared.node().unwrap().image.load();
        image.partition(topic, 0).map(|it| (it.leader.0, it.isr.len()))
    }

    /// Creates a topic with these replicas for each partition, the leader first.
    async fn create(&self, name: &str, assignments: Vec<Vec<i32>>) {
        let topic = ottla_client::admin::NewTopic::new(name, -1);
        let topic = ottla_client::admin::NewTopic { assignments, ..topic };
        self.admin.create_topics(&[topic], false).await.unwrap().remove(0).1.unwrap();
        until(|| (1..=3).all(|id| self.state(id, name).is_some())).await;
    }

    /// Makes a node the leader of partition 0 of a topic that has three replicas.
    async fn move_leader(&self, topic: &str, to: i32) {
        let partition = TopicPartition::new(topic, 0);
        let replicas = [to].into_iter().chain((1..=3).filter(|id| *id != to)).collect();
        let targets = BTreeMap::from([(partition.clone(), Some(replicas))]);
        self.admin.reassign(&targets, false).await.unwrap().remove(0).1.unwrap();
        while self.state(to, topic).map(|(leader, _)| leader) != Some(to) {
            let partitions = std::slice::from_ref(&partition);
            self.admin.elect_leaders(Some(partitions), false).await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// A subscriber that passes its deliveries on.
struct Collector(mpsc::UnboundedSender<Delivery>);

impl Actor for Collector {
    type Context = Context<Self>;
}

impl Handler<Delivery> for Collector {
    type Result = ();

    fn handle(&mut self, delivery: Delivery, _: &mut Context<Self>) {
        drop(self.0.send(delivery));
    }
}

pub(super) fn collector() -> (Recipient<Delivery>, mpsc::UnboundedReceiver<Delivery>) {
    let (sender, receiver) = mpsc::unbounded_channel();
    (Collector(sender).start().recipient(), receiver)
}

pub(super) fn text_of(record: &Record) -> String {
    String::from_utf8(record.value.clone().unwrap().into()).unwrap()
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

pub(super) async fn receive(
    deliveries: &mut mpsc::UnboundedReceiver<Delivery>,
    count: usize,
) -> Vec<String> {
    let mut values = Vec::new();
    while values.len() < count {
        values.extend(deliveries.recv().await.unwrap().records.iter().map(text_of));
    }
    values
}

/// Appends, reads and deletes in an empty partition, with the results that a single broker gives.
async fn check_partition(partition: Partition) {
    // Recent timestamps, so that all records stay in one segment.
    let start = ottla_runtime::now().wall_ms - 10_000;
    let mut batch = Batch::new().compressed(Compression::Zstd);
    batch.push_at(start, Some(b"k"), Some(b"a"), &[("h", Some(b"x"))]);
    batch.push_at(start + 2, None, Some(b"b"), &[]);
    let appended = partition.append(batch).await.unwrap();
    assert_eq!((appended.first_offset, appended.last_offset), (Offset(0), Offset(1)));
    assert_eq!(appended.log_append_time, None);
    let with = |acks| partition.topic().clone().acks(acks).partition(partition.index());
    assert_eq!(with(Acks::None).append(Batch::value("c")).await.unwrap().first_offset, Offset(-1));
    assert_eq!(with(Acks::Leader).append(Batch::value("d")).await.unwrap().first_offset, Offset(3));

    // Rejected batches fail alone, although they share a round with valid ones.
    let encoded = |mut builder: BatchBuilder| {
        builder.push(start + 3, None, Some(b"e"), &[]);
        builder.build(Offset::ZERO, LeaderEpoch::NONE, Compression::None)
    };
    let mut corrupt = encoded(BatchBuilder::new()).to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    let own_id = encoded(BatchBuilder::new().producer(ProducerId(1 << 40), ProducerEpoch(0), 0));
    let batches = [
        Batch::value(vec![0; 2 << 20]),
        Batch::encoded(encoded(BatchBuilder::new())),
        Batch::encoded(corrupt.into()),
        Batch::new(),
        Batch::encoded(own_id.clone()),
        Batch::encoded(own_id),
        Batch::value("f").sealed(),
    ];
    let results = join_all(batches.map(|batch| partition.append(batch))).await;
    assert!(results[0].as_ref().unwrap_err().to_string().contains("max.message.bytes"));
    assert_eq!(results[2].as_ref().unwrap_err().code(), ResponseError::CorruptMessage);
    let offsets: Vec<_> = results.iter().map(|it| Some(it.as_ref().ok()?.first_offset.0)).collect();
    assert_eq!(offsets, [None, Some(4), None, None, Some(5), Some(5), Some(6)]);

    let read = partition.read(Offset(0)).await.unwrap();
    assert_eq!(read.records.iter().map(text_of).collect::<String>(), "abcdeef");
    assert_eq!((read.next_offset, read.high_watermark), (Offset(7), Offset(7)));
    assert_eq!(
        (read.records[0].timestamp, &read.records[0].headers[0].key[..]),
        (start, &b"h"[..])
    );
    let small = ReadOptions { max_bytes: 1, ..ReadOptions::default() };
    assert_eq!(partition.read_with(Offset(1), small).await.unwrap().next_offset, Offset(2));
    assert_eq!(partition.read(Offset(7)).await.unwrap().records, []);
    let found = partition.at_or_after(start + 1).await.unwrap();
    assert_eq!(found, Some(TimedOffset { offset: Offset(1), timestamp: start + 2 }));
    assert_eq!(partition.at_or_after(i64::MAX).await, Ok(None));

    let options = ReadOptions { min_bytes: 1_000, ..ReadOptions::wait(TIMEOUT) };
    let waiting = actix::spawn(partition.read_with(Offset(6), options));
    partition.append(Batch::value([b'g'; 1_000])).await.unwrap();
    assert_eq!(waiting.await.unwrap().unwrap().records.len(), 2);

    assert_eq!(partition.delete_records_before(Offset(3)).await, Ok(Offset(3)));
    assert_eq!(partition.earliest().await, Ok(Offset(3)));
    assert_eq!(partition.latest().await, Ok(Offset(8)));
    let deleted = PartitionError::OffsetOutOfRange { requested: Offset(0), log_start: Offset(3) };
    assert_eq!(partition.read(Offset(0)).await, Err(deleted.into()));
    assert_eq!(partition.stream(Offset(0)).try_next().await.unwrap().unwrap().offset, Offset(3));
}

#[test]
fn a_partition_behaves_the_same_at_its_leader_at_a_follower_and_elsewhere() {
    with_nodes(async |nodes| {
        nodes.create("t", vec![vec![1, 2], vec![2, 1], vec![2, 3]]).await;
        let topic = nodes.engine(1).topic("t");
        for index in 0..3 {
            check_partition(topic.partition(index)).await;
        }
        for key in numbers(12) {
            let appended = topic.append(Batch::keyed(&key, &key)).await.unwrap();
            let partition = nodes.engine(3).topic("t").partition_for(&key).unwrap();
            assert_eq!(partition.index(), appended.partition);
            let read = partition.read(appended.first_offset).await.unwrap();
            assert_eq!(text_of(&read.records[0]), key);
        }
        let missing = topic.partition(3).append(Batch::value("v")).await.unwrap_err();
        assert!(missing.to_string().contains("t has no partition 3"), "{missing}");
    });
}

#[test]
fn records_are_written_and_delivered_once_and_in_order_while_the_leader_moves_and_fails() {
    with_nodes(async |nodes| {
        nodes.create("t", vec![vec![1, 2, 3]]).await;
        let topic = nodes.engine(1).topic("t");
        let (subscriber, mut deliveries) = collector();
        let _subscription = topic.subscribe(subscriber, StartAt::Earliest).await.unwrap();
        let (acknowledged, is_done) = (Cell::new(0), Cell::new(false));
        let appends = async {
            let values = stream::iter(0_usize..).take_while(|_| std::future::ready(!is_done.get()));
            let mut results =
                values.map(|it| topic.append(Batch::value(it.to_string()))).buffered(64);
            while let Some(appended) = results.next().await {
                assert_eq!(appended.unwrap().first_offset.0, acknowledged.get());
                acknowledged.set(acknowledged.get() + 1);
            }
        };
        let progress = async || {
            let goal = acknowledged.get() + 200;
            until(|| acknowledged.get() >= goal).await;
        };
        let faults = async {
            for to in [2, 1, 3, 1, 2] {
                progress().await;
                nodes.move_leader("t", to).await;
            }
            progress().await;
            nodes.cluster.kill(2).await;
            progress().await;
            nodes.cluster.start(2).await.unwrap();
            until(|| nodes.state(1, "t").is_some_and(|(_, isr)| isr == 3)).await;
            nodes.move_leader("t", 1).await;
            progress().await;
            // The isolated leader writes batches that its successor never gets.
            nodes.cluster.cut(1, 2);
            nodes.cluster.cut(1, 3);
            until(|| nodes.state(2, "t").is_some_and(|(leader, _)| leader > 1)).await;
            nodes.cluster.heal();
            progress().await;
            is_done.set(true);
        };
        tokio::join!(appends, faults);
        let count = usize::try_from(acknowledged.get()).unwrap();
        assert_eq!(receive(&mut deliveries, count).await, numbers(count));
        let elsewhere = nodes.engine(3).topic("t").partition(0);
        assert_eq!(elsewhere.latest().await, Ok(Offset(acknowledged.get())));
        let streamed = elsewhere.stream(Offset(0)).take(count).map_ok(|record| text_of(&record));
        assert_eq!(streamed.try_collect::<Vec<_>>().await, Ok(numbers(count)));
    });
}

#[test]
fn a_subscription_covers_many_remote_partitions_and_ends_with_its_topic() {
    with_nodes(async |nodes| {
        nodes.create("t", vec![vec![2]; 40]).await;
        let topic = nodes.engine(1).topic("t");
        let (subscriber, mut deliveries) = collector();
        let mut subscription = topic.subscribe(subscriber, StartAt::Latest).await.unwrap();
        // Together more than one response holds.
        let large = Batch::value(vec![b'v'; 300_000]).sealed();
        try_join_all((0..40).map(|_| topic.append(large.clone()))).await.unwrap();
        assert_eq!(receive(&mut deliveries, 40).await.len(), 40);
        let reads = try_join_all((0..40).map(|index| topic.partition(index).read(Offset(0)))).await;
        assert!(reads.unwrap().iter().all(|read| read.records.len() == 1));
        nodes.engine(3).admin().delete_topic("t").await.unwrap();
        let SubscriptionEnd::Failed(error) = subscription.ended().await else { panic!("no error") };
        assert_eq!(error.code(), ResponseError::UnknownTopicOrPartition);
    });
}

#[test]
fn calls_without_a_leader_end_at_their_timeout_or_with_the_engine() {
    with_nodes(async |nodes| {
        nodes.create("t", vec![vec![3]]).await;
        let patient = nodes.engine(1).topic("t").partition(0);
        let hasty = patient.topic().clone().timeout(Duration::from_millis(200)).partition(0);
        patient.append(Batch::value("0")).await.unwrap();
        let timed_out = nodes.engine(1).transaction().await.unwrap();
        let stopped = nodes.engine(1).transaction().await.unwrap();

        // First the leader is silent, then there is none.
        nodes.cluster.cut(1, 3);
        for _ in 0..2 {
            let error = hasty.append(Batch::new()).await.unwrap_err();
            assert_eq!(error.code(), ResponseError::RequestTimedOut, "{error}");
            assert!(hasty.read(Offset(0)).await.unwrap_err().is_retriable());
            assert!(hasty.latest().await.unwrap_err().is_retriable());
            nodes.cluster.heal();
            nodes.cluster.kill(3).await;
            until(|| nodes.state(1, "t").is_some_and(|(leader, _)| leader < 0)).await;
        }
        let waiting = actix::spawn(patient.append(Batch::value("1")));
        nodes.cluster.start(3).await.unwrap();
        assert_eq!(waiting.await.unwrap().unwrap().first_offset, Offset(1));

        nodes.cluster.cut(1, 3);
        let append = actix::spawn(patient.append(Batch::value("2")));
        let read = actix::spawn(patient.read(Offset(0)));
        let error = timed_out.append_to(&hasty, Batch::value("3")).await.unwrap_err();
        assert_eq!(error.code(), ResponseError::RequestTimedOut, "{error}");
        let write =
            actix::spawn(async move { stopped.append_to(&patient, Batch::value("4")).await });
        hasty.latest().await.unwrap_err();
        nodes.cluster.kill(1).await;
        assert_eq!(write.await.unwrap(), Err(EngineError::Stopped));
        assert_eq!(append.await.unwrap(), Err(EngineError::Stopped));
        assert_eq!(read.await.unwrap(), Err(EngineError::Stopped));
    });
}

#[test]
fn a_group_works_with_a_remote_coordinator_and_outlives_it() {
    with_nodes(async |nodes| {
        nodes.create("t", vec![vec![1, 2, 3], vec![3, 1, 2]]).await;
        let (topic, group) = (nodes.engine(1).topic("t"), nodes.engine(1).group("g"));
        assert_eq!(group.describe().await.unwrap_err().code(), ResponseError::GroupIdNotFound);
        until(|| (1..=3).all(|id| nodes.state(id, OFFSETS_TOPIC).is_some())).await;
        nodes.move_leader(OFFSETS_TOPIC, 2).await;
        group.commit("t", &BTreeMap::from([(0, Offset(1))])).await.unwrap();
        assert_eq!(nodes.engine(3).group("g").committed("t").await.unwrap()[&0].offset, Offset(1));
        for id in 1..=3 {
            let groups = nodes.engine(id).admin().groups().await.unwrap();
            assert_eq!(groups.iter().map(|it| &*it.id).collect::<Vec<_>>(), ["g"]);
        }

        let (subscriber, mut deliveries) = collector();
        let mut first = group.join(&["t"], subscriber.clone()).await.unwrap();
        let second = nodes.engine(3).group("g").join(&["t"], subscriber).await.unwrap();
        while first.assignment()["t"].len() != 1 {
            first.reassigned().await.unwrap();
        }
        assert_eq!(group.describe().await.unwrap().members.len(), 2);
        assert_eq!(group.delete().await.unwrap_err().code(), ResponseError::NonEmptyGroup);
        topic.partition(0).append(["skipped", "a"].into_iter().collect()).await.unwrap();
        assert_eq!(receive(&mut deliveries, 1).await, ["a"]);

        nodes.cluster.kill(2).await;
        topic.partition(1).append(Batch::value("b")).await.unwrap();
        assert_eq!(receive(&mut deliveries, 1).await, ["b"]);
        first.leave().await.unwrap();
        second.leave().await.unwrap();
        let committed = group.committed("t").await.unwrap();
        assert_eq!((committed[&0].offset, committed[&1].offset), (Offset(2), Offset(1)));
        assert!(deliveries.try_recv().is_err(), "nothing was delivered twice");
        group.delete().await.unwrap();
        assert_eq!(nodes.engine(3).admin().groups().await, Ok(Vec::new()));
    });
}

#[test]
fn a_remote_coordinator_removes_only_the_members_of_the_restarted_engine() {
    with_nodes(async |nodes| {
        nodes.engine(1).group("g").await_coordinator().await.unwrap();
        until(|| (1..=3).all(|id| nodes.state(id, OFFSETS_TOPIC).is_some())).await;
        nodes.move_leader(OFFSETS_TOPIC, 1).await;
        let (subscriber, _deliveries) = collector();
        let _alive = nodes.engine(2).group("g").join(&["t"], subscriber.clone()).await.unwrap();
        let _killed = nodes.engine(3).group("g").join(&["t"], subscriber).await.unwrap();
        nodes.cluster.kill(3).await;
        nodes.cluster.start(3).await.unwrap();
        let members = nodes.engine(3).group("g").describe().await.unwrap().members;
        assert!(matches!(&members[..], [only] if only.id.contains("@engine-2.")), "{members:?}");
    });
}

/// A transport on which every address leads to one port, as stale DNS records would.
struct Misdirected(u16);

impl Transport for Misdirected {
    fn connect<'a>(
        &'a self,
        _: &'a str,
        _: u16,
    ) -> LocalBoxFuture<'a, std::io::Result<Box<dyn ByteStream>>> {
        Tcp.connect("127.0.0.1", self.0)
    }
}

#[test]
fn an_address_that_leads_to_another_cluster_is_not_used() {
    with_nodes(async |nodes| {
        nodes.create("t", vec![vec![2]]).await;
        let other = Engine::ephemeral().config("node.id", 2).start().await.unwrap();
        other.topic("t").append(Batch::value("not ours")).await.unwrap();
        let node = Arc::clone(nodes.engine(1).shared.node().unwrap());
        let misdirected = Arc::new(Misdirected(other.listeners()[0].bound.port()));
        let broker = &nodes.engine(1).running.as_ref().unwrap().broker;
        let transport =
            InProcess::new(broker).through(node.brokers.connector().through(misdirected));
        let topic = Topic::new(Arc::new(Shared::new(broker, transport, None)), "t");
        let partition = topic.timeout(Duration::from_millis(500)).partition(0);
        assert!(partition.delete_records_before(Offset(1)).await.unwrap_err().is_retriable());
        assert_eq!(other.topic("t").partition(0).earliest().await, Ok(Offset(0)));
        other.stop().await;
    });
}

#[test]
#[ignore = "gate"]
fn kcat_reads_what_an_engine_appended_to_a_remote_leader() {
    Command::new("kcat").arg("-V").output().expect("kcat is not installed: run .ci/setup");
    with_nodes(async |nodes| {
        nodes.create("t", vec![vec![2, 3]]).await;
        let topic = nodes.engine(1).topic("t");
        let codecs = [Compression::None, Compression::Gzip, Compression::Lz4, Compression::Zstd];
        let appends = numbers(100).into_iter().zip(codecs.into_iter().cycle());
        let appends =
            appends.map(|(it, codec)| topic.append(Batch::keyed("k", it).compressed(codec)));
        try_join_all(appends).await.unwrap();
        let mut kcat = Command::new("timeout");
        kcat.args(["60", "kcat", "-b", &nodes.cluster.bootstrap(), "-C", "-t", "t", "-e", "-q"]);
        kcat.args(["-X", "check.crcs=true", "-f", "%o %k %s\\n"]);
        let output = tokio::task::spawn_blocking(move || kcat.output()).await.unwrap().unwrap();
        let expected: String = (0..100).map(|it| format!("{it} k {it}\n")).collect();
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{output:?}");
    });
}

#[test]
fn transactions_span_all_nodes_and_outlive_a_leader_and_coordinator() {
    with_nodes(async |nodes| {
        nodes.create("t", vec![vec![1, 2, 3], vec![2, 3, 1], vec![3, 1, 2]]).await;
        let (producer_ids, timeout) = (["a", "b", "c"], Duration::from_secs(600));
        let mut open = Vec::new();
        for (id, name) in (1..=3).zip(producer_ids) {
            let (engine, offsets) = (nodes.engine(id), BTreeMap::from([(0, Offset(id.into()))]));
            let producer = engine.transactional_producer(name, timeout).await.unwrap();
            let partitions = [0, 1, 2].map(|index| engine.topic("t").partition(index));
            let aborted = producer.begin().await.unwrap();
            let appends =
                partitions.iter().map(|it| aborted.append_to(it, Batch::value("aborted")));
            try_join_all(appends).await.unwrap();
            drop(aborted);
            let mut transaction = producer.begin().await.unwrap();
            for partition in &partitions {
                transaction.append_to(partition, Batch::value(name)).await.unwrap();
            }
            transaction.send_offsets(&engine.group(name), "t", &offsets).await.unwrap();
            open.push(transaction);
        }
        let (coordinator, _) = nodes.state(1, ottla_metadata::TRANSACTION_STATE).unwrap();
        let lost = usize::try_from(coordinator - 1).unwrap();
        open.remove(lost).commit().await.unwrap();
        nodes.cluster.kill(coordinator).await;
        let alive: Vec<i32> = (1..=3).filter(|id| *id != coordinator).collect();
        for (id, transaction) in alive.iter().zip(open) {
            let moved = nodes.engine(*id).topic("t").partition(coordinator - 1);
            transaction.append_to(&moved, Batch::value("after")).await.unwrap();
            transaction.commit().await.unwrap();
        }
        for id in alive {
            let engine = nodes.engine(id);
            let topic = engine.topic("t").isolation(ottla_client::IsolationLevel::ReadCommitted);
            for (index, name) in (0..3).zip(producer_ids) {
                let after = if index == coordinator - 1 { 2 } else { 0 };
                let records = topic.partition(index).stream(Offset(0)).take(3 + after);
                let values: Vec<_> = records.map_ok(|it| text_of(&it)).try_collect().await.unwrap();
                assert_eq!(values, ["a", "b", "c", "after", "after"][..3 + after]);
                let offset = engine.group(name).committed("t").await.unwrap()[&0].offset;
                assert_eq!(offset, Offset(i64::from(index) + 1));
            }
        }
    });
}

#[test]
fn of_the_nodes_that_expect_the_same_offset_one_appends() {
    with_nodes(async |nodes| {
        nodes.create("t", vec![vec![1, 2, 3]]).await;
        let partitions = [1, 2, 3].map(|id| nodes.engine(id).topic("t").partition(0));
        for offset in (0..6).map(Offset) {
            // The leader's own append would always win, so it sits out most rounds.
            let writers = &partitions[usize::from(offset.0 > 0)..];
            let batch = || Batch::keyed("k", offset.to_string()).compressed(Compression::Lz4);
            let results = join_all(writers.iter().map(|it| it.append_at(offset, batch()))).await;
            let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
            let mismatch = EngineError::OffsetMismatch { expected: offset, end: offset.plus(1) };
            assert_eq!(errors, vec![mismatch; writers.len() - 1]);
        }
        let records = partitions[1].read(Offset(0)).await.unwrap().records;
        assert_eq!(records.iter().map(text_of).collect::<Vec<_>>(), numbers(6));
        assert!(records.iter().all(|record| record.headers.is_empty() && record.key.is_some()));
    });
}
