//! A cluster below the lowest supported metadata level starts without one of its nodes.

use ottla_integration::cluster::free_ports;
use ottla_integration::{OttlaCluster, OttlaOptions};
use ottla_metadata::MetadataLevel;

use super::kills::voters;
use super::{assert_intact, scripted, tool, unpack};
use crate::cluster_status::wait_for_status;
use crate::features::metadata_level;

fn assert_node_3_is_removed(nodes: &[OttlaOptions]) {
    let mut cluster = OttlaCluster::start_voters(&nodes[..2]);
    let bootstrap = cluster.bootstrap();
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
    assert_node_3_is_removed(&voters(&options, &archive.path().join("killed")));
}

#[test]
#[ignore = "full"]
fn a_dead_node_of_0_3_0_is_removed_after_the_upgrade() {
    let archive = unpack("format-6-cluster.tar.xz");
    let dir = archive.path().join("killed");
    assert_node_3_is_removed(&voters(&scripted::options(&dir), &dir));
}
