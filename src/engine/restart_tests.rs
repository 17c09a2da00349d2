//! Tests of how group members and transactions end: with their engine, or with their subscriber.
//!
//! The engines' clocks are held, so a test that had to wait for a session or a transaction to time
//! out would never finish.

use std::collections::BTreeMap;

use actix::prelude::*;
use ottla_client::consumer::OffsetAndMetadata;
use ottla_client::{GroupOffsets, IsolationLevel, NewRecord, TopicPartition, TransactionConfig};
use ottla_wire::base::Offset;

use super::cluster_tests::{TIMEOUT, collector, receive};
use super::*;

fn with_directory(test: impl AsyncFnOnce(EngineBuilder)) {
    let directory = tempfile::tempdir().unwrap();
    let builder = Engine::ephemeral().config("log.dirs", directory.path().display());
    let test = test(builder.without_listener().held_clock());
    System::new().block_on(async { tokio::time::timeout(TIMEOUT, test).await.unwrap() });
}

/// Starts the engine again, with a rebalance delay that its members must skip.
async fn restart(builder: EngineBuilder) -> Engine {
    builder.config("group.initial.rebalance.delay.ms", 3_000).start().await.unwrap()
}

#[test]
fn a_restarted_engine_replaces_its_members_and_aborts_its_transactions() {
    with_directory(async |builder| {
        let (subscriber, mut deliveries) = collector();
        let join = async |engine: &Engine| {
            let group = engine.group("g").isolation(IsolationLevel::ReadCommitted);
            group.join(&["t"], subscriber.clone()).await.unwrap()
        };
        let engine = builder.clone().start().await.unwrap();
        let open = [engine.transaction().await.unwrap(), engine.transaction().await.unwrap()];
        open[1].append(&engine.topic("t"), Batch::value("aborted")).await.unwrap();
        let member = join(&engine).await;
        engine.kill().await;
        assert_eq!(member.ended().await, SubscriptionEnd::Failed(EngineError::Stopped));
        drop(open);

        let engine = restart(builder).await;
        let _member = join(&engine).await;
        engine.topic("t").append(Batch::value("a")).await.unwrap();
        assert_eq!(receive(&mut deliveries, 1).await, ["a"]);
        assert_eq!(engine.group("g").describe().await.unwrap().members.len(), 1);
        engine.stop().await;
    });
}

#[test]
fn an_exactly_once_consumer_resumes_after_a_kill_in_a_transaction() {
    with_directory(async |builder| {
        let consume = async |engine: &Engine| {
            let [input, output] = ["in", "out"].map(|it| engine.client().topic::<(), String>(it));
            let consumer = input.consume("g").exactly_once();
            let started = consumer
                .for_each(async move |record, out| Ok(out.send(&output, (), record.value)?));
            started.await.unwrap()
        };
        let engine = builder.clone().start().await.unwrap();
        engine.topic("in").append(Batch::value("a")).await.unwrap();
        let consumer = consume(&engine).await;
        consumer.caught_up().await.unwrap();
        // What a second consumer leaves behind if it is killed just before its commit.
        let client = engine.client();
        let id = ottla_client::task::TransactionalId::new(&client, "g");
        let producer = client.transactional_producer(TransactionConfig::new(id.as_str())).await;
        let mut producer = producer.unwrap();
        let skip =
            BTreeMap::from([(TopicPartition::new("in", 0), OffsetAndMetadata::at(Offset(2)))]);
        producer.begin().await.unwrap();
        producer.send(NewRecord::new("out", "aborted")).await.unwrap().await.unwrap();
        producer.send_offsets(GroupOffsets::new("g", skip)).await.unwrap();
        engine.kill().await;

        let engine = restart(builder).await;
        engine.topic("in").append(Batch::value("b")).await.unwrap();
        let _consumer = consume(&engine).await;
        let (subscriber, mut deliveries) = collector();
        let output = engine.topic("out").isolation(IsolationLevel::ReadCommitted);
        let _subscription = output.subscribe(subscriber, StartAt::Earliest).await.unwrap();
        assert_eq!(receive(&mut deliveries, 2).await, ["a", "b"]);
        engine.stop().await;
    });
}

#[test]
fn stop_commits_and_leaves_all_groups() {
    with_directory(async |builder| {
        let engine = builder.clone().start().await.unwrap();
        engine.topic("t").append(Batch::value("a")).await.unwrap();
        let (subscriber, mut deliveries) = collector();
        let _kept = engine.group("kept").join(&["t"], subscriber.clone()).await.unwrap();
        let dropped = engine.group("dropped").join(&["t"], subscriber).await.unwrap();
        let typed = engine.client().topic::<(), String>("t");
        let typed = typed.consume("typed").for_each(async |_, _| Ok(())).await.unwrap();
        typed.caught_up().await.unwrap();
        receive(&mut deliveries, 2).await;
        drop(dropped);
        engine.stop().await;

        let engine = restart(builder).await;
        engine.group("unused").await_coordinator().await.unwrap();
        // A listing names no group, so it removes no members of the earlier run.
        let groups = engine.admin().groups().await.unwrap();
        assert_eq!(groups.iter().map(|it| &*it.state).collect::<Vec<_>>(), ["Empty"; 3]);
        for group in ["kept", "typed"] {
            assert_eq!(engine.group(group).committed("t").await.unwrap()[&0].offset, Offset(1));
        }
        engine.stop().await;
    });
}

struct Panicking;

impl Actor for Panicking {
    type Context = Context<Self>;
}

impl Handler<Delivery> for Panicking {
    type Result = ();

    fn handle(&mut self, _: Delivery, _: &mut Context<Self>) {
        panic!("injected panic");
    }
}

#[test]
fn a_member_reports_that_its_subscriber_panicked() {
    with_directory(async |builder| {
        let engine = builder.start().await.unwrap();
        engine.admin().create_topic(NewTopic::new("t")).await.unwrap();
        let group = engine.group("g");
        let mut member = group.join(&["t"], Panicking.start().recipient()).await.unwrap();
        engine.topic("t").append(Batch::value("a")).await.unwrap();
        assert_eq!(member.reassigned().await, Err(SubscriptionEnd::SubscriberGone));
        assert_eq!(member.assignment(), BTreeMap::new());
        assert_eq!(member.leave().await, Err(SubscriptionEnd::SubscriberGone));
        assert_eq!(group.describe().await.unwrap().state, "Empty");
        assert_eq!(group.committed("t").await.unwrap()[&0].offset, Offset(0));
        engine.stop().await;
    });
}

#[test]
fn a_member_follows_new_topics_and_partitions() {
    with_directory(async |builder| {
        let engine = builder.start().await.unwrap();
        let (subscriber, mut deliveries) = collector();
        let member = engine.group("g").join(&["t"], subscriber).await.unwrap();
        assert_eq!(member.assignment(), BTreeMap::new());
        engine.topic("t").append(Batch::value("a")).await.unwrap();
        assert_eq!(receive(&mut deliveries, 1).await, ["a"]);
        engine.admin().add_partitions("t", 2).await.unwrap();
        engine.topic("t").partition(1).append(Batch::value("b")).await.unwrap();
        assert_eq!(receive(&mut deliveries, 1).await, ["b"]);
        engine.stop().await;
    });
}
