//! Tests of the engine API against a real in-process broker.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::process::Stdio;
use std::time::Duration;

use actix::prelude::*;
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use ottla_log::partition::PartitionError;
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::{BatchBuilder, Compression};
use tokio::sync::{mpsc, oneshot};

use super::*;

/// Runs `test` with two engines without listeners: one on its own thread, one on the test's
/// arbiter.
fn with_engine(test: impl AsyncFn(&Engine)) {
    System::new().block_on(async {
        let apart = Engine::ephemeral().without_listener();
        let here = apart.clone().on_current_arbiter();
        for builder in [apart, here] {
            let engine = builder.start().await.expect("started");
            test(&engine).await;
            engine.stop().await;
        }
    });
}

fn values(read: &Read) -> Vec<&[u8]> {
    read.records.iter().filter_map(|record| record.value.as_deref()).collect()
}

#[test]
fn a_record_pushed_to_a_sealed_batch_fails_the_append() {
    with_engine(async |engine| {
        let partition = engine.topic("t").partition(0);
        let mut batch = Batch::value("first").sealed();
        partition.append(batch.clone()).await.expect("appended");
        batch.push(None, Some(b"late"));
        let error = partition.append(batch).await.expect_err("a record would be dropped");
        assert_eq!((error.code(), error.is_retriable()), (ResponseError::InvalidRecord, false));
        assert_eq!(partition.latest().await, Ok(Offset(1)));
    });
}

#[test]
fn a_new_topic_asks_for_its_replication_factor() {
    with_engine(async |engine| {
        let created = engine.admin().create_topic(NewTopic::new("t").replication_factor(2)).await;
        assert_eq!(created.map_err(|it| it.code()), Err(ResponseError::InvalidReplicationFactor));
    });
}

#[test]
fn records_round_trip() {
    with_engine(async |engine| {
        let topic = engine.topic("t");
        let partition = topic.partition(0);
        let mut batch = Batch::new().compressed(Compression::Lz4);
        batch.push_at(7, Some(b"k"), Some(b"v"), &[("h", Some(b"x"))]);
        batch.push_at(9, None, None, &[]);
        let appended = partition.append(batch).await.expect("appended");
        assert_eq!((appended.first_offset, appended.last_offset), (Offset(0), Offset(1)));

        let read = partition.read(Offset(0)).await.expect("read");
        let [first, second] = &read.records[..] else { panic!("two records") };
        assert_eq!((first.offset, first.timestamp), (Offset(0), 7));
        assert_eq!(first.key.as_deref(), Some(&b"k"[..]));
        assert_eq!(first.headers[0].key, "h");
        assert_eq!((second.timestamp, &second.value), (9, &None));
        assert_eq!((read.next_offset, read.high_watermark), (Offset(2), Offset(2)));

        // Read from the middle of a batch.
        let read = partition.read(Offset(1)).await.expect("read");
        assert_eq!(read.records.len(), 1);
        let found = partition.at_or_after(8).await.expect("listed").expect("found");
        assert_eq!((found.offset, found.timestamp), (Offset(1), 9));
        assert_eq!(partition.at_or_after(10).await.expect("listed"), None);
    });
}

#[test]
fn batches_are_spread_round_robin_and_encoded_ones_kept() {
    with_engine(async |engine| {
        engine.admin().create_topic(NewTopic::new("t").partitions(3)).await.expect("created");
        let topic = engine.topic("t").acks(Acks::Leader);
        for turn in 0..6 {
            let mut builder = BatchBuilder::new();
            builder.push(1, None, Some(b"v"), &[]);
            let encoded = builder.build(Offset(0), LeaderEpoch::NONE, Compression::None);
            let appended = topic.append(Batch::encoded(encoded)).await.expect("appended");
            assert_eq!(
                (appended.partition, appended.first_offset.0),
                (turn % 3, i64::from(turn / 3))
            );
        }
        for index in 0..3 {
            let partition = topic.partition(index);
            assert_eq!(partition.earliest().await.expect("listed"), Offset(0));
            assert_eq!(partition.latest().await.expect("listed"), Offset(2));
        }
        let appended = topic.acks(Acks::None).append(Batch::value("v")).await.expect("sent");
        assert_eq!(appended.first_offset, Offset::NONE);
    });
}

