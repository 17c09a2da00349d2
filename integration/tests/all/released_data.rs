//! Checks that data written by a released version opens without loss, using the archives in
//! `integration/fixtures`.
//!
//! Each archive has the data of a `stopped` and of a `killed` broker or cluster. Both hold the
//! topic `plain` with the numbers 1 to 600 over three partitions, the topic `packed` with the
//! numbers 1 to 200 from an idempotent producer in batches of every codec, and the group `readers`
//! committed at the end of `plain`.
//!
//! `format-1.tar.gz` is a single broker. `format-2.tar.gz` has the directories `node-1` to `node-3`
//! of a cluster whose metadata log also holds a deleted topic, a reassignment, a failover and the
//! unregistration of broker 4. For the `stopped` data, that cluster was shut down node by node, so
//! its partitions have eligible leader replicas (ELR).
//!
//! `format-3.tar.gz` is such a cluster too. Its topic `transacted` has the numbers 1 to 10 between
//! aborted transactions and an open one, and `compacted` has been cleaned down to 1 to 3. The user
//! `alice` has a password, a quota and an ACL, and the directory `zookeeper` the znode `/kept`.
//!
//! In the cluster of `format-4.tar.gz`, `readers` uses the consumer protocol of KIP-848, and
//! `transacted` is as in format 3. The share group `workers` has accepted 1 to 5 of the numbers 1
//! to 8 in `jobs`, `orders` has one Avro record, and the stopped connector `lines` has copied the
//! numbers 1 to 4 from a file.
//!
//! `format-5.tar.gz` has the `data` of a single broker and its `bucket`, which is on its second
//! timeline. `transacted` has the numbers 1 to 10 between aborted transactions. The numbers 1 to
//! 100 of `tiered` are only in the bucket, and the paused mirror `standby` has copied 1 to 20 to
//! `mirrored`. The killed broker has the number 101 of `tiered` on its disk, but not in a point.
//!
//! [`scripted`] describes the later formats.

mod dead_node;
mod kills;
mod power_loss;
mod scripted;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use ottla_integration::{OttlaOptions, OttlaProcess, ZooKeeperProcess, binary, wait_for};
use tempfile::TempDir;

use self::kills::Start;
use crate::cli::ottla;
use crate::cluster_faults::wait_for_line;

fn tool(broker: &OttlaProcess, line: &str) -> String {
    let (name, words) = line.split_once(' ').expect("a command and its words");
    let mut words: Vec<String> = words.split(' ').map(str::to_owned).collect();
    words.extend(["--bootstrap-server".to_owned(), broker.bootstrap()]);
    let outcome = ottla(name, &words, "");
    assert_eq!(outcome.exit, 0, "{line}: {outcome:?}");
    outcome.out
}

fn numbers(broker: &OttlaProcess, topic: &str, count: u32) {
    let words = format!(
        "console-consumer --topic {topic} --from-beginning --max-messages {count} \
         --isolation-level read_committed"
    );
    let output = tool(broker, &words);
    let mut found: Vec<u32> = output.lines().map(|line| line.parse().expect("a number")).collect();
    found.sort_unstable();
    assert!(found.iter().copied().eq(1..=count), "{topic} has {found:?}");
}

fn assert_intact(broker: &OttlaProcess) {
    numbers(broker, "plain", 600);
    numbers(broker, "packed", 200);
    let group = tool(broker, "consumer-groups --describe --group readers");
    let rows: Vec<Vec<&str>> = group
        .lines()
        .map(|line| line.split_whitespace().collect())
        .filter(|row: &Vec<&str>| row.get(1) == Some(&"plain"))
        .collect();
    let sum = |column: usize| rows.iter().map(|row| row[column].parse::<u32>().unwrap_or(0)).sum();
    let (committed, end): (u32, u32) = (sum(3), sum(4));
    assert_eq!((rows.len(), committed, end), (3, 600, 600), "{group}");
    let settings = tool(broker, "configs --describe --entity-type topics --entity-name plain");
    assert!(settings.contains("retention.ms=-1"), "{settings}");
}

pub(crate) fn unpack(name: &str) -> TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    let archive = binary::workspace_dir().join("integration/fixtures").join(name);
    let unpacked = Command::new("tar").arg("xf").arg(archive).arg("-C").arg(dir.path()).status();
    assert!(unpacked.expect("tar runs").success());
    dir
}

fn assert_opens_intact(state: &str, start: Start) {
    let dir = unpack("format-1.tar.gz");
    let data: &Path = &dir.path().join(state);
    // The group has been empty since the fixture was made, so keep its offsets from expiring.
    let options = OttlaOptions::default().set("offsets.retention.minutes", i32::MAX);
    let mut broker = start.broker(options, data);
    assert_intact(&broker);
    // Check again with the data as this release has written it.
    broker.restart();
    assert_intact(&broker);
    broker.stop();
    let said = broker.log();
    assert!(!said.contains("ERROR") && !said.contains("quarantin"), "{said}");
}

