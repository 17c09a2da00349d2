//! Resource exhaustion (file descriptors, threads, disk space) may fail client requests but must
//! never stop the broker.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use ottla_integration::installed::{program, require_namespaces};
use ottla_integration::records::{create_topic, delete_topic, produce, read_all};
use ottla_integration::{OttlaCluster, OttlaOptions, OttlaProcess, RawClient, wait_for};
use rustix::process::getuid;
use tempfile::TempDir;

use crate::cluster_faults::{command_output, wait_for_line};

const LIMIT: Duration = Duration::from_secs(30);
/// Kafka's retriable error code for a log that cannot be written or read.
const STORAGE_ERROR: i16 = 56;

fn address(broker: &OttlaProcess) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], broker.port()))
}

fn connect(broker: &OttlaProcess) -> RawClient {
    RawClient::connect(broker.port()).expect("the broker serves")
}

/// Produces a value, retrying after an error as clients do.
#[track_caller]
fn append(client: &mut RawClient, topic: &str, value: &[u8]) {
    wait_for("an append", LIMIT, || produce(client, topic, 0, -1, value).expect("an answer").ok());
}

#[track_caller]
fn values(client: &mut RawClient, topic: &str) -> Vec<Vec<u8>> {
    read_all(client, topic, 0).into_iter().map(|(_, value)| value.to_vec()).collect()
}

fn count(log: &str, text: &str) -> usize {
    log.lines().filter(|line| line.contains(text)).count()
}

#[test]
#[ignore = "gate"]
fn idle_connections_leave_file_descriptors_to_the_logs() {
    let options = OttlaOptions::default().under(&["prlimit", "--nofile=256:256"]);
    let mut broker = options.set("offsets.topic.num.partitions", 2).start();
    let mut client = connect(&broker);
    let idle = || (0..300).map(|_| TcpStream::connect(address(&broker)).expect("the backlog"));
    let held: Vec<TcpStream> = idle().collect();
    wait_for("refused connections", LIMIT, || {
        broker.log().contains("rejecting connections").then_some(())
    });
    for at in 0..20 {
        let topic = format!("t{at}");
        create_topic(&mut client, &topic, 3);
        append(&mut client, &topic, b"a value");
        assert_eq!(values(&mut client, &topic), [b"a value"]);
    }
    assert!(broker.is_alive());
    assert_eq!(count(&broker.log(), "ERROR"), 0, "{}", broker.log());
    drop(held);
    let again = wait_for("a connection", LIMIT, || {
        let mut client = RawClient::connect(broker.port()).ok()?;
        produce(&mut client, "t0", 0, 1, b"another").ok()?.ok()
    });
    assert_eq!(again, 1);
    broker.stop();
}

#[test]
#[ignore = "gate"]
fn rolling_on_every_batch_does_not_exhaust_descriptors() {
    let options = OttlaOptions::default().under(&["prlimit", "--nofile=256:256"]);
    let options = options.set("log.index.size.max.bytes", 4).set("ottla.cores", 1);
    let mut broker = options.start();
    let mut client = connect(&broker);
    create_topic(&mut client, "tiny", 1);
    create_topic(&mut client, "neighbour", 1);
    for at in 0..1_500 {
        append(&mut client, "tiny", at.to_string().as_bytes());
    }
    append(&mut client, "neighbour", b"a value");
    broker.crash();
    let mut client = connect(&broker);
    append(&mut client, "neighbour", b"another");
    let found = values(&mut client, "tiny");
    let all: Vec<Vec<u8>> = (0..1_500).map(|at| at.to_string().into_bytes()).collect();
    assert!(found == all, "{} of {}", found.len(), all.len());
    assert!(!broker.log().contains("offline"), "{}", broker.log());
    broker.stop();
}

/// Runs a command as a user with no other processes, since root is exempt from the thread limit.
const UNPRIVILEGED: [&str; 4] = ["setpriv", "--reuid=12345", "--regid=12345", "--clear-groups"];