#[test]
fn a_key_has_its_partition() {
    with_engine(async |engine| {
        engine.admin().create_topic(NewTopic::new("t").partitions(7)).await.expect("created");
        let topic = engine.topic("t");
        for key in ["table 4", "table 7", "a", "", "a rather long key"] {
            let expected = ottla_client::machine::partition_for_key(key.as_bytes(), 7);
            let mut batch = Batch::keyed(key, "first");
            batch.push(Some(key.as_bytes()), Some(b"second"));
            let appended = topic.append(batch).await.expect("appended");
            assert_eq!(appended.partition, expected, "{key}");
            assert_eq!(topic.partition_for(key).map(|it| it.index()), Ok(expected));
        }
    });
}

#[test]
fn appends_keep_the_order_in_which_they_began() {
    with_engine(async |engine| {
        let partition = engine.topic("t").partition(0);
        // Start more appends than one `Topic` handle may have in flight, so that some must queue.
        let tasks: Vec<_> = (0..500)
            .map(|n: i64| actix::spawn(partition.append(Batch::value(n.to_string()))))
            .collect();
        for (n, task) in (0i64..).zip(tasks) {
            let appended = task.await.expect("not cancelled").expect("appended");
            assert_eq!(appended.first_offset.0, n);
        }
        let read = partition.read(Offset(0)).await.expect("read");
        let expected: Vec<String> = (0..500).map(|n| n.to_string()).collect();
        assert!(values(&read).into_iter().eq(expected.iter().map(String::as_bytes)));
    });
}

#[test]
fn refusals_have_kafkas_codes() {
    with_engine(async |engine| {
        let topic = engine.topic("t");
        topic.append(Batch::value("v")).await.expect("appended");
        let code = |error: EngineError| error.code();

        let missing = topic.partition(9);
        let rejected = missing.append(Batch::value("v")).await.map_err(code);
        assert_eq!(rejected, Err(ResponseError::UnknownTopicOrPartition));
        let rejected = missing.read(Offset(0)).await.expect_err("refused");
        assert_eq!(rejected, EngineError::Partition(PartitionError::UnknownPartition));
        let rejected = engine.topic("a b").append(Batch::value("v")).await.map_err(code);
        assert_eq!(rejected, Err(ResponseError::InvalidTopicException));

        let partition = topic.partition(0);
        let requested = Offset(5);
        let rejected = partition.read(requested).await.expect_err("refused");
        let log_start = Offset(0);
        let expected = PartitionError::OffsetOutOfRange { requested, log_start };
        assert_eq!(rejected, EngineError::Partition(expected));
        let garbage = Batch::encoded(Bytes::from_static(&[1; 80]));
        let rejected = partition.append(garbage).await.expect_err("refused");
        assert!(matches!(rejected, EngineError::Records { .. }), "{rejected}");
        let large = partition.append(Batch::value(vec![0; 2 << 20])).await.map_err(code);
        assert_eq!(large, Err(ResponseError::MessageTooLarge));

        engine.shared.stop();
        let rejected = partition.append(Batch::value("v")).await;
        assert_eq!(rejected, Err(EngineError::Stopped));
    });
}

#[test]
fn every_handle_says_that_its_engine_has_stopped() {
    System::new().block_on(async {
        let engine = Engine::ephemeral().without_listener().start().await.expect("started");
        let topic = engine.topic("t");
        topic.append(Batch::value("v")).await.expect("appended");
        let (partition, group, admin) = (topic.partition(0), engine.group("g"), engine.admin());
        let (clock, fresh) = (engine.clock(), engine.topic("fresh"));
        let (seen, _deliveries) = mpsc::unbounded_channel();
        let subscriber = Slow { seen }.start().recipient();
        // This future is created before the stop but polled after it.
        let late = topic.append(Batch::value("late"));
        engine.stop().await;

        let stopped = EngineError::Stopped;
        assert_eq!(stopped.to_string(), "the engine has been stopped");
        assert!(!stopped.is_retriable());
        assert_eq!(late.await.unwrap_err(), stopped);
        let unheard = topic.clone().acks(Acks::None);
        for topic in [&topic, &unheard, &fresh] {
            assert_eq!(topic.append(Batch::value("v")).await.unwrap_err(), stopped);
        }
        assert_eq!(partition.append(Batch::value("v")).await.unwrap_err(), stopped);
        assert_eq!(partition.read(Offset(0)).await.unwrap_err(), stopped);
        assert_eq!(partition.latest().await.unwrap_err(), stopped);
        let subscribed = topic.subscribe(subscriber.clone(), StartAt::Latest).await;
        assert_eq!(subscribed.map(drop).unwrap_err(), stopped);
        let offsets = BTreeMap::from([(0, Offset(1))]);
        assert_eq!(group.commit("t", &offsets).await.unwrap_err(), stopped);
        let joined = group.join(&["t"], subscriber).await.map(drop).unwrap_err();
        assert_eq!(joined, SubscriptionEnd::Failed(stopped.clone()));
        assert_eq!(admin.create_topic(NewTopic::new("n")).await.unwrap_err(), stopped);
        assert_eq!(admin.topics().unwrap_err(), stopped);
        assert_eq!(clock.advance(Duration::from_secs(1)).await.unwrap_err(), stopped);
    });
}

