//! Replicas that come back with fewer records than they acknowledged never overrule one that has
//! them all.

use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ottla_integration::raw::{self, RawClient};
use ottla_integration::{OttlaCluster, OttlaOptions, tools, wait_for};
use ottla_wire::record::BatchIter;
use rustix::process::Signal;

use crate::backups::copy;
use crate::cluster::{LINES, assert_has, replicated, send};
use crate::cluster_faults::{TOPIC, cluster_with_records, command_output, wait_for_line};

/// One partition, and no checkpoints that would reveal a lost tail.
fn options() -> OttlaOptions {
    replicated()
        .set("num.partitions", 1)
        .set("replica.high.watermark.checkpoint.interval.ms", 600_000)
}

const LIMIT: Duration = Duration::from_secs(60);
const ALL: [u64; 3] = [1, 2, 3];

fn kill(cluster: &mut OttlaCluster, ids: &[u64]) {
    ids.iter().for_each(|id| cluster.node(*id).signal(Signal::STOP));
    ids.iter().for_each(|id| cluster.node(*id).kill());
}

pub(crate) fn cut_power(cluster: &mut OttlaCluster, ids: &[u64]) {
    kill(cluster, ids);
    for id in ids {
        std::fs::write(cluster.node(*id).data_dir().join(".boot"), "earlier").expect("written");
    }
}

fn segment(data: &Path, topic: &str) -> PathBuf {
    data.join(format!("{topic}-0/00000000000000000000.log"))
}

/// Removes the second half of the partition's log, from the middle of a batch on.
fn lose_tail(data: &Path) {
    let segment = segment(data, TOPIC);
    let file = OpenOptions::new().write(true).open(&segment).expect("a segment");
    let half = file.metadata().expect("a size").len() / 2;
    let content = std::fs::read(&segment).expect("readable");
    let is_boundary = BatchIter::new(&content).flatten().any(|it| it.position as u64 == half);
    file.set_len(half + u64::from(is_boundary)).expect("truncated");
}

/// Restarts brokers 1 and 2, and waits until they say that they need broker 3.
fn restart_without_3(cluster: &mut OttlaCluster) {
    cluster.start_again(&[1, 2]);
    wait_for_line("partitions wait for a broker that may have records", || {
        cluster.node(1).log() + &cluster.node(2).log()
    });
}

#[test]
#[ignore = "gate"]
fn two_replicas_that_lost_their_tails_without_a_reboot_wait_for_the_third() {
    let mut cluster = cluster_with_records(&options());
    kill(&mut cluster, &ALL);
    (1..=2).for_each(|id| lose_tail(&cluster.node(id).data_dir()));
    restart_without_3(&mut cluster);
    cluster.start_again(&[3]);
    cluster.wait_for_isr(TOPIC, 3);
    assert_has(&cluster, TOPIC, 0..LINES);
}

#[test]
#[ignore = "gate"]
fn the_advised_unclean_election_picks_the_longest_live_log() {
    let mut cluster = cluster_with_records(&options());
    cut_power(&mut cluster, &ALL);
    lose_tail(&cluster.node(1).data_dir());
    restart_without_3(&mut cluster);
    let bootstrap = cluster.node(1).bootstrap();
    command_output("leader-election --election-type unclean --all-topic-partitions", &bootstrap);
    cluster.wait_for_isr(TOPIC, 2);
    assert_has(&cluster, TOPIC, 0..LINES);
}

#[test]
#[ignore = "gate"]
fn after_a_power_loss_on_all_the_last_to_return_is_not_trusted() {
    let mut cluster = cluster_with_records(&options());
    cut_power(&mut cluster, &ALL);
    lose_tail(&cluster.node(3).data_dir());
    cluster.start_again(&[1, 2]);
    cluster.start_again(&[3]);
    cluster.wait_for_isr(TOPIC, 3);
    assert_has(&cluster, TOPIC, 0..LINES);
}

/// Zeroes a part of each of the partition's batches with these indexes.
pub(crate) fn lose_pages(data: &Path, topic: &str, batches: &[usize]) {
    let segment = segment(data, topic);
    let mut content = std::fs::read(&segment).expect("readable");
    let positions: Vec<_> = BatchIter::new(&content).flatten().map(|it| it.position).collect();
    batches.iter().for_each(|index| content[positions[*index]..][..40].fill(0));
    std::fs::write(segment, content).expect("written");
}

/// A stopped cluster whose most recent log, that of broker 3, needs a batch from each of the others
/// and one of its own.
fn cluster_with_lost_pages() -> OttlaCluster {
    let mut cluster = cluster_with_records(&options());
    // kcat reads its input in blocks, so each call makes about three batches.
    (1..4).for_each(|call| send(&mut cluster, TOPIC, call * LINES, |_| {}));
    cut_power(&mut cluster, &ALL);
    for (id, batches) in [(1, &[0, 5, 6][..]), (2, &[1, 3, 5]), (3, &[3, 6])] {
        lose_pages(&cluster.node(id).data_dir(), TOPIC, batches);
    }
    cluster
}

