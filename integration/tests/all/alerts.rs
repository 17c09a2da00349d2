//! The shipped alert rules: each fires in a state that real brokers were put into, and all are
//! silent while those are healthy.
//!
//! `promtool` evaluates the rules on the scraped pages, stretched over enough minutes for every
//! `for` clause.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::symlink;
use std::time::Duration;

use ottla_client::{NewRecord, Producer, ProducerConfig};
use ottla_integration::installed::program;
use ottla_integration::metrics::Page;
use ottla_integration::raw::now_ms;
use ottla_integration::wait_for;
use ottla_tidy::root;
use serde_json::json;

use crate::cluster_faults::command_output;
use crate::monitoring::{Observed, monitored, run};
use crate::repair::{DAMAGED, RECORD, REPAIRS, first_segment, flip, with_topic};
use crate::resource_limits::SmallDisk;
use crate::transaction_tools::{LATE, UNCLEANABLE, hang, unverified, with_corrupt_segment};

const RULES: &str = "docs/prometheus-ottla.yml";
/// How many minutes each state lasts.
const MINUTES: usize = 12;
const STORE_ERRORS: &str = "ottla_remote_request_errors_total";
const DISK_SPACE_LOW: &str = "DiskSpaceLow";

/// The page of each node; `None` for one that is down.
type Scrape = Vec<Option<Page>>;

fn rules() -> String {
    fs::read_to_string(root().join(RULES)).expect("the rules")
}

/// Asserts that exactly the alerts `expected` (without their prefix) fire when the cluster has gone
/// from `before` to `after`, apart from those in `ignored`.
#[track_caller]
fn assert_firing(before: &Scrape, after: &Scrape, expected: &[&str], ignored: &str) {
    let rules = rules();
    let mut values: BTreeMap<String, [String; 2]> = BTreeMap::new();
    for (state, scrape) in [before, after].into_iter().enumerate() {
        for (node, page) in scrape.iter().enumerate() {
            let up = ("up".to_owned(), f64::from(u8::from(page.is_some())));
            for (series, value) in page.iter().flat_map(|page| page.0.clone()).chain([up]) {
                let (name, labels) = series.split_once('{').unwrap_or((&series, "}"));
                // A scrape may catch a new leader in the instant before it serves.
                if rules.contains(&format!("{name}{{")) && !labels.contains("not_serving") {
                    let series = format!("{name}{{job=\"ottla\",instance=\"{node}\",{labels}");
                    let absent = || format!("stale{}", " _".repeat(MINUTES));
                    let both = values.entry(series).or_insert_with(|| [absent(), absent()]);
                    // The brokers retry for as long as the state lasts.
                    let step = if name == STORE_ERRORS { value } else { 0.0 };
                    both[state] = format!("{value}+{step}x{MINUTES}");
                }
            }
        }
    }
    let series =
        values.iter().map(|(name, both)| json!({"series": name, "values": both.join(" ")}));
    let alert = |name| json!({"labels": format!("{{alertname=\"Ottla{name}\"}}"), "value": 1});
    let firing = format!("ALERTS{{alertstate=\"firing\",alertname!=\"Ottla{ignored}\"}}");
    let check = json!({
        "expr": format!("group by (alertname) ({firing})"),
        "eval_time": format!("{}m", 2 * MINUTES + 1),
        "exp_samples": expected.iter().map(alert).collect::<Vec<_>>(),
    });
    let series: Vec<_> = series.collect();
    let test = json!({"interval": "1m", "input_series": series, "promql_expr_test": [check]});
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("test.json");
    let tests = json!({"rule_files": [root().join(RULES)], "tests": [test]});
    fs::write(&file, tests.to_string()).expect("a file");
    let done = program("promtool").args(["test", "rules"]).arg(&file).output();
    let done = done.expect("promtool runs");
    let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    assert!(done.status.success(), "{said}\n{values:#?}");
}

/// Like [`assert_firing`], for brokers on this machine's disk, which may really be almost full.
#[track_caller]
fn assert_alerts(before: &Scrape, after: &Scrape, expected: &[&str]) {
    assert_firing(before, after, expected, DISK_SPACE_LOW);
}

