//! Replicas that repair each other, as librdkafka and operators see it.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use ottla_integration::tools::Python;
use ottla_integration::wait_for;
use ottla_wire::record::{BatchIter, verify_crc};

use crate::cluster_faults::wait_for_line;
use crate::monitoring::{Observed, monitored};
use crate::transactions::Client;

const LIMIT: Duration = Duration::from_secs(60);
pub(crate) const DAMAGED: &str = "ottla_log_damaged_partitions";
pub(crate) const REPAIRS: &str = "ottla_log_repairs_total";
/// Positions in a batch.
const BASE_OFFSET: usize = 6;
const LEADER_EPOCH: usize = 13;
pub(crate) const RECORD: usize = 67;

/// Starts brokers that scrub only on command, with a replica of `t-0` on each.
pub(crate) fn with_topic(count: u8) -> Observed {
    let options = monitored().set("ottla.scrub.interval.ms", 0);
    let options = options.set("transaction.state.log.num.partitions", 1);
    let mut cluster = Observed::start_with(count, &options);
    let replicas: Vec<_> = (1..=count).map(|id| id.to_string()).collect();
    cluster.succeed(&format!("topics create t --replica-assignment {}", replicas.join(":")), "");
    cluster.nodes.wait_for_isr("t", count.into());
    cluster
}

pub(crate) fn first_segment(cluster: &mut Observed, id: u64) -> PathBuf {
    cluster.nodes.node(id).data_dir().join(format!("t-0/{:020}.log", 0))
}

/// Flips a bit at `position` of a segment's batch number `index`.
pub(crate) fn flip(segment: &Path, index: usize, position: usize) {
    let bytes = fs::read(segment).expect("a segment");
    let batch = BatchIter::new(&bytes).nth(index).expect("a batch").expect("a header");
    let at = batch.position + position;
    let file = OpenOptions::new().write(true).open(segment).expect("a segment");
    file.write_all_at(&[bytes[at] ^ 1], at as u64).expect("written");
}

/// The concatenated segments of a replica.
fn stored(cluster: &mut Observed, id: u64) -> Vec<u8> {
    contents(&segments(cluster, id, 0))
}

/// The segments of a replica of topic `t`, in order.
pub(crate) fn segments(cluster: &mut Observed, id: u64, partition: i32) -> Vec<PathBuf> {
    let dir = cluster.nodes.node(id).data_dir().join(format!("t-{partition}"));
    let files = fs::read_dir(dir).expect("a log");
    let mut paths: Vec<_> = files.map(|file| file.expect("a file").path()).collect();
    paths.retain(|path| path.extension().is_some_and(|it| it == "log"));
    paths.sort();
    paths
}

pub(crate) fn contents(paths: &[PathBuf]) -> Vec<u8> {
    paths.iter().flat_map(|path| fs::read(path).unwrap_or_default()).collect()
}

fn wait_until_whole(cluster: &mut Observed) {
    wait_for("identical, intact replicas", LIMIT, || {
        let [one, two, three] = [1, 2, 3].map(|id| stored(cluster, id));
        let mut batches = BatchIter::new(&one);
        let is_intact = batches.all(|it| it.is_ok_and(|it| verify_crc(it.bytes).is_ok()));
        (is_intact && one == two && two == three).then_some(())
    });
}

/// Runs transaction `number`, which is aborted if it is odd. Returns its value if it is committed.
fn transact(client: &mut Client, number: u32) -> Option<String> {
    let (value, commits) = (format!("value {number}"), number.is_multiple_of(2));
    client.write("p", &["t"], &value);
    client.step("p", if commits { "commit" } else { "abort" });
    commits.then_some(value)
}

/// Sets the flag when dropped, so that a failed assertion ends the load too.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
#[ignore = "gate"]
fn three_damaged_replicas_heal_under_transactional_load() {
    let python = Python::fetch();
    let mut cluster = with_topic(3);
    let bootstrap = cluster.nodes.bootstrap();
    let client = || Client::start(python.program("confluent.py"), &bootstrap, &[]);
    let (mut producer, mut consumer) = (client(), client());
    producer.init("p", "p");
    let mut committed: Vec<_> = (0..8).filter_map(|it| transact(&mut producer, it)).collect();
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let load = scope.spawn(|| {
            let numbers = (8..).take_while(|_| !is_over.load(Ordering::Relaxed));
            numbers.filter_map(|it| transact(&mut producer, it)).collect::<Vec<_>>()
        });
        let stop = Stop(&is_over);
        // Batch 4 has a committed value, and batch 7 is an abort marker.
        let flips = [(1, 4, RECORD), (2, 7, RECORD), (3, 2, BASE_OFFSET), (3, 9, LEADER_EPOCH)];
        for (id, batch, position) in flips {
            flip(&first_segment(&mut cluster, id), batch, position);
        }
        // The leader finds its damage through this read, and the followers through the scrub.
        let read = consumer.read_committed("t", committed.last().expect("a value"));
        assert!(read.starts_with(&committed), "{read:?}");
        cluster.succeed("scrub", "");
        drop(stop);
        committed.extend(load.join().expect("no transaction fails"));
    });
    wait_until_whole(&mut cluster);
    for id in 1..=3 {
        let log = cluster.nodes.node(id).log();
        assert!(log.contains("repaired the log from another replica"), "{log}");
        log.lines().filter(|it| it.contains("repair")).for_each(|line| println!("{id}: {line}"));
    }
    assert!(cluster.run("doctor").out.contains("has repaired damage"));
    cluster.nodes.node(1).stop();
    assert_eq!(consumer.read_committed("t", committed.last().expect("a value")), committed);
}

