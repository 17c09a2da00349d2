//! Segments in message formats 0 and 1, as a Kafka 0.10.2 broker wrote them.
//!
//! Each fixture has 20 records with the value `value OFFSET`: five each without compression and
//! with gzip, snappy and LZ4.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use ottla_integration::binary;
use ottla_integration::cluster::OttlaCluster;
use ottla_integration::ottla::{OttlaOptions, OttlaProcess};
use ottla_integration::raw::{RawClient, batch};
use ottla_integration::wait::wait_for;

use super::wire::{current_fetch, current_values, fetch, values};

const SEGMENT: &str = "00000000000000000000.log";

fn fixture(format: u8) -> Vec<u8> {
    let name = format!("integration/fixtures/message-format-{format}.segment");
    fs::read(binary::workspace_dir().join(name)).unwrap()
}

/// Replaces the empty log of a stopped broker by a fixture, without indexes.
fn install(partition: &Path, format: u8) {
    for file in fs::read_dir(partition).unwrap().map(|entry| entry.unwrap().path()) {
        if !file.ends_with("partition.metadata") {
            fs::remove_file(file).unwrap();
        }
    }
    fs::write(partition.join(SEGMENT), fixture(format)).unwrap();
}

/// Runs a command of the binary, whose arguments have no spaces, and returns its output.
fn ottla(line: &str) -> String {
    let output = Command::new(binary::ottla()).args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn records(end: i64) -> Vec<(i64, String)> {
    (0..end).map(|offset| (offset, format!("value {offset}"))).collect()
}

#[test]
fn old_segments_are_served_to_clients_of_every_age_and_appended_to() {
    for format in [0, 1] {
        let mut broker = OttlaOptions::default().set("log.retention.ms", -1).start();
        assert_eq!(RawClient::connect(broker.port()).unwrap().create_topic("t", 1).unwrap(), 0);
        broker.stop();
        let partition = broker.data_dir().join("t-0");
        install(&partition, format);
        broker.start_again();
        let mut client = RawClient::connect(broker.port()).unwrap();
        assert_eq!(current_fetch(&mut client, "t"), fixture(format));
        for version in 0..4 {
            let (error, set) = fetch(&mut client, version, "t", 0, 1 << 20);
            assert_eq!((error, values(&set)), (0, records(20)));
            assert_eq!(set[16], format.min(u8::from(version >= 2)));
        }
        assert_eq!(client.set_topic_config("t", "segment.ms", &i64::MAX.to_string()).unwrap(), 0);
        client.send_batch("t", 0, -1, batch(None, &[Bytes::from("value 20")])).unwrap();
        assert_eq!(client.produced().unwrap().offset, 20);
        broker.crash();
        assert_eq!(consume(&broker), records(21).split_off(7));

        let file = partition.join(SEGMENT);
        let dump = ottla(&format!("dump-log --print-data-log --files {}", file.display()));
        assert!(dump.contains(&format!("magic: {format} compresscodec: lz4")), "{dump}");
        assert!(dump.contains("payload: value 17") && !dump.contains("isvalid: false"), "{dump}");
    }
}

/// Reads offsets 7 to 20 with the console consumer, starting inside a compressed message.
fn consume(broker: &OttlaProcess) -> Vec<(i64, String)> {
    let text = ottla(&format!(
        "console-consumer --bootstrap-server {} --topic t --partition 0 --offset 7 \
         --max-messages 14 --timeout-ms 30000",
        broker.bootstrap()
    ));
    (7..).zip(text.lines().map(str::to_owned)).collect()
}

#[test]
fn a_new_replica_copies_an_old_segment() {
    let options = OttlaOptions::default().set("log.retention.ms", -1);
    let mut cluster = OttlaCluster::start_single(&options);
    let port = cluster.node(1).port();
    assert_eq!(RawClient::connect(port).unwrap().create_topic("t", 1).unwrap(), 0);
    cluster.node(1).stop();
    install(&cluster.node(1).data_dir().join("t-0"), 1);
    cluster.node(1).start_again();
    cluster.join(&options, false);
    let dir = tempfile::tempdir().unwrap();
    let plan = dir.path().join("plan.json");
    let json = r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[2]}]}"#;
    fs::write(&plan, json).unwrap();
    ottla(&format!(
        "reassign-partitions --bootstrap-server {} --execute --reassignment-json-file {}",
        cluster.node(1).bootstrap(),
        plan.display()
    ));
    let mut client = RawClient::connect(cluster.node(2).port()).unwrap();
    wait_for("the new leader", Duration::from_secs(60), || {
        (fetch(&mut client, 3, "t", 19, 1 << 20).1.len() > 1).then_some(())
    });
    assert_eq!(current_values(&mut client, "t"), records(20));
}
