//! Follows the advice of the warnings about transactions after a power loss under version 0.1.0.

use super::*;
use crate::replica_recovery::lose_pages;

/// A merge warns after `replica.lag.time.max.ms`.
fn unreplicated() -> OttlaOptions {
    stall_tolerant(options())
        .set("transaction.state.log.replication.factor", 1)
        .set("transaction.state.log.min.isr", 1)
        .set("replica.lag.time.max.ms", 1_000)
}

/// Starts a producer of transaction version 1, which commits one record to `t`.
fn commit_record(port: u16, name: &str) -> Producer {
    let mut producer = Producer::init(port, name);
    assert_eq!(producer.add(3, &["t"]), [0]);
    assert_eq!(producer.write(9, port, "t"), 0);
    assert_eq!(producer.commit(3), 0);
    producer.wait_for_state("CompleteCommit");
    producer
}

/// Like [`lose_power`], but also removes the files that version 0.1.0 did not write.
fn lose_power_as_legacy(broker: &mut OttlaProcess, lose: impl FnOnce(&Path)) {
    lose_power(broker, |data| {
        for name in [".boot", "ottla.aborts"] {
            std::fs::remove_file(data.join(name)).expect("removed");
        }
        lose(data);
    });
}

/// Runs the command that `warning` advises, which must abort only the first of two transactions.
#[track_caller]
fn assert_advice_aborts_first(broker: &OttlaProcess, warning: &str) {
    wait_for_line(warning, || broker.log());
    let log = broker.log();
    let advice = log.split(warning).nth(1).and_then(|rest| rest.split('`').nth(1));
    let words = advice.and_then(|it| it.strip_prefix("ottla ")).expect("a command");
    let output = command_output(words, &broker.bootstrap());
    assert!(output.contains("Successfully completed leader election"), "{output}");
    wait_for_stable_offset(broker.port(), "t", 4);
    assert_eq!(markers(&broker.data_dir(), "t"), [false, true]);
}

#[test]
fn the_advised_unclean_election_aborts_a_transaction_in_doubt() {
    let options = unreplicated().set("transaction.state.log.num.partitions", 1);
    let mut broker = broker_with_topic(options);
    commit_record(broker.port(), "a");
    commit_record(broker.port(), "b");
    lose_power_as_legacy(&mut broker, |data| {
        lose_pages(data, "t", &[1]);
        std::fs::write(data.join(format!("{STATE}-0/{SEGMENT}")), "").expect("emptied");
    });
    assert_advice_aborts_first(&broker, "cannot merge a log with transactions in doubt");
}

#[test]
fn the_advised_unclean_election_ends_the_wait_for_a_coordinator() {
    let mut cluster = OttlaCluster::start_single(&unreplicated());
    cluster.join(&unreplicated(), false);
    create_on(1, "t", &cluster.node(1).bootstrap());
    commit_record(cluster.node(1).port(), "a");
    commit_record(cluster.node(1).port(), "b");
    // A merge asks all coordinators, and each broker has at least one of the three.
    cluster.node(2).stop();
    lose_power_as_legacy(cluster.node(1), |data| lose_pages(data, "t", &[1]));
    assert_advice_aborts_first(cluster.node(1), "cannot ask the coordinators");
}

#[test]
fn a_producer_that_is_fenced_for_its_retired_id_commits_after_the_advised_restart() {
    let options = unreplicated().set("transaction.state.log.num.partitions", 1);
    let mut broker = broker_with_topic(options);
    let retired = commit_record(broker.port(), "a");
    lose_power_as_legacy(&mut broker, |_| {});
    assert_eq!(retired.add(3, &["t"]), [E::UnknownProducerId.code()]);
    wait_for("the fencing", LIMIT, || {
        (retired.add(3, &["t"]) == [E::ProducerFenced.code()]).then_some(())
    });
    wait_for_line("keeps using its retired id: restart it", || broker.log());

    assert_ne!(commit_record(broker.port(), "a").id, retired.id);
    wait_for_stable_offset(broker.port(), "t", 4);
    assert_eq!(markers(&broker.data_dir(), "t"), [true, true]);
}