#[test]
#[ignore = "gate"]
fn replicas_that_lost_different_pages_with_the_power_are_merged() {
    let mut cluster = cluster_with_lost_pages();
    cluster.start_again(&[1, 2, 3]);
    cluster.wait_for_isr(TOPIC, 3);
    assert_has(&cluster, TOPIC, 0..4 * LINES);
    assert!(cluster.node(3).log().contains("merged the replicas' logs after a power loss"));
}

/// The offsets that kcat reads, one batch per fetch.
fn read_offsets(bootstrap: &str) -> Vec<i64> {
    let mut kcat = tools::kcat();
    kcat.args(["-b", bootstrap, "-C", "-t", TOPIC, "-e", "-q", "-f", "%o\n"]);
    let read = kcat.args(["-X", "max.partition.fetch.bytes=1"]).output().expect("kcat runs");
    String::from_utf8_lossy(&read.stdout).lines().map(|it| it.parse().expect("an offset")).collect()
}

#[test]
#[ignore = "gate"]
fn only_the_records_that_no_disk_has_are_lost() {
    for nodes in [1, 3] {
        let options = options().set("default.replication.factor", nodes);
        let mut cluster = OttlaCluster::start(nodes, &options.set("min.insync.replicas", 1));
        (0..2).for_each(|call| send(&mut cluster, TOPIC, call * LINES, |_| {}));
        cluster.wait_for_isr(TOPIC, nodes);
        let segment = segment(&cluster.node(1).data_dir(), TOPIC);
        let content = std::fs::read(segment).expect("readable");
        let lost = BatchIter::new(&content).flatten().nth(1).expect("several batches").header;
        let ids: Vec<_> = (1..=nodes as u64).collect();
        cut_power(&mut cluster, &ids);
        ids.iter().for_each(|id| lose_pages(&cluster.node(*id).data_dir(), TOPIC, &[1]));
        cluster.start_again(&ids);
        cluster.wait_for_isr(TOPIC, nodes);
        let is_kept = |it: &i64| !(lost.base_offset.0..lost.next_offset().0).contains(it);
        let expected: Vec<_> = (0..i64::from(2 * LINES)).filter(is_kept).collect();
        assert_eq!(read_offsets(&cluster.bootstrap()), expected);
    }
}

#[test]
#[ignore = "gate"]
fn a_log_that_kafka_or_an_earlier_release_left_with_a_lost_page_is_merged_at_the_first_start() {
    for is_imported in [false, true] {
        let mut broker = OttlaOptions::default().start();
        let mut client = RawClient::connect(broker.port()).expect("connected");
        assert_eq!(client.create_topic(TOPIC, 1).expect("a response"), 0);
        for _ in 0..3 {
            client.send_batch(TOPIC, 0, 1, raw::batch(None, &["value".into()])).expect("sent");
            client.produced().expect("a response");
        }
        broker.kill();
        let data = broker.data_dir();
        lose_pages(&data, TOPIC, &[1]);
        for name in [".boot", "ottla.aborts"] {
            std::fs::remove_file(data.join(name)).expect("removed");
        }
        if is_imported {
            std::fs::remove_dir_all(data.join("__cluster_metadata-0")).expect("removed");
            broker.set("ottla.unknown.logs", "import");
        }
        broker.start_again();
        assert_eq!(read_offsets(&broker.bootstrap()), [0, 2], "imported: {is_imported}");
    }
}

#[test]
#[ignore = "gate"]
fn an_unclean_election_merges_the_running_replicas_and_the_third_follows_them() {
    let mut cluster = cluster_with_lost_pages();
    restart_without_3(&mut cluster);
    let bootstrap = cluster.node(1).bootstrap();
    command_output("leader-election --election-type unclean --all-topic-partitions", &bootstrap);
    cluster.wait_for_isr(TOPIC, 2);
    assert_eq!(read_offsets(&bootstrap).last(), Some(&(4 * i64::from(LINES) - 1)));
    cluster.start_again(&[3]);
    cluster.wait_for_isr(TOPIC, 3);
    let [one, two, three] =
        ALL.map(|id| std::fs::read(segment(&cluster.node(id).data_dir(), TOPIC)).expect("read"));
    assert!(one == two && two == three, "the replicas differ");
}

