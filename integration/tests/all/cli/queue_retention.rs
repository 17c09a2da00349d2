//! What queues keep beyond the retention, its limit, and jobs that are due much later.

use std::path::Path;
use std::time::Duration;

use ottla_integration::raw::now_ms;
use ottla_integration::{OttlaCluster, OttlaOptions, RawClient, wait_for};
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::{BatchBuilder, Compression, DELIVER_AT_HEADER};

use super::fixture::{Fixture, text};
use crate::cluster_faults::{command_output, wait_for_line};

const LIMIT: Duration = Duration::from_secs(60);
const DAY_MS: i64 = 86_400_000;
const WORK: &str = "console-share-consumer --topic jobs --group workers --timeout-ms 60000";
const TIERED: &str = "--config remote.storage.enable=true --config local.retention.ms=1";
/// A topic for the dead letters that a client writes itself.
const OF_CLIENT: &str =
    "--config retention.ms=-1 --config errors.deadletterqueue.group.enable=true";

/// A broker that checks its retention at once and often, with the queue `jobs`.
fn with_queue() -> Fixture {
    let fixture = Fixture::with(brisk());
    fixture.out("queues create jobs --group workers", "");
    fixture
}

fn brisk() -> OttlaOptions {
    OttlaOptions::default()
        .set("transaction.state.log.num.partitions", 1)
        .set("offsets.topic.num.partitions", 1)
        .set("share.coordinator.state.topic.num.partitions", 1)
        .set("log.initial.task.delay.ms", 0)
        .set("log.retention.check.interval.ms", 100)
        .set("log.cleaner.backoff.ms", 100)
}

/// Writes one batch of records that are eight days old, each with its `ottla.deliver.at` if any.
fn write_expired(fixture: &Fixture, topic: &str, records: &[(&str, Option<String>)]) {
    write_expired_at(fixture.broker.port(), topic, records);
}

fn write_expired_at(port: u16, topic: &str, records: &[(&str, Option<String>)]) {
    let mut batch = BatchBuilder::new();
    for (value, due) in records {
        let header = due.as_ref().map(|due| (DELIVER_AT_HEADER, Some(due.as_bytes())));
        batch.push(now_ms() - 8 * DAY_MS, None, Some(value.as_bytes()), header.as_slice());
    }
    let batch = batch.build(Offset::ZERO, LeaderEpoch::NONE, Compression::Lz4);
    let mut client = RawClient::connect(port).expect("a connection");
    wait_for("a leader", LIMIT, || {
        client.send_batch(topic, 0, -1, batch.clone()).expect("the batch is sent");
        (client.produced().expect("a response").error == 0).then_some(())
    });
}

fn in_days(days: i64) -> Option<String> {
    Some((now_ms() + days * DAY_MS).to_string())
}

fn wait_for_records(fixture: &Fixture, topic: &str, expected: &str) {
    wait_for(&format!("{expected:?} in {topic}"), LIMIT, || {
        (text(&fixture.run(&format!("consume {topic} --to-end"), "").stdout) == expected)
            .then_some(())
    });
}

#[test]
fn retention_waits_for_a_queue_but_not_for_other_share_groups_or_against_a_limit_that_was_set() {
    let fixture = with_queue();
    fixture.out("queues create limited", "");
    fixture.out("configs --alter --topic limited --add-config retention.ms=604800000", "");
    fixture.out("topics create events", "");
    fixture.out(
        "share-groups --group plain --reset-offsets --topic events --to-earliest --execute",
        "",
    );
    for topic in ["jobs", "dlq.workers", "limited", "events"] {
        write_expired(&fixture, topic, &[("waiting", None)]);
    }
    wait_for_records(&fixture, "limited", "");
    wait_for_records(&fixture, "events", "");
    assert_eq!(fixture.out("consume dlq.workers --to-end", ""), "waiting\n");
    assert_eq!(fixture.out(&format!("{WORK} --max-messages 1"), ""), "waiting\n");
    wait_for_records(&fixture, "jobs", "");
}

#[test]
fn a_distant_job_fails_no_neighbour_and_keeps_no_finished_one() {
    let fixture = with_queue();
    let jobs = [
        ("next year", in_days(365)),
        ("first", None),
        ("too late", in_days(401)),
        ("in seconds", Some((now_ms() / 1_000).to_string())),
        ("second", None),
    ];
    write_expired(&fixture, "jobs", &jobs);
    assert_eq!(fixture.out(&format!("{WORK} --max-messages 2"), ""), "first\nsecond\n");
    wait_for_records(&fixture, "dlq.workers", "too late\nin seconds\n");
    wait_for_records(&fixture, "jobs", "next year\n");
}

