//! Commands and metrics agree with each other, and with what has happened to the cluster.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ottla_integration::metrics::{Page, sum};
use ottla_integration::{OttlaCluster, OttlaOptions, OttlaProcess, binary, poll_until, wait_for};
use serde_json::Value;

use crate::cluster::stall_tolerant;
use crate::cluster_faults::wait_for_line;

const LIMIT: Duration = Duration::from_secs(60);
/// The pause between two scrapes while a test waits for a metric.
const SCRAPE_INTERVAL: Duration = Duration::from_millis(50);
/// The shortest of the timeouts after which a broker leaves a value out of its page.
const SLOW_SCRAPE: Duration = Duration::from_millis(500);

/// The outcome of a command.
#[derive(Debug)]
pub(crate) struct Done {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

pub(crate) fn run(words: &str, bootstrap: &str, input: &str) -> Done {
    let mut command = Command::new(binary::ottla());
    command.args(words.split(' ')).args(["-b", bootstrap]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("it runs");
    child.stdin.take().expect("a pipe").write_all(input.as_bytes()).expect("it reads");
    let done = child.wait_with_output().expect("it ends");
    let [out, err] = [done.stdout, done.stderr].map(|it| String::from_utf8_lossy(&it).into_owned());
    Done { code: done.status.code().unwrap_or(-1), out, err }
}

pub(crate) fn monitored() -> OttlaOptions {
    stall_tolerant(OttlaOptions::default())
        .set("ottla.metrics.listener", "127.0.0.1:0")
        .set("offsets.topic.num.partitions", 1)
        .set("group.initial.rebalance.delay.ms", 0)
}

/// Scrapes a broker, a few more times while the page is so slow that it may be incomplete.
fn scrape_in_time(broker: &mut OttlaProcess) -> Option<Page> {
    for _ in 0..3 {
        let started = Instant::now();
        let page = Page::scrape(broker);
        if started.elapsed() < SLOW_SCRAPE {
            return page;
        }
    }
    Page::scrape(broker)
}

/// A cluster with metrics. Commands go to its first node.
pub(crate) struct Observed {
    pub(crate) nodes: OttlaCluster,
    count: u64,
}

impl Observed {
    /// Starts `count` voters with `min.insync.replicas=2`.
    pub(crate) fn start(count: u8) -> Self {
        Self::start_with(count, &monitored().set("min.insync.replicas", 2))
    }

    /// Starts `count` voters with these options, which must include those of [`monitored`].
    pub(crate) fn start_with(count: u8, options: &OttlaOptions) -> Self {
        let nodes = OttlaCluster::start(count.into(), options);
        let mut cluster = Self { nodes, count: count.into() };
        cluster.wait_for_metric("kafka_brokers", count.into());
        cluster
    }

    /// Starts one voter and two more brokers, and leaves `t-0` waiting for broker 2, which is down,
    /// while broker 3 has an outdated replica.
    pub(crate) fn with_offline_partition() -> Self {
        let mut nodes = OttlaCluster::start_single(&monitored());
        (0..2).for_each(|_| nodes.join(&monitored(), false));
        let mut cluster = Self { nodes, count: 3 };
        cluster.succeed("topics create t --replica-assignment 2:3", "");
        cluster.nodes.node(3).stop();
        cluster.wait_for_metric("kafka_server_replicamanager_isrshrinks_total", 1.0);
        cluster.succeed("produce t", "only on broker 2\n");
        cluster.nodes.node(2).kill();
        cluster.wait_for_metric("kafka_controller_kafkacontroller_offlinepartitionscount", 1.0);
        cluster.nodes.node(3).start_again();
        cluster.wait_for_metric("kafka_brokers", 2.0);
        cluster
    }

    pub(crate) fn run(&mut self, words: &str) -> Done {
        run(words, &self.nodes.node(1).bootstrap(), "")
    }

    #[track_caller]
    pub(crate) fn succeed(&mut self, words: &str, input: &str) -> String {
        let done = run(words, &self.nodes.node(1).bootstrap(), input);
        assert_eq!(done.code, 0, "{words}: {done:?}");
        done.out
    }

    pub(crate) fn scrape(&mut self) -> Vec<Option<Page>> {
        (1..=self.count).map(|id| scrape_in_time(self.nodes.node(id))).collect()
    }

    pub(crate) fn metric(&mut self, prefix: &str) -> Option<f64> {
        sum(self.scrape().iter().flatten(), prefix)
    }

    /// Waits until a metric sums to `value` over all nodes, and returns those pages.
    #[track_caller]
    pub(crate) fn wait_for_metric(&mut self, prefix: &str, value: f64) -> Vec<Option<Page>> {
        let found = poll_until(LIMIT, || {
            let pages = self.scrape();
            let is_there = sum(pages.iter().flatten(), prefix) == Some(value);
            if !is_there {
                std::thread::park_timeout(SCRAPE_INTERVAL);
            }
            is_there.then_some(pages)
        });
        found.unwrap_or_else(|| panic!("{prefix} is {:?}, not {value}", self.metric(prefix)))
    }

    /// Asserts that all commands and the metrics give this lag for the only group, `g`.
    #[track_caller]
    fn assert_lag(&mut self, text: &str) {
        let number = text.trim_end_matches('+').parse::<f64>().ok();
        let json = |text: String| serde_json::from_str::<Value>(&text).expect("JSON");
        for (words, column) in [("groups", 3), ("top --once --interval 0.05", 2)] {
            let table = self.succeed(words, "");
            let row = table.lines().find(|row| row.starts_with("g ")).unwrap_or_default();
            assert_eq!(row.split_whitespace().nth(column), Some(text), "{table}");
        }
        assert_eq!(json(self.succeed("groups --output json", ""))[0]["lag"].as_f64(), number);
        let described = json(self.succeed("consumer-groups describe g --output json", ""));
        let rows = described[0]["offsets"].as_array().into_iter().flatten();
        let total: f64 = rows.filter_map(|row| row["lag"].as_f64()).sum();
        assert_eq!(total, number.unwrap_or(0.0), "{described}");
        assert_eq!(self.metric("kafka_consumergroup_lag_sum"), number);
        let unknown = self.metric("ottla_consumergroup_lag_unknown_partitions");
        assert_eq!(unknown.is_none(), text.parse::<u32>().is_ok(), "{unknown:?}");
    }
}

/// The metrics that are 0 in a healthy cluster.
const PROBLEMS: [&str; 7] = [
    "kafka_controller_kafkacontroller_fencedbrokercount",
    "kafka_controller_kafkacontroller_offlinepartitionscount",
    "kafka_controller_kafkacontroller_preferredreplicaimbalancecount",
    "kafka_server_replicamanager_underreplicatedpartitions",
    "kafka_server_replicamanager_underminisrpartitioncount",
    "kafka_topic_partition_under_replicated_partition",
    "kafka_cluster_partition_underminisr",
];

#[test]
#[ignore = "gate"]
fn a_healthy_cluster_shows_no_problem_and_a_broken_one_does() {
    let mut cluster = Observed::start(3);
    cluster.succeed("topics create t --replica-assignment 3:1:2", "");
    cluster.succeed("topics create single --replica-assignment 1", "");
    cluster.succeed("produce single", "a\n");
    for name in PROBLEMS {
        // No node reports the controller's metrics during an election.
        assert_eq!(wait_for(name, LIMIT, || cluster.metric(name)), 0.0, "{name}");
    }
    assert_eq!(cluster.metric("ottla_partition_trouble"), None);
    let errors = "kafka_network_requestmetrics_errors_total{request=\"Envelope\"";
    assert_eq!(cluster.metric(errors), None);
    assert_eq!(cluster.succeed("topics describe --under-min-isr-partitions", ""), "");
    let report = cluster.succeed("doctor", "");
    assert!(report.contains("note     single: min.insync.replicas=2 is capped"), "{report}");

    cluster.nodes.node(3).kill();
    cluster.wait_for_metric("kafka_topic_partition_under_replicated_partition", 1.0);
    cluster.wait_for_metric("kafka_server_replicamanager_isrshrinks_total", 1.0);
    cluster.wait_for_metric("kafka_topic_partition_leader_is_preferred{topic=\"t\"", 0.0);
    let report = cluster.run("doctor").out;
    assert!(
        report.contains("broker 3: is fenced") && report.contains("decommission 3`"),
        "{report}"
    );
    cluster.nodes.node(3).start_again();
    cluster.wait_for_metric("kafka_server_replicamanager_isrexpands_total", 1.0);
}

#[test]
#[ignore = "gate"]
fn without_a_quorum_nothing_looks_healthy() {
    const ACTIVE: &str = "kafka_controller_kafkacontroller_activecontrollercount";
    let mut cluster = Observed::start_with(3, &crate::cluster::short_sessions(monitored()));
    cluster.succeed("topics create t --replica-assignment 1:2:3,2:3:1,3:1:2", "");
    let pages = cluster.wait_for_metric(ACTIVE, 1.0);
    let is_active = |id: &u64| sum(&pages[*id as usize - 1], ACTIVE) == Some(1.0);
    let (active, others): (Vec<u64>, Vec<u64>) = (1..=3).partition(is_active);
    others.iter().for_each(|id| cluster.nodes.node(*id).signal(rustix::process::Signal::KILL));
    others.iter().for_each(|id| cluster.nodes.node(*id).kill());
    cluster.wait_for_metric("ottla_ready", 0.0);
    assert_eq!(cluster.metric(ACTIVE), Some(0.0));
    for name in PROBLEMS.into_iter().chain(["kafka_brokers"]) {
        assert_eq!(cluster.metric(name), None, "{name}");
    }
    let mut status = Command::new(binary::ottla());
    status.args(["status", "--data"]).arg(cluster.nodes.node(active[0]).data_dir());
    let status = String::from_utf8(status.output().expect("it runs").stdout).expect("text");
    assert!(status.contains("Not ready: controller quorum lost"), "{status}");
    let survivor = cluster.nodes.node(active[0]).bootstrap();
    std::thread::scope(|scope| {
        for words in [
            "topics --describe",
            "topics --describe --under-replicated-partitions",
            "topics --describe --unavailable-partitions --output json",
            "cluster list-endpoints",
            "groups --timeout 3000",
            "cat -L",
            "top --once",
            "doctor",
        ] {
            let survivor = &survivor;
            scope.spawn(move || {
                let Done { code, out, err } = run(words, survivor, "");
                let warnings = (out + &err).matches("controller quorum lost").count();
                assert_eq!((code, warnings), (1, 1), "{words}: {err}");
            });
        }
    });
}

#[test]
#[ignore = "gate"]
fn lag_is_the_same_everywhere_and_never_zero_when_unknown() {
    let mut cluster = Observed::start(3);
    cluster.succeed("topics create t --replica-assignment 1,2,3", "");
    let records: String = (0..90).map(|key| format!("{key}:value\n")).collect();
    cluster.succeed("produce t --key-separator :", &records);
    let ends = cluster.succeed("get-offsets --topic t", "");
    let end = |line: &str| line.rsplit(':').next()?.parse::<u32>().ok();
    let ends: Vec<u32> = ends.lines().filter_map(end).collect();
    let reset = |partitions: &str, to: &str| {
        format!("groups g --reset-offsets --topic t:{partitions} --to-{to} --execute")
    };
    cluster.succeed(&reset("0", "earliest"), "");
    cluster.assert_lag(&format!("{}+", ends[0]));
    cluster.succeed(&reset("1,2", "earliest"), "");
    cluster.assert_lag("90");

    cluster.nodes.node(3).kill();
    cluster.wait_for_metric("kafka_controller_kafkacontroller_offlinepartitionscount", 1.0);
    cluster.wait_for_metric("ottla_consumergroup_lag_unknown_partitions", 1.0);
    let lower_bound = format!("{}+", ends[0] + ends[1]);
    cluster.assert_lag(&lower_bound);
    let report = cluster.run("doctor").out;
    assert!(report.contains(&format!("g: its lag is {lower_bound}:")), "{report}");
    let partial = cluster.run("consume t --to-end --command-property default.api.timeout.ms=3000");
    assert_eq!((partial.code, partial.out.lines().count()), (1, (ends[0] + ends[1]) as usize));
    assert!(partial.err.contains("WARN t-2 has no leader"), "{partial:?}");
    cluster.succeed(&reset("0,1", "latest"), "");
    cluster.assert_lag("unknown");
    assert_eq!(cluster.metric("kafka_consumergroup_group_max_lag_seconds"), None);
}

#[test]
#[ignore = "gate"]
fn following_the_advice_for_an_offline_partition_repairs_the_cluster() {
    let mut cluster = Observed::with_offline_partition();
    let report = cluster.run("doctor");
    let finding = "t-0: is offline: it has no leader and waits for broker 2\n";
    let (_, rest) = report.out.split_once(finding).unwrap_or_else(|| panic!("{report:?}"));
    assert_eq!(report.code, 1);
    let advice = rest.lines().next().unwrap_or_default();
    let commands: Vec<_> = advice.split('`').filter_map(|it| it.strip_prefix("ottla ")).collect();
    assert_eq!(commands.len(), 2, "{advice}");
    commands.iter().for_each(|words| drop(cluster.succeed(words, "")));
    let report = cluster.succeed("doctor", "");
    assert!(!report.contains("t-0"), "{report}");
    // The balancer's note about the broker stays until its next round.
    wait_for("a report without broker 2", Duration::from_secs(60), || {
        (!cluster.succeed("doctor", "").contains("broker 2")).then_some(())
    });
}

#[test]
fn a_shared_advertised_address_is_named_by_the_log_and_by_doctor() {
    let mut cluster = OttlaCluster::start_single(&OttlaOptions::default());
    let address = cluster.node(1).bootstrap();
    let copied = format!("PLAINTEXT://{address}");
    cluster.join(&OttlaOptions::default().set("advertised.listeners", copied), false);
    wait_for_line("two brokers advertise the same address", || cluster.node(1).log());
    wait_for_line("two brokers advertise the same address", || cluster.node(2).log());
    let report = run("doctor", &address, "");
    let finding = format!("brokers 1, 2: advertise the same address, {address}");
    assert!(report.code == 1 && report.out.contains(&finding), "{report:?}");
}

#[test]
fn doctor_beside_a_running_broker_checks_its_cluster_too() {
    let mut cluster = Observed::with_offline_partition();
    let data = cluster.nodes.node(1).data_dir();
    let mut doctor = Command::new(binary::ottla());
    doctor.arg("doctor").env_clear();
    let done = doctor.current_dir(data.parent().expect("a parent")).output().expect("it runs");
    let report = String::from_utf8_lossy(&done.stdout);
    assert!(!done.status.success() && report.contains("t-0: is offline"), "{report}");
}

#[test]
fn consume_joins_no_group_and_follows_new_partitions() {
    let broker = OttlaOptions::default().set("group.initial.rebalance.delay.ms", 60_000).start();
    let address = broker.bootstrap();
    run("topics create t", &address, "");
    run("produce t", &address, "first\n");
    assert_eq!(run("consume --include t.* --max-messages 1", &address, "").out, "first\n");
    std::thread::scope(|scope| {
        let consumer =
            scope.spawn(|| run("consume t --max-messages 21 --timeout-ms 30000", &address, ""));
        run("topics alter t --partitions 4", &address, "");
        let records: String = (0..20).map(|key| format!("{key}:later\n")).collect();
        run("produce t --key-separator :", &address, &records);
        let done = consumer.join().expect("it ends");
        assert_eq!(done.err, "Processed a total of 21 messages\n", "{done:?}");
    });
    assert_eq!(run("consumer-groups list", &address, "").out.trim(), "");
}

#[test]
fn topic_settings_take_durations_and_compaction_is_no_problem() {
    let broker = OttlaOptions::default().start();
    let run = |words: &str| run(words, &broker.bootstrap(), "");
    assert_eq!(run("topics create c --config cleanup.policy=compact").err, "");
    assert_eq!(run("topics create d --config retention.ms=2h").err, "");
    let report = run("doctor").out;
    assert!(!report.contains("compact"), "{report}");
    let altered =
        run("configs alter d --add-config retention.ms=7d,cleanup.policy=[delete,compact]");
    assert!(altered.code == 0 && altered.err.is_empty(), "{altered:?}");
    assert!(run("topics describe d").out.contains("retention.ms=604800000"));
}

#[test]
fn commands_with_nothing_to_do_say_why() {
    for (words, expected) in [
        ("delegation-tokens", "delegation tokens are not supported"),
        ("config --changed", "every setting has its default"),
    ] {
        let done = Command::new(binary::ottla()).args(words.split(' ')).env_clear().output();
        let said = String::from_utf8_lossy(&done.expect("it runs").stderr).into_owned();
        assert!(said.contains(expected), "{words}: {said}");
    }
}

#[test]
fn a_waiting_node_is_found_before_it_has_a_data_directory() {
    // The ports of a stopped cluster are free, and no other test is given them.
    let mut cluster = OttlaCluster::start_by_addresses(3, &OttlaOptions::default());
    (1..=3).for_each(|id| cluster.node(id).kill());
    let (address, home) = (cluster.node(1).bootstrap(), tempfile::tempdir().expect("a directory"));
    let _waiting = cluster.node(1).options().spawn(home.path());
    let reason = ": waiting for";
    wait_for_line(reason, || run("doctor", &address, "").out);
    for words in ["status", "doctor"] {
        let mut command = Command::new(binary::ottla());
        let done = command.arg(words).env_clear().current_dir(home.path()).output();
        let done = done.expect("it runs");
        assert!(String::from_utf8_lossy(&done.stdout).contains(reason), "{words}: {done:?}");
    }
}
