//! Tests of the ZooKeeper server, of `zookeeper-shell`, and of `--zookeeper` in the tools.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use ottla_integration::cluster::free_ports;
use ottla_integration::tools::Python;
use ottla_integration::{OttlaProcess, binary, wait_for};
use tempfile::TempDir;

use crate::cli::ottla;

const FILE: &str = "zookeeper.properties";

/// A directory with Kafka's script names and a properties file. Its server is killed on drop.
struct Sandbox(TempDir);

impl Sandbox {
    fn new() -> Self {
        let sandbox = Self(tempfile::tempdir().expect("a directory"));
        let mut install = Command::new(binary::ottla());
        install.arg("install-links").arg(sandbox.0.path().join("bin"));
        assert!(install.output().expect("the binary runs").status.success());
        sandbox.configure("clientPort=0");
        sandbox
    }

    fn configure(&self, lines: &str) {
        let text = format!("dataDir=data\nclientPortAddress=127.0.0.1\n{lines}\n");
        fs::write(self.0.path().join(FILE), text).expect("a file");
    }

    fn run(&self, script: &str, words: &[&str], signal: &str) -> Output {
        let mut command = Command::new(self.0.path().join("bin").join(script));
        command.args(words).current_dir(self.0.path()).env("SIGNAL", signal).env_remove("LOG_DIR");
        command.output().expect("the script runs")
    }

    fn try_start(&self) -> Output {
        self.run("zookeeper-server-start.sh", &["-daemon", FILE, "--port-file", "port"], "TERM")
    }

    /// Starts the server and returns its address.
    fn start(&self) -> String {
        let started = self.try_start();
        assert!(started.status.success(), "{started:?}");
        let line = fs::read_to_string(self.0.path().join("port")).expect("the port file");
        line.split_whitespace().last().expect("an address").to_owned()
    }

    fn stop(&self, signal: &str) -> bool {
        self.run("zookeeper-server-stop.sh", &[FILE], signal).status.success()
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        self.stop("KILL");
    }
}

/// Sends `bytes` and returns all that arrives until the server closes the connection.
fn exchange(address: &str, bytes: &[u8]) -> Vec<u8> {
    let mut socket = TcpStream::connect(address).expect("a connection");
    socket.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    socket.write_all(bytes).expect("sent");
    let mut received = Vec::new();
    socket.read_to_end(&mut received).expect("the server closes the connection");
    received
}

#[test]
#[ignore = "gate"]
fn kazoo_locks_elects_and_keeps_its_session_across_a_kill() {
    let python = Python::fetch();
    let sandbox = Sandbox::new();
    sandbox.configure(&format!("clientPort={}", free_ports(1)[0]));
    let address = sandbox.start();
    let mut client = python.program("zookeeper_recipes.py");
    let mut client = client.arg(&address).stdout(Stdio::piped()).spawn().expect("Python runs");
    let mut lines = BufReader::new(client.stdout.take().expect("a pipe")).lines();
    if lines.next().is_some() {
        assert!(sandbox.stop("KILL"));
        sandbox.start();
    }
    assert!(client.wait().expect("Python ends").success());
    assert_eq!(lines.next().and_then(Result::ok).as_deref(), Some("passed"));
}

#[test]
fn a_dry_run_objects_if_the_port_of_a_used_server_would_close() {
    let sandbox = Sandbox::new();
    let dry_run = || sandbox.run("zookeeper-server-start.sh", &[FILE, "--dry-run"], "TERM");
    assert!(dry_run().status.success() && !sandbox.0.path().join("data").exists());
    sandbox.start();
    assert!(dry_run().status.success());
    let configure = |text| fs::write(sandbox.0.path().join(FILE), text).expect("a file");
    configure("dataDir=data");
    let refused = dry_run();
    assert!(!refused.status.success());
    assert!(String::from_utf8_lossy(&refused.stdout).contains("would close"), "{refused:?}");
    configure("dataDir=new");
    assert!(dry_run().status.success());
}

