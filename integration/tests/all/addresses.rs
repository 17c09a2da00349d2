//! Listeners and advertised addresses: with default settings, with those of Docker Compose files,
//! and with an unreachable advertised address.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use ottla_integration::{ChildProcess, ZooKeeperProcess, binary, wait_for};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(30);

fn ottla(dir: &Path) -> Command {
    let mut command = Command::new(binary::ottla());
    let ours = |name: &str| name.starts_with("KAFKA_") || name.starts_with("OTTLA_");
    for (name, _) in std::env::vars().filter(|(name, _)| ours(name)) {
        command.env_remove(name);
    }
    command.env_remove("RUST_LOG").env("XDG_CONFIG_HOME", dir).current_dir(dir);
    command
}

#[test]
fn the_rust_log_of_another_program_silences_nothing() {
    let local = ["--override", "listeners=PLAINTEXT://127.0.0.1:0"];
    let broker = Started::new(&[("RUST_LOG", "myapp=debug".to_owned())], &local);
    let log = fs::read_to_string(broker.dir.path().join("log")).expect("a log");
    assert!(log.contains(" serves "), "{log}");
}

/// A broker configured through its environment.
struct Started {
    dir: TempDir,
    child: ChildProcess,
    /// The contents of the file in which the broker writes its listener addresses once it is ready.
    port_file: String,
}

impl Started {
    #[track_caller]
    fn new(environment: &[(&str, String)], words: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut command = ottla(dir.path());
        command.args(["start", "--port-file", "port"]).args(words);
        command.envs(environment.iter().map(|(key, value)| (key, value)));
        let log = dir.path().join("log");
        let mut child = ChildProcess::start("ottla", &mut command, &log).expect("it runs");
        let port_file = wait_for("the port file", LIMIT, || match child.exit_status() {
            Some(status) => panic!("ended with {status}: {}", child.output()),
            None => fs::read_to_string(dir.path().join("port")).ok(),
        });
        Self { dir, child, port_file }
    }

    fn run(&self, words: &str) -> Output {
        let mut command = ottla(self.dir.path());
        command.args(words.split(' ')).output().expect("it runs")
    }

