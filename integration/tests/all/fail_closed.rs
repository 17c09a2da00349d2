//! A broker does not run with less protection than its settings ask for, and a command neither
//! drops `security.protocol` nor replaces the address that it was given.

use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use ottla_integration::{ChildProcess, OttlaProcess, binary};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(60);

/// A working and home directory for commands. The saved default broker address (the current
/// context) points at the `decoy` listener. So a command that ignores the address it was given
/// connects to `decoy`, never to the default port.
struct Home {
    dir: TempDir,
    decoy: TcpListener,
}

/// How a command ended.
#[derive(Debug)]
struct Outcome {
    code: Option<i32>,
    output: String,
}

impl Home {
    fn new() -> Self {
        let decoy = TcpListener::bind("127.0.0.1:0").expect("a port");
        decoy.set_nonblocking(true).expect("non-blocking");
        let address = decoy.local_addr().expect("an address");
        let home = Self { dir: tempfile::tempdir().expect("a directory"), decoy };
        home.succeeds(&format!("context add decoy {address}"));
        home.succeeds("context use decoy");
        home
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.dir.path().join(name), text).expect("written");
    }

    fn run(&self, line: &str, variables: &[(&str, &str)]) -> Outcome {
        let mut command = Command::new(binary::ottla());
        command.args(line.split_whitespace()).current_dir(self.dir.path());
        command.env_clear().env("HOME", self.dir.path()).envs(variables.iter().copied());
        let log = tempfile::NamedTempFile::new_in(self.dir.path()).expect("a file");
        let mut child = ChildProcess::start("ottla", &mut command, log.path()).expect("it runs");
        Outcome { code: child.wait_for_exit(LIMIT).code(), output: child.output() }
    }

    #[track_caller]
    fn succeeds(&self, line: &str) -> String {
        let outcome = self.run(line, &[]);
        assert_eq!(outcome.code, Some(0), "{line}: {}", outcome.output);
        outcome.output
    }

    #[track_caller]
    fn fails(&self, line: &str, variables: &[(&str, &str)], naming: &str) {
        let outcome = self.run(line, variables);
        assert!(outcome.code != Some(0) && outcome.output.contains(naming), "{line}: {outcome:?}");
    }
}

#[test]
fn start_config_and_doctor_name_the_unsupported_security_setting() {
    let home = Home::new();
    let plain = "log.dirs=data\nlisteners=PLAINTEXT://127.0.0.1:0\n";
    home.write("plain", plain);
    home.write(
        "controller",
        "log.dirs=data\nlisteners=PLAINTEXT://127.0.0.1:0,C://127.0.0.1:0\n\
         controller.listener.names=C\nlistener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:SSL\n",
    );
    for command in ["start", "config", "doctor"] {
        home.fails(&format!("{command} controller"), &[], "listener C uses SSL");
        let line = format!("{command} plain");
        let key = "security.inter.broker.protocol";
        home.fails(&format!("{line} --override {key}=SSL"), &[], key);
        home.fails(&line, &[("KAFKA_AUTHORIZER_CLASS_NAME", "A")], "authorizer.class.name");
        let variable = "KAFKA_CFG_LISTENERS";
        home.fails(&line, &[(variable, "SASL_SSL://127.0.0.1:0")], variable);
    }
    assert!(!home.dir.path().join("data").exists());
}

#[test]
fn a_running_broker_rejects_an_unsupported_security_setting() {
    let (home, broker) = (Home::new(), OttlaProcess::with_defaults());
    let configs = format!("configs --bootstrap-server {} --broker 1", broker.bootstrap());
    for (key, why) in [
        ("principal.builder.class", "so every client would"),
        ("authorizer.class.name", "requires a restart"),
    ] {
        let line = format!("{configs} --alter --add-config {key}=com.example.A");
        home.fails(&line, &[], key);
        home.fails(&line, &[], why);
    }
    assert!(!home.succeeds(&format!("{configs} --describe")).contains("com.example.A"));
}

#[test]
fn commands_use_the_address_in_their_client_settings() {
    let (home, broker) = (Home::new(), OttlaProcess::with_defaults());
    let address = format!("bootstrap.servers={}", broker.bootstrap());
    home.write("client", &address);
    home.succeeds("topics --create --topic t --command-config client");
    let produce = "producer-perf-test --topic t --num-records 3 --record-size 1 --throughput -1";
    home.succeeds(&format!("{produce} --producer-props acks=all {address}"));
    home.succeeds(&format!("consume t --max-messages 3 --consumer-property {address}"));
    assert!(home.succeeds("get-offsets --topic t --command-config client").contains("t:0:3"));
    assert!(home.decoy.accept().is_err(), "a command connected to the current context");
}

#[test]
fn commands_do_not_connect_in_the_clear_when_asked_for_tls() {
    let home = Home::new();
    let address = home.decoy.local_addr().expect("an address");
    // The trust store is missed only if the protocol is seen.
    home.write("tls", "security.protocol=SSL\nssl.truststore.location=absent");
    home.write("other", "client.id=other");
    home.succeeds(&format!("context add tls {address} --command-config tls"));
    for line in [
        "consume t --command-property security.protocol=SSL \
         --command-property ssl.truststore.location=absent",
        "consume t --consumer.config tls",
        "e2e-latency --context tls --topic t --num-records 1 --producer-acks 1 --record-size 1",
        &format!("cat -L -b {address} --context tls"),
        "top --once --context tls",
        "top --once --command-config tls",
        &format!("bench produce --bootstrap-server {address} --command-config tls"),
    ] {
        home.fails(line, &[], "cannot read absent");
    }
    assert!(home.decoy.accept().is_err(), "a command connected");
    // Check `doctor` only after the assertion above, because it connects to test that the port is
    // open even if it cannot use its client settings.
    home.fails("doctor --context tls --command-config other", &[], "cannot read absent");
}