#[test]
fn bad_clients_are_disconnected_and_the_server_goes_on() {
    let sandbox = Sandbox::new();
    sandbox.configure("clientPort=0\ntickTime=50");
    let address = sandbox.start();
    let mut connect = vec![0; 32];
    connect[3] = 28;
    let response_bytes = 4 + 36;
    assert_eq!(exchange(&address, &connect).len(), response_bytes, "a client that never pings");
    let oversized = [&connect[..], &2_000_000u32.to_be_bytes()].concat();
    assert!(exchange(&address, &oversized).len() <= response_bytes);
    let kafka_api_versions = b"\0\0\0\x0a\0\x12\0\0\0\0\0\x01\xff\xff";
    assert_eq!(exchange(&address, kafka_api_versions), b"");
    assert_eq!(exchange(&address, b"ruok"), b"imok");
    assert!(sandbox.stop("TERM"));
    assert!(!sandbox.stop("TERM"));
}

#[test]
#[ignore = "gate"]
fn a_client_may_hold_100_000_watches_and_they_end_with_its_connection() {
    const WATCHES: usize = 100_000;
    const EXISTS: u8 = 3;
    let sandbox = Sandbox::new();
    let address = sandbox.start();
    // A connect request of 28 bytes, for a session of 65 seconds.
    let mut requests = vec![0; 32];
    (requests[3], requests[17]) = (28, 1);
    for number in 0..WATCHES {
        requests.extend([0, 0, 0, 20, 0, 0, 0, 1, 0, 0, 0, EXISTS, 0, 0, 0, 7]);
        requests.extend(format!("/{number:06}\x01").bytes());
    }
    let socket = TcpStream::connect(&address).expect("a connection");
    socket.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    std::thread::scope(|scope| {
        scope.spawn(|| (&socket).write_all(&requests).expect("sent"));
        (&socket).read_exact(&mut vec![0; 40 + 20 * WATCHES]).expect("all responses");
    });
    let has_watches = |count: usize| {
        let status = String::from_utf8(exchange(&address, b"mntr")).expect("text");
        status.contains(&format!("zk_watch_count\t{count}\n"))
    };
    assert!(has_watches(WATCHES));
    assert_eq!(run(&format!("zookeeper-shell {address} create /000007"), "").0, 0);
    assert!(has_watches(WATCHES - 1));
    drop(socket);
    wait_for("the watches to end", Duration::from_secs(60), || has_watches(0).then_some(()));
}

#[test]
fn a_znode_of_2_mb_is_refused_and_changes_nothing() {
    let sandbox = Sandbox::new();
    let shell = format!("zookeeper-shell {}", sandbox.start());
    let script = format!("create /a small\nset /a {}", "x".repeat(2_000_000));
    assert_eq!(run(&shell, &script).0, 1);
    assert!(run(&shell, "get /a").1.ends_with("\nsmall\n"));
}

#[test]
fn a_refused_start_says_what_to_do() {
    let sandbox = Sandbox::new();
    let refusal = || String::from_utf8_lossy(&sandbox.try_start().stderr).into_owned();
    sandbox.start();
    assert!(refusal().contains("another ZooKeeper server uses data"), "{}", refusal());
    sandbox.configure("server.1=a:2888:3888\nserver.2=b:2888:3888");
    assert!(refusal().contains("zookeeper.properties:4: server.2 describes an ensemble"));
}

/// Runs `ottla COMMAND WORDS` with `input`, and returns its exit code, stdout and stderr.
fn run(line: &str, input: &str) -> (i64, String, String) {
    let mut words = line.split_whitespace().map(str::to_owned);
    let command = words.next().expect("a command");
    let ran = ottla(&command, &words.collect::<Vec<_>>(), input);
    (ran.exit, ran.out, ran.err)
}

