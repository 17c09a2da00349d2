//! `ottla rewind` for groups and queues, and confirmations whose preview no longer holds.

use std::io::{Read, Write};
use std::process::Stdio;
use std::time::{Duration, UNIX_EPOCH};

use ottla_client::{Client, NewRecord, TransactionConfig};
use ottla_integration::installed::program;
use ottla_integration::{OttlaOptions, binary, wait_for};
use serde_json::{Value, json};

use super::fixture::{Fixture, text};

/// A broker whose topic `t` has ten records, written at 1 to 10 s after the epoch. The group `g`
/// is at offset 8.
fn seeded() -> Fixture {
    let options = OttlaOptions::default()
        .with_http()
        .set("log.retention.ms", -1)
        .set("offsets.topic.num.partitions", 1)
        .set("share.coordinator.state.topic.num.partitions", 1);
    let fixture = Fixture::with(options);
    fixture.out("topics create t", "");
    write(&fixture, 10);
    fixture.out("groups g --reset-offsets --topic t --to-offset 8 --execute", "");
    fixture
}

fn write(fixture: &Fixture, count: i64) {
    let records = (1..=count).map(|n| json!({"value": n.to_string(), "timestamp": n * 1_000}));
    let body = json!({"records": records.collect::<Value>()});
    fixture.broker.http().post("/api/topics/t/records", &body).ok();
}

/// The old and the new offset in the first row of a rewind.
#[track_caller]
fn moved(fixture: &Fixture, words: &str) -> Value {
    let row = &fixture.json(&format!("rewind {words}"))["offsets"][0];
    json!([row["oldOffset"], row["newOffset"]])
}

#[test]
fn a_group_and_a_queue_move_to_a_time_or_an_offset() {
    let fixture = seeded();
    let preview = fixture.out("rewind g --to 1970-01-01T00:00:04 --dry-run", "");
    assert!(preview.contains("8    3    reads 5 again"), "{preview}");
    for (words, refusal) in [
        ("g --to earliest", "pass --yes"),
        ("h --topic t --to earliest --yes", "there is no group h\n"),
        ("g --partition 1 --to earliest --yes", "no partition 1"),
    ] {
        let said = fixture.refused(&format!("rewind {words}"));
        assert!(said.contains(refusal), "{said}");
    }
    assert_eq!(moved(&fixture, "g --shift -1 --yes"), json!([8, 7]));
    assert_eq!(moved(&fixture, "g --offset 99 --yes"), json!([7, 10]));
    assert_eq!(moved(&fixture, "g --to earliest --dry-run"), json!([10, 0]));

    fixture.out("queues create t --group workers", "");
    fixture.out("rewind workers --topic t --to latest --yes", "");
    assert_eq!(moved(&fixture, "workers --offset 9 --yes"), json!([10, 9]));
    let work = "console-share-consumer --topic t --group workers --max-messages 1";
    assert_eq!(fixture.out(work, ""), "10\n");
}

#[test]
fn a_queue_that_goes_back_keeps_its_earlier_jobs() {
    let fixture = seeded();
    fixture.out("queues create jobs", "");
    let due_ms = (UNIX_EPOCH.elapsed().unwrap() + Duration::from_hours(24)).as_millis();
    fixture.out(&format!("cat -P -t jobs -H ottla.deliver.at={due_ms}"), "delayed\n");
    fixture.out("cat -P -t jobs", "a\nb\nc\n");
    let work = |count: usize| {
        let worker = "console-share-consumer --topic jobs --group jobs --timeout-ms 60000";
        fixture.out(&format!("{worker} --max-messages {count}"), "")
    };
    let effect = |words: &str| {
        let row = &fixture.json(&format!("rewind jobs {words}"))["offsets"][0];
        json!([row["oldOffset"], row["repeated"], row["skipped"]])
    };
    assert_eq!(work(3), "a\nb\nc\n");
    assert_eq!(effect("--offset 2 --yes"), json!([0, 2, 0]));
    assert_eq!(work(2), "b\nc\n");
    let without_preview = json!({"offsets": [{"topic": "jobs", "partition": 0, "offset": "3"}]});
    fixture.broker.http().put("/api/groups/jobs/offsets", &without_preview).ok();
    assert_eq!(work(1), "c\n");
    assert_eq!(effect("--to latest --yes"), json!([0, 0, 1]));
    assert_eq!(effect("--to latest --dry-run"), json!([4, 0, 0]));
}

#[actix::test]
async fn a_transaction_marker_is_neither_a_job_nor_a_record_of_its_time() {
    let fixture = seeded();
    fixture.out("queues create jobs", "");
    let client = Client::connect(&fixture.broker.bootstrap()).await.unwrap();
    let mut producer = client.transactional_producer(TransactionConfig::new("p")).await.unwrap();
    // Each record is followed by a marker of the present time. The last one is aborted.
    for seconds in 1..=4 {
        producer.begin().await.unwrap();
        let (timestamp, value) = (Some(seconds * 1_000), Some(seconds.to_string().into()));
        let record = NewRecord { topic: "jobs".into(), timestamp, value, ..NewRecord::default() };
        producer.send(record).await.unwrap().await.unwrap();
        if seconds < 4 { producer.commit().await } else { producer.abort().await }.unwrap();
    }
    let http = fixture.broker.http();
    wait_for("the last marker", Duration::from_secs(60), || {
        fixture.out("get-offsets --topic jobs", "").contains("jobs:0:8").then_some(())
    });
    for (before, new_start) in [(3_000, "4"), (5_000, "8")] {
        let plan =
            http.post("/api/topics/jobs/trim/plan?ignore=waiting-jobs", &json!({"before": before}));
        assert_eq!(plan.ok()["partitions"][0]["new_start"], new_start);
    }
    // The statistics make the queue look at its backlog.
    fixture.out("queues describe jobs", "");
    let effect = |time: &str| {
        let row = &fixture.json(&format!("rewind jobs --to 1970-01-01T00:00:{time}"))["offsets"][0];
        json!([row["newOffset"], row["repeated"], row["skipped"]])
    };
    assert_eq!(effect("03 --yes"), json!([4, 0, 4]));
    let work = "console-share-consumer --topic jobs --group jobs --max-messages 1";
    assert_eq!(fixture.out(work, ""), "3\n");
    assert_eq!(effect("04 --dry-run"), json!([6, 0, 0]));
}

