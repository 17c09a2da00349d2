//! A cluster below the lowest supported metadata level starts after a power loss that has
//! destroyed one of its nodes.

use std::path::Path;

use ottla_integration::cluster::free_ports;
use ottla_integration::{OttlaCluster, OttlaOptions};
use ottla_metadata::MetadataLevel;

use super::kills::voters;
use super::{assert_intact, scripted, tool, unpack};
use crate::cluster::stall_tolerant;
use crate::cluster_faults::wait_for_line;
use crate::cluster_status::wait_for_status;
use crate::features::metadata_level;

fn assert_node_3_is_removed(options: &OttlaOptions, dir: &Path) {
    for id in 1..=2 {
        std::fs::write(dir.join(format!("node-{id}/.boot")), "earlier").expect("written");
        // With this file, a node takes its log for a restored copy, and waits for all voters.
        _ = std::fs::remove_file(
            dir.join(format!("node-{id}/__cluster_metadata-0/ottla.committed")),
        );
    }
    let nodes = voters(&stall_tolerant(options.clone()), dir);
    let mut cluster = OttlaCluster::start_voters(&nodes[..2]);
    let bootstrap = cluster.bootstrap();
    // Node 3 may have records that the others have lost.
    wait_for_line("partitions wait for a broker", || {
        cluster.node(1).log() + &cluster.node(2).log()
    });
    tool(cluster.node(1), "leader-election --election-type unclean --all-topic-partitions");
    assert_intact(cluster.node(1));
    assert_eq!(metadata_level(&bootstrap), MetadataLevel::FLOOR.to_string());

    let (data, port) = (tempfile::tempdir().expect("a directory"), free_ports(1)[0]);
    let successor = nodes[0].clone().set("node.id", 5).set("process.roles", "broker");
    let successor = successor.set("listeners", format!("PLAINTEXT://127.0.0.1:{port}"));
    let successor = successor.data_dir(data.path()).start();
    tool(cluster.node(1), "cluster decommission 3");
    let latest = MetadataLevel::LATEST.0;
    wait_for_status(&bootstrap, |it| it["status"] == "healthy" && it["metadataLevel"] == latest);
    assert_intact(&successor);
}

#[test]
#[ignore = "full"]
fn a_dead_node_of_the_first_clusters_is_removed_after_the_upgrade() {
    let archive = unpack("format-2.tar.gz");
    let options = OttlaOptions::default().set("offsets.retention.minutes", i32::MAX);
    assert_node_3_is_removed(&options, &archive.path().join("killed"));
}

#[test]
#[ignore = "full"]
fn a_dead_node_of_0_3_0_is_removed_after_the_upgrade() {
    let archive = unpack("format-6-cluster.tar.xz");
    let dir = archive.path().join("killed");
    assert_node_3_is_removed(&scripted::options(&dir), &dir);
}
