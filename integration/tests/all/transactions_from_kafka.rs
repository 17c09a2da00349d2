//! A log directory that Apache Kafka wrote keeps its committed, aborted and open transactions.

use ottla_integration::tools::{Java, or_skip};
use ottla_integration::{KafkaProcess, OttlaOptions};

use crate::transactions::Client;

#[test]
fn records_offsets_and_producers_carry_over() {
    let Some(java) = or_skip(Java::fetch()) else { return };
    let settings = [
        ("group.initial.rebalance.delay.ms", "0"),
        ("offsets.topic.num.partitions", "3"),
        ("transaction.state.log.num.partitions", "3"),
        ("transaction.state.log.min.isr", "1"),
    ];
    let mut kafka = KafkaProcess::start(java, &settings);
    let client = &mut Client::start(java.program("Client"), &kafka.bootstrap(), &["in", "out"]);
    client.init("main", "main");
    client.write("main", &["in"], "x");
    client.send("main", "in", "y");
    client.step("main", "commit");
    // Each group has an offset and a record in a transaction. The last two stay open.
    for group in ["committed", "aborted", "continued", "fenced"] {
        assert_eq!(client.consume(group), "x");
        client.send(group, "out", group);
    }
    client.step("committed", "commit");
    client.step("aborted", "abort");
    kafka.stop();

    // The producers keep running, so Ottla takes Kafka's address too.
    let mut ottla = OttlaOptions::default()
        .data_dir(kafka.data_dir())
        .set("listeners", format!("PLAINTEXT://{}", kafka.bootstrap()))
        .set("group.initial.rebalance.delay.ms", 0)
        .set("ottla.unknown.logs", "take-in")
        .start();
    client.assert_reads("read_committed", "out", &["committed"]);
    ottla.crash();
    client.assert_reads("read_committed", "out", &["committed"]);

    client.send("continued", "out", "more");
    client.step("continued", "commit");
    client.init("successor", "fenced");
    let error = client.failed_commit("fenced");
    assert!(error.contains("ProducerFencedException"), "{error}");
    client.assert_reads("read_committed", "out", &["committed", "continued", "more"]);
    for (group, next) in [("committed", "y"), ("aborted", "x"), ("continued", "y"), ("fenced", "x")]
    {
        client.step(group, "close");
        assert_eq!(client.consume(group), next, "the offset of {group}");
    }
}
