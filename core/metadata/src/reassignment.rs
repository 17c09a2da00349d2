//! Admin operations on single partitions: leader election and reassignment.

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{BrokerId, TopicId};
use uuid::Uuid;

use super::api_error::ApiError;
use super::image::{MetadataImage, PartitionImage};
use super::record::{MetadataRecord, PartitionChangeRecord};

fn find<'a>(
    image: &'a MetadataImage,
    topic: &str,
    index: i32,
) -> Result<((TopicId, i32), &'a PartitionImage), ApiError> {
    let topic = image.topic(topic);
    let partition = topic.and_then(|topic| {
        let partition = topic.partitions.get(usize::try_from(index).ok()?)?;
        Some(((topic.id, index), partition))
    });
    partition.ok_or_else(|| {
        ApiError::new(ResponseError::UnknownTopicOrPartition, "the partition does not exist")
    })
}

/// Elects the preferred leader or, with `unclean`, any live replica of a leaderless partition.
///
/// # Errors
/// Fails if the partition does not exist, needs no election, or has no available candidate.
pub fn elect_leader(
    image: &MetadataImage,
    topic: &str,
    index: i32,
    unclean: bool,
) -> Result<MetadataRecord, ApiError> {
    let (at, partition) = find(image, topic, index)?;
    let mut record = PartitionChangeRecord::new(at.0, at.1);
    let preferred = partition.replicas.first().copied().unwrap_or(BrokerId(-1));
    let done = if unclean { partition.has_leader() } else { partition.leader == preferred };
    if done {
        return Err(ApiError::new(
            ResponseError::ElectionNotNeeded,
            "no leader election is needed",
        ));
    }
    let may_lead = |id: &&BrokerId| image.is_alive(**id);
    if !unclean {
        let is_ready = may_lead(&&preferred) && partition.isr.contains(&preferred);
        record.leader = is_ready.then_some(preferred);
        return match record.leader {
            Some(_) => Ok(MetadataRecord::PartitionChange(record)),
            None => Err(ApiError::new(
                ResponseError::PreferredLeaderNotAvailable,
                format!("preferred leader {preferred} is down or not in the ISR"),
            )),
        };
    }
    let Some(next) = partition.replicas.iter().find(may_lead) else {
        let text = "all replicas are down";
        return Err(ApiError::new(ResponseError::EligibleLeadersNotAvailable, text));
    };
    record.leader = Some(*next);
    // The other replicas may have diverged, so none of them enters the ELR.
    record.isr = image.isr_and_elr_change(at, partition, &[*next], &partition.replicas);
    Ok(MetadataRecord::PartitionChange(record))
}

/// Starts reassigning a partition to `target`, preferred leader first; `None` cancels an ongoing
/// reassignment. With `keeps_count`, the replication factor must not change.
///
/// # Errors
/// Fails if the partition does not exist, `target` is invalid, or cancelling is not possible.
pub fn reassign(
    image: &MetadataImage,
    topic: &str,
    index: i32,
    target: Option<&[BrokerId]>,
    keeps_count: bool,
) -> Result<MetadataRecord, ApiError> {
    let (at, partition) = find(image, topic, index)?;
    let PartitionImage { adding_replicas: adding, removing_replicas: removing, .. } = partition;
    let without = |from: &[BrokerId], others: &[BrokerId]| -> Vec<BrokerId> {
        from.iter().copied().filter(|id| !others.contains(id)).collect()
    };
    let before = without(&partition.replicas, adding);
    let Some(target) = target else {
        if adding.is_empty() && removing.is_empty() {
            let text = "no reassignment is in progress";
            return Err(ApiError::new(ResponseError::NoReassignmentInProgress, text));
        }
        return try_set_replicas(image, at, partition, &before, &partition.isr).ok_or_else(|| {
            let text = "cannot cancel the reassignment: no original replica is in the ISR";
            ApiError::new(ResponseError::InvalidReplicaAssignment, text)
        });
    };
    let wrong = |text: String| Err(ApiError::new(ResponseError::InvalidReplicaAssignment, text));
    if target.is_empty() {
        return wrong("a partition needs at least one broker".to_owned());
    }
    for (at, id) in target.iter().enumerate() {
        if image.broker(*id).is_none() {
            return wrong(format!("broker {id} is not registered"));
        }
        if target.iter().take(at).any(|other| other == id) {
            return wrong(format!("broker {id} appears twice in the replica assignment"));
        }
    }
    if keeps_count && target.len() != before.len() {
        let text = "the reassignment would change the replication factor";
        return Err(ApiError::new(ResponseError::InvalidReplicationFactor, text));
    }
    if let Some(record) = try_set_replicas(image, at, partition, target, &partition.isr) {
        return Ok(record);
    }
    let (adding, removing) = (without(target, &before), without(&before, target));
    let replicas: Vec<_> = target.iter().chain(&removing).copied().collect();
    let mut record = PartitionChangeRecord::new(at.0, at.1);
    record.directories = Some(directories(partition, &replicas));
    record.replicas = Some(replicas);
    record.adding_replicas = Some(adding);
    record.removing_replicas = Some(removing);
    Ok(MetadataRecord::PartitionChange(record))
}

/// Completes an ongoing reassignment if all adding replicas are in `isr`; otherwise returns `None`.
pub(super) fn maybe_complete_reassignment(
    image: &MetadataImage,
    at: (TopicId, i32),
    partition: &PartitionImage,
    isr: &[BrokerId],
) -> Option<MetadataRecord> {
    if partition.adding_replicas.is_empty() && partition.removing_replicas.is_empty() {
        return None;
    }
    let stays = |id: &&BrokerId| !partition.removing_replicas.contains(id);
    let target: Vec<_> = partition.replicas.iter().filter(stays).copied().collect();
    try_set_replicas(image, at, partition, &target, isr)
}

/// Sets the partition's replicas to `target`, provided that all new replicas are in `isr`.
fn try_set_replicas(
    image: &MetadataImage,
    at: (TopicId, i32),
    partition: &PartitionImage,
    target: &[BrokerId],
    isr: &[BrokerId],
) -> Option<MetadataRecord> {
    let is_new =
        |id: &BrokerId| !partition.replicas.contains(id) || partition.adding_replicas.contains(id);
    let isr: Vec<_> = isr.iter().copied().filter(|id| target.contains(id)).collect();
    if isr.is_empty() || target.iter().any(|id| is_new(id) && !isr.contains(id)) {
        return None;
    }
    let mut record = PartitionChangeRecord::new(at.0, at.1);
    if !target.contains(&partition.leader) {
        let next = target.iter().find(|id| isr.contains(id) && image.is_alive(**id));
        record.leader = Some(next.copied().unwrap_or(BrokerId(-1)));
    }
    let moved = PartitionImage { replicas: target.to_vec(), ..partition.clone() };
    record.isr = image.isr_and_elr_change(at, &moved, &isr, &[]);
    record.directories = Some(directories(partition, target));
    record.replicas = Some(target.to_vec());
    record.adding_replicas = Some(Vec::new());
    record.removing_replicas = Some(Vec::new());
    Some(MetadataRecord::PartitionChange(record))
}

/// The log directory of each of `replicas`; nil where it is unknown.
fn directories(partition: &PartitionImage, replicas: &[BrokerId]) -> Vec<Uuid> {
    let known = |id: &BrokerId| {
        let at = partition.replicas.iter().position(|other| other == id)?;
        partition.directories.get(at).copied()
    };
    replicas.iter().map(|id| known(id).unwrap_or_default()).collect()
}

#[cfg(test)]
#[path = "reassignment_tests.rs"]
mod tests;
