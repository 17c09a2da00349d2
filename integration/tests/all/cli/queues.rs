//! `ottla queues`, `ottla redrive`, and queues in `groups`, `top` and `doctor`.

use std::time::Duration;

use ottla_client::{NewRecord, ProducerConfig, TransactionConfig, TransactionalProducer};
use ottla_integration::{OttlaOptions, wait_for};
use serde_json::{Value, json};

use super::fixture::{Fixture, text};

const LIMIT: Duration = Duration::from_secs(60);
const CREATE_DLQ: &str = "topics create dlq.jobs --config errors.deadletterqueue.group.enable=true";

/// A broker whose topic `jobs` holds the values `a`, `b` and `c`, each with a key and a header.
fn with_jobs() -> Fixture {
    with_jobs_and(OttlaOptions::default())
}

fn with_jobs_and(options: OttlaOptions) -> Fixture {
    let options = options
        .with_http()
        .set("offsets.topic.num.partitions", 1)
        .set("transaction.state.log.num.partitions", 1)
        .set("share.coordinator.state.topic.num.partitions", 1);
    let fixture = Fixture::with(options);
    fixture.out("topics create jobs", "");
    fixture.out("cat -P -t jobs -K : -H trace=7", "1:a\n2:b\n3:c\n");
    fixture
}

fn configure(fixture: &Fixture, group: &str, copies: bool) {
    let settings = format!(
        "share.auto.offset.reset=earliest,errors.deadletterqueue.topic.name=dlq.jobs,\
         errors.deadletterqueue.copy.record.enable={copies}"
    );
    fixture.out(&format!("configs --alter --group {group} --add-config {settings}"), "");
}

fn consume(fixture: &Fixture, group: &str, more: &str) -> String {
    let call = "console-share-consumer --topic jobs --timeout-ms 60000";
    fixture.out(&format!("{call} --group {group} {more}"), "")
}

/// Waits for a group to have this depth and this many dead letters, and returns its row.
fn await_queue(fixture: &Fixture, group: &str, depth: i64, dead: i64) -> Value {
    wait_for("the queue's figures", LIMIT, || {
        let all = fixture.json("groups");
        let row = all.as_array()?.iter().find(|it| it["group"] == group)?;
        (row["lag"] == depth && row["queue"]["deadLetters"] == dead).then(|| row.clone())
    })
}

#[test]
fn a_redrive_restores_each_dead_letter_of_its_group_once() {
    let fixture = with_jobs();
    fixture.out(CREATE_DLQ, "");
    for (group, copies, dead) in [("pointers", false, 3), ("copies", true, 6)] {
        configure(&fixture, group, copies);
        consume(&fixture, group, "--reject --max-messages 3");
        await_queue(&fixture, group, 0, dead);
    }
    let plan = fixture.out("redrive pointers --dry-run", "");
    assert!(plan.contains("3 to jobs: every group") && plan.contains("3 skipped"), "{plan}");
    for (more, count) in [(" --max-messages 1", 1), ("", 2), ("", 0)] {
        assert_eq!(fixture.json(&format!("redrive pointers{more}"))["redriven"], count);
    }
    let print = "--formatter-property print.key=true --formatter-property print.headers=true";
    let again = consume(&fixture, "pointers", &format!("--max-messages 3 {print}"));
    assert_eq!(again, "trace:7\t1\ta\ntrace:7\t2\tb\ntrace:7\t3\tc\n");

    let offsets = fixture.broker.data_dir().join(format!("__consumer_offsets-0/{:020}.log", 0));
    let dump =
        fixture.out(&format!("dump-log --offsets-decoder --files {}", offsets.display()), "");
    let position = dump.lines().rfind(|line| line.contains("pointers.redrive")).unwrap();
    assert!(position.contains("expireTimestamp"), "it must outlive other offsets: {position}");

    fixture.out("topics delete jobs", "");
    assert!(fixture.refused("redrive copies").contains("no longer exists"));
    assert!(fixture.refused("redrive copies --to retry").contains("there is no topic retry"));
    fixture.out("topics create retry --config max.message.bytes=70", "");
    assert!(fixture.refused("redrive copies --to retry").contains("stopped at offset 3"));
    fixture.out("configs alter retry --delete-config max.message.bytes", "");
    assert_eq!(fixture.json("redrive copies --to retry")["topics"], json!({"retry": 3}));
    assert_eq!(fixture.out("consume retry --max-messages 3", ""), "a\nb\nc\n");
}

