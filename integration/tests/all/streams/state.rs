//! Local state, restores, refused starts, and the reset of an application.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_client::admin::{ConfigChange, ResourceKind};
use ottla_client::{NewRecord, Offset, TransactionConfig};
use ottla_streams::TaskPhase;

use super::*;
use crate::resource_limits::SmallDisk;

fn restored(running: &Streams) -> i64 {
    running.tasks().iter().map(|task| task.restored).sum()
}

/// Changes a byte in each file that is large enough.
fn damage(path: &Path, at: usize) {
    if path.is_dir() {
        return path.read_dir().unwrap().for_each(|entry| damage(&entry.unwrap().path(), at));
    }
    // The journal is preallocated, and holds nothing.
    if path.extension().is_none() {
        let mut bytes = std::fs::read(path).unwrap();
        bytes.get_mut(at).into_iter().for_each(|byte| *byte ^= 0x55);
        std::fs::write(path, bytes).unwrap();
    }
}

#[actix::test]
#[ignore = "gate"]
async fn state_beyond_the_budget_is_kept_on_disk_and_rebuilt_after_damage() {
    let ((_broker, client, input), dir) = (broker().await, tempfile::tempdir().unwrap());
    let rows =
        Vec::from_iter((1_000..2_200).map(|it| (it.to_string(), it.to_string().repeat(250))));
    input.send_all(rows.clone()).await.unwrap();
    let app = Topology::new("large").memory_budget(1 << 20);
    let table = app.table("rows", &input);
    let error = app.start(&client).await.unwrap().stopped().await.unwrap_err();
    assert!(error.to_string().contains("set a state_dir"), "{error}");
    let app = app.state_dir(dir.path());
    for (round, damaged_byte) in [None, None, Some(20_000), Some(0)].into_iter().enumerate() {
        damaged_byte.into_iter().for_each(|at| damage(dir.path(), at));
        let running = app.start(&client).await.unwrap();
        catch_up(&running).await;
        assert!(running.table(&table).range(.., usize::MAX).await.unwrap() == rows);
        assert!(running.tasks().iter().map(|task| task.memory).sum::<usize>() < 1 << 19);
        assert_eq!(restored(&running) <= 2, round == 1, "round {round}");
        running.stop().await.unwrap();
    }
}

#[actix::test]
#[ignore = "gate"]
async fn a_disk_with_room_for_the_state_but_not_for_its_compaction_stops_the_instance() {
    let disk = SmallDisk::mount();
    let (_broker, client, input) = broker().await;
    std::fs::write(disk.path("ballast"), vec![0; 8 << 20]).unwrap();
    input.send_all((0..700).map(|it| (it.to_string(), "x".repeat(10_000)))).await.unwrap();
    let app = Topology::new("full").memory_budget(1 << 20).state_dir(disk.path("state"));
    let table = app.table("rows", &input);
    let running = app.start(&client).await.unwrap();
    let error = tokio::time::timeout(TIMEOUT, running.stopped()).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("No space left"), "{error}");

    std::fs::remove_file(disk.path("ballast")).unwrap();
    let running = app.memory_budget(64 << 20).start(&client).await.unwrap();
    catch_up(&running).await;
    assert_eq!(running.table(&table).range(.., usize::MAX).await.unwrap().len(), 700);
    assert!(restored(&running) < 200, "the local state was lost: {:?}", running.tasks());
    // The last checkpoint may fill the disk again.
    _ = running.stop().await;
}

#[actix::test]
async fn a_restore_reads_past_an_open_transaction_and_distrusts_old_local_state() {
    let ((_broker, client, input), dir) = (broker().await, tempfile::tempdir().unwrap());
    let (app, changelog) = (|| Topology::new("app"), "app-counts-changelog");
    input.send("a", "").await.unwrap();
    counting(app().state_dir(dir.path()), &client).await.0.stop().await.unwrap();
    let is_running =
        |it: &Streams| it.tasks().iter().filter(|it| it.phase == TaskPhase::Running).count();
    let (other, counts) = counting(app(), &client).await;
    until("both tasks run", async || is_running(&other) == 2).await;
    let mut zombie = client.transactional_producer(TransactionConfig::new("zombie")).await.unwrap();
    zombie.begin().await.unwrap();
    zombie.send(NewRecord::new(changelog, "junk").with_key("a")).await.unwrap().await.unwrap();
    input.send("a", "").await.unwrap();
    catch_up(&other).await;
    other.stop().await.unwrap();
    let change = [ConfigChange::Set("delete.retention.ms".into(), "1".into())];
    let admin = client.admin().await.unwrap();
    admin.alter_configs(ResourceKind::Topic, changelog, &change).await.unwrap().unwrap();

    let (running, _) = counting(app().state_dir(dir.path()), &client).await;
    // The first count and its marker are read again, although the directory had them.
    until("the restore is held up", async || restored(&running) == 2 && is_running(&running) > 0)
        .await;
    assert_eq!(running.tasks()[0].phase, TaskPhase::Restoring);
    zombie.abort().await.unwrap();
    assert_eq!(running.table(&counts).get("a").await.unwrap(), Some(2));
    running.stop().await.unwrap();
}