fn produce_old_record(bootstrap: &str, topic: &str) {
    actix::System::new().block_on(async {
        let producer = Producer::start(ProducerConfig::new(bootstrap)).expect("a producer");
        let timestamp = Some(now_ms() - 3_600_000);
        let record = NewRecord { timestamp, ..NewRecord::new(topic, "old") };
        producer.send(record).await.expect("accepted").await.expect("written");
    });
}

const BROKER_DOWN: [&str; 6] = [
    "NodeDown",
    "BrokerFenced",
    "UnderReplicatedPartitions",
    "UnderMinIsr",
    "OfflinePartitions",
    "ConsumerLagUnknown",
];
const QUORUM_LOST: [&str; 3] = ["NodeDown", "NodeNotReady", "NoActiveController"];
const UNCLEAN_ELECTION: [&str; 3] = ["NodeDown", "BrokerFenced", "UncleanLeaderElection"];
const DISK_FAILED: [&str; 3] = ["LogDirectoryOffline", "OfflineReplicas", "OfflinePartitions"];
const CONSUMER_BEHIND: [&str; 1] = ["ConsumerLag"];
const CONSUMER_HANGS: [&str; 1] = ["ConsumerNeverCommits"];
const DISK_FULL: [&str; 3] = ["RecordsRefused", DISK_SPACE_LOW, "BrokerProblem"];
const JOBS_FAIL: [&str; 3] = ["QueueDeadLettersStuck", "QueueDroppedRecords", "QueueDeadLetters"];
const BUCKET_LOST: [&str; 2] = ["BucketFailing", "BackupBehind"];
const QUEUE_BEHIND: [&str; 1] = ["QueueBehind"];
const CONNECTORS_FAIL: [&str; 2] = ["ConnectorDown", "ConnectorSkippedRecords"];
const MIRROR_BEHIND: [&str; 1] = ["MirrorBehind"];
const CLEANER_STUCK: [&str; 1] = ["LogCleanerStuck"];
const LOG_DAMAGED: [&str; 2] = ["LogDamaged", "LogRepaired"];
const TRANSACTION_HANGS: [&str; 2] = ["HangingTransaction", "LongTransaction"];

#[test]
fn every_alert_is_caused_by_a_test() {
    let rules = rules();
    let shipped = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: Ottla"));
    let caused: &[&[&str]] = &[
        &BROKER_DOWN,
        &QUORUM_LOST,
        &UNCLEAN_ELECTION,
        &DISK_FAILED,
        &CONSUMER_BEHIND,
        &JOBS_FAIL,
        &BUCKET_LOST,
        &QUEUE_BEHIND,
        &CONNECTORS_FAIL,
        &MIRROR_BEHIND,
        &CLEANER_STUCK,
        &LOG_DAMAGED,
        &TRANSACTION_HANGS,
        &CONSUMER_HANGS,
        &DISK_FULL,
    ];
    assert_eq!(shipped.collect::<BTreeSet<_>>(), BTreeSet::from_iter(caused.concat()));
}

#[test]
#[ignore = "gate"]
fn a_dead_broker_and_a_lost_quorum_raise_alerts() {
    let mut cluster = Observed::start(3);
    cluster.succeed("topics create pair --replica-assignment 1:3", "");
    cluster.succeed("topics create alone --replica-assignment 3", "");
    cluster.succeed("produce alone", "a\n");
    cluster.succeed("consume alone --group g --max-messages 1", "");
    let healthy = cluster.wait_for_metric("kafka_consumergroup_lag_sum", 0.0);
    assert_alerts(&healthy, &healthy, &[]);

    cluster.nodes.node(3).kill();
    cluster.wait_for_metric("kafka_controller_kafkacontroller_fencedbrokercount", 1.0);
    cluster.wait_for_metric("kafka_server_replicamanager_underminisrpartitioncount", 1.0);
    let degraded = cluster.wait_for_metric("ottla_consumergroup_lag_unknown_partitions", 1.0);
    assert_alerts(&healthy, &degraded, &BROKER_DOWN);

    cluster.nodes.node(2).kill();
    let lost = cluster.wait_for_metric("ottla_ready", 0.0);
    assert_alerts(&degraded, &lost, &QUORUM_LOST);
}

