//! The procedures of the manual, followed with the real binary: decommissioning, balancing,
//! rolling restarts over ssh, and recovery from a lost quorum.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use ottla_integration::{ChildProcess, OttlaCluster, binary, wait_for};
use ottla_tidy::root;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::cluster::{LINES, assert_has, replicated, send, stall_tolerant};
use crate::cluster_faults::{TOPIC, cluster_with_records, command_output, wait_for_line};

const LIMIT: Duration = Duration::from_secs(60);

#[track_caller]
pub(crate) fn assert_says(bootstrap: &str, words: &str, expected: &str) {
    let output = command_output(words, bootstrap);
    assert!(output.contains(expected), "{words}: no {expected:?} in:\n{output}");
}

/// The broker ids in one column of `topics --describe`, for each partition of a topic.
fn column(bootstrap: &str, topic: &str, name: &str) -> Vec<Vec<u64>> {
    let described = command_output(&format!("topics --describe --topic {topic}"), bootstrap);
    let cells = described.split(['\t', '\n']).filter_map(|cell| cell.strip_prefix(name));
    cells.map(|cell| cell.split(',').filter_map(|id| id.trim().parse().ok()).collect()).collect()
}

/// How often each of the brokers 1 to 4 occurs in a [`column`].
fn counts(bootstrap: &str, topic: &str, name: &str) -> [usize; 4] {
    let ids = column(bootstrap, topic, name).concat();
    [1, 2, 3, 4].map(|broker| ids.iter().filter(|id| **id == broker).count())
}

#[track_caller]
pub(crate) fn wait_until_fenced(bootstrap: &str) {
    let list = "cluster list-endpoints --include-fenced-brokers";
    wait_for_line(" fenced", || command_output(list, bootstrap));
}

#[test]
#[ignore = "gate"]
fn a_running_voter_is_drained_demoted_and_unregistered() {
    let options = stall_tolerant(replicated());
    let mut cluster = cluster_with_records(&options);
    let (first, third) = (cluster.node(1).bootstrap(), cluster.node(3).bootstrap());
    assert_says(&first, "cluster decommission 3", "too few brokers");
    assert_says(&first, "cluster unregister --id 3", "`ottla cluster decommission 3`");
    cluster.join(&options, true);
    let drain = "cluster decommission 3 --throttle 1000000 --no-wait";
    assert_says(&first, drain, "Broker 3 has no replicas");
    assert!(!command_output("configs --describe --topic kept", &first).contains("throttled"));

    // The second run resumes, and outlives the broker through which it reached the cluster.
    let log = tempfile::NamedTempFile::new().expect("a file");
    let mut command = Command::new(binary::ottla());
    command.args(["cluster", "decommission", "3", "--bootstrap-server", &third]);
    let mut waiting = ChildProcess::start("decommission", &mut command, log.path()).expect("runs");
    wait_for_line("Stop it now", || waiting.output());
    cluster.node(3).stop();
    assert!(waiting.wait_for_exit(LIMIT).success(), "{}", waiting.output());
    assert_says(&first, "cluster decommission 3", "is not registered");
    assert!(!command_output("metadata-quorum describe --status", &first).contains("\"id\": 3"));
    assert_eq!(counts(&first, TOPIC, "Isr:"), [1, 1, 0, 1]);
    assert_has(&cluster, TOPIC, 0..LINES);
}

