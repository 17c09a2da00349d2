//! What queues keep beyond the retention, its limit, and jobs that are due much later.

use std::time::Duration;

use ottla_integration::raw::now_ms;
use ottla_integration::{OttlaOptions, RawClient, wait_for};
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::{BatchBuilder, Compression, DELIVER_AT_HEADER};

use super::fixture::{Fixture, text};

const LIMIT: Duration = Duration::from_secs(60);
const DAY_MS: i64 = 86_400_000;
const WORK: &str = "console-share-consumer --topic jobs --group workers --timeout-ms 60000";

/// A broker that checks its retention at once and often, with the queue `jobs`.
fn with_queue() -> Fixture {
    let options = OttlaOptions::default()
        .set("offsets.topic.num.partitions", 1)
        .set("share.coordinator.state.topic.num.partitions", 1)
        .set("log.initial.task.delay.ms", 0)
        .set("log.retention.check.interval.ms", 100)
        .set("log.cleaner.backoff.ms", 100);
    let fixture = Fixture::with(options);
    fixture.out("queues create jobs --group workers", "");
    fixture
}

/// Writes one batch of records that are eight days old, each with its `ottla.deliver.at` if any.
fn write_expired(fixture: &Fixture, topic: &str, records: &[(&str, Option<String>)]) {
    let mut batch = BatchBuilder::new();
    for (value, due) in records {
        let header = due.as_ref().map(|due| (DELIVER_AT_HEADER, Some(due.as_bytes())));
        batch.push(now_ms() - 8 * DAY_MS, None, Some(value.as_bytes()), header.as_slice());
    }
    let batch = batch.build(Offset::ZERO, LeaderEpoch::NONE, Compression::Lz4);
    let mut client = RawClient::connect(fixture.broker.port()).expect("a connection");
    client.send_batch(topic, 0, -1, batch).expect("the batch is sent");
    assert_eq!(client.produced().expect("a response").error, 0);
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
    let size = std::fs::metadata(segment).expect("a segment").len();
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
    wait_for("room", LIMIT, || fixture.run("produce jobs", "new\n").status.success().then_some(()));
}