#[test]
#[ignore = "gate"]
fn an_unclean_election_raises_an_alert() {
    let mut cluster = Observed::with_offline_partition();
    let before = cluster.scrape();
    cluster.succeed("leader-election --election-type unclean --topic t --partition 0", "");
    let unclean = "kafka_controller_controllerstats_uncleanleaderelections_total";
    cluster.wait_for_metric(unclean, 1.0);
    let under_replicated = "kafka_server_replicamanager_underreplicatedpartitions";
    let after = cluster.wait_for_metric(under_replicated, 1.0);
    let expected = [&UNCLEAN_ELECTION[..], &["UnderReplicatedPartitions"]].concat();
    assert_alerts(&before, &after, &expected);
}

#[test]
#[ignore = "gate"]
fn a_slow_consumer_and_a_failed_disk_raise_alerts() {
    let home = tempfile::tempdir().expect("a directory");
    let [first, second] = ["a", "b"].map(|name| home.path().join(name));
    let dirs = format!("{},{}", first.display(), second.display());
    let mut broker = monitored().set("log.dirs", dirs).start();
    let address = broker.bootstrap();
    let succeed = |words: &str| assert_eq!(run(words, &address, "").code, 0, "{words}");
    succeed("topics create t --partitions 4");
    succeed("topics create slow");
    succeed("groups g --reset-offsets --topic slow --to-earliest --execute");
    let healthy = vec![Page::scrape(&mut broker)];
    assert_alerts(&healthy, &healthy, &[]);

    produce_old_record(&address, "slow");
    assert_alerts(&healthy, &vec![Page::scrape(&mut broker)], &CONSUMER_BEHIND);
    succeed("groups g --delete");

    broker.stop();
    fs::remove_dir_all(&second).expect("a log directory");
    fs::write(&second, "").expect("a file in its place");
    broker.start_again();
    assert_alerts(&healthy, &vec![Page::scrape(&mut broker)], &DISK_FAILED);
}

#[test]
#[ignore = "gate"]
fn a_filling_disk_raises_an_alert() {
    let disk = SmallDisk::mount();
    let mut broker = disk.broker().set("ottla.metrics.listener", "127.0.0.1:0").start();
    let address = broker.bootstrap();
    assert_eq!(run("produce t", &address, "a\n").code, 0);
    let healthy = vec![Page::scrape(&mut broker)];
    assert_firing(&healthy, &healthy, &[], "");
    let mut with_problem = |severity: &str| {
        let series = format!("ottla_problems{{kind=\"disk_full\",severity=\"{severity}\"}}");
        let page = || Page::scrape(&mut broker).filter(|it| it.0.contains_key(&series));
        vec![Some(wait_for("the problem", Duration::from_secs(60), page))]
    };

    disk.fill();
    assert_firing(&healthy, &with_problem("error"), &DISK_FULL[..2], "");
    for words in ["cluster status", "top --once --interval 0.05"] {
        let said = run(words, &address, "");
        assert!(said.out.contains("refuses records for t-0"), "{said:?}");
        assert_eq!(said.code, i32::from(words == "cluster status"), "{said:?}");
    }
    assert_eq!(run("topics delete t", &address, "").code, 0);
    assert_firing(&healthy, &with_problem("warning"), &DISK_FULL[1..], "");
}

#[test]
#[ignore = "gate"]
fn a_member_that_never_commits_raises_an_alert() {
    let mut cluster = Observed::start_with(1, &monitored());
    cluster.succeed("produce t", "first\n");
    let (healthy, address) = (cluster.scrape(), cluster.nodes.bootstrap());
    let consume = "consume t --group g --from-beginning --max-messages 2 --timeout-ms 60000 \
                   --command-property enable.auto.commit=false";
    let hanging = std::thread::scope(|scope| {
        scope.spawn(|| run(consume, &address, ""));
        let hanging = cluster.wait_for_metric("ottla_consumergroup_lag_unknown_partitions", 1.0);
        cluster.succeed("produce t", "second\n");
        hanging
    });
    assert_alerts(&healthy, &hanging, &CONSUMER_HANGS);
}