#[test]
#[ignore = "gate"]
fn a_resumed_decommission_keeps_the_cordon_and_restores_permanent_throttles() {
    let options = stall_tolerant(replicated()).set("min.insync.replicas", 1);
    let mut cluster = OttlaCluster::start_single(&options);
    cluster.join(&options, false);
    let first = cluster.node(1).bootstrap();
    for (topic, replicas) in [("all", "*"), ("one", "0:1")] {
        let throttle = format!("--config leader.replication.throttled.replicas={replicas}");
        let create = format!("topics create {topic} --replica-assignment 2 {throttle}");
        assert_says(&first, &create, "Created");
    }
    let rate = "configs --alter --broker 1 --add-config leader.replication.throttled.rate=77MB";
    assert_says(&first, rate, "Completed");
    let settings = || {
        ["--broker 1", "--broker-defaults", "--topic all", "--topic one"]
            .map(|entity| command_output(&format!("configs --describe {entity}"), &first))
    };
    let before = settings();
    assert!(before[0].contains("=77000000"), "{before:?}");

    assert_says(&first, "cluster decommission 2 --throttle 9000000 --timeout 0", "no progress");
    assert_ne!(settings(), before);
    assert_says(&first, "cluster decommission 2 --no-wait", "Broker 2 has no replicas");
    wait_for("the permanent throttles", LIMIT, || (settings() == before).then_some(()));
    assert_says(&first, "topics create new --replica-assignment 2", "cordoned.log.dirs");
    assert_says(&first, "topics create new --replication-factor 2", "cordoned.log.dirs");
    assert_says(&first, "cluster balance --sample 0", "no reassignment is needed");

    assert_says(
        &first,
        "configs --alter --broker 2 --delete-config cordoned.log.dirs",
        "Completed",
    );
    wait_for_line("Created", || command_output("topics create new --replica-assignment 2", &first));
}

#[test]
#[ignore = "gate"]
fn a_dead_broker_is_replaced_unless_it_has_the_only_copy() {
    let options = stall_tolerant(replicated());
    let mut cluster = OttlaCluster::start(3, &options);
    cluster.join(&options, false);
    let first = cluster.node(1).bootstrap();
    for (topic, replicas) in [(TOPIC, "4:1:2"), ("only", "4"), ("other", "1:4")] {
        let create = format!("topics --create --topic {topic} --replica-assignment {replicas}");
        assert_says(&first, &create, "Created");
    }
    send(&mut cluster, TOPIC, 0, |_| {});
    cluster.node(4).kill();
    wait_until_fenced(&first);
    assert_says(&first, "cluster decommission 4", "the only copy of 1 partition (only-0)");
    assert_eq!(column(&first, TOPIC, "Replicas:"), [[4, 1, 2]]);

    // A throttle must not wait for the dead broker.
    let plan = tempfile::NamedTempFile::new().expect("a file");
    let json = r#"{"partitions":[{"topic":"other","partition":0,"replicas":[1,2]}]}"#;
    fs::write(plan.path(), json).expect("written");
    let file = plan.path().display();
    let words =
        format!("reassign-partitions --execute --throttle 9999 --reassignment-json-file {file}");
    assert_says(&first, &words, "Successfully started");

    command_output("topics --delete --topic only", &first);
    assert_says(&first, "cluster decommission 4 --throttle 1000000", "Broker 4 is decommissioned");
    assert_eq!(counts(&first, TOPIC, "Isr:"), [1, 1, 1, 0]);
    assert_has(&cluster, TOPIC, 0..LINES);
}

#[test]
#[ignore = "gate"]
fn balance_spreads_each_topic_and_restores_its_leaders() {
    let options = stall_tolerant(replicated()).set("num.partitions", 12);
    let mut cluster = cluster_with_records(&options);
    let first = cluster.node(1).bootstrap();
    assert_says(&first, "topics --create --topic idle --partitions 8", "Created");
    cluster.join(&options, false);
    let balance = "cluster balance --sample 0 --execute";
    // Whether the plan also needs an election depends on the random first placement.
    assert_says(&first, balance, "15 replicas");
    let is_even = |topic, name, each| (counts(&first, topic, name) == [each; 4]).then_some(());
    wait_for("even replicas", LIMIT, || is_even(TOPIC, "Replicas:", 9));
    wait_for("even leaders", LIMIT, || is_even(TOPIC, "Leader:", 3));

    cluster.node(4).restart();
    wait_for("full ISRs", LIMIT, || is_even(TOPIC, "Isr:", 9).and(is_even("idle", "Isr:", 6)));
    assert_says(&first, "cluster balance --sample 0", "leads 0");
    assert_says(&first, balance, "Elected the preferred leader of 5 partitions");
    wait_for_line("spread evenly", || command_output(balance, &first));

    command_output(&format!("{balance} --exclude 4"), &first);
    wait_for("a drained broker", LIMIT, || {
        (counts(&first, TOPIC, "Replicas:") == [12, 12, 12, 0]).then_some(())
    });
    assert_has(&cluster, TOPIC, 0..LINES);
}