#[test]
#[ignore = "gate"]
fn the_advised_unclean_election_ends_a_merge_whose_source_cannot_read_its_files() {
    const WARNING: &str = "cannot merge a replica's log";
    let mut cluster = cluster_with_lost_pages();
    restart_without_3(&mut cluster);
    let files = std::fs::read_dir(cluster.node(1).data_dir().join(format!("{TOPIC}-0")));
    let mut paths = files.expect("a log").map(|file| file.expect("a file").path());
    let pending = paths.find(|path| path.extension().is_some_and(|it| it == "pending"));
    std::fs::remove_file(pending.expect("a pending file")).expect("removed");
    cluster.node(3).set("replica.lag.time.max.ms", 2_000);
    cluster.start_again(&[3]);
    wait_for_line(WARNING, || cluster.node(3).log());
    let log = cluster.node(3).log();
    let advice = log.split(WARNING).nth(1).and_then(|rest| rest.split('`').nth(1));
    let words = advice.and_then(|it| it.strip_prefix("ottla ")).expect("a command");
    command_output(words, &cluster.bootstrap());
    wait_for_line("merged the replicas' logs", || ALL.map(|id| cluster.node(id).log()).concat());
    assert_eq!(read_offsets(&cluster.bootstrap()).last(), Some(&(4 * i64::from(LINES) - 1)));
}

#[test]
#[ignore = "gate"]
fn a_merge_survives_a_paused_source_and_a_restart_of_the_elected_replica() {
    let mut cluster = cluster_with_lost_pages();
    restart_without_3(&mut cluster);
    cluster.node(1).signal(Signal::STOP);
    cluster.start_again(&[3]);
    wait_for_line("broker fenced broker=1", || cluster.node(2).log() + &cluster.node(3).log());
    cluster.node(3).stop();
    cluster.node(1).signal(Signal::CONT);
    cluster.start_again(&[3]);
    cluster.wait_for_isr(TOPIC, 3);
    assert_has(&cluster, TOPIC, 0..4 * LINES);
}

#[test]
#[ignore = "gate"]
fn a_recreated_partition_directory_does_not_lead() {
    let mut cluster = cluster_with_records(&options().set("ottla.missing.logs", "make-anew"));
    [3, 2, 1].into_iter().for_each(|id| cluster.node(id).stop());
    std::fs::remove_dir_all(cluster.node(1).data_dir().join(format!("{TOPIC}-0"))).expect("gone");
    cluster.start_again(&[1, 3]);
    cluster.start_again(&[2]);
    cluster.wait_for_isr(TOPIC, 3);
    assert_has(&cluster, TOPIC, 0..LINES);
}

#[test]
#[ignore = "gate"]
fn a_removed_replica_is_copied_again_without_an_override() {
    let mut cluster = cluster_with_records(&options());
    cluster.node(3).stop();
    let segment = segment(&cluster.node(3).data_dir(), TOPIC);
    let records = std::fs::read(&segment).expect("readable");
    std::fs::remove_dir_all(segment.parent().expect("a directory")).expect("removed");
    cluster.start_again(&[3]);
    wait_for("the copy", LIMIT, || (std::fs::read(&segment).ok()? == records).then_some(()));
    cluster.wait_for_isr(TOPIC, 3);
}

#[test]
#[ignore = "gate"]
fn a_log_directory_from_a_backup_does_not_lead_although_the_metadata_is_current() {
    let kept = tempfile::tempdir().expect("a directory");
    let apart = options().set("metadata.log.dir", kept.path().join("metadata").display());
    let mut cluster = OttlaCluster::start_each(&[apart, options(), options()]);
    send(&mut cluster, TOPIC, 0, |_| {});
    let (data, backup) = (cluster.node(1).data_dir(), kept.path().join("backup"));
    cluster.node(1).stop();
    copy(&data, &backup);
    cluster.node(1).start_again();
    cluster.wait_for_isr(TOPIC, 3);
    send(&mut cluster, TOPIC, LINES, |_| {});
    [3, 2, 1].into_iter().for_each(|id| cluster.node(id).stop());
    copy(&backup, &data);
    cluster.start_again(&[1, 3]);
    wait_for_line("the local data is an older copy", || cluster.node(1).log());
    cluster.start_again(&[2]);
    cluster.wait_for_isr(TOPIC, 3);
    assert_has(&cluster, TOPIC, 0..2 * LINES);
}

#[test]
#[ignore = "gate"]
fn a_node_that_keeps_only_its_metadata_directory_rejoins_its_cluster() {
    let kept = tempfile::tempdir().expect("a directory");
    let apart = options().set("metadata.log.dir", kept.path().join("metadata").display());
    let apart = apart.set("ottla.missing.logs", "make-anew");
    let mut cluster = OttlaCluster::start_each(&[apart, options(), options()]);
    send(&mut cluster, TOPIC, 0, |_| {});
    cluster.node(1).stop();
    std::fs::remove_dir_all(cluster.node(1).data_dir()).expect("gone");
    cluster.node(1).start_again();
    cluster.wait_for_isr(TOPIC, 3);
    assert_has(&cluster, TOPIC, 0..LINES);
}
