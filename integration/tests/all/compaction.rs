//! Compaction in running brokers: replicas, internal topics, failures and the cleaner's settings.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{FetchRequest, InitProducerIdRequest, OffsetCommitRequest};
use kafka_protocol::protocol::StrBytes;
use ottla_client::{NewRecord, ProducerConfig, TransactionConfig, TransactionalProducer};
use ottla_integration::raw::{self, RawClient};
use ottla_integration::{OttlaCluster, OttlaOptions, OttlaProcess, poll_until, tools, wait_for};
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::{BatchBuilder, BatchIter, Compression, RecordIter};

use crate::backups::copy;
use crate::cluster::{ottla, replicated, stall_tolerant};
use crate::cluster_faults::{command_output, wait_for_line};
use crate::released_data::unpack;
use crate::repair::{RECORD, flip};

const LIMIT: Duration = Duration::from_secs(60);
pub(crate) const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
/// Topic settings under which every record is compacted within seconds.
pub(crate) const EAGER: &str = "--config cleanup.policy=compact --config max.compaction.lag.ms=200";

fn quick(options: OttlaOptions) -> OttlaOptions {
    options.set("log.cleaner.backoff.ms", 50)
}

/// Runs an `ottla` command, and asserts that it succeeds.
pub(crate) fn run(bootstrap: &str, words: &str) -> String {
    ottla(&words.split(' ').chain(["--bootstrap-server", bootstrap]).collect::<Vec<_>>())
}

/// Produces lines of `key:value` with kcat. An empty value is a tombstone.
pub(crate) fn produce(bootstrap: &str, topic: &str, codec: &str, lines: &[String]) {
    let mut kcat = tools::kcat();
    kcat.args(["-b", bootstrap, "-P", "-t", topic, "-K", ":", "-Z", "-z", codec]);
    kcat.args(["-X", "enable.idempotence=true", "-X", "batch.num.messages=40"]);
    let mut kcat = kcat.stdin(Stdio::piped()).spawn().expect("kcat runs");
    writeln!(kcat.stdin.take().expect("a pipe"), "{}", lines.join("\n")).expect("kcat reads");
    assert!(kcat.wait().expect("kcat ends").success(), "a record was not acknowledged");
}

/// Overwrites and deletes keys in every codec. Returns the latest record of each key, by offset.
pub(crate) fn produce_history(bootstrap: &str, topic: &str) -> Vec<String> {
    let (mut latest, mut offset) = (BTreeMap::new(), 0);
    for (round, codec) in CODECS.into_iter().enumerate() {
        let line = |index: usize| {
            let value =
                if index % 9 == 4 { String::new() } else { format!("value-{round}-{index}") };
            format!("key-{}:{value}", index * 7 % 100 + round * 25)
        };
        let lines: Vec<_> = (0..300).map(line).collect();
        produce(bootstrap, topic, codec, &lines);
        for line in lines {
            latest.insert(line.split(':').next().map(str::to_owned), (offset, line));
            offset += 1;
        }
    }
    let by_offset: BTreeMap<_, _> = latest.into_values().collect();
    by_offset.into_iter().map(|(offset, line)| format!("{offset} {line}")).collect()
}

/// Overwrites keys in transactions, and aborts every third one, including the last. Returns the
/// latest committed record of each key, by offset.
pub(crate) fn produce_transactions(bootstrap: &str, topic: &str) -> Vec<String> {
    actix::System::new().block_on(async {
        let (config, id) = (ProducerConfig::new(bootstrap), TransactionConfig::new("busy"));
        let mut producer = TransactionalProducer::start(config, id).await.expect("started");
        for round in 0..12 {
            producer.begin().await.expect("begun");
            let record = NewRecord::new(topic, round.to_string());
            let sent = producer.send(record.with_key(format!("key-{}", round % 2))).await;
            sent.expect("accepted").await.expect("written");
            let ended =
                if round % 3 == 2 { producer.abort().await } else { producer.commit().await };
            ended.expect("ended");
        }
    });
    lines("18 key-1:9,20 key-0:10")
}

/// Reads a topic to its end with kcat, as lines of `offset key:value`.
fn consume(bootstrap: &str, topic: &str) -> Vec<String> {
    let mut kcat = tools::kcat();
    kcat.args(["-b", bootstrap, "-C", "-t", topic, "-e", "-q", "-f", "%o %k:%s\n"]);
    let read = kcat.args(["-X", "check.crcs=true"]).output().expect("kcat runs");
    assert!(read.status.success(), "kcat could not read");
    String::from_utf8_lossy(&read.stdout).lines().map(str::to_owned).collect()
}