#[test]
fn an_append_in_flight_at_shutdown_is_written_or_fails() {
    System::new().block_on(async {
        let engine = Engine::ephemeral().without_listener().start().await.expect("started");
        let topic = engine.topic("t");
        topic.append(Batch::value("v")).await.expect("appended");
        let appends: Vec<_> =
            (0..100).map(|_| actix::spawn(topic.append(Batch::value("v")))).collect();
        tokio::task::yield_now().await;
        engine.stop().await;
        for append in appends {
            let done = append.await.expect("no panic");
            assert!(matches!(done, Ok(_) | Err(EngineError::Stopped)), "{done:?}");
        }
    });
}

#[test]
fn without_auto_creation_a_topic_must_be_created() {
    System::new().block_on(async {
        let engine = Engine::ephemeral().without_listener();
        let engine = engine.config("auto.create.topics.enable", false).start().await;
        let engine = engine.expect("started");
        let rejected = engine.topic("t").append(Batch::value("v")).await.expect_err("refused");
        assert_eq!(rejected.code(), ResponseError::UnknownTopicOrPartition);
        engine.stop().await;
    });
}

#[test]
fn a_setting_that_does_not_fit_is_named() {
    System::new().block_on(async {
        let rejected = Engine::ephemeral().config("num.partitions", "many").start().await;
        let error = rejected.map(|_| ()).expect_err("refused");
        assert!(error.to_string().contains("num.partitions"), "{error}");
    });
}

/// A subscriber that forwards each delivery and completes it only when signalled.
struct Slow {
    seen: mpsc::UnboundedSender<(Delivery, oneshot::Sender<()>)>,
}

impl Actor for Slow {
    type Context = Context<Self>;
}

impl Handler<Delivery> for Slow {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, delivery: Delivery, _: &mut Context<Self>) -> Self::Result {
        let (done, is_done) = oneshot::channel();
        // The send result is ignored because the test may have dropped the receiver.
        drop(self.seen.send((delivery, done)));
        Box::pin(async move { drop(is_done.await) })
    }
}

#[test]
fn a_subscriber_gets_the_next_batch_when_it_is_done_and_can_resume() {
    with_engine(async |engine| {
        let topic = engine.topic("t");
        topic.append(Batch::value("a")).await.expect("appended");
        let (seen, mut deliveries) = mpsc::unbounded_channel();
        let slow = Slow { seen }.start();
        let subscribed = topic.subscribe(slow.clone().recipient(), StartAt::Earliest).await;
        let subscription = subscribed.expect("subscribed");

        let (first, done) = deliveries.recv().await.expect("delivered");
        assert_eq!((first.partition, first.next_offset), (0, Offset(1)));
        topic.append(Batch::value("b")).await.expect("appended");
        topic.append(Batch::value("c")).await.expect("appended");
        // Nothing is delivered until the first delivery is acknowledged.
        let early = tokio::time::timeout(Duration::from_millis(50), deliveries.recv()).await;
        assert!(early.is_err());
        done.send(()).expect("waited for");
        let (second, _kept) = deliveries.recv().await.expect("delivered");
        assert_eq!((second.records.len(), second.records[0].offset), (2, Offset(1)));

        // The second delivery was not acknowledged, so it is repeated.
        let positions = subscription.unsubscribe();
        assert_eq!(positions, BTreeMap::from([(0, Offset(1))]));
        let again = topic.subscribe(slow.recipient(), StartAt::Offsets(positions)).await;
        let _again = again.expect("subscribed");
        let (resumed, _kept) = deliveries.recv().await.expect("delivered");
        assert_eq!(resumed.records, second.records);
    });
}