#[test]
#[ignore = "gate"]
fn a_hanging_transaction_raises_an_alert_until_it_is_aborted() {
    let mut cluster = Observed::start_with(1, &unverified().set("transaction.max.timeout.ms", 200));
    cluster.succeed("topics create t", "");
    let healthy = cluster.scrape();
    hang(&cluster.nodes.node(1).bootstrap());
    let mut hanging = cluster.wait_for_metric(LATE, 1.0);
    assert_alerts(&healthy, &hanging, &TRANSACTION_HANGS[..1]);
    // The test does not wait for minutes, so it scales the age that the broker has reported.
    for (series, value) in hanging.iter_mut().flatten().flat_map(|page| &mut page.0) {
        if series == "ottla_last_stable_offset_held_seconds" {
            *value *= 1e6;
        }
    }
    assert_alerts(&healthy, &hanging, &TRANSACTION_HANGS);
    cluster.succeed("transactions --abort", "");
    assert_alerts(&hanging, &cluster.wait_for_metric(LATE, 0.0), &[]);
}

#[test]
#[ignore = "gate"]
fn a_lost_bucket_shows_in_alerts_doctor_and_the_api() {
    let limit = Duration::from_secs(90);
    let home = tempfile::tempdir().expect("a directory");
    let [real, bucket, file] = ["real", "bucket", "file"].map(|name| home.path().join(name));
    fs::create_dir(&real).expect("a directory");
    symlink(&real, &bucket).expect("a link");
    let options = monitored()
        .with_http()
        .set("ottla.remote.url", format!("file://{}", bucket.display()))
        .set("ottla.backup.enable", true)
        .set("ottla.backup.interval.ms", 1_000)
        .set("remote.log.manager.task.interval.ms", 200);
    let mut cluster = Observed::start_with(1, &options);
    cluster.succeed("topics create t --config remote.storage.enable=true", "");
    cluster.succeed("produce t", "saved\n");
    cluster.succeed("backup now", "");
    let http = cluster.nodes.node(1).http();
    wait_for("a point, and bytes in both tiers", limit, || {
        let status = http.get("/api/bucket").json();
        let sizes = ["tiered_local_bytes", "tiered_remote_bytes"].map(|it| status[it].as_u64());
        status["point_age_seconds"].as_u64().filter(|_| sizes.iter().all(|it| *it > Some(0)))
    });
    let healthy = cluster.scrape();
    assert_alerts(&healthy, &healthy, &[]);

    // One rename turns the directory into a file, so that no upload can create it again.
    fs::write(&file, "").expect("a file");
    fs::rename(&file, &bucket).expect("a rename");
    cluster.succeed("produce t", "not saved\n");
    wait_for("doctor's finding", limit, || {
        cluster.metric(STORE_ERRORS).filter(|errors| *errors > 0.0)?;
        cluster.run("doctor").out.contains("the uploads resume by themselves").then_some(())
    });
    let mut failing = cluster.scrape();
    // The test does not wait for minutes, so it scales the lag that the broker has reported.
    let page = failing[0].as_mut().expect("a page");
    *page.0.get_mut("ottla_backup_lag_seconds").expect("the lag") *= 1e6;
    assert_alerts(&healthy, &failing, &BUCKET_LOST);
}

#[test]
#[ignore = "gate"]
fn a_repair_raises_an_alert() {
    let mut cluster = with_topic(2);
    cluster.succeed("produce t", "value\n");
    let healthy = cluster.scrape();
    flip(&first_segment(&mut cluster, 2), 0, RECORD);
    cluster.succeed("scrub", "");
    assert_alerts(&healthy, &cluster.wait_for_metric(REPAIRS, 1.0), &LOG_DAMAGED[1..]);
}

#[test]
#[ignore = "gate"]
fn an_uncleanable_partition_and_a_paused_cleaner_raise_an_alert() {
    let mut cluster = with_corrupt_segment();
    let healthy = cluster.scrape();
    assert_alerts(&healthy, &healthy, &[]);
    cluster.succeed("configs alter c --add-config cleanup.policy=compact", "");
    cluster.wait_for_metric(DAMAGED, 1.0);
    let expected = [CLEANER_STUCK[0], LOG_DAMAGED[0]];
    assert_alerts(&healthy, &cluster.wait_for_metric(UNCLEANABLE, 1.0), &expected);

    let mut paused = Observed::start_with(1, &monitored().set("log.cleaner.threads", 0));
    let paused = paused.wait_for_metric("ottla_log_cleaner_running", 0.0);
    assert_alerts(&healthy, &paused, &CLEANER_STUCK);
}