#[test]
#[ignore = "gate"]
fn a_lost_majority_is_replaced_by_empty_nodes_with_the_same_ids() {
    let mut cluster = cluster_with_records(&replicated());
    for id in [2, 3] {
        cluster.node(id).signal(Signal::STOP);
    }
    for id in [2, 3] {
        cluster.node(id).kill();
        fs::remove_dir_all(cluster.node(id).data_dir()).expect("its data");
    }
    cluster.node(1).kill();
    cluster.start_again(&[1, 2, 3]);
    cluster.wait_for_isr(TOPIC, 3);
    send(&mut cluster, TOPIC, LINES, |_| {});
    assert_has(&cluster, TOPIC, 0..2 * LINES);
}

/// Three hosts that are directories of this machine, and a shell script in place of ssh.
struct Hosts {
    dir: TempDir,
    port: u16,
}

impl Hosts {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let is_free = |port: u16| TcpListener::bind(("0.0.0.0", port)).is_ok();
        let first = 12_000 + u16::try_from(std::process::id() % 1_000).expect("small") * 6;
        let port = (first..20_000).step_by(6).find(|port| (*port..port + 6).all(is_free));
        let hosts = Self { dir, port: port.expect("six free ports") };
        let ssh = hosts.dir.path().join("ssh");
        fs::write(&ssh, "#!/bin/sh\nexec sh -c \"$2\"\n").expect("written");
        fs::set_permissions(&ssh, fs::Permissions::from_mode(0o755)).expect("made executable");
        hosts.list(&[1, 2, 3]);
        hosts
    }

    /// Writes the hosts file.
    fn list(&self, ids: &[u16]) {
        let lines = ids.iter().map(|id| format!("127.0.0.1 port={}\n", self.port + 2 * (id - 1)));
        fs::write(self.dir.path().join("hosts"), lines.collect::<String>()).expect("written");
    }

    fn file(&self, id: u16, name: &str) -> PathBuf {
        self.dir.path().join(format!("ottla-{id}/{name}"))
    }

    fn pid(&self, id: u16) -> i32 {
        fs::read_to_string(self.file(id, "ottla.pid"))
            .expect("a pid")
            .trim()
            .parse()
            .expect("a pid")
    }

    fn run(&self, words: &str) -> String {
        let mut command = Command::new(binary::ottla());
        command.arg("cluster").args(words.split(' ')).args(["--hosts", "hosts", "--ssh", "./ssh"]);
        let output = command.current_dir(self.dir.path()).output().expect("it runs");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }

    #[track_caller]
    fn assert_says(&self, words: &str, expected: &str) {
        let output = self.run(words);
        assert!(output.contains(expected), "{words}: no {expected:?} in:\n{output}");
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        self.list(&[1, 2, 3]);
        self.run("stop");
    }
}

