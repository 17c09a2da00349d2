//! Admin operations on single partitions: leader election and reassignment.
//!
//! Only leaders fsync, so a replica that leaves may have the only durable copy of some records.
//! A reassignment therefore ends in steps: the leadership goes to a replica that stays, that leader
//! confirms that it has synced what it inherited, and only then are the others removed.

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{BrokerId, Bug, TopicName};
use serde::{Deserialize, Serialize};

use super::api_error::ApiError;
use super::assignment::validate_manual;
use super::decision::{Decision, Draft};
use super::image::MetadataImage;
use super::partition_ref::PartitionRef;
use super::record::{MetadataRecord, PartitionChangeRecord, RegisterBrokerRecord};

/// The registered feature of a broker that confirms its fsync before replicas are removed.
const CONFIRMS_SYNC: &str = "ottla.confirms.sync";

impl RegisterBrokerRecord {
    /// Marks the broker as one whose confirmation a reassignment can wait for.
    pub fn declare_sync_confirmation(&mut self) {
        self.features.push((CONFIRMS_SYNC.to_owned(), 1, 1));
    }
}

/// One item of an ElectLeaders or AlterPartitionReassignments request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PartitionAlteration {
    /// The topic name.
    pub topic: TopicName,
    /// The partition's index.
    pub partition: i32,
    /// The requested operation.
    pub operation: PartitionOperation,
}

/// An admin operation on a partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum PartitionOperation {
    /// Elects the preferred leader.
    ElectLeader {
        /// If true, elects a live replica of a leaderless partition, even one outside the ISR,
        /// instead of the preferred leader.
        unclean: bool,
    },
    /// Starts or cancels a reassignment.
    Reassign {
        /// The new replicas, preferred leader first; `None` cancels an ongoing reassignment.
        target: Option<Vec<BrokerId>>,
        /// Whether the replication factor must stay the same.
        keeps_count: bool,
    },
}

/// Handles a whole request; the results are in the order of `alterations`.
#[must_use]
pub fn alter_partitions(
    image: &MetadataImage,
    alterations: &[PartitionAlteration],
) -> Decision<Vec<Result<(), ApiError>>> {
    let mut draft = Draft::new(image);
    let mut response = Vec::with_capacity(alterations.len());
    for PartitionAlteration { topic, partition, operation } in alterations {
        let result = match operation {
            PartitionOperation::ElectLeader { unclean } => {
                elect_leader(&draft.image, topic, *partition, *unclean)
                    .map(|record| push_election(&mut draft, record))
            }
            PartitionOperation::Reassign { target, keeps_count } => {
                reassign(&draft.image, topic, *partition, target.as_deref(), *keeps_count)
                    .map(|record| draft.push(record))
            }
        };
        response.push(result);
    }
    Decision { records: draft.records, response }
}

fn find<'a>(
    image: &'a MetadataImage,
    topic: &str,
    index: i32,
) -> Result<PartitionRef<'a>, ApiError> {
    image.topic(topic).and_then(|topic| image.partition_ref(topic.id, index)).ok_or_else(|| {
        ApiError::new(ResponseError::UnknownTopicOrPartition, "the partition does not exist")
    })
}

/// Elects the preferred leader or, with `unclean`, the best live replica of a leaderless partition.
///
/// # Errors
/// Fails if the partition does not exist, needs no election, or has no available candidate.
fn elect_leader(
    image: &MetadataImage,
    topic: &str,
    index: i32,
    unclean: bool,
) -> Result<PartitionChangeRecord, ApiError> {
    let partition = find(image, topic, index)?;
    if unclean && partition.is_merging() {
        return Ok(partition.force_merge());
    }
    let mut record = partition.change();
    let preferred = partition.replicas.first().copied().unwrap_or(BrokerId(-1));
    let done = if unclean { partition.has_leader() } else { partition.leader == preferred };
    if done {
        return Err(ApiError::new(
            ResponseError::ElectionNotNeeded,
            "no leader election is needed",
        ));
    }
    if !unclean {
        record.leader = partition.is_in_sync_and_online(preferred).then_some(preferred);
        return match record.leader {
            Some(_) => Ok(record),
            None => Err(ApiError::new(
                ResponseError::PreferredLeaderNotAvailable,
                format!("preferred leader {preferred} is down or not in the ISR"),
            )),
        };
    }
    let Some(next) = partition.best_live_replica(&[]) else {
        let text = "all replicas are down";
        return Err(ApiError::new(ResponseError::EligibleLeadersNotAvailable, text));
    };
    record.leader = Some(next);
    // The other replicas may have diverged, so none of them enters the ELR.
    partition.set_isr(&mut record, &[next], &partition.replicas);
    Ok(record)
}