#[test]
fn doctor_warns_before_a_queue_refuses_jobs_and_workers_make_room_again() {
    let fixture = with_queue();
    write_expired(&fixture, "jobs", &[("waiting", None)]);
    let segment = fixture.broker.data_dir().join(format!("jobs-0/{:020}.log", 0));
    fill_and_drain(&fixture, std::fs::metadata(segment).expect("a segment").len());
}

/// Lowers the limit of a queue whose one expired job takes `size` bytes, and then runs that job.
fn fill_and_drain(fixture: &Fixture, size: u64) {
    let await_finding = |limit: u64, finding: &str| {
        let setting = format!("ottla.queue.max.expired.bytes={limit}");
        fixture.out(&format!("configs --alter --topic jobs --add-config {setting}"), "");
        wait_for(finding, LIMIT, || {
            text(&fixture.run("doctor", "").stdout).contains(finding).then_some(())
        });
    };
    await_finding(size, "will refuse records for jobs-0");
    await_finding(size - 1, "refuses records for jobs-0");
    let refused = fixture.run("produce jobs", "new\n");
    assert!(text(&refused.stderr).contains("the queue is full"), "{refused:?}");

    assert_eq!(fixture.out(&format!("{WORK} --max-messages 1"), ""), "waiting\n");
    wait_for_room(fixture, "jobs");
}

#[test]
fn a_full_queue_takes_the_redrive_that_empties_it() {
    let fixture = Fixture::with(brisk());
    let no_copies = "--config errors.deadletterqueue.copy.record.enable=false";
    fixture.out(&format!("queues create jobs --group workers {no_copies}"), "");
    write_expired(&fixture, "jobs", &[("failed", None)]);
    fixture.out(&format!("{WORK} --max-messages 1 --reject"), "");
    wait_for("the letter", LIMIT, || {
        fixture.out("redrive workers --dry-run", "").contains("1 record").then_some(())
    });
    fill(&fixture, "jobs");
    assert!(fixture.out("redrive workers", "").contains("1 record"));
    wait_for_room(&fixture, "jobs");
}

/// Lowers the limit of a topic to one byte, and waits until it refuses records.
fn fill(fixture: &Fixture, topic: &str) {
    let limit = "ottla.queue.max.expired.bytes=1";
    fixture.out(&format!("configs --alter --topic {topic} --add-config {limit}"), "");
    let finding = format!("refuses records for {topic}-0");
    wait_for(&finding, LIMIT, || {
        text(&fixture.run("doctor", "").stdout).contains(&finding).then_some(())
    });
}

fn wait_for_room(fixture: &Fixture, topic: &str) {
    let produce = format!("produce {topic}");
    wait_for("room", LIMIT, || fixture.run(&produce, "new\n").status.success().then_some(()));
}

fn with_bucket(bucket: &Path) -> Fixture {
    let options = brisk()
        .set("ottla.remote.url", format!("file://{}", bucket.display()))
        .set("remote.log.manager.task.interval.ms", 100);
    Fixture::with(options)
}

#[test]
#[ignore = "gate"]
fn a_tiered_topic_of_letters_without_retention_is_limited_until_it_is_trimmed() {
    let bucket = tempfile::tempdir().expect("a directory");
    let fixture = with_bucket(bucket.path());
    fixture.out(&format!("topics create failed {TIERED} {OF_CLIENT}"), "");
    write_expired(&fixture, "failed", &[("letter", None)]);
    let segment = fixture.broker.data_dir().join(format!("failed-0/{:020}.log", 0));
    wait_for("the letter to leave the disk", LIMIT, || (!segment.exists()).then_some(()));
    fill(&fixture, "failed");
    fixture.out("trim failed --offset 1 --ignore waiting-jobs", "");
    wait_for_room(&fixture, "failed");
}

#[test]
#[ignore = "gate"]
fn a_tiered_queue_keeps_its_expired_jobs_in_the_bucket_up_to_its_limit() {
    let bucket = tempfile::tempdir().expect("a directory");
    let fixture = with_bucket(bucket.path());
    for topic in ["jobs", "events"] {
        fixture.out(&format!("topics create {topic} {TIERED}"), "");
    }
    fixture.out("queues create jobs --group workers", "");
    write_expired(&fixture, "jobs", &[("waiting", None)]);
    let segment = fixture.broker.data_dir().join(format!("jobs-0/{:020}.log", 0));
    wait_for("the job to leave the disk", LIMIT, || (!segment.exists()).then_some(()));
    write_expired(&fixture, "events", &[("unwanted", None)]);
    wait_for_records(&fixture, "events", "");

    assert_eq!(fixture.out("consume jobs --to-end", ""), "waiting\n");
    let mut batch = BatchBuilder::new();
    batch.push(now_ms(), None, Some(b"waiting"), &[]);
    fill_and_drain(&fixture, batch.into_bytes(Compression::Lz4).len() as u64);
    wait_for_records(&fixture, "jobs", "new\n");
}