#[test]
fn a_reset_over_http_is_refused_once_its_preview_no_longer_holds() {
    let fixture = seeded();
    let http = fixture.broker.http();
    let plan = |group: &str, to: Value| {
        let request = json!({"topic": "t", "to": to});
        http.post(&format!("/api/groups/{group}/offsets/plan"), &request).ok()
    };
    let confirm =
        |group: &str, plan: &Value| http.put(&format!("/api/groups/{group}/offsets"), plan);
    let (shift, of_new_group) = (plan("g", json!({"shift": -1})), plan("h", json!("latest")));
    fixture.out("rewind g --offset 2 --yes", "");
    fixture.out("groups h --reset-offsets --topic t --to-offset 2 --execute", "");
    for response in [confirm("g", &shift), confirm("h", &of_new_group)] {
        assert!(
            response.status == 409 && response.body.contains("since the preview"),
            "{response:?}"
        );
    }

    let earliest = plan("g", json!("earliest"));
    fixture.out("trim t --offset 1", "");
    assert_eq!(confirm("g", &earliest).status, 409);
    let latest = plan("g", json!("latest"));
    write(&fixture, 5);
    assert_eq!([0; 2].map(|_| confirm("g", &latest).status), [204; 2]);
    assert_eq!(moved(&fixture, "g --to latest --dry-run"), json!([10, 15]));
}

#[test]
fn a_trim_over_http_deletes_only_the_records_of_its_preview() {
    let fixture = seeded();
    let http = fixture.broker.http();
    let plan = |request: Value| http.post("/api/topics/t/trim/plan", &request);
    let confirm = |plan: &Value| http.post("/api/topics/t/trim", plan).status;
    let start = || http.get("/api/topics/t").ok()["partitions"][0]["start_offset"].clone();
    for (request, status) in [
        (json!({"offset": 11}), 400),
        (json!({"offset": -1}), 400),
        (json!({"offset": 1, "before": "7d"}), 400),
        (json!({"partition": 1}), 404),
    ] {
        assert_eq!(plan(request).status, status);
    }
    for (request, new_start) in [(json!({"offset": "2"}), "2"), (json!({"before": 4_500}), "4")] {
        let planned = plan(request).ok();
        assert_eq!((&planned["records"], confirm(&planned)), (&json!(2), 204));
        assert_eq!(start(), new_start);
    }
    let all = plan(json!({})).ok();
    write(&fixture, 5);
    assert_eq!((confirm(&all), start()), (204, json!("10")));

    fixture.out("topics delete t", "");
    fixture.out("topics create t", "");
    write(&fixture, 10);
    assert_eq!((confirm(&all), start()), (409, json!("0")));
    fixture.out("configs --alter --topic t --add-config cleanup.policy=compact", "");
    assert!(plan(json!({})).body.contains("A compacted topic keeps"));
}

/// Runs a command on a terminal, calls `meanwhile` at its first question, and then types `typed`.
fn answer_late(fixture: &Fixture, words: &str, meanwhile: impl FnOnce(), typed: &str) -> String {
    let mut script = program("script");
    script.args(["-qec", &format!("{} {words}", binary::ottla().display()), "/dev/null"]);
    script.env("XDG_CONFIG_HOME", fixture.dir.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = script.spawn().expect("script runs");
    let (mut output, mut said) = (child.stdout.take().expect("a pipe"), Vec::new());
    while !said.ends_with(b"[y/N] ") {
        assert_eq!(output.by_ref().take(1).read_to_end(&mut said).ok(), Some(1), "{}", text(&said));
    }
    meanwhile();
    child.stdin.take().expect("a pipe").write_all(typed.as_bytes()).expect("a terminal");
    output.read_to_end(&mut said).expect("the rest");
    child.wait().expect("an end");
    text(&said)
}

#[test]
#[ignore = "gate"]
fn a_late_answer_confirms_only_what_was_shown() {
    let fixture = seeded();
    let move_group = || drop(fixture.out("rewind g --offset 3 --yes", ""));
    let said = answer_late(&fixture, "rewind g --shift -1", move_group, "y\ny\n");
    assert!(said.contains("since the preview") && said.contains("3    2"), "{said}");
    assert_eq!(moved(&fixture, "g --shift 0 --dry-run"), json!([2, 2]));

    let create_again = || {
        fixture.out("topics delete t", "");
        fixture.out("topics create t", "");
        write(&fixture, 10);
    };
    let said = answer_late(&fixture, "trim t --offset 5", create_again, "y\n");
    assert!(said.contains("t was created again since the preview"), "{said}");
}