#[test]
fn the_shell_runs_one_command_or_a_script() {
    let sandbox = Sandbox::new();
    let address = sandbox.start();
    let shell = |words: &str, input| run(&format!("zookeeper-shell {address} {words}"), input);
    let script =
        "create /a {\"b\":1}\ncreate -e /a/gone\ncreate -s /a/n 'x y'\ndelete /a\nls -R /a";
    let (exit, out, err) = shell("", script);
    assert!(exit == 0 && out.ends_with("\n/a\n/a/gone\n/a/n0000000001\n"), "{out}{err}");
    assert!(err.ends_with("Created /a/n0000000001\nNode not empty: /a\n"), "{err}");
    assert!(shell("ls /a", "").1.ends_with("\n[n0000000001]\n"), "the session has ended");
    let (_, out, _) = shell("get -s /a", "");
    assert!(out.contains("\n{\"b\":1}\ncZxid = 0x") && out.ends_with("numChildren = 1\n"), "{out}");
    assert_eq!(shell("set -v 7 /a stale", "").0, 1);
    assert_eq!(shell("deleteall /", "").0, 1);

    assert_eq!(shell("", "addauth digest u:p\nsetAcl /a auth::cdrwa").0, 0);
    assert_eq!(shell("get /a", "").2, "Insufficient permission: /a\n");
    let (_, out, _) = shell("", "addauth digest u:p\ngetAcl /a\nrmr /a\nquit\ncreate /a");
    assert!(out.contains("'digest,'u:") && out.ends_with("\n: cdrwa\n"), "{out}");
    let (exit, _, err) = shell("stat /a", "");
    assert_eq!((exit, &*err), (1, "Node does not exist: /a\n"));
}

#[test]
fn tools_find_brokers_and_old_groups_in_zookeeper() {
    let (sandbox, broker) = (Sandbox::new(), OttlaProcess::with_defaults());
    let address = sandbox.start();
    let tool = |words: &str, input| run(&format!("{words} --zookeeper {address}"), input);
    assert!(tool("topics --list", "").2.starts_with("no broker is registered"));
    let bootstrap = broker.bootstrap();
    let script = format!(
        "create /brokers\ncreate /brokers/ids\n\
         create /brokers/ids/1 {{\"endpoints\":[\"PLAINTEXT://{bootstrap}\"]}}\n\
         create /consumers\ncreate /consumers/g\ncreate /consumers/g/offsets\n\
         create /consumers/g/offsets/t\ncreate /consumers/g/offsets/t/0 1\n\
         create /consumers/h\ncreate /consumers/h/ids\ncreate /consumers/h/ids/member"
    );
    assert_eq!(run(&format!("zookeeper-shell {address}"), &script).0, 0);
    assert_eq!(tool("topics --create --topic t", "").1, "Created topic t.\n");
    run(&format!("console-producer --topic t --broker-list {bootstrap}"), "a\nb\nc\n");
    let consumed = tool("console-consumer --topic t --from-beginning --max-messages 3", "");
    assert_eq!(consumed.1, "a\nb\nc\n");

    let described = tool("consumer-groups --describe --group g", "").1;
    let row: Vec<_> = described.lines().last().unwrap_or_default().split_whitespace().collect();
    assert_eq!(row, ["t", "0", "1", "3", "2", "-"], "{described}");
    assert_eq!(tool("consumer-groups --delete --group g --group h", "").0, 1, "h has a member");
    assert_eq!(tool("consumer-groups --list", "").1, "h\n");
}

#[test]
fn a_corrupt_store_is_moved_away_or_restored_as_advised() {
    let sandbox = Sandbox::new();
    let run_in_new_server = |command: &str, path: &str| {
        let address = sandbox.start();
        let output = sandbox.run("zookeeper-shell.sh", &[&address, command, path], "TERM");
        assert!(output.status.success(), "{output:?}");
        assert!(sandbox.stop("TERM"));
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    run_in_new_server("create", "/kept");
    let root = sandbox.0.path();
    let store = root.join("data/ottla-zookeeper");
    crate::backups::copy(&store, &root.join("backup"));
    for is_restored in [true, false] {
        fs::write(store.join("snapshot"), "invalid").expect("written");
        let refused = sandbox.try_start();
        let error = String::from_utf8_lossy(&refused.stderr);
        assert!(error.contains("from a backup, or move that directory away"), "{refused:?}");
        fs::rename(&store, root.join(format!("corrupt-{is_restored}"))).expect("moved");
        if is_restored {
            fs::rename(root.join("backup"), &store).expect("restored");
        }
        assert_eq!(run_in_new_server("ls", "/").contains("kept"), is_restored);
    }
}