#[test]
#[ignore = "gate"]
fn a_job_stays_until_its_letter_without_a_copy_is_redriven() {
    let mut cluster = OttlaCluster::start(2, &brisk());
    let (port, bootstrap) = (cluster.node(1).port(), cluster.bootstrap());
    let run = |command: &str| command_output(command, &bootstrap);
    // The letters are on the broker of their jobs, and on another one.
    for broker in [1, 2] {
        let (jobs, letters) = (format!("jobs{broker}"), format!("dlq.jobs{broker}"));
        let enable = "--config errors.deadletterqueue.group.enable=true";
        run(&format!("topics --create --topic {jobs} --replica-assignment 1"));
        run(&format!("topics --create --topic {letters} --replica-assignment {broker} {enable}"));
        run(&format!(
            "queues create {jobs} --config errors.deadletterqueue.copy.record.enable=false"
        ));
        // The redrive's position then lies before the first letter.
        write_expired_at(cluster.node(broker).port(), &letters, &[("trimmed", None)]);
        run(&format!("trim {letters} --offset 1 --ignore waiting-jobs"));

        write_expired_at(port, &jobs, &[("done", None)]);
        let work = format!("console-share-consumer --topic {jobs} --group {jobs} --max-messages 1");
        run(&work);
        write_expired_at(port, &jobs, &[("failed", None)]);
        run(&format!("{work} --reject"));
        write_expired_at(port, &jobs, &[("done too", None)]);
        run(&work);
        let records = || format!("[{}]", run(&format!("cat -C -t {jobs} -e -q -f %o:%s,")));
        wait_for_line("[1:failed,]", records);
        let refusal = crate::monitoring::run(&format!("trim {jobs} --offset 2"), &bootstrap, "");
        assert!(refusal.err.contains(&format!("1 failed job of the queue {jobs}")), "{refusal:?}");
        let redriven = run(&format!("redrive {jobs}"));
        assert!(redriven.contains("1 record"), "{redriven}");
        wait_for("the old job to expire", LIMIT, || (!records().contains("[1:")).then_some(()));
    }
}

#[test]
fn a_trim_names_the_jobs_and_dead_letters_that_wait() {
    let fixture = Fixture::with(brisk().with_http());
    fixture.out("queues create jobs --group workers", "");
    fixture
        .out("share-groups --group plain --reset-offsets --topic jobs --to-earliest --execute", "");
    fixture.out("produce jobs", "failing\n");
    fixture.out(&format!("{WORK} --max-messages 1 --reject"), "");
    fixture.out("produce jobs", "a\nb\n");
    wait_for("the finished job to be trimmed", LIMIT, || {
        fixture.run("trim jobs --offset 1", "").status.success().then_some(())
    });

    fixture
        .write("all.json", r#"{"partitions": [{"topic": "jobs", "partition": 0, "offset": -1}]}"#);
    for (command, waiting) in [
        ("trim jobs --offset 2 --dry-run", "1 waiting job of the queue workers"),
        ("trim jobs --before 0s", "2 waiting jobs of the queue workers"),
        ("delete-records --offset-json-file all.json", "2 waiting jobs of the queue workers"),
        ("trim dlq.workers --offset 1", "1 dead letter of the queue workers"),
    ] {
        let refusal = fixture.refused(command);
        assert!(refusal.contains(waiting) && !refusal.contains("plain"), "{command}: {refusal}");
        assert!(refusal.contains("--ignore waiting-jobs"), "{refusal}");
    }
    let empty = |query: &str| {
        fixture
            .broker
            .http()
            .send("DELETE", &format!("/api/topics/jobs/records{query}"), b"")
            .status
    };
    assert_eq!(empty(""), 409);
    assert_eq!(fixture.out("consume jobs --to-end", ""), "a\nb\n");
    assert_eq!(empty("?ignore=waiting-jobs"), 204);
    fixture.out("redrive workers", "");
    fixture.out("trim dlq.workers --offset 1", "");
}

#[test]
fn a_trim_names_the_dead_letters_of_deleted_groups_and_of_clients() {
    let fixture = with_queue();
    fixture.out("share-groups --group workers --delete", "");
    fixture.out(&format!("topics create failed {OF_CLIENT}"), "");
    for (topic, group) in [("dlq.workers", "workers"), ("failed", "billing")] {
        fixture.out(&format!("produce {topic}"), "letter\n");
        let trim = format!("trim {topic} --offset 1");
        let refusal = fixture.refused(&trim);
        assert!(refusal.contains(&format!("1 dead letter in {topic}")), "{refusal}");
        fixture.out(&format!("redrive {group} --from {topic} --source jobs"), "");
        fixture.out(&trim, "");
    }
}
