//! Input from other partitioners than Java's, and inputs that gain partitions.

use ottla_client::{NewRecord, TaskState};
use ottla_streams::{StreamsError, Windows};

use super::*;

const CURE: &str = "repartition_inputs()";

fn keys() -> impl Iterator<Item = String> {
    (0..20).map(|number| format!("key-{number}"))
}

async fn send_like_java(topic: &Topic<String, String>) {
    topic.send_all(keys().map(|key| (key, ""))).await.unwrap();
}

async fn send_like_librdkafka(topic: &Topic<String, String>) {
    for key in keys() {
        let mut crc = flate2::Crc::new();
        crc.update(key.as_bytes());
        let partition = Some((crc.sum() % 2) as i32);
        topic
            .client()
            .send(NewRecord { partition, ..topic.record(key, "").unwrap() })
            .await
            .unwrap();
    }
}

async fn assert_cured(client: &Client, count: i64) {
    let (running, counts) = counting(Topology::new("app").repartition_inputs(), client).await;
    let rows = running.table(&counts).range(.., usize::MAX).await.unwrap();
    assert_eq!(Vec::from_iter(rows.iter().map(|row| row.1)), [count; 20]);
    running.stop().await.unwrap();
}

#[actix::test]
async fn a_running_join_stops_before_it_commits_a_misplaced_key() {
    let (_broker, client, input) = broker().await;
    let rows = client.topic::<String, String>("rows").create(2).await.unwrap();
    let joining = |app: Topology| {
        let table = app.table("rows", &rows);
        app.stream(&input).left_join("join", &table, |_, row| row.is_some()).to("out");
        app
    };
    let running = joining(Topology::new("app")).start(&client).await.unwrap();
    send_like_java(&rows).await;
    catch_up(&running).await;
    send_like_librdkafka(&input).await;
    assert_stops(&running, CURE).await;
    process_all(joining(Topology::new("app").repartition_inputs()), &client).await;
    assert_eq!(values::<bool>(&client, "out").await, [true; 20]);
}

#[actix::test]
async fn a_global_table_with_a_key_in_two_partitions_stops_the_application() {
    let (_broker, client, input) = broker().await;
    let rows = client.topic::<String, String>("rows").create(2).await.unwrap();
    send_like_java(&rows).await;
    send_like_librdkafka(&rows).await;
    send_like_java(&input).await;
    let app = Topology::new("app");
    let table = app.global_table("rows", &rows);
    app.stream(&input).join_global(&table, |key, _| key.clone(), |_, row| row.clone()).to("out");
    assert_stops(&app.start(&client).await.unwrap(), "may load an outdated row").await;
    assert!(records(&client, "out").await.is_empty());
    process_all(app.trust_partitioning(), &client).await;
}

#[actix::test]
async fn counts_survive_added_partitions_once_the_input_is_repartitioned() {
    let (broker, client, input) = broker().await;
    send_like_java(&input).await;
    // With a directory, the instance is a static member of its group.
    let dir = tempfile::tempdir().unwrap();
    let (running, _) = counting(Topology::new("app").state_dir(dir.path()), &client).await;
    client.admin().await.unwrap().create_partitions(&[("input", 3)]).await.unwrap();
    until("the input has grown", async || input.partitions().await.unwrap() == 3).await;
    send_like_java(&input).await;
    assert_stops(&running, CURE).await;
    assert_cured(&client, 2).await;

    assert!(reset(&broker, &["--input-topics", "input"]).status.success());
    let app = Topology::new("app");
    app.stream(&input).count("counts");
    assert_refused(app, &client, CURE).await;
    assert_cured(&client, 2).await;
}

#[actix::test]
async fn open_windows_show_the_partitioner_of_an_earlier_run() {
    let (_broker, client, input) = broker().await;
    let windowed = |app: Topology| {
        app.stream(&input).windowed_by(Windows::tumbling(TIMEOUT, TIMEOUT)).count("counts");
        app
    };
    send_like_librdkafka(&input).await;
    process_all(windowed(Topology::new("app")), &client).await;
    send_like_java(&input).await;
    assert_refused(windowed(Topology::new("app")), &client, CURE).await;
    let repartitioned = windowed(Topology::new("app").repartition_inputs());
    assert_refused(repartitioned, &client, "build the state again").await;
    process_all(windowed(Topology::new("app").trust_partitioning()), &client).await;
}

#[actix::test]
async fn queries_follow_the_partitioner_of_the_input() {
    let (_broker, client, input) = broker().await;
    let (first, counts) = counting(Topology::new("app"), &client).await;
    let (second, _) = counting(Topology::new("app"), &client).await;
    let is_settled = |it: &Streams| it.instances().len() == 2 && it.state() == TaskState::Running;
    until("both run a task", async || is_settled(&first) && is_settled(&second)).await;
    send_like_librdkafka(&input).await;
    catch_up(&first).await;
    catch_up(&second).await;
    for key in keys() {
        match [first.table(&counts).get(&key).await, second.table(&counts).get(&key).await] {
            [Ok(Some(1)), Err(StreamsError::NotLocal(_))]
            | [Err(StreamsError::NotLocal(_)), Ok(Some(1))] => {}
            answers => panic!("{key}: {answers:?}"),
        }
    }
    client.close().await;
}

#[actix::test]
async fn an_upgrade_keeps_aggregates_by_partition_running() {
    let (_broker, client, input) = broker().await;
    let counted = |app: Topology| {
        app.stream(&input).count("counts");
        app
    };
    send_like_java(&input).await;
    send_like_librdkafka(&input).await;
    process_all(counted(Topology::new("app").trust_partitioning()), &client).await;
    assert_refused(counted(Topology::new("app")), &client, CURE).await;
    // Release 64f48a67 records the same definition without headers.
    let definitions = client.topic::<String, String>("app-definitions-changelog");
    let text = values::<String>(&client, definitions.name()).await.pop().unwrap();
    definitions.send("app-counts-changelog", text).await.unwrap();
    for _ in 0..2 {
        send_like_librdkafka(&input).await;
        process_all(counted(Topology::new("app")), &client).await;
    }
}

#[actix::test]
async fn the_watermark_waits_for_an_added_partition() {
    let (_broker, client, input) = broker().await;
    let app = Topology::new("app").repartition_inputs().idle_timeout(TIMEOUT);
    let windows = Windows::tumbling(Duration::from_secs(1), Duration::ZERO);
    app.stream(&input).windowed_by(windows).count("counts").final_results().to("out");
    let running = app.start(&client).await.unwrap();
    client.send(NewRecord { timestamp: Some(1), ..input.record("a", "").unwrap() }).await.unwrap();
    catch_up(&running).await;
    client.admin().await.unwrap().create_partitions(&[("input", 3)]).await.unwrap();
    until("the input has grown", async || input.partitions().await.unwrap() == 3).await;
    for timestamp in [Some(1), Some(1_000)] {
        for partition in (0..3).map(Some) {
            let record = NewRecord { partition, timestamp, ..input.record("a", "").unwrap() };
            client.send(record).await.unwrap();
        }
    }
    until("the window closes", async || !records(&client, "out").await.is_empty()).await;
    assert_eq!(values::<i64>(&client, "out").await, [4]);
    running.stop().await.unwrap();
}
