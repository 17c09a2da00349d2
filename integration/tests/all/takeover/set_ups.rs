//! Property files and commands that were written for Kafka: generated ids, first users, and voters.

use super::protections::refused;
use super::*;

/// Writes the property file of a new broker, and returns it with the broker's address.
fn new_broker(dir: &TempDir, lines: &str) -> (PathBuf, String) {
    let port = free_ports(1)[0];
    let (data, address) = (dir.path().join(port.to_string()), format!("127.0.0.1:{port}"));
    let text = format!("listeners=PLAINTEXT://{address}\nlog.dirs={}\n{lines}", data.display());
    let properties = data.with_extension("properties");
    fs::write(&properties, text).expect("a file");
    (properties, address)
}

/// Waits until the quorum has a follower, and returns its description.
pub(super) fn await_two_voters(address: &str) -> String {
    let describe = format!("metadata-quorum --bootstrap-server {address} describe --replication");
    wait_for("two voters", LIMIT, || ottla(&describe).ok().filter(|it| it.contains("Follower")))
}

#[test]
fn zookeeper_generates_broker_ids_and_two_voters_are_reported() {
    let (mut server, dir) = (ZooKeeperProcess::start(), tempfile::tempdir().expect("a directory"));
    let connect = format!("zookeeper.connect={}/new", server.address());
    let (first, address) = new_broker(&dir, &format!("{connect}\nbroker.id=-1"));
    let (second, _) = new_broker(&dir, &connect);
    let _brokers = [&first, &second].map(|file| ready(spawn(file, &[])));
    let voters = await_two_voters(&address);
    assert!(voters.contains("1001") && voters.contains("1002"), "{voters}");
    let stop = || {
        let output = Command::new(binary::ottla()).arg("stop").arg(&second).output();
        String::from_utf8_lossy(&output.expect("it runs").stderr).into_owned()
    };
    let warning = stop();
    let retire = warning.split('`').find_map(|it| it.strip_prefix("ottla metadata-quorum "));
    let retire = retire.unwrap_or_else(|| panic!("no advice: {warning}"));

    // The id is stored, so a restart does not need ZooKeeper.
    server.kill();
    let _again = ready(spawn(&second, &[]));
    let report = wait_for("a report", LIMIT, || ottla(&format!("doctor {}", first.display())).ok());
    assert!(report.contains("two voters") && report.contains("cannot be reached"), "{report}");
    ottla(&format!("metadata-quorum --bootstrap-server {address} {retire}")).expect("removed");
    assert!(!stop().contains("quorum"));
    ottla(&format!("topics --create --topic t -b {address}")).expect("the quorum works");
}

#[test]
fn a_takeover_keeps_the_id_that_kafka_generated() {
    let kafka = Stopped::with_isr("2");
    let _broker = ready(spawn(&kafka.broker(2, &fixture(1)), &["broker.id=-1"]));
    await_topic(&kafka.address(2), "t", |it| it.contains("Leader: 2"));
}

#[test]
fn the_advice_for_the_first_scram_user_works() {
    let (server, dir) = (ZooKeeperProcess::start(), tempfile::tempdir().expect("a directory"));
    let lines = format!(
        "zookeeper.connect={}\nlistener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT\n\
         sasl.enabled.mechanisms=SCRAM-SHA-256\n\
         sasl.mechanism.inter.broker.protocol=SCRAM-SHA-256\n\
         listener.name.plaintext.scram-sha-256.sasl.jaas.config=\
         org.apache.kafka.common.security.scram.ScramLoginModule required username=n password=p;",
        server.address()
    );
    let (properties, address) = new_broker(&dir, &lines);
    let mut broker = ready(spawn(&properties, &[]));
    let add = "--alter --user a --add-config SCRAM-SHA-256=[password=s3cret]";
    let advice = ottla(&format!("configs --zookeeper {} {add}", server.address()));
    let advice = advice.expect_err("no broker can be asked");
    assert!(!advice.contains("s3cret"), "{advice}");
    let setting = advice.split(' ').find(|it| it.ends_with("=NAME=PASSWORD")).expect("a setting");
    broker.stop(LIMIT);
    let _broker = ready(spawn(&properties, &[setting]));
    let list = format!(
        "cat -L -b {address} -X security.protocol=sasl_plaintext -X sasl.mechanism=SCRAM-SHA-256 \
         -X sasl.username=NAME -X sasl.password=PASSWORD"
    );
    wait_for("the login", LIMIT, || ottla(&list).ok());
}

#[test]
fn a_new_node_whose_only_voter_is_another_node_does_not_run_alone() {
    let (dir, port) = (tempfile::tempdir().expect("a directory"), free_ports(1)[0]);
    let node = |id| {
        let lines = format!(
            "node.id={id}\nlisteners=PLAINTEXT://127.0.0.1:0,C://127.0.0.1:{port}\n\
             controller.listener.names=C\ncontroller.quorum.voters=1@127.0.0.1:{port}"
        );
        new_broker(&dir, &lines).0
    };
    let [voter, new, used] = [1, 2, 3].map(node);
    let (_voter, advice) = (ready(spawn(&voter, &[])), "process.roles=broker");
    refused(&new, &[], advice);
    ready(spawn(&new, &[advice]));
    ready(spawn(&used, &["controller.quorum.voters="]));
    assert!(ready(spawn(&used, &[])).output().contains("names other nodes"));
}