/// Limits the number of threads of the broker's user; `None` sets a generous limit.
fn limit_threads(broker: &OttlaProcess, max: Option<u32>) {
    let soft = max.map_or_else(|| "1000".to_owned(), |max| max.to_string());
    let words = [format!("--pid={}", broker.id()), format!("--nproc={soft}:")];
    // Run as the broker's user: the privilege to change another user's limits may be missing.
    let before = if getuid().is_root() { UNPRIVILEGED.to_vec() } else { Vec::new() };
    let mut line = before.into_iter().chain(["prlimit"]);
    let mut command = Command::new(line.next().expect("a program"));
    let done = command.args(line).args(words).status().expect("prlimit runs");
    assert!(done.success(), "{done}");
}

#[test]
#[ignore = "gate"]
fn work_continues_when_threads_cannot_be_spawned() {
    let mut options = OttlaOptions::default();
    if getuid().is_root() {
        // Let the unprivileged user keep root's file access, so that only its resource limits
        // differ from root.
        let files = ["--inh-caps=+dac_override", "--ambient-caps=+dac_override"];
        options = options.under(&UNPRIVILEGED.into_iter().chain(files).collect::<Vec<_>>());
    }
    let mut broker = options.set("log.flush.interval.messages", 1).start();
    let mut client = connect(&broker);
    create_topic(&mut client, "t", 1);
    append(&mut client, "t", b"first");

    limit_threads(&broker, Some(1));
    // Keep appending for longer than both a worker thread's idle timeout and the interval of the
    // broker's periodic maintenance, so that both occur under the thread limit.
    let housekeeping = std::time::Instant::now();
    let mut written = 1;
    while housekeeping.elapsed() < Duration::from_secs(7) {
        append(&mut client, "t", b"more");
        written += 1;
        std::thread::park_timeout(Duration::from_millis(100));
    }
    create_topic(&mut client, "u", 4);
    append(&mut client, "u", b"a value");
    assert!(broker.is_alive(), "{}", broker.log());
    limit_threads(&broker, None);
    assert_eq!(values(&mut client, "t").len(), written);
    broker.stop();
    assert!(!broker.log().contains("offline"), "{}", broker.log());
}

/// A 16 MB tmpfs that is visible only to processes started in its mount namespace.
pub(crate) struct SmallDisk {
    /// The process that keeps the namespace, and so the disk, alive.
    holder: Child,
    dir: TempDir,
}

impl SmallDisk {
    /// Returns `None` if this user may not mount in a namespace of its own.
    pub(crate) fn mount() -> Self {
        require_namespaces();
        let dir = tempfile::tempdir().expect("a directory");
        let script = "mount -t tmpfs -o size=16m tmpfs \"$0\" && echo mounted && exec cat";
        let mut command = program("unshare");
        command.args(["--user", "--map-root-user", "--mount", "sh", "-c", script]);
        command.arg(dir.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut holder = command.spawn().expect("unshare runs");
        let mut said = String::new();
        let mut lines = BufReader::new(holder.stdout.take().expect("piped"));
        lines.read_line(&mut said).expect("it says something, or ends");
        assert_eq!(said, "mounted\n");
        Self { holder, dir }
    }

    pub(crate) fn broker(&self) -> OttlaOptions {
        let target = format!("--target={}", self.holder.id());
        let enter = ["nsenter", &target, "--user", "--mount", "--preserve-credentials"];
        let options = OttlaOptions::default().data_dir(self.dir.path()).under(&enter);
        options.set("offsets.topic.num.partitions", 2)
    }

    /// Runs `script` in `dir` within the disk's namespace, with the mount point in `$DISK`.
    #[track_caller]
    pub(crate) fn shell(&self, dir: &Path, script: &str) {
        let mut command = Command::new("nsenter");
        command.arg(format!("--target={}", self.holder.id()));
        command.args(["--user", "--mount", "--preserve-credentials", "sh", "-c"]);
        command.arg(format!("cd \"$0\" && {script}")).arg(dir).env("DISK", self.dir.path());
        let output = command.output().expect("nsenter runs");
        assert!(output.status.success(), "{script}: {output:?}");
    }

    /// The path of `name` on the disk, as reachable from this process.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        let dir = self.dir.path().display();
        PathBuf::from(format!("/proc/{}/root{dir}", self.holder.id())).join(name)
    }