#[test]
#[ignore = "gate"]
fn a_new_coordinator_repairs_a_damaged_marker_before_it_serves_offsets() {
    let python = Python::fetch();
    let mut cluster = with_topic(3);
    let bootstrap = cluster.nodes.bootstrap();
    let mut client = Client::start(python.program("confluent.py"), &bootstrap, &["in"]);
    cluster.succeed("produce in", "first\nsecond\n");
    assert_eq!(client.consume("copy"), "first");
    client.step("copy", "commit");
    client.step("copy", "close");

    let topic = "__consumer_offsets";
    cluster.nodes.wait_for_isr(topic, 3);
    let described = cluster.succeed(&format!("topics --describe --topic {topic}"), "");
    let replicas = described.split("Replicas: ").nth(1).and_then(|it| it.split('\t').next());
    let mut replicas = replicas.expect("replicas").split(',').map(|id| id.parse().expect("an id"));
    let (leader, _) = cluster.nodes.partitions(topic)[0];
    let successor: u64 = replicas.find(|id| *id != leader).expect("a follower");
    let segment = cluster.nodes.node(successor).data_dir().join(format!("{topic}-0/{:020}.log", 0));
    let marker = wait_for("the marker", LIMIT, || {
        let bytes = fs::read(&segment).ok()?;
        BatchIter::new(&bytes).map_while(Result::ok).position(|it| it.header.is_control())
    });
    flip(&segment, marker, RECORD);
    cluster.nodes.node(leader).stop();
    wait_for_line("repaired the log from another replica", || cluster.nodes.node(successor).log());
    cluster.nodes.start_again(&[leader]);
    assert_eq!(client.consume("copy"), "second");
}

#[test]
#[ignore = "gate"]
fn a_leader_that_cannot_repair_its_log_hands_over() {
    let mut cluster = with_topic(3);
    cluster.succeed("produce t", "first\n");
    let segment = first_segment(&mut cluster, 1);
    let obstacle = segment.with_extension("log.cleaned");
    fs::create_dir(&obstacle).expect("a directory");
    fs::remove_file(&segment).expect("removed");
    cluster.succeed("scrub --broker 1 --no-wait", "");
    wait_for_line("handing over a damaged partition", || cluster.nodes.node(1).log());
    assert_eq!(cluster.succeed("cat -C -t t -e -q", ""), "first\n");
    fs::remove_dir(&obstacle).expect("removed");
    wait_until_whole(&mut cluster);
}

#[test]
#[ignore = "gate"]
fn damage_that_all_replicas_share_is_reported_and_costs_no_other_record() {
    let mut cluster = with_topic(2);
    for value in ["first\n", "second\n"] {
        cluster.succeed("produce t", value);
    }
    (1..=2).for_each(|id| flip(&first_segment(&mut cluster, id), 0, RECORD));
    for command in ["scrub", "doctor"] {
        let done = cluster.run(command);
        assert!(done.code == 1 && done.out.contains("no other replica has them"), "{done:?}");
    }
    assert_eq!(cluster.succeed("cat -C -t t -o 1 -e -q", ""), "second\n");
}

#[test]
#[ignore = "gate"]
fn a_segment_that_all_replicas_lack_is_not_reported_as_repaired() {
    for count in [1, 2] {
        let mut cluster = with_topic(count);
        cluster.succeed("produce t", "first\n");
        for id in 1..=u64::from(count) {
            fs::remove_file(first_segment(&mut cluster, id)).expect("removed");
        }
        let done = cluster.run("scrub");
        // A broker that still has the deleted file open can supply it.
        let is_repaired = done.code == 0 && cluster.succeed("cat -C -t t -e -q", "") == "first\n";
        assert!(is_repaired || done.out.contains("no other replica has them"), "{done:?}");
    }
}