/// Adds an election to `draft`, and completes the reassignment that the new ISR may satisfy. No ISR
/// change would follow to do that.
pub(super) fn push_election(draft: &mut Draft, election: PartitionChangeRecord) {
    let (topic_id, index) = (election.topic_id, election.partition_id);
    draft.push(MetadataRecord::PartitionChange(election));
    let partition = draft.image.partition_ref(topic_id, index);
    if let Some(record) = partition.and_then(|it| maybe_complete_reassignment(it, &it.isr)) {
        draft.push(record);
    }
}

/// Returns `records`, and those that complete the reassignments which their elections satisfy.
pub(super) fn completing_reassignments(
    image: &MetadataImage,
    records: Vec<MetadataRecord>,
) -> Vec<MetadataRecord> {
    let is_reassigning = |change: &PartitionChangeRecord| {
        let partition = image.partition_ref(change.topic_id, change.partition_id);
        change.leader.is_some_and(|id| id.0 >= 0) && partition.is_some_and(|it| it.is_reassigning())
    };
    if !records
        .iter()
        .any(|it| matches!(it, MetadataRecord::PartitionChange(it) if is_reassigning(it)))
    {
        return records;
    }
    let mut draft = Draft::new(image);
    for record in records {
        match record {
            MetadataRecord::PartitionChange(change) if is_reassigning(&change) => {
                push_election(&mut draft, change);
            }
            other => draft.push(other),
        }
    }
    draft.records
}

/// Starts reassigning a partition to `target`, preferred leader first; `None` cancels an ongoing
/// reassignment. With `keeps_count`, the replication factor must not change.
///
/// # Errors
/// Fails if the partition does not exist, `target` is invalid, or cancelling is not possible.
pub(super) fn reassign(
    image: &MetadataImage,
    topic: &str,
    index: i32,
    target: Option<&[BrokerId]>,
    keeps_count: bool,
) -> Result<MetadataRecord, ApiError> {
    let partition = find(image, topic, index)?;
    let before = without(&partition.replicas, &partition.adding_replicas);
    let Some(target) = target else {
        if !partition.is_reassigning() {
            let text = "no reassignment is in progress";
            return Err(ApiError::new(ResponseError::NoReassignmentInProgress, text));
        }
        if try_set_replicas(partition, &before, &partition.isr).is_some() {
            return Ok(start_reassignment(partition, &before));
        }
        let text = match partition.is_merging() {
            true => "cannot cancel the reassignment while the replicas' logs are merged",
            false if partition.isr.iter().any(|id| before.contains(id)) => {
                "cannot cancel the reassignment until an original replica is repaired"
            }
            false => "cannot cancel the reassignment: no original replica is in the ISR",
        };
        return Err(ApiError::new(ResponseError::InvalidReplicaAssignment, text));
    };
    validate_manual(image, target, None)?;
    image.reject_cordoned(target.iter().filter(|id| !partition.replicas.contains(id)))?;
    if keeps_count && target.len() != before.len() {
        let text = "the reassignment would change the replication factor";
        return Err(ApiError::new(ResponseError::InvalidReplicationFactor, text));
    }
    Ok(start_reassignment(partition, target))
}

fn without(from: &[BrokerId], others: &[BrokerId]) -> Vec<BrokerId> {
    from.iter().copied().filter(|id| !others.contains(id)).collect()
}

/// Starts reassigning a partition to a valid `target`, or completes that if no copy is needed.
pub(super) fn start_reassignment(
    partition: PartitionRef<'_>,
    target: &[BrokerId],
) -> MetadataRecord {
    let successor = match try_set_replicas(partition, target, &partition.isr) {
        Some(last) if !must_await_sync(partition, &last) => {
            return MetadataRecord::PartitionChange(last);
        }
        last => last.and_then(|last| successor(partition, &last)),
    };
    let before = without(&partition.replicas, &partition.adding_replicas);
    // Every present replica stays until the reassignment completes, also one that an earlier target
    // was adding: it may be the leader, or the only replica with all records.
    // Such a replica is both adding and removing, so that it never counts as an original one.
    let is_planted = Bug::ReplacedReassignmentDropsReplicas.is_planted();
    let removing = without(if is_planted { &before } else { &partition.replicas }, target);
    let replicas: Vec<_> = target.iter().chain(&removing).copied().collect();
    let adding = without(&replicas, &before);
    let mut record = partition.change();
    record.leader = successor;
    set_replicas(partition, &mut record, &replicas);
    record.adding_replicas = Some(adding);
    record.removing_replicas = Some(removing);
    MetadataRecord::PartitionChange(record)
}

