//! `ottla::streams` against real brokers.

mod kills;
mod origins;
mod partitioning;
mod processing;
mod state;
mod watermarks;

use std::time::{Duration, Instant};

use ottla_client::{Client, Codec, ConsumerRecord, Topic, TopicPartition};
use ottla_integration::{OttlaOptions, OttlaProcess};
use ottla_streams::{Streams, Table, Topology};

const TIMEOUT: Duration = Duration::from_secs(120);

const BROKER_SETTINGS: [(&str, &str); 4] = [
    // Results have event times in 1970, which retention would delete during a slow test.
    ("log.retention.ms", "-1"),
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("group.initial.rebalance.delay.ms", "0"),
];

fn options() -> OttlaOptions {
    BROKER_SETTINGS.iter().fold(OttlaOptions::default(), |all, (key, value)| all.set(key, value))
}

/// A broker, its client, and the topic `input` with two partitions.
async fn broker() -> (OttlaProcess, Client, Topic<String, String>) {
    let broker = options().start();
    let client = Client::connect(&broker.bootstrap()).await.unwrap();
    let input = client.topic("input").create(2).await.unwrap();
    (broker, client, input)
}

async fn until(what: &str, mut is_true: impl AsyncFnMut() -> bool) {
    let started = Instant::now();
    while !is_true().await {
        assert!(started.elapsed() < TIMEOUT, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Checks that a future can run in any tokio task.
fn sendable<F: Send>(future: F) -> F {
    future
}

async fn catch_up(running: &Streams) {
    let result = tokio::time::timeout(TIMEOUT, sendable(running.caught_up())).await;
    assert!(
        matches!(result, Ok(Ok(()))),
        "{result:?} {:?} {:?}",
        running.last_error(),
        running.tasks()
    );
}

async fn assert_refused(app: Topology, client: &Client, words: &str) {
    let error = app.start(client).await.unwrap_err().to_string();
    assert!(error.contains(words), "{error}");
}

async fn assert_stops(running: &Streams, words: &str) {
    let error = tokio::time::timeout(TIMEOUT, running.stopped()).await.unwrap().unwrap_err();
    assert!(error.to_string().contains(words), "{error}");
}

/// Starts an application, lets it catch up, and stops it.
async fn process_all(app: Topology, client: &Client) {
    let running = app.start(client).await.unwrap();
    catch_up(&running).await;
    running.stop().await.unwrap();
}

/// Runs `streams-application-reset` for the application `app`.
fn reset(broker: &OttlaProcess, options: &[&str]) -> std::process::Output {
    let mut command = std::process::Command::new(ottla_integration::binary::ottla());
    command.args(["streams-application-reset", "--application-id", "app"]);
    command.args(["--bootstrap-server", &broker.bootstrap()]).args(options).output().unwrap()
}

/// Starts an application that counts the keys of `input`, and lets it catch up.
async fn counting(app: Topology, client: &Client) -> (Streams, Table<String, i64>) {
    let counts = app.stream::<String, String>("input").count("counts");
    let running = sendable(app.start(client)).await.unwrap();
    catch_up(&running).await;
    (running, counts)
}

/// The committed records of a topic, up to its current high watermarks.
async fn records(client: &Client, topic: &str) -> Vec<ConsumerRecord> {
    let count = client.topic::<(), ()>(topic).partitions().await.unwrap();
    let partitions = Vec::from_iter((0..count).map(|it| TopicPartition::new(topic, it)));
    let mut reader = ottla_client::task::TableReader::start(client).await.unwrap();
    let (ends, mut all) = (reader.high_watermarks(&partitions).await.unwrap(), Vec::new());
    partitions.into_iter().for_each(|partition| reader.add(partition, None));
    until("the topic is read", async || {
        all.extend(reader.poll(Duration::from_millis(100)).await.unwrap());
        ends.iter().all(|(partition, end)| reader.position(partition) >= Some(*end))
    })
    .await;
    all
}

async fn values<V: Codec>(client: &Client, topic: &str) -> Vec<V> {
    let records = records(client, topic).await;
    records.iter().map(|record| V::decode_nullable(record.value.as_deref()).unwrap()).collect()
}