#[test]
fn a_redrive_passes_a_deleted_record_only_on_request() {
    let fixture = with_jobs();
    fixture.out(CREATE_DLQ, "");
    assert!(fixture.refused("redrive workers").contains("has no dead-letter topic"));
    configure(&fixture, "workers", false);
    consume(&fixture, "workers", "--reject --max-messages 3");
    await_queue(&fixture, "workers", 0, 3);
    assert!(fixture.refused("trim jobs --offset 1").contains("1 failed job"));
    fixture.out("trim jobs --offset 1 --ignore waiting-jobs", "");
    assert!(fixture.refused("redrive workers").contains("offset 0 of jobs-0 no longer exists"));
    let done = fixture.json("redrive workers --skip-missing");
    assert_eq!([&done["redriven"], &done["missing"]], [2, 1]);
    assert_eq!(consume(&fixture, "workers", "--max-messages 2"), "b\nc\n");
    await_queue(&fixture, "workers", 0, 0);
    let delete = "groups delete workers.redrive";
    assert!(fixture.refused(delete).contains("would repeat up to 3 records"));
    fixture.out(&format!("{delete} --ignore redrive-position"), "");
    await_queue(&fixture, "workers", 0, 3);
}

#[test]
fn a_redrive_overwrites_a_later_change_of_a_compacted_key_only_on_request() {
    let fixture = with_jobs();
    fixture.out(CREATE_DLQ, "");
    configure(&fixture, "workers", true);
    consume(&fixture, "workers", "--reject --max-messages 3");
    await_queue(&fixture, "workers", 0, 3);
    fixture.out("cat -P -t jobs -Z -K :", "1:\n3:newer\n");
    assert_eq!(fixture.json("redrive workers --dry-run")["redriven"], 3);
    fixture.out("configs --alter --topic jobs --add-config cleanup.policy=compact", "");
    for more in ["", " --to jobs"] {
        assert!(fixture.refused(&format!("redrive workers{more}")).contains("--overwrite"));
    }
    assert_eq!(fixture.json("redrive workers --overwrite --dry-run")["redriven"], 3);
    let done = fixture.json("redrive workers --skip-missing");
    assert_eq!([&done["redriven"], &done["missing"]], [1, 2]);
}

#[test]
fn a_redrive_that_may_not_rule_out_an_overwrite_stops() {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let options = OttlaOptions::default().set("authorizer.class.name", authorizer);
    let fixture = with_jobs_and(options.set("allow.everyone.if.no.acl.found", true));
    fixture.out(CREATE_DLQ, "");
    configure(&fixture, "workers", true);
    consume(&fixture, "workers", "--reject --max-messages 3");
    await_queue(&fixture, "workers", 0, 3);
    // These do not include DescribeConfigs, which shows whether the topic is compacted.
    fixture.out(
        "acls --add --allow-principal User:* --operation Read --operation Write --topic jobs",
        "",
    );
    assert_eq!(fixture.json("redrive workers --dry-run")["redriven"], 3);
    fixture.out("cat -P -t jobs -K :", "1:newer\n");
    assert!(fixture.refused("redrive workers").contains("may replace newer values"));
    assert_eq!(fixture.json("redrive workers --overwrite")["redriven"], 3);
}

#[test]
fn a_redrive_over_http_shares_its_position_with_the_command() {
    let fixture = with_jobs();
    let http = fixture.broker.http();
    let redrive = |body| http.post("/api/groups/workers/redrive", &body);
    fixture.out(CREATE_DLQ, "");
    assert_eq!(redrive(json!({})).status, 400);
    configure(&fixture, "workers", false);
    consume(&fixture, "workers", "--reject --max-messages 3");
    await_queue(&fixture, "workers", 0, 3);
    assert_eq!(redrive(json!({"to": "dlq.jobs"})).status, 400);
    assert_eq!(redrive(json!({"to": "absent"})).status, 404);
    assert_eq!(redrive(json!({"sources": ["other"]})).status, 409);
    assert_eq!(redrive(json!({"dry_run": true})).ok()["topics"], json!({"jobs": 3}));
    assert_eq!(redrive(json!({"max_records": 2})).ok()["topics"], json!({"jobs": 2}));
    assert_eq!(fixture.json("redrive workers")["redriven"], 1);
    assert_eq!(redrive(json!({})).ok()["topics"], json!({}));
    assert_eq!(consume(&fixture, "workers", "--max-messages 3"), "a\nb\nc\n");
}

