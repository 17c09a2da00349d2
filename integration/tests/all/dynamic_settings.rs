//! Dynamic settings changed by clients cannot take the broker out of service, and can be reverted
//! from its host.

use std::path::Path;
use std::process::{Command, Output};

use kafka_protocol::messages::ApiVersionsRequest;
use ottla_integration::cluster::free_ports;
use ottla_integration::raw::RawClient;
use ottla_integration::{ChildProcess, OttlaOptions, OttlaProcess, binary};

use crate::cluster_faults::{command_output, wait_for_line};

fn ottla(arguments: &[&str]) -> Output {
    let mut command = Command::new(binary::ottla());
    command.args(arguments).output().expect("the binary runs")
}

/// Sets `setting` for all brokers, or for broker 1.
fn alter(broker: &OttlaProcess, whom: &[&str], setting: &str) -> Output {
    let address = broker.bootstrap();
    let call = ["configs", "--alter", "--bootstrap-server", &address, "--add-config", setting];
    ottla(&[&call[..], whom].concat())
}

fn start(data: &Path) -> OttlaOptions {
    OttlaOptions::default().data_dir(data)
}

/// Returns a connection on which the broker has responded, or `None` if it rejects connections.
fn connect(broker: &OttlaProcess) -> Option<RawClient> {
    let mut client = RawClient::connect(broker.port()).ok()?;
    client.call(0, &ApiVersionsRequest::default()).ok().map(|_| client)
}

#[test]
fn a_connection_limit_can_be_reset_offline() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("data");
    let mut broker = start(&data).start();
    for setting in ["max.connections=0", "max.connections.per.ip=0"] {
        let refused = alter(&broker, &["--broker-defaults"], setting);
        assert!(!refused.status.success(), "{setting}: {refused:?}");
        assert!(connect(&broker).is_some(), "{setting}");
    }
    let taken = alter(&broker, &["--broker-defaults"], "max.connections=1");
    assert!(taken.status.success(), "{taken:?}");
    broker.stop();

    // `--override` takes precedence over the dynamic setting.
    let mut broker = start(&data).set("max.connections", 1000).start();
    let held: Vec<_> = (0..3).map(|_| connect(&broker)).collect();
    assert!(held.iter().all(Option::is_some));
    let refused = alter(&broker, &["--broker", "1"], "max.connections=2");
    let said = String::from_utf8_lossy(&refused.stderr).into_owned()
        + &String::from_utf8_lossy(&refused.stdout);
    assert!(!refused.status.success() && said.contains("--override"), "{said}");
    drop(held);
    broker.stop();

    let place = format!("log.dirs={}", data.display());
    let reset = ["config", "--reset-dynamic", "max.connections", "--override", &place];
    let first = ottla(&reset);
    let said = String::from_utf8_lossy(&first.stdout).into_owned();
    assert!(first.status.success(), "{first:?}");
    let wanted = "max.connections: was 1 for all brokers\nmax.connections=2147483647\t(default)\n";
    assert_eq!(said, wanted);
    let again = ottla(&reset);
    assert_eq!(String::from_utf8_lossy(&again.stdout), "max.connections=2147483647\t(default)\n");

    let broker = start(&data).start();
    let held: Vec<_> = (0..3).map(|_| connect(&broker)).collect();
    assert!(held.iter().all(Option::is_some));
    let running = ottla(&reset);
    assert!(!running.status.success(), "the data belongs to the running broker: {running:?}");
}

#[test]
fn variables_that_kubernetes_writes_for_a_service_do_not_stop_the_start() {
    let named = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let variables = ["KAFKA", "OTTLA"].into_iter().flat_map(|service| {
        [
            named(&format!("{service}_PORT"), "tcp://10.96.12.34:9092"),
            named(&format!("{service}_SERVICE_HOST"), "10.96.12.34"),
            named(&format!("{service}_SERVICE_PORT"), "9092"),
            named(&format!("{service}_PORT_9092_TCP_ADDR"), "10.96.12.34"),
        ]
    });
    let options =
        variables.fold(OttlaOptions::default(), |options, (name, value)| options.env(&name, value));
    assert!(connect(&options.start()).is_some());
}

#[test]
fn listeners_cannot_change_at_run_time_and_a_stored_list_closes_the_others() {
    let (first, map) = ("PLAINTEXT://127.0.0.1:0", "listener.security.protocol.map");
    let dir = tempfile::tempdir().expect("a directory");
    let start = |name: &str, listeners: &str| {
        let mut command = Command::new(binary::ottla());
        command
            .args(["start", "--data"])
            .arg(dir.path().join("data"))
            .env("KAFKA_LISTENERS", listeners);
        command.env("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "PLAINTEXT:PLAINTEXT,B:PLAINTEXT");
        let broker =
            ChildProcess::start(name, &mut command, &dir.path().join(name)).expect("it runs");
        wait_for_line("started and serves", || broker.output());
        broker
    };
    let ports = free_ports(2);
    let [kept, removed] = [0, 1].map(|at| format!("127.0.0.1:{}", ports[at]));
    let own = format!("PLAINTEXT://{kept}");
    let alter = |setting: String| {
        command_output(&format!("configs --alter --broker 1 --add-config {setting}"), &kept)
    };
    let broker = start("one", &own);
    for setting in [format!("listeners={first}"), format!("{map}=PLAINTEXT:PLAINTEXT")] {
        assert!(alter(setting).contains("requires a restart"));
    }
    assert!(alter(format!("listeners={own}")).contains("Completed"));
    drop(broker);

    let broker = start("two", &format!("{own},B://{removed}"));
    assert!(broker.output().contains("listener B stays closed"), "{}", broker.output());
    assert_eq!([0, 1].map(|at| RawClient::connect(ports[at]).is_ok()), [true, false]);
}