    /// Asserts that a client that bootstraps from `address` can reach a partition.
    #[track_caller]
    fn serves(&self, address: &str) {
        let made = self.run(&format!("topics --create --topic t --bootstrap-server {address}"));
        assert!(made.status.success(), "{made:?}");
        let found = self.run(&format!("get-offsets --topic t --bootstrap-server {address}"));
        assert_eq!(text(&found.stdout), "t:0:0\n", "{found:?}");
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Returns currently free ports. Port 0 will not do, since the settings under test must name the
/// ports before the broker binds them.
fn free_ports() -> [u16; 2] {
    [(); 2].map(|()| ottla_integration::cluster::free_ports(1)[0])
}

/// Uses the example settings of Confluent's images, which do not set `listeners`.
#[test]
fn a_compose_file_of_confluent_starts_a_broker() {
    let zookeeper = ZooKeeperProcess::start();
    let [inner, outer] = free_ports();
    let told = format!("PLAINTEXT://broker:{inner},PLAINTEXT_HOST://localhost:{outer}");
    let map = "PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT";
    let broker = Started::new(
        &[
            ("KAFKA_BROKER_ID", "1".into()),
            ("KAFKA_ZOOKEEPER_CONNECT", zookeeper.address()),
            ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", map.into()),
            ("KAFKA_ADVERTISED_LISTENERS", told),
            ("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR", "1".into()),
            ("KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS", "0".into()),
        ],
        &[],
    );
    let lines = format!("PLAINTEXT broker:{inner}\nPLAINTEXT_HOST localhost:{outer}\n");
    assert_eq!(broker.port_file, lines);
    let said = format!("PLAINTEXT_HOST://localhost:{outer} (listening on *:{outer})");
    assert!(broker.child.output().contains(&said), "{}", broker.child.output());
    broker.serves(&format!("localhost:{outer}"));
}

/// Uses the example settings of Kafka's own image.
#[test]
fn a_compose_file_of_kafka_starts_a_broker() {
    let [clients, controllers] = free_ports();
    let listeners = format!("PLAINTEXT://localhost:{clients},CONTROLLER://localhost:{controllers}");
    let broker = Started::new(
        &[
            ("KAFKA_NODE_ID", "1".into()),
            ("KAFKA_PROCESS_ROLES", "broker,controller".into()),
            ("KAFKA_LISTENERS", listeners),
            ("KAFKA_ADVERTISED_LISTENERS", format!("PLAINTEXT://localhost:{clients}")),
            ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER".into()),
            (
                "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP",
                "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT".into(),
            ),
            ("KAFKA_CONTROLLER_QUORUM_VOTERS", format!("1@localhost:{controllers}")),
            ("KAFKA_NUM_PARTITIONS", "1".into()),
        ],
        &[],
    );
    broker.serves(&format!("localhost:{clients}"));
}

#[test]
fn only_local_clients_are_served_by_default() {
    let [port, other] = free_ports();
    let data = ["--port", &port.to_string(), "--data", "elsewhere"];
    let broker = Started::new(&[], &data);
    assert!(broker.dir.path().join("elsewhere/meta.properties").exists());
    broker.serves(&format!("127.0.0.1:{port}"));
    let told = "cluster list-endpoints --output json --bootstrap-server";
    let found = broker.run(&format!("{told} 127.0.0.1:{port}"));
    let found: serde_json::Value = serde_json::from_slice(&found.stdout).expect("JSON");
    assert_eq!((&found[0]["host"], &found[0]["port"]), (&"localhost".into(), &port.into()));
    let said = format!(
        "serves PLAINTEXT://localhost:{port} (listening on 127.0.0.1:{port}; for other machines, \
         set listeners=PLAINTEXT://:{port})"
    );
    assert!(broker.child.output().contains(&said), "{}", broker.child.output());
    if TcpListener::bind("[::1]:0").is_ok() {
        let listed = broker.run(&format!("topics --list --bootstrap-server [::1]:{port}"));
        assert_eq!(text(&listed.stdout), "t\n", "{listed:?}");
    }
    let planned = broker.run(&format!("start --dry-run {}", data.join(" ")));
    assert!(planned.status.success(), "{planned:?}");

    // `--port` conflicts with an explicit `listeners` setting.
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:{other}");
    let refused = broker.run(&format!("start --port {other} --data more --override {listeners}"));
    assert_eq!(refused.status.code(), Some(2), "{refused:?}");
    assert!(text(&refused.stderr).contains("--port"), "{refused:?}");
}

#[test]
fn a_dry_run_beside_the_broker_names_all_that_a_restart_would_stop() {
    let [port, _] = free_ports();
    let broker = Started::new(&[("KAFKA_LISTENERS", format!("PLAINTEXT://:{port}"))], &[]);
    let topic = "--topic __connect-configs --bootstrap-server";
    let connector = |name: &str, key: &str| {
        let class = r#""connector.class":"io.debezium.connector.postgresql.PostgresConnector""#;
        format!("connector-{name}\t{{\"properties\":{{{class},\"{key}\":\"public.a.b\"}}}}\n")
    };
    let (wrong, right) = ("column.excludes.list", "column.exclude.list");
    let records = [connector("a", wrong), connector("b", wrong), connector("b", right)];
    let file = broker.dir.path().join("records");
    fs::write(&file, records.concat()).expect("a file");
    let produce = format!("console-producer --property parse.key=true {topic} localhost:{port}");
    let mut command = ottla(broker.dir.path());
    let written = command.args(produce.split(' ')).stdin(fs::File::open(file).expect("a file"));
    assert!(written.output().is_ok_and(|it| it.status.success()));

    let typos = "--override ottla.backup.enabled=true --override min.insync.replica=2";
    let planned = broker.run(&format!("start --dry-run --port {port} {typos}"));
    let said = text(&planned.stdout);
    let refused = Vec::from_iter(said.lines().filter(|line| line.starts_with("refused: ")));
    let reasons = ["PLAINTEXT would close", "min.insync.replicas?", "enable?", "connector a would"];
    assert_eq!((planned.status.code(), refused.len()), (Some(1), reasons.len()), "{said}");
    assert!(refused.iter().zip(reasons).all(|(line, reason)| line.contains(reason)), "{said}");
}

#[test]
fn an_address_that_leads_nowhere_is_named() {
    let [port, _] = free_ports();
    let broker = Started::new(
        &[
            ("KAFKA_LISTENERS", format!("PLAINTEXT://127.0.0.1:{port}")),
            ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://127.0.0.1:1".into()),
        ],
        &[],
    );
    let limits = "request.timeout.ms=1500\ndefault.api.timeout.ms=2500\n";
    fs::write(broker.dir.path().join("client"), limits).expect("a file");
    let asked = format!("--command-config client --bootstrap-server 127.0.0.1:{port}");
    let create = broker.run(&format!("topics --create --topic t {asked}"));
    // The bootstrap broker responds, but advertises an unreachable address.
    for words in ["topics --describe", "console-consumer --topic t --timeout-ms 3000"] {
        let failed = broker.run(&format!("{words} {asked}"));
        let said = text(&failed.stderr);
        assert!(said.contains("cannot connect to 127.0.0.1:1: connection refused"), "{failed:?}");
        assert!(said.contains("correct advertised.listeners of broker 1"), "{create:?} {failed:?}");
    }
    let doctor = broker.run(&format!("doctor --bootstrap-server 127.0.0.1:{port}"));
    let found = text(&doctor.stdout);
    assert_eq!(doctor.status.code(), Some(1), "{found}");
    assert!(found.contains("it advertises the wrong address: fix advertised"), "{found}");
}
