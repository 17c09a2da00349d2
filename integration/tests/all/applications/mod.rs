//! The application API. One suite runs against an embedded engine, a real Kafka, and in
//! `tls::cluster` three nodes with TLS and ACLs; only the line that makes the client differs.

mod consumers;
mod failures;
mod protocol;
mod queues;
mod topics;

use std::time::Duration;

use futures_util::FutureExt;
use ottla::Engine;
use ottla::client::*;
use ottla_integration::KafkaProcess;
use ottla_integration::tools::Java;
use ottla_runtime::fault::{self, Moment};
use tokio::time::{sleep, timeout};

const LIMIT: Duration = Duration::from_secs(120);

const SHORT_LOCKS: (&str, &str) = ("group.share.min.record.lock.duration.ms", "1000");

/// Broker settings that shorten the suite.
pub(crate) const SETTINGS: [(&str, &str); 5] = [
    SHORT_LOCKS,
    ("share.coordinator.state.topic.num.partitions", "3"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
];

/// Runs every case, with topics and groups whose names start with `app.`, and closes the client.
pub(crate) async fn suite(client: Client) {
    macro_rules! cases {
        ($($case:path),*) => { [$((stringify!($case), $case(client.clone()).boxed())),*] };
    }
    let cases = cases![
        topics::records_go_to_the_java_partition_of_their_key,
        topics::send_and_send_all_route_alike_after_partitions_are_added,
        topics::a_recreated_topic_is_read_from_its_beginning,
        topics::a_table_restores_and_follows_committed_records,
        topics::a_table_has_the_latest_value_of_a_key_in_several_partitions,
        topics::a_table_reports_an_undecodable_record,
        consumers::counts_are_exact_through_panics_and_rebalances,
        consumers::counts_are_exact_with_concurrent_handlers,
        consumers::concurrent_handlers_keep_the_order_of_each_key,
        consumers::a_start_at_the_end_is_committed_before_any_record,
        consumers::an_assignor_exchanges_user_data,
        consumers::counts_are_exact_with_member_epochs,
        protocol::a_static_member_returns_to_its_partition,
        protocol::the_coordinator_evaluates_a_pattern,
        protocol::a_recreated_topic_gets_no_stale_offset,
        queues::each_acknowledgement_has_its_effect,
        queues::failures_are_released_or_rejected,
        queues::a_busy_worker_keeps_its_record_and_no_other,
        queues::an_error_policy_still_applies,
        queues::mistakes_are_named,
        failures::each_error_policy_accounts_for_a_bad_record,
        failures::a_consumer_stops_at_deleted_records,
        failures::an_actor_is_rebuilt_after_a_panic,
        failures::an_actor_that_ends_between_records_skips_none,
        failures::a_stuck_handler_is_reported_and_not_committed,
        failures::mistakes_are_named_at_the_start
    ];
    for (name, task) in cases.map(|(name, case)| (name, tokio::spawn(timeout(LIMIT, case)))) {
        task.await.expect(name).expect(name).expect(name);
    }
    let topic = client.topic::<(), ()>("app.last").create(1).await.unwrap();
    let consumer = topic.consume("app.last").for_each(async |_, _| Ok(())).await.unwrap();
    client.close().await;
    assert_eq!(consumer.status().state, TaskState::Stopped);
    assert!(matches!(topic.send((), ()).await, Err(Error::Closed)));
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(Duration::from_millis(5)).await;
    }
}

/// Returns every committed record of a topic.
async fn read_all<K: Codec, V: Codec>(
    topic: &TopicHandle<K, V>,
) -> HandlerResult<Vec<TypedRecord<K, V>>> {
    let (sender, records) = std::sync::mpsc::channel();
    let reader = topic.consume(&format!("{}.reader", topic.name()));
    let reader = reader.for_each(async move |it, _| sender.send(it).map_err(|_| "closed".into()));
    reader.await?.caught_up().await?;
    Ok(records.try_iter().collect())
}