    /// Uses up all free space, as another program might.
    pub(crate) fn fill(&self) {
        let mut ballast = File::create(self.path("ballast")).expect("made");
        for piece in [1 << 20, 4_096, 1] {
            while ballast.write_all(&vec![7; piece]).is_ok() {}
        }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        drop(self.holder.stdin.take());
        drop(self.holder.wait());
    }
}

#[test]
#[ignore = "gate"]
fn a_full_disk_refuses_records_until_there_is_room() {
    let disk = SmallDisk::mount();
    let mut broker = disk.broker().start();
    let mut client = connect(&broker);
    create_topic(&mut client, "t", 1);
    let value = |at: u8| vec![at; 20_000];
    append(&mut client, "t", &value(0));

    disk.fill();
    let mut refused = 0;
    for _ in 0..50 {
        let answer = produce(&mut client, "t", 0, -1, &value(1)).expect("an answer");
        refused += usize::from(answer == Err(STORAGE_ERROR));
        assert!(matches!(answer, Ok(_) | Err(STORAGE_ERROR)), "{answer:?}");
    }
    assert!(refused > 40, "{refused}");
    let before = values(&mut client, "t");
    assert_eq!(before.len(), 1 + 50 - refused);
    wait_for("a line", LIMIT, || {
        broker.log().contains("rejecting records until space").then_some(())
    });
    // The broker's own metadata writes still succeed; only records are rejected.
    create_topic(&mut client, "v", 1);

    fs::remove_file(disk.path("ballast")).expect("removed");
    append(&mut client, "t", &value(2));
    create_topic(&mut client, "u", 1);
    append(&mut client, "u", b"a value");
    assert_eq!(values(&mut client, "t").len(), before.len() + 1);
    assert_eq!(count(&broker.log(), "rejecting records until space"), 1, "{}", broker.log());
    assert_eq!(count(&broker.log(), "accepting writes again"), 1, "{}", broker.log());
    assert!(!broker.log().contains("offline"), "{}", broker.log());
    broker.stop();
}

#[test]
#[ignore = "gate"]
fn a_first_start_on_a_full_disk_says_how_large_it_is() {
    let disk = SmallDisk::mount();
    disk.fill();
    let beside = tempfile::tempdir().expect("a directory");
    let mut broker = disk.broker().spawn(beside.path());
    assert!(!broker.wait_for_exit(LIMIT).success());
    assert!(broker.output().contains("disk full, 0 B of "), "{}", broker.output());
    fs::remove_file(disk.path("ballast")).expect("removed");
    disk.broker().start().stop();
}

#[test]
#[ignore = "gate"]
fn a_broker_starts_on_a_full_disk_and_frees_space_by_deleting() {
    let disk = SmallDisk::mount();
    let mut broker = disk.broker().start();
    let mut client = connect(&broker);
    create_topic(&mut client, "old", 1);
    create_topic(&mut client, "kept", 1);
    append(&mut client, "kept", b"a value");
    // When the broker fills the disk itself, it keeps a reserve of free space.
    let large = vec![1; 500_000];
    let written = (0..)
        .take_while(|_| produce(&mut client, "old", 0, -1, &large).expect("an answer").is_ok());
    assert!((20..32).contains(&written.count()));
    assert!(free_space(&disk) > 400_000, "{}", free_space(&disk));

    disk.fill();
    broker.kill();
    assert_eq!(free_space(&disk), 0);
    broker.start_again();
    let mut client = connect(&broker);
    assert_eq!(values(&mut client, "kept"), [b"a value"]);
    let refused = produce(&mut client, "kept", 0, -1, b"another").expect("an answer");
    assert_eq!(refused, Err(STORAGE_ERROR));
    broker.restart();

    // The file with which `fill` used up the disk stays; deleting a topic must free enough space.
    let mut client = connect(&broker);
    delete_topic(&mut client, "old");
    append(&mut client, "kept", b"another");
    assert_eq!(values(&mut client, "kept").len(), 2);
    assert_eq!(count(&broker.log(), "ERROR"), 0, "{}", broker.log());
    broker.stop();
}