#[test]
#[ignore = "gate"]
fn hosts_are_upgraded_one_at_a_time_and_only_when_healthy() {
    let hosts = Hosts::new();
    // Two small programs of equal size stand in for two releases.
    for version in ["a", "b"] {
        let ottla = binary::ottla().display().to_string();
        let script = format!("#!/bin/bash\nexec -a ./ottla '{ottla}' \"$@\" # {version}\n");
        fs::write(hosts.dir.path().join(version), script).expect("written");
    }
    hosts.assert_says("start --binary a", "All brokers are ready");
    let first = format!("127.0.0.1:{}", hosts.port);
    assert_says(&first, "topics --create --topic t --partitions 3", "Created");
    assert!(!hosts.run("start --binary a").contains("without the changes"));
    let file = hosts.dir.path().join("hosts");
    let changed = fs::read_to_string(&file).expect("hosts").replace('\n', " num.partitions=7\n");
    fs::write(file, changed).expect("written");
    hosts.assert_says("start --binary a", "runs already, without the changes to num.partitions");
    hosts.list(&[1, 2, 3]);
    let before = [1, 2, 3].map(|id| hosts.pid(id));
    let stricter = fs::read_to_string(hosts.dir.path().join("b")).expect("a script");
    // `ottla config` accepts this one's settings, but a start does not.
    let stricter = stricter.replace("exec ", "[ $1 = start ] && export OTTLA_BACKUP_ON=1\nexec ");
    fs::write(hosts.dir.path().join("c"), stricter).expect("written");
    hosts.assert_says("restart --binary c", "objects there: refused: ");
    assert_eq!([1, 2, 3].map(|id| hosts.pid(id)), before);
    hosts.assert_says("restart --binary b", "All nodes have been restarted");
    for id in 1..=3 {
        assert!(!before.contains(&hosts.pid(id)));
        assert!(fs::read_to_string(hosts.file(id, "ottla")).expect("a binary").ends_with("# b\n"));
    }
    wait_for("preferred leaders", LIMIT, || {
        let leaders: BTreeSet<_> = column(&first, "t", "Leader:").into_iter().collect();
        (leaders.len() == 3).then_some(())
    });

    // Node 3 dies, and its process id goes to another program.
    kill_process(Pid::from_raw(hosts.pid(3)).expect("a pid"), Signal::KILL).expect("killed");
    let log = hosts.dir.path().join("other.log");
    let mut other =
        ChildProcess::start("sleep", Command::new("sleep").arg("600"), &log).expect("runs");
    fs::write(hosts.file(3, "ottla.pid"), other.id().to_string()).expect("written");
    hosts.assert_says("restart --binary b", "node 3 127.0.0.1 does not run");
    wait_until_fenced(&first);
    hosts.list(&[1, 2]);
    hosts.assert_says("restart --binary b", "node 3 is down");
    hosts.list(&[1, 2, 3]);
    hosts.assert_says("stop", "3 127.0.0.1: does not run");
    assert!(other.exit_status().is_none(), "an unrelated process was stopped");

    let settings = || fs::read_to_string(hosts.file(1, "server.properties")).expect("settings");
    let before = settings();
    hosts.list(&[1, 2]);
    hosts.assert_says("start --binary b", "All brokers are ready");
    assert_eq!(settings(), before);
}

#[test]
fn the_service_keeps_restarting_and_the_package_obeys_the_init_policy() {
    let read = |name: &str| fs::read_to_string(root().join("release").join(name)).expect(name);
    let unit = read("ottla.service");
    let (general, service) = unit.split_once("[Service]").expect("a service");
    assert!(general.contains("\nStartLimitIntervalSec=0\n") && service.contains("\nRestartSec="));
    for script in ["debian/postinst", "debian/prerm", "debian/postrm"].map(read) {
        let mut calls = script.lines().filter(|line| line.contains("systemctl"));
        assert!(calls.all(|line| line.contains("daemon-reload")), "{script}");
    }
}

#[test]
#[ignore = "gate"]
fn a_voter_that_was_removed_while_it_was_down_returns_as_a_broker() {
    let mut cluster = cluster_with_records(&replicated());
    let bootstrap = cluster.node(1).bootstrap();
    cluster.node(3).stop();
    wait_until_fenced(&bootstrap);
    assert_says(&bootstrap, "cluster unregister --id 3", "no longer registered");
    cluster.node(3).start_again();
    cluster.wait_for_isr(TOPIC, 3);
    assert_says(&bootstrap, "doctor", "the controller quorum has two voters");
}