/// A subscriber that panics on the value `panic` and forwards all others.
struct Fragile(mpsc::UnboundedSender<Delivery>);

impl Actor for Fragile {
    type Context = Context<Self>;
}

impl Handler<Delivery> for Fragile {
    type Result = ();

    fn handle(&mut self, delivery: Delivery, _: &mut Context<Self>) {
        let fatal = |record: &Record| record.value.as_deref() == Some(b"panic");
        assert!(!delivery.records.iter().any(fatal), "deliberate panic");
        // The send result is ignored because the test may have dropped the receiver.
        drop(self.0.send(delivery));
    }
}

#[test]
fn a_subscriber_that_died_is_started_again_where_it_was() {
    with_engine(async |engine| {
        let topic = engine.topic("t");
        let (sender, mut delivered) = mpsc::unbounded_channel();
        let first = Fragile(sender.clone()).start().recipient();
        let subscription = topic.subscribe(first, StartAt::Latest).await;
        let mut subscription = subscription.expect("subscribed");
        topic.append(Batch::value("a")).await.expect("appended");
        assert_eq!(delivered.recv().await.expect("delivered").next_offset, Offset(1));
        topic.append(Batch::value("panic")).await.expect("appended");
        topic.append(Batch::value("c")).await.expect("appended");
        assert_eq!(subscription.ended().await, SubscriptionEnd::SubscriberGone);
        // `ended` can be called again, and the positions reflect what was processed.
        assert_eq!(subscription.ended().await, SubscriptionEnd::SubscriberGone);
        let mut positions = subscription.positions();
        assert_eq!(positions, BTreeMap::from([(0, Offset(1))]));

        // The caller that restarts the subscriber decides whether to skip the poison record.
        positions.insert(0, Offset(2));
        let again = Fragile(sender).start().recipient();
        let again = topic.subscribe(again, StartAt::Offsets(positions)).await;
        let _again = again.expect("subscribed");
        let delivery = delivered.recv().await.expect("delivered");
        assert_eq!(delivery.records[0].value.as_deref(), Some(&b"c"[..]));
    });
}

#[test]
fn a_sealed_batch_is_appended_again_and_again() {
    with_engine(async |engine| {
        let mut batch = Batch::new().compressed(Compression::Lz4);
        batch.push(Some(b"k"), Some(b"v")).push(Some(b"k"), None);
        let sealed = batch.sealed();
        assert_eq!((sealed.len(), sealed.is_empty()), (Some(2), false));
        engine.admin().create_topic(NewTopic::new("t").partitions(3)).await.expect("created");
        let topic = engine.topic("t");
        let mut partitions = Vec::new();
        for turn in 0..3 {
            let appended = topic.append(sealed.clone()).await.expect("appended");
            assert_eq!(appended.first_offset, Offset(2 * turn));
            partitions.push(appended.partition);
        }
        // A sealed batch keeps its key, and so its partition.
        let own = topic.partition_for("k").expect("there is one");
        assert_eq!(partitions, [own.index(); 3]);
        let read = own.read(Offset(0)).await.expect("read");
        assert_eq!(values(&read), [b"v"; 3]);
        // Sealed batches are still validated as in Kafka.
        let compacted = NewTopic::new("c").config("cleanup.policy", "compact");
        engine.admin().create_topic(compacted).await.expect("created");
        let keyless = Batch::value("v").sealed();
        let rejected = engine.topic("c").append(keyless).await.expect_err("refused");
        assert_eq!(rejected.code(), ResponseError::InvalidRecord);
        let empty = engine.topic("t").append(Batch::new().sealed()).await;
        assert!(empty.is_err());
    });
}

