//! Imports the logs that a starting broker's own metadata lacks (`ottla.unknown.logs=import`).
//!
//! If only this node has lost its metadata log, the cluster knows better: a topic that it lacks was
//! deleted. Nothing is imported then.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_log::storage::start::{deleted_topics, unused_logs};
use ottla_log::storage::{LogDir, StorageError};
use ottla_metadata::MetadataImport;
use ottla_runtime::{blocking, new_id};
use ottla_wire::base::TopicId;

use super::registration::await_merges;
use crate::capped_list::CappedList;
use crate::controller::ControllerError;
use crate::node::Node;

/// Whether the metadata has a registration of this broker with one of its present log directories.
pub(super) fn knows_directories(node: &Node) -> bool {
    let (image, dirs) = (node.image.load(), node.storage.dirs());
    image
        .broker(node.broker_id)
        .is_some_and(|it| dirs.iter().any(|dir| it.log_dirs.contains(&dir.id())))
}

/// Imports `found`, unless the metadata `has_survived` on other nodes, and quarantines the logs
/// that are still no replicas of this broker.
pub(super) async fn take_in(
    node: &Arc<Node>,
    mut found: MetadataImport,
    has_survived: bool,
) -> Result<(), ControllerError> {
    let ids: BTreeSet<TopicId> = found.topics.iter().filter_map(|topic| topic.id).collect();
    let own = Arc::clone(node);
    let deleted = blocking(move || deleted_topics(&*own.disk, &own.metadata_dir)).await;
    // A deletion of one of these topics also shows that the metadata is newer than the logs.
    if has_survived || !ids.is_disjoint(&deleted.unwrap_or_default()) {
        tracing::warn!("the cluster still has the metadata of these logs, so nothing is imported");
    } else {
        found.may_have_pending = node.storage.dirs().iter().any(|it| it.log_dir().may_have_holes());
        node.controller.take_in(found).await?;
        await_merges(node).await;
    }
    for dir in node.storage.dirs().iter().filter(|dir| dir.is_online() && !ids.is_empty()) {
        let (node, dir, ids) = (Arc::clone(node), Arc::clone(dir.log_dir()), ids.clone());
        if let Ok(Err(error)) = blocking(move || quarantine(&node, &dir, &ids)).await {
            tracing::warn!(%error, "cannot rename the logs that were not imported");
        }
    }
    Ok(())
}

fn quarantine(node: &Node, dir: &LogDir, topics: &BTreeSet<TopicId>) -> Result<(), StorageError> {
    let mut renamed = CappedList::default();
    for log in unused_logs(dir, |partition| node.partitions.spec(partition).is_some())? {
        let Some(id) = log.topic_id.filter(|id| topics.contains(id)) else { continue };
        let image = node.image.load();
        let state = image.partition(&log.partition.topic, log.partition.partition);
        let is_replica = image.topic_by_id(id).is_some()
            && state.is_some_and(|it| it.replicas.contains(&node.broker_id));
        if !is_replica {
            dir.mark_stray(&log.partition, new_id())?;
            renamed.add(|| log.partition.to_string());
        }
    }
    if let Some(partitions) = renamed.text() {
        tracing::warn!(
            partitions,
            "logs of deleted or replaced topics, or of partitions that other brokers lead, were \
             renamed to -stray; they may have records that no replica has"
        );
    }
    Ok(())
}