#[test]
#[ignore = "gate"]
fn the_remedies_for_a_full_disk_also_work_after_a_lost_page() {
    for remedy in
        ["trim t --before 0s --yes", "configs --alter --topic t --add-config retention.ms=1"]
    {
        let disk = SmallDisk::mount();
        let mut broker = disk.broker().start();
        let mut client = connect(&broker);
        create_topic(&mut client, "t", 1);
        let large = vec![1; 500_000];
        let is_taken =
            |_: &u8| produce(&mut client, "t", 0, -1, &large).expect("an answer").is_ok();
        let written = (0..40).take_while(is_taken).count();
        wait_for_line("rejecting records until space is freed", || broker.log());
        broker.kill();
        fs::write(disk.path(".boot"), "earlier").expect("written");
        let segment = File::options().write(true).open(disk.path("t-0/00000000000000000000.log"));
        segment.and_then(|it| it.write_all_at(&[0; 4096], 700_000)).expect("written");
        broker.start_again();
        wait_for_line(&format!("restored={} lost=1", written - 2), || broker.log());

        disk.fill();
        wait_for("the remedy to free space", LIMIT, || {
            command_output(remedy, &broker.bootstrap());
            (free_space(&disk) > 8 << 20).then_some(())
        });
        append(&mut connect(&broker), "t", &large);
    }
}

#[test]
#[ignore = "gate"]
fn removed_segments_are_not_copied_back_to_a_full_disk_and_the_advised_trim_ends_the_repair() {
    let disk = SmallDisk::mount();
    let mut cluster = OttlaCluster::start_single(&OttlaOptions::default());
    cluster.join(&disk.broker(), false);
    let bootstrap = cluster.node(1).bootstrap();
    let create = "topics create t --replica-assignment 1:2 --config segment.bytes=1048576";
    command_output(create, &bootstrap);
    let mut client = connect(cluster.node(1));
    let large = vec![1; 500_000];
    (0..26).for_each(|_| append(&mut client, "t", &large));
    let segment = |base: u32| disk.path(&format!("t-0/{base:020}.log"));
    wait_for("the last segment", LIMIT, || segment(24).exists().then_some(()));
    cluster.node(2).stop();
    (0..8).step_by(2).for_each(|base| fs::remove_file(segment(base)).expect("removed"));
    cluster.node(2).start_again();
    wait_for_line("too little space for new ones", || cluster.node(2).log());
    assert!(free_space(&disk) > 3 << 20, "{}", free_space(&disk));

    let trim = "trim t --partition 0 --offset 8";
    let doctor = || command_output("doctor --output json", &bootstrap);
    wait_for_line(&format!("`ottla {trim}`"), doctor);
    cluster.wait_for_isr("t", 2);
    command_output(&format!("{trim} --yes"), &bootstrap);
    wait_for("the end of the report", 2 * LIMIT, || {
        (!doctor().contains("are damaged")).then_some(())
    });
}

/// The free space of a disk, in bytes.
fn free_space(disk: &SmallDisk) -> u64 {
    let volume = rustix::fs::statvfs(disk.path("")).expect("it is there");
    volume.f_bavail * volume.f_frsize
}
