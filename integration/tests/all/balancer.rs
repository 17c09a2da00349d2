//! The balancer and the reassignment rate, with the real binary and kcat.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_integration::{OttlaCluster, OttlaOptions, wait_for};

use crate::cluster::{LINES, assert_has, replicated, send, stall_tolerant};
use crate::cluster_faults::{TOPIC, cluster_with_records, command_output, wait_for_line};

const LIMIT: Duration = Duration::from_secs(90);

fn options() -> OttlaOptions {
    stall_tolerant(replicated()).set("num.partitions", 4).set("ottla.balancer.settle.ms", 200)
}

#[track_caller]
fn set(bootstrap: &str, setting: &str) {
    let command = format!("configs --alter --broker-defaults --add-config {setting}");
    let output = command_output(&command, bootstrap);
    assert!(output.contains("Completed"), "{output}");
}

#[track_caller]
fn wait_for_isrs(cluster: &OttlaCluster, is_expected: impl Fn(&BTreeSet<u64>) -> bool) {
    wait_for("the ISRs", LIMIT, || {
        let partitions = cluster.partitions(TOPIC);
        (!partitions.is_empty() && partitions.iter().all(|(_, isr)| is_expected(isr))).then_some(())
    });
}

#[test]
#[ignore = "gate"]
fn a_new_broker_is_filled_and_a_dead_one_replaced() {
    let mut cluster = cluster_with_records(&options());
    let first = cluster.node(1).bootstrap();
    let status = || command_output("cluster status", &first);
    wait_for_line("heal, 0 moving", status);
    cluster.join(&options(), false);
    set(&first, "ottla.reassignment.rate=1,ottla.balancer.mode=balance");
    wait_for_line("imbalance", status);
    wait_for_line("to 4 (imbalance)", || command_output("doctor", &first));

    // The rate holds the new replicas back, but not a broker that has missed records.
    cluster.node(2).stop();
    send(&mut cluster, TOPIC, LINES, |_| {});
    cluster.start_again(&[2]);
    wait_for_isrs(&cluster, |isr| isr.len() >= 3);
    assert!(!status().contains(" 0 moving"));

    set(&first, "ottla.reassignment.rate=50000000,ottla.balancer.dead.broker.ms=2000");
    send(&mut cluster, TOPIC, 2 * LINES, |cluster| cluster.node(3).kill());
    wait_for_isrs(&cluster, |isr| isr.iter().eq(&[1, 2, 4]));
    assert_has(&cluster, TOPIC, 0..3 * LINES);
}

#[test]
#[ignore = "full"]
fn the_throttle_of_an_interrupted_command_ends_with_its_moves() {
    let mut cluster = cluster_with_records(&options());
    let first = cluster.node(1).bootstrap();
    cluster.join(&options(), false);
    command_output("cluster decommission 3 --throttle 1000000 --timeout 0", &first);
    let is_set =
        || command_output("configs --describe --broker-defaults", &first).contains("rate=");
    assert!(is_set());
    wait_for("the rate to be removed", LIMIT, || (!is_set()).then_some(()));
    wait_for_isrs(&cluster, |isr| isr.iter().eq(&[1, 2, 4]));
}

#[test]
#[ignore = "full"]
fn a_throttled_decommission_takes_over_the_moves_of_the_balancer() {
    let mut cluster = cluster_with_records(&options());
    let first = cluster.node(1).bootstrap();
    let status = || command_output("cluster status", &first);
    cluster.join(&options(), false);
    set(&first, "ottla.reassignment.rate=1,ottla.balancer.dead.broker.ms=2000");
    cluster.node(3).stop();
    wait_for_line("dead broker", status);
    command_output("cluster decommission 3 --throttle 1 --timeout 0", &first);
    wait_for("only requested moves", LIMIT, || {
        Some(status()).filter(|it| it.contains("requested") && !it.contains("dead broker"))
    });
}