fn files(dir: &Path, suffix: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|it| it.path());
    let mut files: Vec<_> = entries.filter(|it| it.to_string_lossy().ends_with(suffix)).collect();
    files.sort();
    files
}

/// The records in a partition's segment files, as [`consume`] prints them. While segments are being
/// replaced, some may be missing.
fn stored(dir: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    let text =
        |bytes: Option<Bytes>| String::from_utf8_lossy(&bytes.unwrap_or_default()).to_string();
    for file in files(dir, ".log") {
        let bytes = Bytes::from(std::fs::read(file).unwrap_or_default());
        for batch in BatchIter::new(&bytes).flatten().filter(|it| !it.header.is_control()) {
            for record in RecordIter::of_batch(&bytes, &batch, 1 << 20).expect("records") {
                let record = record.expect("a record");
                let offset = batch.header.base_offset.plus(record.offset_delta.into());
                lines.push(format!("{offset} {}:{}", text(record.key), text(record.value)));
            }
        }
    }
    lines
}

/// Waits until partition 0 of `topic` holds exactly these records in a log directory.
#[track_caller]
pub(crate) fn wait_for_stored(data: &Path, topic: &str, expected: &[String]) {
    let dir = data.join(format!("{topic}-0"));
    if poll_until(LIMIT, || (stored(&dir) == expected).then_some(())).is_none() {
        assert_eq!(stored(&dir), expected, "in {}", dir.display());
    }
}

fn lines(text: &str) -> Vec<String> {
    text.split(',').map(str::to_owned).collect()
}