#[test]
fn a_subscription_follows_new_partitions_and_ends_with_its_subscriber_or_topic() {
    with_engine(async |engine| {
        let topic = engine.topic("t");
        let (seen, mut deliveries) = mpsc::unbounded_channel();
        let slow = Slow { seen }.start();
        let subscription = topic.subscribe(slow.recipient(), StartAt::Latest).await;
        let mut subscription = subscription.expect("subscribed");
        engine.admin().add_partitions("t", 2).await.expect("added");
        topic.partition(1).append(Batch::value("v")).await.expect("appended");
        let (delivery, done) = deliveries.recv().await.expect("delivered");
        assert_eq!(delivery.partition, 1);
        done.send(()).expect("waited for");
        engine.admin().delete_topic("t").await.expect("deleted");
        let end = subscription.ended().await;
        let gone = EngineError::Partition(PartitionError::UnknownPartition);
        assert!(
            matches!(&end, SubscriptionEnd::Failed(error) if error.code() == gone.code()),
            "{end}"
        );
    });
}

#[test]
fn committed_offsets_are_the_groups() {
    with_engine(async |engine| {
        engine.admin().create_topic(NewTopic::new("t").partitions(2)).await.expect("created");
        let group = engine.group("g");
        assert_eq!(group.committed("t").await, Ok(BTreeMap::new()));
        group.commit("t", &BTreeMap::from([(1, Offset(5))])).await.expect("committed");
        let committed = engine.group("g").committed("t").await.expect("fetched");
        let offset = CommittedOffset { offset: Offset(5), metadata: String::new() };
        assert_eq!(committed, BTreeMap::from([(1, offset)]));
        let rejected = group.commit("t", &BTreeMap::from([(2, Offset(5))])).await;
        assert_eq!(rejected, Err(EngineError::Partition(PartitionError::UnknownPartition)));
    });
}

/// A subscriber that forwards each delivery.
struct Quick(mpsc::UnboundedSender<Delivery>);

impl Actor for Quick {
    type Context = Context<Self>;
}

impl Handler<Delivery> for Quick {
    type Result = ();

    fn handle(&mut self, delivery: Delivery, _: &mut Context<Self>) {
        // The send result is ignored because the test may have dropped the receiver.
        drop(self.0.send(delivery));
    }
}

#[test]
fn members_share_the_partitions_of_a_group_and_take_over_where_one_left() {
    with_engine(async |engine| {
        engine.admin().create_topic(NewTopic::new("t").partitions(2)).await.expect("created");
        let topic = engine.topic("t");
        let (sender, mut delivered) = mpsc::unbounded_channel();
        let join = async || {
            let subscriber = Quick(sender.clone()).start().recipient();
            engine.group("g").join(&["t"], subscriber).await.expect("joined")
        };
        let mut first = join().await;
        assert_eq!(first.assignment()["t"], [0, 1]);
        topic.partition(1).append(Batch::value("a")).await.expect("appended");
        assert_eq!(delivered.recv().await.expect("delivered").partition, 1);

        let second = join().await;
        first.reassigned().await.expect("still a member");
        let mut shares = [&first, &second].map(|member| member.assignment()["t"].clone());
        shares.sort();
        assert_eq!(shares, [[0], [1]]);
        let group = engine.group("g");
        let described = group.describe().await.expect("described");
        assert_eq!((&*described.state, &*described.protocol_type), ("Stable", "consumer"));
        let member = |it: &GroupMemberDescription| (it.host.clone(), it.assignment["t"].clone());
        let mut members: Vec<_> = described.members.iter().map(member).collect();
        members.sort();
        assert_eq!(members, [("in-process".into(), vec![0]), ("in-process".into(), vec![1])]);
        let rejected = group.delete().await.expect_err("it has members");
        assert_eq!(rejected.code(), ResponseError::NonEmptyGroup);
        for index in 0..2 {
            topic.partition(index).append(Batch::value("b")).await.expect("appended");
            let delivery = delivered.recv().await.expect("delivered");
            assert_eq!((delivery.partition, delivery.records.len()), (index, 1));
        }

        second.leave().await.expect("left");
        first.reassigned().await.expect("still a member");
        assert_eq!(first.assignment()["t"], [0, 1]);
        for index in 0..2 {
            topic.partition(index).append(Batch::value("c")).await.expect("appended");
            let delivery = delivered.recv().await.expect("delivered");
            assert_eq!((delivery.partition, delivery.records.len()), (index, 1));
        }
        first.leave().await.expect("left");
        let committed = engine.group("g").committed("t").await.expect("fetched");
        let offsets: Vec<i64> = committed.values().map(|it| it.offset.0).collect();
        assert_eq!(offsets, [2, 3]);
        assert_eq!(engine.admin().groups().await.expect("listed")[0].state, "Empty");
        group.delete().await.expect("deleted");
        assert_eq!(engine.admin().groups().await.expect("listed"), []);
        let rejected = group.describe().await.expect_err("it is gone");
        assert_eq!(rejected.code(), ResponseError::GroupIdNotFound);
    });
}