#[test]
fn a_confirmed_redrive_sends_only_the_letters_of_its_preview() {
    let fixture = with_jobs();
    let http = fixture.broker.http();
    let redrive = |body| http.post("/api/groups/workers/redrive", &body);
    fixture.out(CREATE_DLQ, "");
    configure(&fixture, "workers", false);
    consume(&fixture, "workers", "--reject --max-messages 3");
    await_queue(&fixture, "workers", 0, 3);
    let confirmation = json!({"ranges": redrive(json!({"dry_run": true})).ok()["ranges"]});
    fixture.out("produce jobs", "d\ne\n");
    consume(&fixture, "workers", "--reject --max-messages 2");
    await_queue(&fixture, "workers", 0, 5);
    assert_eq!(redrive(confirmation.clone()).ok()["topics"], json!({"jobs": 3}));
    let repeated = redrive(confirmation);
    assert!(repeated.status == 409 && repeated.body.contains("since the preview"), "{repeated:?}");
    assert_eq!(fixture.json("redrive workers")["redriven"], 2);
}

#[actix::test]
async fn a_redrive_does_not_abort_the_transaction_of_another() {
    let fixture = with_jobs();
    fixture.out(CREATE_DLQ, "");
    configure(&fixture, "workers", false);
    // The second must begin while the transaction is open, which nothing outside it shows.
    for hold in [200, 1_000, 2_500].map(Duration::from_millis) {
        let config = ProducerConfig::new(&fixture.broker.bootstrap());
        let started =
            TransactionalProducer::start(config, TransactionConfig::new("workers.redrive"));
        let mut first = started.await.unwrap();
        first.begin().await.unwrap();
        let record = NewRecord { topic: "jobs".to_owned(), ..NewRecord::default() };
        first.send(record).await.unwrap().await.unwrap();
        let http = fixture.broker.http();
        let second =
            std::thread::spawn(move || http.post("/api/groups/workers/redrive", &json!({})));
        actix::clock::sleep(hold).await;
        first.commit().await.unwrap();
        if second.join().unwrap().body.contains("another redrive of workers is running") {
            return;
        }
    }
    panic!("no redrive was refused");
}

#[test]
fn a_redrive_follows_headers_only_to_the_topics_of_its_group() {
    let fixture = with_jobs();
    fixture.out(CREATE_DLQ, "");
    fixture.out("topics create other", "");
    fixture.out("cat -P -t other", "private\n");
    configure(&fixture, "workers", false);
    let forged = ["group=workers", "topic=other", "partition=0", "offset=0"];
    let forged = forged.map(|it| format!(" -H __dlq.errors.{it}")).concat();
    fixture.out(&format!("cat -P -t dlq.jobs -Z -K :{forged}"), ":\n:forged\n");
    consume(&fixture, "workers", "--reject --max-messages 3");
    await_queue(&fixture, "workers", 0, 5);
    for more in ["", " --to jobs"] {
        let refusal = fixture.refused(&format!("redrive workers{more}"));
        assert!(refusal.contains("offset 0 of dlq.jobs-0: it names other-0"), "{refusal}");
    }
    let plan = || fixture.json("redrive workers --skip-missing --dry-run");
    assert_eq!(plan()["topics"], json!({"jobs": 3}));

    fixture.out("topics delete jobs", "");
    fixture.out("topics create jobs", "");
    fixture.out("cat -P -t jobs", "x\ny\nz\n");
    consume(&fixture, "workers", "--max-messages 3");
    assert_eq!(plan()["missing"], 5);

    // A consumer actor's group has committed offsets instead.
    let letter = ["group=plain", "topic=jobs", "partition=0", "offset=0"];
    let letter = letter.map(|it| format!(" -H ottla.error.{it}")).concat();
    fixture.out(&format!("cat -P -t dlq.jobs{letter}"), "again\n");
    assert!(fixture.refused("redrive plain --from dlq.jobs").contains("add --source jobs"));
    fixture.out("groups plain --reset-offsets --topic jobs --to-latest --execute", "");
    assert_eq!(fixture.json("redrive plain --from dlq.jobs --dry-run")["redriven"], 1);
    // With a second topic, the operator must choose.
    fixture.out("groups plain --reset-offsets --topic other --to-latest --execute", "");
    assert!(fixture.refused("redrive plain --from dlq.jobs").contains("add --source jobs"));
    assert_eq!(fixture.json("redrive plain --from dlq.jobs --source jobs")["redriven"], 1);
}