fn reassign(cluster: &mut OttlaCluster, replicas: &str) {
    let dir = tempfile::tempdir().expect("a directory");
    let plan = dir.path().join("plan.json");
    let partition = format!(r#"{{"topic":"t","partition":0,"replicas":[{replicas}]}}"#);
    std::fs::write(&plan, format!(r#"{{"version":1,"partitions":[{partition}]}}"#))
        .expect("written");
    let words =
        format!("reassign-partitions --execute --reassignment-json-file {}", plan.display());
    run(&cluster.node(1).bootstrap(), &words);
    cluster.wait_for_isr("t", replicas.split(',').count());
}

#[test]
#[ignore = "gate"]
fn three_replicas_are_compacted_and_a_new_one_copies_the_result() {
    let options = quick(replicated());
    let mut cluster = OttlaCluster::start_single(&options);
    cluster.join(&options, true);
    cluster.join(&options, true);
    let bootstrap = cluster.node(1).bootstrap();
    run(&bootstrap, &format!("topics --create --topic t {EAGER} --config delete.retention.ms=500"));
    let mut expected = produce_history(&bootstrap, "t");
    expected.retain(|line| !line.ends_with(':'));
    for id in 1..=3 {
        wait_for_stored(&cluster.node(id).data_dir(), "t", &expected);
    }
    assert_eq!(consume(&bootstrap, "t"), expected);

    cluster.join(&options, false);
    reassign(&mut cluster, "4,1,2,3");
    wait_for_stored(&cluster.node(4).data_dir(), "t", &expected);
    reassign(&mut cluster, "4");
    cluster.node(4).crash();
    wait_for("the new leader", LIMIT, || (cluster.partitions("t").first()?.0 == 4).then_some(()));
    assert_eq!(consume(&bootstrap, "t"), expected);
    produce(&bootstrap, "t", "none", &lines("last:1"));
    assert_eq!(consume(&bootstrap, "t").last(), Some(&"1500 last:1".to_owned()));
}

#[test]
#[ignore = "gate"]
fn replicas_at_different_stages_of_compaction_pass_every_check() {
    let compacting = quick(stall_tolerant(replicated()));
    let paused = compacting.clone().set("log.cleaner.threads", 0);
    let mut cluster = OttlaCluster::start_each(&[compacting.clone(), compacting, paused]);
    let bootstrap = cluster.node(1).bootstrap();
    let create = format!("topics --create {EAGER} --replica-assignment 1:2:3 --topic");
    for topic in ["t", "transactions"] {
        run(&bootstrap, &format!("{create} {topic}"));
    }
    let expected = [
        ("t", produce_history(&bootstrap, "t")),
        ("transactions", produce_transactions(&bootstrap, "transactions")),
    ];
    for (topic, records) in &expected {
        for id in 1..=2 {
            wait_for_stored(&cluster.node(id).data_dir(), topic, records);
        }
        assert_eq!(consume(&bootstrap, topic), *records);
    }
    assert_eq!(stored(&cluster.node(3).data_dir().join("t-0")).len(), 1_500);
    run(&bootstrap, "replica-verification --once");
    let report = command_output("doctor", &cluster.node(1).bootstrap());
    assert!(!report.contains("t-0") && !report.contains("transactions-0"), "{report}");
    cluster.node(2).stop();
    let report = ottla(&["doctor", "--data", &cluster.node(2).data_dir().display().to_string()]);
    assert!(!report.contains("t-0") && !report.contains("transactions-0"), "{report}");
}

#[test]
#[ignore = "gate"]
fn a_replica_that_is_down_for_long_does_not_miss_a_tombstone() {
    let mut cluster = OttlaCluster::start(3, &quick(replicated()));
    let (bootstrap, leader) = (cluster.node(1).bootstrap(), cluster.node(1).data_dir());
    let create = "topics --create --topic t --replica-assignment 1:2:3";
    run(&bootstrap, &format!("{create} {EAGER} --config delete.retention.ms=0"));
    produce(&bootstrap, "t", "none", &lines("deleted:1"));
    wait_for_stored(&cluster.node(3).data_dir(), "t", &lines("0 deleted:1"));
    cluster.node(3).stop();
    cluster.wait_for_isr("t", 2);
    let (data, kept) = (cluster.node(3).data_dir(), tempfile::tempdir().expect("a directory"));
    copy(&data, &kept.path().join("backup"));
    produce(&bootstrap, "t", "none", &lines("deleted:,other:1"));
    wait_for_stored(&leader, "t", &lines("1 deleted:,2 other:1"));
    // This pass comes after the tombstone's horizon.
    produce(&bootstrap, "t", "none", &lines("other:2"));
    wait_for_stored(&leader, "t", &lines("1 deleted:,3 other:2"));
    cluster.node(3).start_again();
    for id in 1..=3 {
        wait_for_stored(&cluster.node(id).data_dir(), "t", &lines("3 other:2"));
    }
    assert!(!cluster.node(3).log().contains("it is copied again"));

    // The backup has the value, and no replica has its tombstone any more.
    cluster.node(3).stop();
    copy(&kept.path().join("backup"), &data);
    cluster.node(3).start_again();
    wait_for_stored(&data, "t", &lines("3 other:2"));
    wait_for_line("it is copied again", || cluster.node(3).log());
    cluster.wait_for_isr("t", 3);
}

#[test]
#[ignore = "gate"]
fn replicas_whose_parts_do_not_fit_are_repaired_with_the_advised_topic_setting() {
    let compacting = quick(stall_tolerant(OttlaOptions::default()));
    let paused = compacting.clone().set("log.cleaner.threads", 0);
    let mut cluster = OttlaCluster::start_each(&[paused, compacting]);
    let bootstrap = cluster.node(1).bootstrap();
    let alter = |settings: &str| {
        run(&bootstrap, &format!("configs --alter --topic t --add-config {settings}"))
    };
    run(&bootstrap, "topics create t --replica-assignment 1:2 --config cleanup.policy=compact");
    // The keys share a batch, so that its copies differ after compaction.
    let mut batch = BatchBuilder::new();
    for key in ["deleted", "kept"] {
        batch.push(raw::now_ms(), Some(key.as_bytes()), Some(b"1"), &[]);
    }
    let batch = batch.build(Offset::ZERO, LeaderEpoch::NONE, Compression::None);
    let mut client = RawClient::connect(cluster.node(1).port()).expect("it listens");
    client.send_batch("t", 0, -1, batch).expect("sent");
    assert_eq!(client.produced().expect("a response").error, 0);
    for line in ["deleted:", "last:1"] {
        produce(&bootstrap, "t", "none", &lines(line));
    }
    alter("max.compaction.lag.ms=200,delete.retention.ms=0");
    wait_for_stored(&cluster.node(2).data_dir(), "t", &lines("1 kept:1,3 last:1"));

    // Broker 1 loses the tombstone, and broker 2 the batch from which it has removed the value.
    for (id, batch) in [(1, 1), (2, 0)] {
        flip(&cluster.node(id).data_dir().join(format!("t-0/{:020}.log", 0)), batch, RECORD);
    }
    run(&bootstrap, "scrub --no-wait");
    wait_for_line("with unclean.leader.election.enable on the topic", || cluster.node(1).log());
    alter("unclean.leader.election.enable=true");
    for id in 1..=2 {
        wait_for_line("repaired the log from another replica", || cluster.node(id).log());
    }
    assert_eq!(consume(&bootstrap, "t"), lines("0 deleted:1,1 kept:1,3 last:1"));
}

/// The reader of kafka-go uses Fetch version 10, and panics on two empty batches in a row.
#[test]
#[ignore = "gate"]
fn fetch_version_10_gets_no_run_of_empty_batches() {
    let broker = quick(OttlaOptions::default()).start();
    run(&broker.bootstrap(), &format!("topics --create --topic t {EAGER}"));
    for (line, count) in [("a:old", 120), ("b:1", 1), ("a:old", 120), ("a:new", 1)] {
        produce(&broker.bootstrap(), "t", "none", &vec![line.to_owned(); count]);
    }
    wait_for_stored(&broker.data_dir(), "t", &lines("120 b:1,241 a:new"));
    let mut client = RawClient::connect(broker.port()).expect("it listens");
    let mut batches = |version, offset, max_bytes| -> Vec<i64> {
        let partition =
            FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(max_bytes);
        let topic = FetchTopic::default().with_topic(StrBytes::from_static_str("t").into());
        let request =
            FetchRequest::default().with_topics(vec![topic.with_partitions(vec![partition])]);
        let response = client.call(version, &request).expect("a response");
        let records = response.responses[0].partitions[0].records.clone().unwrap_or_default();
        BatchIter::new(&records).flatten().map(|it| it.header.base_offset.0).collect()
    };
    let oldest = std::fs::read(broker.data_dir().join(format!("t-0/{:020}.log", 0))).expect("read");
    let first = BatchIter::new(&oldest).flatten().next().expect("a batch");
    assert_eq!(first.header.records_count, 0, "the log has no empty batch");
    assert_eq!(batches(11, 0, 1), [120], "a response of one empty batch");
    assert_eq!((batches(10, 0, 1), batches(10, 121, 1)), (vec![120], vec![241]));
    // A single empty batch may follow, if it ends a segment.
    assert!(matches!(batches(10, 0, 1 << 20)[..], [120] | [120, _]));
    assert_eq!(batches(10, 121, 1 << 20), [241]);
}

fn configure(broker: &OttlaProcess, setting: &str) {
    run(&broker.bootstrap(), &format!("configs --alter --broker-defaults --add-config {setting}"));
}

#[test]
#[ignore = "gate"]
fn a_corrupt_log_fails_alone_and_keeps_its_files() {
    let broker = quick(OttlaOptions::default()).start();
    let (bootstrap, data) = (broker.bootstrap(), broker.data_dir());
    configure(&broker, "log.cleaner.threads=0");
    for topic in ["bad", "good"] {
        run(&bootstrap, &format!("topics --create --topic {topic} {EAGER}"));
        produce(&bootstrap, topic, "none", &lines("a:1,a:2"));
    }
    let segment = files(&data.join("bad-0"), ".log").remove(0);
    let file = std::fs::OpenOptions::new().write(true).open(&segment).expect("a segment");
    file.write_all_at(b"?", 65).expect("written");
    let corrupt = std::fs::read(&segment).expect("a segment");
    configure(&broker, "log.cleaner.threads=2");

    wait_for_stored(&data, "good", &lines("1 a:2"));
    wait_for_line("cannot compact the log", || broker.log());
    let log = broker.log();
    let line = log.lines().find(|line| line.contains("cannot compact")).unwrap_or_default();
    assert!(line.contains("bad-0") && line.contains("checksum mismatch"), "{line}");
    assert_eq!(std::fs::read(&segment).expect("a segment"), corrupt);
    produce(&bootstrap, "bad", "none", &lines("a:3"));
}

#[test]
#[ignore = "gate"]
fn deletion_and_shutdown_do_not_wait_for_a_throttled_pass() {
    let options = quick(OttlaOptions::default()).set("log.cleaner.io.buffer.size", 1024);
    let mut broker = options.start();
    let data = broker.data_dir();
    let history: Vec<_> = (0..2_000).map(|index| format!("key-{}:{index}", index % 2)).collect();
    // Starts a pass, and all but stops it once it has a file.
    let stall = |broker: &OttlaProcess| {
        configure(broker, "log.cleaner.io.max.bytes.per.second=10000");
        run(&broker.bootstrap(), &format!("topics --create --topic t {EAGER}"));
        produce(&broker.bootstrap(), "t", "none", &history);
        wait_for("a pass", LIMIT, || files(&data.join("t-0"), ".cleaned").pop());
        configure(broker, "log.cleaner.io.max.bytes.per.second=1");
    };
    stall(&broker);
    run(&broker.bootstrap(), "topics --delete --topic t");
    stall(&broker);
    broker.restart();
    configure(&broker, "log.cleaner.io.max.bytes.per.second=100000000");
    wait_for_stored(&data, "t", &lines("1998 key-0:1998,1999 key-1:1999"));
    assert!(!broker.log().contains("cannot compact"), "{}", broker.log());
}

fn commit(client: &mut RawClient, group: &'static str, offset: i64) {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(StrBytes::from_static_str("t").into())
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(StrBytes::from_static_str(group).into())
        .with_topics(vec![topic]);
    wait_for("a commit", LIMIT, || {
        let response = client.call(8, &request).expect("a response");
        (response.topics.first()?.partitions.first()?.error_code == 0).then_some(())
    });
}

#[test]
fn the_offsets_topic_is_compacted_and_not_deleted_whatever_its_settings() {
    let options = quick(OttlaOptions::default()).set("log.retention.check.interval.ms", 100);
    let mut broker = options.start();
    run(&broker.bootstrap(), "topics --create --topic t");
    let create = "topics --create --topic __consumer_offsets --partitions 1";
    run(&broker.bootstrap(), &format!("{create} --config retention.ms=1 --config segment.ms=50"));
    let mut client = RawClient::connect(broker.port()).expect("it listens");
    commit(&mut client, "idle", 7_777);
    let (dir, mut commits) = (broker.data_dir().join("__consumer_offsets-0"), 0);
    wait_for("compaction", LIMIT, || {
        commits += 1;
        commit(&mut client, "busy", commits);
        (commits > 100 && stored(&dir).len() < 50).then_some(())
    });
    broker.crash();
    for (group, offset) in [("idle", 7_777), ("busy", commits)] {
        let describe = format!("consumer-groups --describe --group {group}");
        wait_for_line(&format!(" {offset} "), || command_output(&describe, &broker.bootstrap()));
    }
}

#[test]
fn the_transaction_log_is_compacted_and_keeps_every_producer() {
    let options = quick(OttlaOptions::default()).set("log.cleaner.max.compaction.lag.ms", 200);
    let mut broker = options.set("transaction.state.log.num.partitions", 1).start();
    let init = |broker: &OttlaProcess| {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(StrBytes::from_static_str("idle").into()))
            .with_transaction_timeout_ms(60_000);
        wait_for("a producer id", LIMIT, || {
            let response = RawClient::connect(broker.port()).ok()?.call(4, &request).ok()?;
            (response.error_code == 0).then_some((response.producer_id, response.producer_epoch))
        })
    };
    run(&broker.bootstrap(), "topics --create --topic t");
    produce_transactions(&broker.bootstrap(), "t");
    let (id, epoch) = init(&broker);
    let dir = broker.data_dir().join("__transaction_state-0");
    wait_for("one record for each id", LIMIT, || (stored(&dir).len() == 2).then_some(()));
    broker.crash();
    assert_eq!(init(&broker), (id, epoch + 1));
}

/// Release acb1811 wrote `uncompacted.tar.gz`. The topic `table` got two records without a key
/// before it was switched to compaction. The offsets topic has 10,500 commits of the group `busy`,
/// one of `idle` and a deleted group, and was trimmed to the middle of its only segment.
#[test]
#[ignore = "gate"]
fn what_a_release_without_a_cleaner_left_loses_only_superseded_records() {
    let dir = unpack("uncompacted.tar.gz");
    let data = dir.path().join("stopped");
    let options = quick(OttlaOptions::default()).set("log.cleaner.max.compaction.lag.ms", 200);
    let mut broker = options.set("offsets.retention.minutes", i32::MAX).data_dir(&data).start();
    let table = lines("0 :one,1 :two,3 b:1,4 a:2");
    wait_for_stored(&data, "table", &table);
    let offsets = data.join("__consumer_offsets-0");
    wait_for("one record for each offset", LIMIT, || (stored(&offsets).len() == 11).then_some(()));
    broker.restart();

    let bootstrap = broker.bootstrap();
    assert_eq!(consume(&bootstrap, "table"), table);
    for (group, offset, partitions) in [("idle", " 7777 ", 1), ("busy", " 1050 ", 10)] {
        let described = run(&bootstrap, &format!("consumer-groups --describe --group {group}"));
        assert_eq!(described.matches(offset).count(), partitions, "{described}");
    }
    assert!(!run(&bootstrap, "consumer-groups --list").contains("deleted"));

    let mut client = RawClient::connect(broker.port()).expect("it listens");
    client.send_batch("table", 0, -1, raw::batch(None, &["no key".into()])).expect("sent");
    assert_eq!(client.produced().expect("a response").error, ResponseError::InvalidRecord.code());
    assert_eq!(consume(&bootstrap, "table"), table);
}