#[test]
fn data_of_a_stopped_broker_opens_intact() {
    assert_opens_intact("stopped", Start::Plain);
}

#[test]
fn data_of_a_killed_broker_opens_intact() {
    assert_opens_intact("killed", Start::Plain);
}

#[test]
fn the_first_releases_data_is_whole_after_its_offsets_are_compacted() {
    let dir = unpack("format-1.tar.gz");
    let options = OttlaOptions::default()
        .set("offsets.retention.minutes", i32::MAX)
        .set("log.cleaner.backoff.ms", 50)
        .set("log.cleaner.max.compaction.lag.ms", 200);
    let mut broker = options.data_dir(dir.path().join("killed")).start();
    wait_for_line("log compacted", || broker.log());
    broker.restart();
    assert_intact(&broker);
}

fn cluster_opens_whole(state: &str, start: Start) {
    let dir = unpack("format-2.tar.gz");
    let options = OttlaOptions::default().set("offsets.retention.minutes", i32::MAX);
    let mut cluster = start.cluster(&options, &dir.path().join(state));
    for topic in ["plain", "packed", "__consumer_offsets"] {
        cluster.wait_for_isr(topic, 3);
    }
    assert_intact(cluster.node(1));
    let topics = tool(cluster.node(1), "topics --list --exclude-internal");
    assert_eq!(topics.lines().collect::<Vec<_>>(), ["packed", "plain"]);
    let brokers = tool(cluster.node(1), "cluster list-endpoints --include-fenced-brokers");
    assert_eq!(brokers.matches("127.0.0.1").count(), 3, "{brokers}");
    // Node 1 led some partitions, so stopping it makes the next check read the replicas on other
    // nodes.
    cluster.node(1).stop();
    assert_intact(cluster.node(2));
    for id in 1..=3 {
        let log = cluster.node(id).log();
        assert!(!log.contains("ERROR") && !log.contains("quarantin"), "{log}");
    }
}

#[test]
#[ignore = "gate"]
fn what_a_stopped_cluster_left_opens_whole() {
    cluster_opens_whole("stopped", Start::Plain);
}

#[test]
#[ignore = "gate"]
fn what_a_killed_cluster_left_opens_whole() {
    cluster_opens_whole("killed", Start::Plain);
}

/// The options for the cluster of format 3.
fn with_acls() -> OttlaOptions {
    OttlaOptions::default()
        .set("offsets.retention.minutes", i32::MAX)
        .set("group.initial.rebalance.delay.ms", 0)
        .set("transaction.abort.timed.out.transaction.cleanup.interval.ms", 200)
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .set("super.users", "User:ANONYMOUS")
}

#[test]
#[ignore = "gate"]
fn transactions_users_acls_and_znodes_of_format_3_open_intact() {
    assert_format_3_opens(Start::Plain);
}

fn assert_format_3_opens(start: Start) {
    for state in ["stopped", "killed"] {
        let dir = unpack("format-3.tar.gz");
        let mut cluster = start.cluster(&with_acls(), &dir.path().join(state));
        for topic in ["plain", "packed", "transacted", "compacted", "__consumer_offsets"] {
            cluster.wait_for_isr(topic, 3);
        }
        for id in [1, 2] {
            let node = cluster.node(id);
            assert_intact(node);
            numbers(node, "transacted", 10);
            numbers(node, "compacted", 3);
            let user = tool(node, "configs --describe --user alice");
            assert!(user.contains("SCRAM-SHA-512") && user.contains("123456"), "{user}");
            assert!(tool(node, "acls --list").contains("User:alice"));
            let log = node.log();
            assert!(!log.contains("ERROR") && !log.contains("quarantin"), "{log}");
            node.stop();
        }
        drop(cluster);

        let znodes = dir.path().join(state).join("zookeeper");
        std::fs::rename(znodes, dir.path().join("data")).expect("ZooKeeper's data");
        let zookeeper = ZooKeeperProcess::start_in(dir);
        let words = [zookeeper.address(), "get".to_owned(), "/kept".to_owned()];
        assert!(ottla("zookeeper-shell", &words, "").out.contains("released"));
    }
}

#[test]
#[ignore = "gate"]
fn schemas_connectors_queues_and_groups_of_format_4_open_intact() {
    assert_format_4_opens(Start::Plain);
}