/// A kcat consumer in group `g`, killed on drop. `member` returns `None` if kcat is not installed.
struct Kcat(std::process::Child);

impl Kcat {
    fn member(address: &str) -> Self {
        let mut command = std::process::Command::new("kcat");
        command.args(["-b", address, "-G", "g", "-q", "-u", "-f", "%p %s\\n"]);
        command.args(["-X", "heartbeat.interval.ms=300", "-X", "auto.offset.reset=earliest", "t"]);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        Self(command.spawn().expect("kcat is not installed: run .ci/setup"))
    }
}

impl Drop for Kcat {
    fn drop(&mut self) {
        // The process may have exited already.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
#[ignore = "gate"]
fn a_group_has_members_inside_and_outside() {
    System::new().block_on(async {
        let engine = Engine::ephemeral().start().await.expect("started");
        engine.admin().create_topic(NewTopic::new("t").partitions(2)).await.expect("created");
        let (sender, mut delivered) = mpsc::unbounded_channel();
        let inside = Quick(sender).start().recipient();
        let mut inside = engine.group("g").join(&["t"], inside).await.expect("joined");
        let mut outside = Kcat::member(&engine.listeners()[0].bound.to_string());
        inside.reassigned().await.expect("still a member");
        let ours = inside.assignment()["t"].clone();
        assert_eq!(ours.len(), 1);
        for index in 0..2 {
            engine.topic("t").partition(index).append(Batch::value("v")).await.expect("appended");
        }
        assert_eq!(delivered.recv().await.expect("delivered").partition, ours[0]);
        let stdout = outside.0.stdout.take().expect("its output is a pipe");
        let line = tokio::task::spawn_blocking(|| {
            std::io::BufReader::new(stdout).lines().next().expect("a line").expect("readable")
        });
        assert_eq!(line.await.expect("read"), format!("{} v", 1 - ours[0]));
        drop(outside);
        inside.leave().await.expect("left");
        engine.stop().await;
    });
}

#[test]
fn an_ephemeral_engine_in_a_directory_of_the_tests_own_keeps_its_data() {
    System::new().block_on(async {
        let directory = tempfile::tempdir().expect("a directory");
        let start = || {
            let path = directory.path().display();
            Engine::ephemeral().config("log.dirs", path).without_listener().start()
        };
        let engine = start().await.expect("started");
        engine.topic("t").append(Batch::value("v")).await.expect("appended");
        engine.stop().await;
        // The shutdown was clean.
        assert!(directory.path().join(".kafka_cleanshutdown").exists());
        let engine = start().await.expect("started again");
        let read = engine.topic("t").partition(0).read(Offset(0)).await.expect("read");
        assert_eq!(values(&read), [b"v"]);
        engine.stop().await;
    });
}

#[test]
fn engines_in_one_process_do_not_meet() {
    System::new().block_on(async {
        let start = || Engine::ephemeral().start();
        let first = start().await.expect("started");
        let second = start().await.expect("started");
        assert_ne!(first.listeners()[0].bound, second.listeners()[0].bound);
        first.topic("t").append(Batch::value("v")).await.expect("appended");
        assert_eq!(second.admin().topics(), Ok(Vec::new()));
        first.stop().await;
        second.topic("t").append(Batch::value("v")).await.expect("appended");
        second.stop().await;
    });
}

#[test]
fn refusals_have_their_numbers() {
    with_engine(async |engine| {
        let topic = engine.topic("x");
        let large = topic.append(Batch::value(vec![0; 3_000_000])).await.expect_err("refused");
        assert!(large.to_string().contains("exceed max.message.bytes of x, 1048588"), "{large}");
        let none = topic.partition(9).append(Batch::value("v")).await.expect_err("refused");
        assert!(none.to_string().starts_with("x has no partition 9, it has 1"), "{none}");
    });
}

#[tokio::test]
async fn a_start_outside_an_actix_system_says_what_to_do() {
    let Err(error) = Engine::ephemeral().start().await else { panic!("it started") };
    assert!(error.to_string().contains("#[actix::main]"), "{error}");
}