/// Takes the next step of an ongoing reassignment if all adding replicas are in `isr`: completes
/// it, or hands the leadership to a replica that stays. A record that it returns also sets `isr`.
pub(super) fn maybe_complete_reassignment(
    partition: PartitionRef<'_>,
    isr: &[BrokerId],
) -> Option<MetadataRecord> {
    let last = last_step(partition, isr)?;
    if !must_await_sync(partition, &last) {
        return Some(MetadataRecord::PartitionChange(last));
    }
    let mut handover = partition.change();
    handover.leader = Some(successor(partition, &last)?);
    partition.set_isr(&mut handover, isr, &[]);
    Some(MetadataRecord::PartitionChange(handover))
}

/// Like [`maybe_complete_reassignment`], when the leader has confirmed that every committed record
/// is on its disk.
pub(super) fn on_sync_confirmed(partition: PartitionRef<'_>) -> Option<MetadataRecord> {
    match partition.removing_replicas.contains(&partition.leader) {
        true => maybe_complete_reassignment(partition, &partition.isr),
        false => last_step(partition, &partition.isr).map(MetadataRecord::PartitionChange),
    }
}

fn last_step(partition: PartitionRef<'_>, isr: &[BrokerId]) -> Option<PartitionChangeRecord> {
    let target = partition.is_reassigning().then(|| partition.target_replicas())?;
    try_set_replicas(partition, &target, isr)
}

/// Whether `last`, which completes a reassignment, needs the confirmation of a leader that stays.
/// A broker of the previous release would never confirm. A new replica outside the ISR is dropped
/// at once, as in Kafka: if it has led at all, its successor began to sync when it left the ISR.
fn must_await_sync(partition: PartitionRef<'_>, last: &PartitionChangeRecord) -> bool {
    let target = last.replicas.as_deref().unwrap_or_default();
    let may_have_led = |id| partition.isr.contains(id) || !partition.adding_replicas.contains(id);
    let confirms = |id: &BrokerId| {
        let broker = partition.image.broker(*id);
        broker.is_none_or(|it| it.features.iter().any(|(name, ..)| name == CONFIRMS_SYNC))
    };
    partition.replicas.iter().any(|id| !target.contains(id) && may_have_led(id))
        && target.iter().all(confirms)
}

/// The replica to which `last` would give the leadership, unless the leader stays.
fn successor(partition: PartitionRef<'_>, last: &PartitionChangeRecord) -> Option<BrokerId> {
    last.leader.filter(|id| id.0 >= 0 && *id != partition.leader)
}

/// Sets the partition's replicas to `target`, provided that all new replicas are in `isr`, and
/// all of `target` if it lowers the replication factor. A damaged replica counts as outside `isr`.
fn try_set_replicas(
    partition: PartitionRef<'_>,
    target: &[BrokerId],
    isr: &[BrokerId],
) -> Option<PartitionChangeRecord> {
    let is_new =
        |id: &BrokerId| !partition.replicas.contains(id) || partition.adding_replicas.contains(id);
    let isr: Vec<_> = isr.iter().copied().filter(|id| target.contains(id)).collect();
    let damaged = partition.unreliable_for(target);
    let intact: Vec<_> = isr.iter().copied().filter(|id| !damaged.contains(id)).collect();
    if intact.is_empty() || target.iter().any(|id| is_new(id) && !intact.contains(id)) {
        return None;
    }
    // A merge needs the replicas that would leave.
    if partition.is_merging() {
        return None;
    }
    // Lowering the replication factor must not drop in-sync replicas in favour of lagging ones.
    let original = partition.replicas.iter().filter(|id| !is_new(id)).count();
    if target.len() < original && intact.len() < target.len() {
        return None;
    }
    let mut record = partition.change();
    if !target.contains(&partition.leader) {
        let live = target.iter().filter(|id| isr.contains(id) && partition.is_online(**id));
        let next = live.min_by_key(|id| damaged.contains(id));
        record.leader = Some(next.copied().unwrap_or(BrokerId(-1)));
    } else if partition.replicas.iter().any(|id| !target.contains(id)) {
        // A new leader epoch fences the fetches of a removed replica. If it is added again, they
        // would be taken for those of its new, empty log.
        record.leader = Some(partition.leader);
    }
    set_replicas(partition, &mut record, target);
    partition.set_isr(&mut record, &isr, &[]);
    record.adding_replicas = Some(Vec::new());
    record.removing_replicas = Some(Vec::new());
    Some(record)
}

/// Puts `replicas` into `record`. Those that already exist keep their log directories.
fn set_replicas(
    partition: PartitionRef<'_>,
    record: &mut PartitionChangeRecord,
    replicas: &[BrokerId],
) {
    record.directories = Some(replicas.iter().map(|id| partition.directory_of(*id)).collect());
    record.replicas = Some(replicas.to_vec());
}

#[cfg(test)]
#[path = "reassignment_tests.rs"]
mod tests;
