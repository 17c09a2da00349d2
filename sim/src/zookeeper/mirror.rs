//! Checks that the znodes show the metadata. It parses them without the bridge's code.

use std::sync::Arc;

use ottla_metadata::MetadataImage;
use serde_json::{Value, json};

use super::server::Server;
use super::{ZooKeeper, until};
use crate::cluster::Cluster;

/// The newest metadata of any node.
pub(super) fn newest_image(cluster: &Cluster) -> Arc<MetadataImage> {
    let mut observer = cluster.env.observer.borrow_mut();
    observer.refresh();
    Arc::clone(&observer.image)
}

/// Waits until the znodes agree with the metadata, and the brokers with `/controller`.
///
/// # Errors
/// The difference that remains when the time is up.
pub(crate) async fn wait_for_mirror(cluster: &Cluster) -> Result<(), String> {
    let Some(zookeeper) = &cluster.env.zookeeper else { return Ok(()) };
    wait_for_znodes(cluster, zookeeper).await?;
    // a broker learns of a new holder a moment after the znode shows it
    let mut reported = None;
    for _ in 0..20 {
        let described = cluster.admin()?.describe_cluster().await;
        reported = described.ok().map(|it| it.controller_id.0);
        if reported.is_some() && reported == zookeeper.server.controller().map(i32::from) {
            return Ok(());
        }
        super::pause(2_000).await;
    }
    Err(format!("a broker reports the controller {reported:?}, which does not hold /controller"))
}

pub(super) async fn wait_for_znodes(
    cluster: &Cluster,
    zookeeper: &ZooKeeper,
) -> Result<(), String> {
    let checked = until(|| check_all(cluster, &zookeeper.server)).await;
    checked.map_err(|why| format!("the znodes do not converge: {why}"))
}

fn compare(path: &str, found: &Value, expected: &Value) -> Result<(), String> {
    if found == expected { Ok(()) } else { Err(format!("{path} has {found}, not {expected}")) }
}

fn check_children(server: &Server, path: &str, mut expected: Vec<String>) -> Result<(), String> {
    expected.sort_unstable();
    compare(path, &json!(server.exists(path).then(|| server.children(path))), &json!(expected))
}

fn check_all(cluster: &Cluster, server: &Server) -> Result<(), String> {
    let (image, brokers) = (newest_image(cluster), cluster.brokers());
    check_children(server, "/brokers/ids", brokers.iter().map(ToString::to_string).collect())?;
    if !server.controller().is_some_and(|id| brokers.contains(&id)) {
        return Err("no broker holds /controller".to_owned());
    }
    if let Some(node) = cluster.env.observer.borrow().running.values().next() {
        compare("/cluster/id", &server.json("/cluster/id")["id"], &json!(*node.cluster_id))?;
    }
    let names: Vec<_> = image.topics().map(|topic| topic.name.to_string()).collect();
    names.iter().try_for_each(|name| check_topic(server, &image, name))?;
    check_children(server, "/brokers/topics", names)?;
    check_children(server, "/admin", vec!["delete_topics".to_owned()])?;
    check_children(server, "/admin/delete_topics", Vec::new())?;
    check_children(server, "/config/changes", Vec::new())
}

/// Checks the znodes of a topic, which need not exist.
pub(super) fn check_topic(
    server: &Server,
    image: &MetadataImage,
    name: &str,
) -> Result<(), String> {
    let absent = |path: String| match server.exists(&path) {
        true => Err(format!("{path} is not removed")),
        false => Ok(()),
    };
    absent(format!("/admin/delete_topics/{name}"))?;
    let path = format!("/brokers/topics/{name}");
    let Some(topic) = image.topic(name) else { return absent(path) };
    let ids = |ids: &[ottla_wire::base::BrokerId]| ids.iter().map(|id| id.0).collect::<Value>();
    let mut assignment = serde_json::Map::new();
    for (index, it) in topic.partitions.iter().enumerate() {
        assignment.insert(index.to_string(), ids(&it.replicas));
        let path = format!("{path}/partitions/{index}/state");
        let state = server.json(&path);
        let found = json!([state["leader"], state["leader_epoch"], state["isr"]]);
        compare(&path, &found, &json!([it.leader.0, it.leader_epoch.0, ids(&it.isr)]))?;
    }
    check_children(server, &format!("{path}/partitions"), assignment.keys().cloned().collect())?;
    compare(&path, &server.json(&path)["partitions"], &assignment.into())?;
    let path = format!("/config/topics/{name}");
    compare(&path, &server.json(&path)["config"], &json!(*image.topic_config(name)))
}