#[actix::test]
async fn input_that_ends_before_its_committed_offset_is_not_counted_again() {
    let (_broker, client, input) = broker().await;
    let partition = input.send("a", "").await.unwrap().partition;
    counting(Topology::new("app"), &client).await.0.stop().await.unwrap();
    let offsets = BTreeMap::from([(partition, Offset(5))]);
    client.admin().await.unwrap().alter_group_offsets("app", &offsets).await.unwrap();
    let app = Topology::new("app");
    app.stream(&input).count("counts");
    let running = app.start(&client).await.unwrap();
    let error = tokio::time::timeout(TIMEOUT, running.stopped()).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("below its committed offset 5"), "{error}");
    assert_eq!(records(&client, "app-counts-changelog").await.len(), 1);
}

#[actix::test]
async fn a_start_that_would_lose_or_mix_up_state_is_refused() {
    let ((_broker, client, input), dir) = (broker().await, tempfile::tempdir().unwrap());
    let reducing = |name| {
        let app = Topology::new("app");
        app.stream(&input).reduce(name, |first, _| first);
        app
    };
    input.send("a", "").await.unwrap();
    let (running, _) = counting(Topology::new("app").state_dir(dir.path()), &client).await;
    assert_refused(reducing("counts").state_dir(dir.path()), &client, "has locked it").await;
    running.stop().await.unwrap();
    client.admin().await.unwrap().delete_group("app").await.unwrap();
    let app = Topology::new("app");
    app.stream(&input).count("counts");
    let error = app.start(&client).await.unwrap().stopped().await.unwrap_err();
    assert!(error.to_string().contains("no offset for input-0"), "{error}");
    assert_refused(reducing("counts"), &client, "has changed from \"count,").await;
    assert_refused(reducing("first"), &client, "retire(\"counts\")").await;
    reducing("first").retire("counts").start(&client).await.unwrap().stop().await.unwrap();

    let other = client.topic::<String, String>("other").create(2).await.unwrap();
    let partition = Some(1 - input.send("a", "").await.unwrap().partition.partition);
    client.send(NewRecord { partition, ..other.record("a", "").unwrap() }).await.unwrap();
    let app = Topology::new("join");
    app.stream(&input).join("join", &app.table("rows", &other), |_, _| ());
    assert_refused(app, &client, "the same partitioner").await;

    client.admin().await.unwrap().create_partitions(&[("input", 3)]).await.unwrap();
    assert_refused(reducing("first"), &client, "partition count has changed").await;
}

#[actix::test]
#[ignore = "gate"]
async fn a_reset_application_starts_over_and_its_neighbour_does_not() {
    let ((broker, client, input), dir) = (broker().await, tempfile::tempdir().unwrap());
    let reset = |options: &[&str]| {
        reset(&broker, &[&["--input-topics", "input"], options].concat()).status.success()
    };
    input.send_all([("a", ""); 3]).await.unwrap();
    for (id, options, count) in [
        ("app-eu", &["--dry-run"][..], 3),
        ("app", &["--dry-run"], 3),
        ("app", &["--to-offset", "1"], 2),
        ("app", &["--dry-run"], 2),
        ("app", &[], 3),
        ("app-eu", &[], 3),
    ] {
        assert!(reset(options));
        let (running, counts) = counting(Topology::new(id).state_dir(dir.path()), &client).await;
        assert_eq!(running.table(&counts).get("a").await.unwrap(), Some(count));
        assert!(id != "app" || !reset(&[]), "a running application was reset");
        running.stop().await.unwrap();
    }
}

#[actix::test]
async fn a_checkpoint_after_an_aborted_transaction_is_kept() {
    let (_broker, client, input) = broker().await;
    let dir = tempfile::tempdir().unwrap();
    input.send("a", "").await.unwrap();
    counting(Topology::new("app"), &client).await.0.stop().await.unwrap();
    let mut zombie = client.transactional_producer(TransactionConfig::new("zombie")).await.unwrap();
    zombie.begin().await.unwrap();
    for _ in 0..130 {
        let record = NewRecord::new("app-counts-changelog", "junk").with_key("a");
        zombie.send(record).await.unwrap().await.unwrap();
    }
    zombie.abort().await.unwrap();
    // Only the first start reads the count and its marker.
    for offsets in [133, 131] {
        let (running, _) = counting(Topology::new("app").state_dir(dir.path()), &client).await;
        until("the store is restored", async || restored(&running) == offsets).await;
        running.stop().await.unwrap();
    }
}

#[actix::test]
#[ignore = "gate"]
async fn a_first_commit_that_has_failed_leaves_no_state() {
    let ((broker, client, input), dir) = (broker().await, tempfile::tempdir().unwrap());
    let output = client.topic::<String, i64>("output");
    let app = Topology::new("app").state_dir(dir.path());
    app.stream(&input).count("counts").to_stream().to("output");
    let impatient = Client::builder()
        .bootstrap(&broker.bootstrap())
        .set("max.block.ms", 2_000)
        .set("request.timeout.ms", 2_000)
        .set("delivery.timeout.ms", 3_000);
    let impatient = impatient.connect().await.unwrap();
    output.create(1).await.unwrap();
    let running = app.start(&impatient).await.unwrap();
    until("the tasks run", async || running.state() == ottla_client::TaskState::Running).await;
    // The commit writes the changelog, and then fails for lack of its output topic.
    client.admin().await.unwrap().delete_topics(&["output"]).await.unwrap();
    input.send("a", "").await.unwrap();
    until("the commit has failed", async || running.last_error().is_some()).await;
    running.stop().await.unwrap();

    output.create(1).await.unwrap();
    process_all(app, &client).await;
    assert_eq!(values::<i64>(&client, "output").await, [1]);
}
