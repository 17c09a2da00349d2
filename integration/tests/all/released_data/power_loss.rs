//! The cluster of format 3 after a power loss under 0.1.0, which neither fsyncs transaction markers
//! nor merges logs.

use std::path::Path;

use ottla_integration::OttlaCluster;
use ottla_wire::record::BatchIter;

use super::{Start, numbers, unpack, with_acls};
use crate::cluster_faults::{command_output, wait_for_line};
use crate::connectors::rig::{consume, expect};
use crate::replica_recovery::lose_pages;
use crate::transaction_coordinator::cut_last_batch;
use crate::transactions_from_kafka::advised_resolution;

/// Starts the killed cluster in `dir` after `lose` has damaged each node's data.
fn start_after_loss(dir: &Path, lose: impl Fn(usize, &Path)) -> OttlaCluster {
    let killed = dir.join("killed");
    for id in 1..=3 {
        let data = killed.join(format!("node-{id}"));
        std::fs::write(data.join(".boot"), "earlier").expect("written");
        lose(id, &data);
    }
    Start::Plain.cluster(&with_acls(), &killed)
}

#[test]
#[ignore = "full"]
fn logs_that_lost_different_pages_are_merged() {
    let dir = unpack("format-3.tar.gz");
    let mut cluster = start_after_loss(dir.path(), |id, data| lose_pages(data, "packed", &[id]));
    cluster.wait_for_isr("packed", 3);
    numbers(cluster.node(1), "packed", 200);
}

/// Removes the coordinator's last record, as if the node had been killed before the marker.
fn lose_completion(data: &Path) {
    let path = data.join("__transaction_state-1/00000000000000000000.log");
    let bytes = std::fs::read(&path).expect("a segment");
    let last = BatchIter::new(&bytes).flatten().last().expect("a batch").position;
    std::fs::write(&path, &bytes[..last]).expect("written");
}

#[test]
#[ignore = "full"]
fn a_commit_whose_marker_all_nodes_lost_waits_for_the_operator() {
    for (choice, committed) in [("commit", 10), ("recorded", 10), ("abort", 9)] {
        let dir = unpack("format-3.tar.gz");
        let mut cluster = start_after_loss(dir.path(), |_, data| {
            cut_last_batch(data, "transacted");
            if choice == "recorded" {
                lose_completion(data);
            }
        });
        let bootstrap = cluster.bootstrap();
        let advice = advised_resolution(|| (1..=3).map(|id| cluster.node(id).log()).collect());
        wait_for_line(&advice, || command_output("doctor", &bootstrap));
        command_output(&advice.replace("=commit", &format!("={choice}")), &bootstrap);
        let expected: String = (1..=committed).map(|it| format!("{it};")).collect();
        expect(&expected, || consume(&bootstrap, "transacted", "%s;"));
    }
}