#[test]
fn groups_top_and_doctor_show_a_queue_and_its_dead_letters() {
    let fixture = with_jobs();
    fixture.out("groups plain --reset-offsets --topic jobs --to-earliest --execute", "");
    assert!(fixture.out("groups", "").contains(" LAG\n"), "classic groups add no column");
    configure(&fixture, "workers", true);
    assert_eq!(consume(&fixture, "workers", "--max-messages 1"), "a\n");
    let doctor = || text(&fixture.run("doctor", "").stdout);
    assert!(doctor().contains("dlq.jobs does not exist"));
    consume(&fixture, "workers", "--reject --max-messages 1");
    wait_for("the error", LIMIT, || doctor().contains("cannot write dead letters").then_some(()));
    fixture.out(CREATE_DLQ, "");
    let row = await_queue(&fixture, "workers", 1, 1);
    assert_eq!(row["type"], "share");
    assert!(row["queue"]["oldestSeconds"].as_f64().unwrap() > 0.0, "{row}");
    assert_eq!([&row["queue"]["inFlight"], &row["queue"]["delayed"]], [0, 0]);
    assert!(doctor().contains("dlq.jobs holds 1 dead letter"));
    wait_for("the note", LIMIT, || doctor().contains("1 share group without").then_some(()));
    for command in ["groups", "top --once"] {
        let shown = fixture.out(command, "");
        let line = shown.lines().rfind(|line| line.starts_with("workers")).unwrap();
        assert!(shown.contains("DEAD-LETTERS\n") && line.ends_with(" 1"), "{shown}");
    }
    fixture.out("groups workers --reset-offsets --all-topics --to-offset 1 --execute", "");
    assert_eq!(fixture.json("groups workers")[0]["offsets"][0]["startOffset"], 1);
    assert!(fixture.out("groups workers --delete", "").contains("share groups ('workers')"));
}

#[test]
fn a_redrive_skips_the_records_of_aborted_transactions() {
    let fixture = with_jobs();
    fixture.out(CREATE_DLQ, "");
    let headers = ["group=workers", "topic=jobs", "partition=0", "offset=0", "aborted=true"];
    let headers = headers.map(|header| format!("-H __dlq.errors.{header}")).join(" ");
    fixture.out(&format!("cat -P -t dlq.jobs {headers}"), "a\n");
    let done = fixture.json("redrive workers --from dlq.jobs --source jobs");
    assert_eq!([&done["redriven"], &done["aborted"]], [0, 1]);
}

#[test]
fn a_reset_before_the_first_worker_creates_a_share_group() {
    let fixture = with_jobs();
    configure(&fixture, "workers", true);
    fixture.out("groups workers --reset-offsets --topic jobs --to-offset 2 --execute", "");
    assert_eq!(consume(&fixture, "workers", "--max-messages 1"), "c\n");
}

#[test]
fn a_created_queue_has_a_depth_without_workers_and_keeps_its_state_when_created_again() {
    let fixture = with_jobs();
    fixture.out("queues create jobs --group workers --config ottla.share.backoff.ms=5", "");
    await_queue(&fixture, "workers", 3, 0);
    consume(&fixture, "workers", "--reject --max-messages 3");
    await_queue(&fixture, "workers", 0, 3);
    let again = fixture.json("queues create jobs --group workers");
    assert_eq!(again["settings"]["ottla.share.backoff.ms"], "5");
    fixture.out("topics --alter --topic jobs --partitions 2", "");
    fixture.out("cat -P -t jobs -p 1", "d\n");
    await_queue(&fixture, "workers", 1, 3);

    assert_eq!(fixture.json("queues create mail --partitions 2")["partitions"], 2);
    await_queue(&fixture, "mail", 0, 0);
    fixture.out("groups billing --reset-offsets --topic jobs --to-earliest --execute", "");
    assert!(fixture.refused("queues create billing").contains("is a classic group"));
    assert!(fixture.refused("queues create typo --config share.limit=1").contains("share.limit"));
    let topics = fixture.out("topics --list", "");
    assert!(!topics.contains("billing") && !topics.contains("typo"), "{topics}");
}
