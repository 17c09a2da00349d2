//! Ties a committed offset to the id of its topic, through the offset's metadata.
//!
//! A commit in a transaction or to an older broker names only the topic. One for records of a
//! deleted topic then counts for a new topic of that name, whose first records the group would
//! skip. The tag includes the cluster id, because mirroring tools copy the metadata to offsets that
//! are valid in another cluster.

use std::collections::BTreeSet;

use ottla_wire::base::{Offset, TopicId, TopicPartition};

use super::{OffsetAndMetadata, Offsets, split_accepted_end};
use crate::ClientError;
use crate::cluster::Cluster;
use crate::machine::Metadata;

const PREFIX: &str = "ottla.topic=";

pub(super) fn tag(cluster_id: &str, topic_id: TopicId) -> String {
    format!("{PREFIX}{cluster_id}/{}", topic_id.simple())
}

/// Whether an offset was committed for another topic of this name, whose log this one does not
/// continue; `None` if that is not known.
fn is_stale(
    metadata: &Metadata,
    partition: &TopicPartition,
    at: &OffsetAndMetadata,
) -> Option<bool> {
    let (_, committed) = split_accepted_end(&at.metadata);
    match committed.strip_prefix(PREFIX).and_then(|ids| ids.rsplit_once('/')) {
        Some((cluster_id, _)) if Some(cluster_id) == metadata.cluster_id() => {
            let id = metadata.topic(&partition.topic)?.id;
            let is_other = !id.is_nil() && committed != tag(cluster_id, id);
            Some(is_other && !metadata.continues(partition, at.leader_epoch))
        }
        _ => Some(false),
    }
}

/// Replaces the offsets of deleted topics by the first offset of their successors.
pub(super) async fn rewind_stale(
    cluster: &Cluster,
    mut offsets: Offsets,
) -> Result<Offsets, ClientError> {
    let doubtful: BTreeSet<_> = offsets
        .iter()
        .filter(|(it, at)| is_stale(&cluster.metadata(), it, at) != Some(false))
        .map(|(it, _)| it.topic.clone())
        .collect();
    // The cached id may be the one that is out of date.
    if !doubtful.is_empty() {
        cluster.refresh(Some(&Vec::from_iter(doubtful)), false).await?;
    }
    for (partition, at) in &mut offsets {
        if is_stale(&cluster.metadata(), partition, at).ok_or(ClientError::NotKnown)? {
            *at = OffsetAndMetadata::at(Offset::ZERO);
        }
    }
    Ok(offsets)
}