#[actix::test]
#[ignore = "gate"]
async fn the_suite_passes_on_an_embedded_engine() {
    let engine = Engine::ephemeral().without_listener().config(SHORT_LOCKS.0, SHORT_LOCKS.1);
    let engine = engine.start().await.unwrap();
    suite(engine.client()).await;
    engine.stop().await;
}

#[tokio::test]
#[ignore = "full"]
async fn the_suite_passes_on_kafka() {
    let java = Java::fetch();
    let own = [
        ("transaction.state.log.min.isr", "1"),
        ("group.consumer.min.heartbeat.interval.ms", "500"),
        ("group.consumer.heartbeat.interval.ms", "500"),
        ("group.share.min.heartbeat.interval.ms", "500"),
        ("group.share.heartbeat.interval.ms", "500"),
    ];
    let settings = [&SETTINGS[..], &own].concat();
    let kafka = KafkaProcess::start(java, &settings);
    suite(Client::connect(&kafka.bootstrap()).await.unwrap()).await;
}

#[actix::test]
async fn the_actors_of_a_client_are_replaced_after_a_panic() {
    let engine = Engine::ephemeral().start().await.unwrap();
    let test = async {
        let builder = Client::builder().bootstrap(&engine.listeners()[0].bound.to_string());
        // The test times out if the group waits for the dead member.
        let client =
            builder.set("client.id", "fragile").set("session.timeout.ms", 300_000).build()?;
        let topic = client.topic::<i32, i32>("t").create(1).await?;
        // Before the consumer starts, whose own producer has this name and could take the fault.
        fault::panic_next("producer fragile", Moment::Before);
        assert!(topic.send(1, 1).await.unwrap_err().is_retriable());
        topic.send(1, 1).await?;
        let consumer = topic.consume("g").for_each(async |_, _| Ok(())).await?;
        for actor in ["admin", "consumer"] {
            fault::panic_next(&format!("{actor} fragile"), Moment::Before);
        }
        _ = topic.partitions().await;
        until(|| consumer.status().restarts > 0).await;
        topic.send(1, 2).await?;
        consumer.caught_up().await?;
        consumer.stop().await?;
        let worker = topic.consume("q").queue().for_each(async |_, _| Ok(())).await?;
        fault::panic_next("share consumer fragile", Moment::Before);
        until(|| worker.status().restarts > 0).await;
        topic.send(1, 2).await?;
        worker.caught_up().await?;
        let table = topic.table().await?;
        fault::panic_next("consumer fragile", Moment::Before);
        table.put(1, 3).await?;
        table.get(1)
    };
    assert_eq!(timeout(LIMIT, test).await.unwrap().unwrap(), Some(3));
    engine.stop().await;
}

#[tokio::test]
async fn an_absent_broker_is_named_as_the_cause() {
    // A socket that is bound and does not listen refuses connections.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    let client = Client::builder().bootstrap(&address).set("max.block.ms", 50).build().unwrap();
    let topic = client.topic::<i32, i32>("t");
    for error in [
        Client::connect(&address).await.unwrap_err(),
        topic.send(1, 1).await.unwrap_err(),
        topic.send_all([(1, 1)]).await.unwrap_err(),
        topic.table().await.unwrap_err(),
    ] {
        assert_eq!(error.to_string(), format!("cannot connect to {address}: connection refused"));
    }
}

#[actix::test]
async fn a_start_does_not_wait_for_a_member_that_does_not_rejoin() {
    let engine = Engine::ephemeral().without_listener().start().await.unwrap();
    let topic = engine.client().topic::<i32, i32>("t").create(1).await.unwrap();
    // Like a killed member, this one learns of no rebalance.
    let silent = topic.consume("g").set("session.timeout.ms", 900_000);
    let silent = silent.set("heartbeat.interval.ms", 300_000).for_each(async |_, _| Ok(()));
    let silent = silent.await.unwrap();
    let start = topic.consume("g").for_each(async |_, _| Ok(()));
    let next = timeout(engine.client().config().api_timeout / 2, start).await.unwrap().unwrap();
    assert_eq!(next.status().state, TaskState::Starting);
    silent.stop().await.unwrap();
    topic.send(1, 1).await.unwrap();
    next.caught_up().await.unwrap();
    engine.stop().await;
}
