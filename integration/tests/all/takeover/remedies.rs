//! Follows the advice of the refusals for logs that contradict the znodes.

use super::protections::refused;
use super::*;

const QUARANTINE: &str = "ottla.unknown.logs=quarantine";

/// Waits until the broker has renamed a log, and returns the first segment of that log.
fn quarantined_segment(data: &Path) -> Vec<u8> {
    let log = wait_for("a quarantined log", LIMIT, || {
        let mut paths = fs::read_dir(data).ok()?.flatten().map(|entry| entry.path());
        paths.find(|path| path.to_string_lossy().ends_with("-stray"))
    });
    fs::read(log.join("00000000000000000000.log")).expect("a segment")
}

/// Asserts that broker 0 advises `setting`, leads `t` with it, and then no longer needs it.
#[track_caller]
fn assert_needed_once(kafka: &Stopped, properties: &Path, overrides: &[&str], setting: &str) {
    refused(properties, overrides, &format!("start once with --override {setting}"));
    let mut advised = overrides.to_vec();
    advised.push(setting);
    for overrides in [advised.as_slice(), overrides] {
        let mut broker = ready(spawn(properties, overrides));
        await_topic(&kafka.address(0), "t", |it| it.contains("Leader: 0"));
        assert!(broker.stop(LIMIT).success(), "{}", broker.tail());
    }
}

#[test]
fn a_lost_log_is_recreated_as_advised() {
    let kafka = Stopped::with_isr("0");
    let properties = kafka.broker(0, &fixture(1));
    kafka.shell(r#"set /brokers/topics/t {"partitions":{"0":[0]}}"#).expect("set");
    fs::remove_dir_all(kafka.data(0).join("t-0")).expect("removed");
    assert_needed_once(&kafka, &properties, &[], "ottla.missing.logs=recreate");
}

#[test]
fn logs_whose_znodes_are_lost_are_imported_as_advised() {
    let kafka = Stopped::with_isr("0");
    let properties = kafka.broker(0, &fixture(1));
    let empty = format!("zookeeper.connect={}/empty", kafka.server.address());
    assert_needed_once(&kafka, &properties, &[&empty], "ottla.unknown.logs=import");
    assert_eq!(kafka.segment(0), fixture(1));
}

#[test]
fn the_log_of_an_invalid_topic_is_quarantined_as_advised() {
    let kafka = Stopped::with_isr("0");
    let properties = kafka.broker(0, &fixture(1));
    kafka.shell("set /brokers/topics/t x").expect("set");
    refused(&properties, &[], &format!("delete it and start once with --override {QUARANTINE}"));
    kafka.shell("deleteall /brokers/topics/t").expect("deleted");
    let _broker = ready(spawn(&properties, &[QUARANTINE]));
    assert_eq!(quarantined_segment(&kafka.data(0)), fixture(1));
}

#[test]
fn the_advice_for_a_later_leader_epoch_and_for_another_topic_id_keeps_all_records() {
    let kafka = Stopped::with_isr("0");
    let properties = [0, 1, 2].map(|id| kafka.broker(id, &fixture(1)));
    fs::write(kafka.data(0).join("t-0/leader-epoch-checkpoint"), "0\n1\n9 0\n").expect("written");
    refused(&properties[0], &[], &format!("delete {STATE} to have the replicas compared"));
    kafka.shell(&format!("delete {STATE}")).expect("deleted");
    let _founder = ready(spawn(&properties[0], &[]));

    let id_file = |id: usize| kafka.data(id).join("t-0/partition.metadata");
    for (id, advice) in [(1, "delete partition.metadata in each"), (2, QUARANTINE)] {
        fs::write(id_file(id), "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAABw").expect("written");
        refused(&properties[id], &[], advice);
    }
    fs::remove_file(id_file(1)).expect("removed");
    let _second = ready(spawn(&properties[1], &[]));
    let _third = ready(spawn(&properties[2], &[QUARANTINE]));
    await_topic(&kafka.address(0), "t", is_in_sync);
    assert_eq!(quarantined_segment(&kafka.data(2)), fixture(1));
    for id in 0..3 {
        wait_for("the records", LIMIT, || {
            fs::read(kafka.data(id).join(SEGMENT)).ok().filter(|it| *it == fixture(1))
        });
    }
}