#[test]
#[ignore = "gate"]
fn dropped_records_and_dead_letters_raise_alerts() {
    let options = monitored().set("share.coordinator.state.topic.num.partitions", 1);
    let mut cluster = Observed::start_with(1, &options);
    let configure = "configs --alter --group g --add-config";
    let reject = "console-share-consumer --topic t --group g --reject --max-messages 1";
    cluster.succeed("topics create t", "");
    cluster.succeed("produce t", "a\nb\n");
    cluster.succeed(&format!("{configure} share.auto.offset.reset=earliest"), "");
    let healthy = cluster.scrape();
    cluster.succeed(reject, "");
    cluster.wait_for_metric("ottla_queue_dropped_total", 1.0);
    let report = command_output("doctor", &cluster.nodes.node(1).bootstrap());
    assert!(report.contains("has dropped 1 record: rejected by a consumer"), "{report}");

    cluster.succeed(&format!("{configure} errors.deadletterqueue.topic.name=dlq.t"), "");
    cluster.succeed(reject, "");
    let stuck = cluster.wait_for_metric("ottla_queue_dead_letters_pending", 1.0);
    assert_alerts(&healthy, &stuck, &JOBS_FAIL[..2]);
    cluster.succeed("topics create dlq.t --config errors.deadletterqueue.group.enable=true", "");
    let written = cluster.wait_for_metric("ottla_queue_dead_lettered_total", 1.0);
    assert_alerts(&stuck, &written, &JOBS_FAIL[1..]);
}

#[test]
#[ignore = "gate"]
fn an_old_job_and_failing_connectors_raise_alerts() {
    let files = tempfile::tempdir().expect("a directory");
    let options = monitored()
        .with_http()
        .set("share.coordinator.state.topic.num.partitions", 1)
        .set("ottla.connect.allowed.paths", files.path().display());
    let mut cluster = Observed::start_with(1, &options);
    cluster.succeed("queues create jobs", "");
    cluster.succeed("topics create t", "");
    let http = cluster.nodes.node(1).http();
    for tolerance in ["none", "all"] {
        let config = json!({"connector.class": "FileStreamSink", "topics": "t",
            "file": files.path().join(tolerance), "errors.tolerance": tolerance});
        assert_eq!(http.put(&format!("/connectors/{tolerance}/config"), &config).status, 201);
    }
    let healthy = cluster.wait_for_metric("ottla_connector_task_state", 2.0);
    assert_alerts(&healthy, &healthy, &[]);

    produce_old_record(&cluster.nodes.node(1).bootstrap(), "jobs");
    cluster.succeed("produce t", "not JSON\n");
    cluster.wait_for_metric("ottla_connector_skipped_records_total", 1.0);
    assert!(cluster.metric("ottla_connector_records_total").is_some());
    let failed = r#"{connector="none",type="sink",task="0",state="failed"}"#;
    cluster.wait_for_metric(&format!("ottla_connector_task_state{failed}"), 1.0);
    let after = cluster.wait_for_metric("ottla_queue_depth", 1.0);
    assert_alerts(&healthy, &after, &[&QUEUE_BEHIND[..], &CONNECTORS_FAIL].concat());
}

#[test]
#[ignore = "gate"]
fn a_stopped_topic_of_a_mirror_raises_an_alert() {
    let [mut source, mut copy] = [(); 2].map(|()| Observed::start_with(1, &monitored()));
    source.succeed("topics create t", "");
    copy.succeed(&format!("mirror create old --from {}", source.nodes.bootstrap()), "");
    let healthy = copy.wait_for_metric("ottla_mirror_lag_records", 0.0);
    assert_alerts(&healthy, &healthy, &[]);
    source.succeed("topics delete t", "");
    let stopped = copy.wait_for_metric("ottla_mirror_stopped_topics", 1.0);
    assert_alerts(&healthy, &stopped, &MIRROR_BEHIND);
}
