//! The content and volume of the broker's log, as an on-call operator would read it.

use std::process::{Command, Output};
use std::time::Duration;

use ottla_integration::raw::{RawClient, batch};
use ottla_integration::records::produce;
use ottla_integration::{OttlaOptions, OttlaProcess, binary, wait_for};

const LIMIT: Duration = Duration::from_secs(30);

/// Runs a tool against a broker and asserts that it succeeds.
#[track_caller]
fn tool(broker: &OttlaProcess, words: &[&str]) -> String {
    let output = call(broker, words);
    assert!(output.status.success(), "{words:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn call(broker: &OttlaProcess, words: &[&str]) -> Output {
    let mut command = Command::new(binary::ottla());
    let address = ["--bootstrap-server", &broker.bootstrap()].map(str::to_owned);
    command.args(words).args(address).output().expect("the binary runs")
}

/// Returns the log line that contains `text`, asserting that there is exactly one.
#[track_caller]
fn only_line(broker: &OttlaProcess, text: &str) -> String {
    let log = broker.log();
    let found: Vec<&str> = log.lines().filter(|line| line.contains(text)).collect();
    let [line] = found[..] else { panic!("{} lines with {text}:\n{log}", found.len()) };
    line.to_owned()
}

#[test]
fn each_change_logs_one_line_with_its_requester() {
    let options = OttlaOptions::default().set("offsets.topic.num.partitions", 1);
    let mut broker = options.set("group.initial.rebalance.delay.ms", 0).start();
    tool(&broker, &["topics", "--create", "--topic", "orders", "--partitions", "2"]);
    tool(&broker, &["topics", "--alter", "--topic", "orders", "--partitions", "3"]);
    let setting = ["--add-config", "retention.ms=86400000"];
    tool(&broker, &[&["configs", "--alter", "--topic", "orders"][..], &setting].concat());
    let group = ["consumer-groups", "--group", "billing"];
    let reset = ["--topic", "orders", "--reset-offsets", "--to-earliest", "--execute"];
    tool(&broker, &[&group[..], &reset].concat());
    tool(&broker, &[&group[..], &["--delete-offsets", "--topic", "orders:2"]].concat());
    tool(&broker, &[&group[..], &["--delete"]].concat());
    let mut client = RawClient::connect(broker.port()).expect("it serves");
    produce(&mut client, "orders", 0, 1, b"a value").expect("an answer").expect("taken");
    tool(&broker, &["trim", "orders", "--offset", "1"]);
    tool(&broker, &["topics", "--delete", "--topic", "orders"]);
    for (what, details) in [
        ("topic created", "topic=orders partitions=2 replicas=1 "),
        ("partitions added", "topic=orders partitions=3 "),
        ("settings changed", "of=\"topic orders\" settings=\"retention.ms=86400000\" "),
        ("offsets of a group set", "group=billing offsets=\"orders-0=0, orders-1=0, orders-2=0\" "),
        ("offsets of a group deleted", "group=billing of=\"orders-2\" "),
        ("group deleted with", "group=billing "),
        ("records deleted", "before=\"orders-0=1\" "),
        ("topic deleted", "topic=orders "),
    ] {
        let line = only_line(&broker, what);
        assert!(line.contains(details), "{line}");
        assert!(line.contains("INFO") && line.contains("client=\"ottla\""), "{line}");
        assert!(line.contains(" address=127.0.0.1:"), "{line}");
    }
    broker.stop();
}

#[test]
fn a_join_and_a_leave_log_two_lines() {
    let options = OttlaOptions::default().set("offsets.topic.num.partitions", 1);
    let mut broker = options.set("group.initial.rebalance.delay.ms", 0).start();
    tool(&broker, &["topics", "--create", "--topic", "orders"]);
    let before = broker.log().lines().count();
    let words = ["console-consumer", "--topic", "orders", "--group", "g", "--timeout-ms", "500"];
    call(&broker, &words);
    let line = wait_for("the end of the group", LIMIT, || {
        let log = broker.log();
        log.lines().find(|line| line.contains("group is now empty")).map(str::to_owned)
    });
    assert!(line.contains("group=g generation=2 after=\"console-consumer-"), "{line}");
    let log = broker.log();
    let new: Vec<&str> = log.lines().skip(before).collect();
    assert_eq!(new.len(), 2, "{new:#?}");
    assert!(
        new[0].contains("group rebalance completed group=g generation=1 members=1"),
        "{new:#?}"
    );
    broker.stop();
}

#[test]
fn levels_change_while_the_broker_runs() {
    let mut broker = OttlaOptions::default().start();
    let loggers =
        |broker: &OttlaProcess| tool(broker, &["configs", "--describe", "--broker-logger", "1"]);
    assert!(loggers(&broker).contains("root=INFO"), "{}", loggers(&broker));
    let alter = ["configs", "--alter", "--entity-type", "broker-loggers", "--entity-name", "1"];
    let refused = call(&broker, &[&alter[..], &["--add-config", "root=LOUD"]].concat());
    assert!(!refused.status.success());
    tool(&broker, &[&alter[..], &["--add-config", "ottla.storage=DEBUG"]].concat());
    assert!(loggers(&broker).contains("ottla.storage=DEBUG"), "{}", loggers(&broker));
    assert!(loggers(&broker).contains("ottla.group=INFO"), "{}", loggers(&broker));
    tool(&broker, &[&alter[..], &["--delete-config", "ottla.storage"]].concat());
    tool(&broker, &[&alter[..], &["--add-config", "ottla.network=DEBUG"]].concat());
    wait_for("a debug line", LIMIT, || broker.log().contains("connection closed").then_some(()));
    tool(&broker, &[&alter[..], &["--delete-config", "ottla.network"]].concat());

    let defaults = ["configs", "--alter", "--broker-defaults"];
    let refused =
        call(&broker, &[&defaults[..], &["--add-config", "ottla.log.level=loud"]].concat());
    assert!(!refused.status.success());
    tool(&broker, &[&defaults[..], &["--add-config", "ottla.log.level=WARNING"]].concat());
    tool(&broker, &["topics", "--create", "--topic", "quiet"]);
    assert!(loggers(&broker).contains("root=WARN"), "{}", loggers(&broker));
    assert!(!broker.log().contains("topic=quiet"), "{}", broker.log());
    tool(&broker, &[&defaults[..], &["--delete-config", "ottla.log.level"]].concat());
    tool(&broker, &["topics", "--create", "--topic", "loud"]);
    only_line(&broker, "topic=loud");
    broker.stop();
}

#[test]
fn batches_that_are_too_large_are_logged_once_for_each_connection() {
    let broker = OttlaOptions::default().set("message.max.bytes", 1_000).start();
    let mut client = RawClient::connect(broker.port()).expect("it listens");
    assert_eq!(client.create_topic("small", 1).expect("an answer"), 0);
    for _ in 0..3 {
        client.send_batch("small", 0, 1, batch(None, &[vec![0; 2_000].into()])).expect("sent");
        assert_ne!(client.produced().expect("an answer").error, 0);
    }
    assert_eq!(broker.log().matches("exceeds max.message.bytes of small").count(), 1);
}