fn assert_format_4_opens(start: Start) {
    for state in ["stopped", "killed"] {
        let dir = unpack("format-4.tar.gz");
        let options = OttlaOptions::default()
            .with_http()
            .set("ottla.connect.allowed.paths", "/tmp")
            .set("offsets.retention.minutes", i32::MAX)
            .set("group.initial.rebalance.delay.ms", 0);
        let mut cluster = start.cluster(&options, &dir.path().join(state));
        for topic in ["plain", "packed", "jobs", "_schemas", "__consumer_offsets"] {
            cluster.wait_for_isr(topic, 3);
        }
        let node = cluster.node(1);
        assert_intact(node);
        numbers(node, "transacted", 10);
        numbers(node, "lines", 4);
        let jobs = "console-share-consumer --topic jobs --group workers --max-messages 3";
        assert_eq!(tool(node, jobs), "6\n7\n8\n");
        assert_eq!(tool(node, "consume orders --decode --max-messages 1"), "{\"cents\":250}\n");
        let offsets = wait_for("the connector's offsets", Duration::from_secs(60), || {
            Some(node.http().get("/connectors/lines/offsets")).filter(|it| it.status == 200)
        });
        assert_eq!(offsets.json()["offsets"][0]["offset"]["position"], 8, "{offsets:?}");
        for id in 1..=3 {
            let log = cluster.node(id).log();
            assert!(!log.contains("ERROR") && !log.contains("quarantin"), "{log}");
        }
    }
}

/// The settings of a broker with the bucket of format 5 in `dir`.
fn with_bucket(dir: &Path) -> [(&'static str, String); 3] {
    [
        ("ottla.remote.url", format!("file://{}/bucket", dir.display())),
        ("ottla.backup.enable", true.to_string()),
        ("offsets.retention.minutes", i32::MAX.to_string()),
    ]
}

/// Starts a broker on the data in `dir`, checks it, and adds a restore point.
fn assert_format_5_opens(dir: &Path, tiered_count: u32, start: Start) {
    let mut options = OttlaOptions::default().set("group.initial.rebalance.delay.ms", 0);
    for (key, value) in with_bucket(dir) {
        options = options.set(key, value);
    }
    let mut broker = start.broker(options, &dir.join("data"));
    assert_intact(&broker);
    numbers(&broker, "transacted", 10);
    numbers(&broker, "tiered", tiered_count);
    numbers(&broker, "mirrored", 20);
    let mirrors = tool(&broker, "mirror status standby");
    assert!(mirrors.contains("paused"), "{mirrors}");
    tool(&broker, "backup now");
    tool(&broker, "backup verify");
    broker.stop();
    let log = broker.log();
    assert!(!log.contains("ERROR") && !log.contains("quarantin"), "{log}");
}

#[test]
#[ignore = "gate"]
fn the_backup_tiered_topic_and_mirror_of_format_5_continue() {
    let dir = unpack("format-5.tar.gz");
    assert_format_5_opens(&dir.path().join("stopped"), 100, Start::Plain);
    assert_format_5_opens(&dir.path().join("killed"), 101, Start::Plain);
}

#[test]
#[ignore = "gate"]
fn the_bucket_of_format_5_is_restored() {
    let fixture = unpack("format-5.tar.gz");
    let dir = fixture.path().join("killed");
    let data = dir.join("data");
    std::fs::remove_dir_all(&data).expect("the data is deleted");
    let settings = with_bucket(&dir);
    let [(_, url), ..] = &settings;
    let mut words = vec![url.clone(), format!("--data={}", data.display())];
    words.extend(settings.iter().map(|(key, value)| format!("--override={key}={value}")));
    let outcome = ottla("restore", &words, "");
    assert_eq!(outcome.exit, 0, "{outcome:?}");
    assert_format_5_opens(&dir, 100, Start::Plain);
}

#[test]
#[ignore = "full"]
fn formats_1_and_2_open_whole_after_kills_during_the_migration() {
    for state in ["stopped", "killed"] {
        assert_opens_intact(state, Start::AfterKills);
        cluster_opens_whole(state, Start::AfterKills);
    }
}

#[test]
#[ignore = "full"]
fn format_3_opens_whole_after_kills_during_the_migration() {
    assert_format_3_opens(Start::AfterKills);
}

#[test]
#[ignore = "full"]
fn format_4_opens_whole_after_kills_during_the_migration() {
    assert_format_4_opens(Start::AfterKills);
}

#[test]
#[ignore = "full"]
fn format_5_opens_whole_after_kills_during_the_migration() {
    let dir = unpack("format-5.tar.gz");
    assert_format_5_opens(&dir.path().join("stopped"), 100, Start::AfterKills);
    assert_format_5_opens(&dir.path().join("killed"), 101, Start::AfterKills);
}
