//! Error policies, supervision, async steps, idle windows, and work shared between instances.

use ottla_client::{ErrorPolicy, NewRecord, TaskState};
use ottla_runtime::fault::{self, Moment};
use ottla_streams::{AsyncLimits, StreamsError, TaskPhase, Windows};

use super::*;

#[actix::test]
async fn a_bad_record_stops_the_application_or_becomes_a_dead_letter() {
    let (_broker, client, input) = broker().await;
    input.send_all([("a", "1"), ("a", "two"), ("a", "3")]).await.unwrap();
    client.send(NewRecord::new("input", vec![0xff]).with_key("a")).await.unwrap();
    let app = Topology::new("sums");
    app.stream(&input).aggregate("sums", 0, |sum, it| sum + it.parse::<i64>().unwrap()).to("out");
    let error = app.start(&client).await.unwrap().stopped().await.unwrap_err().to_string();
    assert!(error.contains("offset 1 of input-0 failed: panic"), "{error}");
    assert_eq!(values::<i64>(&client, "out").await, [1]);

    let running =
        app.on_error(ErrorPolicy::DeadLetter("dead".into())).start(&client).await.unwrap();
    catch_up(&running).await;
    assert_eq!(values::<i64>(&client, "out").await, [1, 4]);
    assert_eq!(values::<Vec<u8>>(&client, "dead").await, [b"two".to_vec(), vec![0xff]]);
    running.stop().await.unwrap();
}

#[actix::test]
async fn a_failed_task_actor_is_rebuilt() {
    let (_broker, client, input) = broker().await;
    let (running, counts) = counting(Topology::new("rebuilt"), &client).await;
    for (count, moment) in (1..).zip([Moment::Before, Moment::After, Moment::Before]) {
        // Before the record, or the task may be done with it and the fault hit a later step.
        fault::panic_next("stream task rebuilt 0_0", moment);
        input.send("a", "").await.unwrap();
        catch_up(&running).await;
        assert_eq!(running.table(&counts).get("a").await.unwrap(), Some(count));
    }
    assert!(running.last_error().is_some());
    running.stop().await.unwrap();
}

#[actix::test]
async fn async_calls_keep_their_order_and_time_out() {
    let (_broker, client, input) = broker().await;
    let offsets = client.topic::<String, u64>("offsets").create(3).await.unwrap();
    offsets.send("a", 1_000).await.unwrap();
    input.send_all((0..200).map(|it| ("a", it.to_string()))).await.unwrap();
    let app = Topology::new("calls").at_least_once().on_error(ErrorPolicy::Skip);
    let offsets = app.global_table("offsets", &offsets);
    app.stream(&input)
        .map_async(AsyncLimits::new(50).timeout(Duration::from_millis(500)), async |_, text| {
            let number: u64 = text.parse()?;
            tokio::time::sleep(Duration::from_millis(if number == 0 {
                999_999
            } else {
                number % 7
            }))
            .await;
            Ok::<_, std::num::ParseIntError>(number)
        })
        .join_global(&offsets, |key, _| key.clone(), |number, offset| number + offset)
        .to("out");
    let running = app.start(&client).await.unwrap();
    catch_up(&running).await;
    assert_eq!(values::<u64>(&client, "out").await, Vec::from_iter(1_001..1_200));
    assert_eq!(running.table(&offsets).get("a").await.unwrap(), Some(1_000));
    running.stop().await.unwrap();
}

#[actix::test]
async fn a_join_waits_for_rows_that_were_written_while_its_table_was_paused() {
    let (_broker, client, input) = broker().await;
    let rows = client.topic::<String, String>("rows").create(2).await.unwrap();
    let record = |topic: &str, value: &'static str, time: i64| NewRecord {
        timestamp: Some(ottla_runtime::now().wall_ms - 3_600_000 + time * 600_000),
        ..NewRecord::new(topic, value).with_key("a")
    };
    for (topic, value, time) in [("input", "slow", 1), ("rows", "old", 2), ("input", "", 4)] {
        client.send(record(topic, value, time)).await.unwrap();
    }
    let (app, writer) = (Topology::new("paused"), client.clone());
    let stream = app.stream(&input);
    stream.filter(|_, value| value == "slow").map_async(AsyncLimits::new(1), move |_, _| {
        let writer = writer.clone();
        async move {
            // A task that is held up for this long has its inputs paused.
            tokio::time::sleep(Duration::from_millis(500)).await;
            writer.send(record("rows", "new", 3)).await.map(drop)
        }
    });
    stream.join("join", &app.table("rows", &rows), |_, row| row.clone()).to("out");
    let running = app.start(&client).await.unwrap();
    catch_up(&running).await;
    assert_eq!(values::<String>(&client, "out").await, ["new"]);
    running.stop().await.unwrap();
}

#[actix::test]
async fn an_idle_task_closes_its_last_window() {
    let (_broker, client, input) = broker().await;
    input.send_all([("a", "99999999999999"), ("a", "1"), ("a", "2")]).await.unwrap();
    let app = Topology::new("idle").threads(2).idle_timeout(Duration::from_millis(100));
    let windows = Windows::tumbling(Duration::from_millis(200), Duration::ZERO).retention(TIMEOUT);
    let timed = app.stream(&input).with_timestamps(|_, time| time.parse().unwrap());
    let counts = timed.repartition("timed").windowed_by(windows).count("counts");
    counts.final_results().to("out");
    counts.to_stream().to("updates");
    let running = app.start(&client).await.unwrap();
    until("the window closes", async || values::<i64>(&client, "out").await == [2]).await;
    let view = running.windows(&counts);
    assert_eq!(sendable(view.fetch("a", ..)).await.unwrap().len(), 2);
    assert_eq!(
        view.fetch_all(..200, 10).await.unwrap(),
        [(ottla_streams::Windowed::new("a".into(), 0, 200), 2)]
    );
    running.stop().await.unwrap();
}

#[actix::test]
async fn instances_share_tasks_name_owners_and_keep_standbys() {
    let (_broker, client, input) = broker().await;
    input.send_all((0..20).map(|it| (it.to_string(), ""))).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let app = |name: &str| Topology::new("pair").endpoint(name).standby_replicas(1);
    let (first, counts) = counting(app("first").state_dir(dir.path()), &client).await;
    let (second, _) = counting(app("second"), &client).await;
    let is_settled = |it: &Streams| it.instances().len() == 2 && it.state() == TaskState::Running;
    until("both run a task", async || is_settled(&first) && is_settled(&second)).await;
    let (view, remote) = (second.table(&counts), first.table(&counts).range(.., 1).await.unwrap());
    let Err(StreamsError::NotLocal(owner)) = view.get(&remote[0].0).await else {
        panic!("it is remote")
    };
    assert_eq!(owner.endpoint.as_deref(), Some("first"));
    assert_eq!(view.owner(&remote[0].0).unwrap(), Some(owner));
    let stale = view.clone().allow_stale();
    until("the standby has it", async || stale.get(&remote[0].0).await.unwrap() == Some(1)).await;
    first.stop().await.unwrap();
    assert_eq!(
        client.admin().await.unwrap().describe_group("pair").await.unwrap().members.len(),
        1
    );
    until("one runs all", async || second.tasks().iter().all(|it| it.phase == TaskPhase::Running))
        .await;
    assert_eq!(view.range(.., 100).await.unwrap().len(), 20);
    second.stop().await.unwrap();
}
