//! Gathers the evidence about a starting broker's logs, which [`ottla_log::storage::Trust`] judges.
//! The registration reports the result, so that no follower copies a replica that has fewer records
//! than it acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use ottla_cluster::timing::ran_standalone;
use ottla_log::storage::{Incarnation, LogDir, ReplicaEvidence, ReplicaHistory, RunState};
use ottla_metadata::{
    BrokerImage, KnownPartitions, LogCondition, LossReport, MetadataImage, PartitionImage,
};
use ottla_runtime::blocking;
use ottla_wire::base::{Bug, LeaderEpoch, TopicPartition};
use uuid::Uuid;

use super::known_partitions;
use crate::capped_list::CappedList;
use crate::node::Node;

/// What a log directory shows about the broker's previous run.
#[derive(Clone, Copy, Debug)]
struct DirEvidence {
    was_clean: bool,
    incarnation: Option<Incarnation>,
}

impl DirEvidence {
    fn of(dir: &LogDir) -> Self {
        Self { was_clean: dir.was_clean(), incarnation: dir.trust().incarnation }
    }

    /// Whether the directory missed the end of the run that the cluster knows as `registered`.
    /// `remembered` is the broker's registration in its own copy of the metadata.
    fn is_outdated(self, registered: &BrokerImage, remembered: Option<&BrokerImage>) -> bool {
        if !registered.records_incarnation() {
            // Then only the local metadata dates the directory.
            return has_registered_since(registered, remembered);
        }
        if ran_standalone(registered) {
            // A single broker records none either. Its logs were the only copies, so they are
            // trusted as at any of its restarts, if the local metadata is from that run.
            return remembered.is_none_or(|it| it.incarnation_id != registered.incarnation_id);
        }
        self.incarnation.is_none_or(|last| {
            let has_stopped = last.state == RunState::Stopped || self.was_clean;
            last.id != registered.incarnation_id
                || registered.in_controlled_shutdown && !has_stopped
        })
    }
}

/// Whether the cluster knows of a later process of this broker than the local metadata does.
fn has_registered_since(registered: &BrokerImage, remembered: Option<&BrokerImage>) -> bool {
    remembered.is_some_and(|known| {
        known.incarnation_id != registered.incarnation_id && known.epoch < registered.epoch
    })
}

/// Compares the broker's logs with the cluster's metadata. The logs must be open and the node's
/// image current. `previous` is the metadata that was on disk at the start.
pub(super) async fn assess(node: &Node, previous: Arc<MetadataImage>, is_copy: bool) -> LossReport {
    let image = node.image.load_full();
    let is_takeover = node.storage.dirs().iter().any(|dir| dir.log_dir().is_taken_over())
        && image.broker(node.broker_id).is_none_or(|it| it.is_placeholder());
    // Kafka's ISR is all that is known about the run before a takeover.
    let previous = if is_takeover { Arc::clone(&image) } else { previous };
    let outdated = &outdated_dirs(node, &image, &previous);
    let mut has_lost_dirs = node.lost_dirs.is_fresh_start || !node.lost_dirs.ids.is_empty();
    let (mut judged, mut sole_replicas) = (Vec::new(), Vec::new());
    for topic in image.topics_on(node.broker_id) {
        let partitions = topic.partitions.iter().zip(0..);
        for (state, index) in partitions.filter(|(it, _)| it.replicas.contains(&node.broker_id)) {
            let partition = TopicPartition::new(Arc::clone(&topic.name), index);
            let assigned = Some(state.directory_of(node.broker_id)).filter(|id| !id.is_nil());
            has_lost_dirs |= assigned.is_some_and(|id| node.lost_dirs.contains(id, &node.storage));
            if state.replicas.len() == 1 && assigned.is_some() {
                sole_replicas.push(partition.clone());
            }
            judged.push(async move {
                let condition = log_condition(node, &partition, state, outdated, is_takeover).await;
                (partition, condition)
            });
        }
    }
    let others = if has_lost_dirs { LogCondition::Lost } else { worst_condition(node, outdated) };
    let judged = join_all(judged).await.into_iter();
    let logs: BTreeMap<_, _> = judged.map(|(log, found)| (log, found.unwrap_or(others))).collect();
    if has_lost_dirs {
        sole_replicas.retain(|partition| logs.get(partition) == Some(&LogCondition::Lost));
        log_sole_replicas_lost(sole_replicas);
    }
    let saved = if is_takeover { None } else { saved_partitions(node).await };
    let previous = saved.unwrap_or_else(|| KnownPartitions::new(&previous, &image, node.broker_id));
    // Metadata that knows of a later run has also seen the leader epochs of that run.
    let may_reuse_epochs = is_copy && outdated.is_empty();
    let pending = unreported_pending(node);
    LossReport { logs, others, pending, previous, may_reuse_epochs, ..LossReport::default() }
}

/// Judges the logs of a broker outside a cluster, which has only its directories to go by.
pub(super) async fn assess_standalone(node: &Node, is_copy: bool) -> LossReport {
    if node.storage.may_have_pending() {
        // Applying the metadata opens the logs.
        node.controller.await_catch_up().await;
    }
    let worst = worst_condition(node, &BTreeSet::new());
    let pending = unreported_pending(node);
    LossReport { pending, may_reuse_epochs: is_copy, ..LossReport::uniform(worst) }
}

/// The partitions as the last run knew them, if a start since then has found lost writes.
async fn saved_partitions(node: &Node) -> Option<KnownPartitions> {
    let (disk, dir) = (Arc::clone(&node.disk), node.metadata_dir.clone());
    let saved = blocking(move || known_partitions::read(&*disk, &dir)).await;
    saved.unwrap_or_else(|_| Some(KnownPartitions::default()))
}

/// The condition of an undamaged log in the worst of the directories.
fn worst_condition(node: &Node, outdated: &BTreeSet<Uuid>) -> LogCondition {
    let conditions = node.storage.dirs().iter().map(|dir| {
        let is_outdated = outdated.contains(&dir.id());
        let history = ReplicaHistory::Own { is_outdated, is_fresh_start: false };
        dir.log_dir().trust().replica_condition(ReplicaEvidence { history, lacks_records: false })
    });
    conditions.max().unwrap_or_default()
}

fn unreported_pending(node: &Node) -> BTreeSet<TopicPartition> {
    let dirs = node.storage.dirs().iter();
    dirs.flat_map(|dir| dir.log_dir().progress().unreported_pending()).collect()
}

/// The ids of the directories that missed the end of the broker's last registered run.
fn outdated_dirs(node: &Node, image: &MetadataImage, previous: &MetadataImage) -> BTreeSet<Uuid> {
    let remembered = previous.broker(node.broker_id).map(|it| &**it);
    let mut outdated = BTreeSet::new();
    for dir in node.storage.dirs() {
        let (evidence, registered) = (DirEvidence::of(dir.log_dir()), image.broker(node.broker_id));
        let is_outdated = registered.is_some_and(|it| evidence.is_outdated(it, remembered));
        // A directory may also be outdated because it is new, or because the previous process was
        // killed while it registered or stopped.
        let is_copy = evidence.incarnation.is_some()
            || registered.is_some_and(|it| has_registered_since(it, remembered));
        if is_outdated && is_copy && evidence.was_clean {
            tracing::warn!(
                dir = %dir.log_dir().path().display(),
                "the local data is an older copy, such as a restored backup: this broker has \
                 registered since it was made. Missing records are fetched from other replicas; \
                 partitions without another replica stay as in the copy"
            );
        }
        outdated.extend(is_outdated.then(|| dir.id()));
    }
    outdated
}

/// The condition of one log; `None` if it is neither on disk nor known to have been.
async fn log_condition(
    node: &Node,
    partition: &TopicPartition,
    state: &PartitionImage,
    outdated: &BTreeSet<Uuid>,
    is_takeover: bool,
) -> Option<LogCondition> {
    let dir = node.storage.dir_at_startup(partition).map(|dir| dir.log_dir());
    if is_takeover && !dir.is_some_and(|dir| dir.is_from_kafka(partition)) {
        return Some(LogCondition::Lost);
    }
    let Some(dir) = dir else {
        let assigned = state.directory_of(node.broker_id);
        return (!assigned.is_nil()).then(|| missing_log_condition(node, assigned));
    };
    if Bug::BootIdTrusted.is_planted() && !dir.lost_power() {
        return Some(LogCondition::Intact);
    }
    let history = if is_takeover {
        let mut others = state.replicas.iter().filter(|id| **id != node.broker_id);
        ReplicaHistory::Kafka { was_alone_in_isr: others.all(|id| state.is_stale_from_kafka(*id)) }
    } else {
        let is_outdated = outdated.contains(&dir.meta().directory_id);
        ReplicaHistory::Own { is_outdated, is_fresh_start: node.lost_dirs.is_fresh_start }
    };
    let lacks_records = lacks_records(node, dir, partition).await;
    Some(dir.trust().replica_condition(ReplicaEvidence { history, lacks_records }))
}

async fn lacks_records(node: &Node, dir: &LogDir, partition: &TopicPartition) -> bool {
    let reached = dir.state_of(partition).end;
    let extent = node.partitions.extent(partition, LeaderEpoch::NONE).await;
    dir.progress().is_incomplete(partition) || !extent.is_ok_and(|log| log.end >= reached)
}

/// The condition of a log that belongs in the directory `assigned` but was not found.
fn missing_log_condition(node: &Node, assigned: Uuid) -> LogCondition {
    match node.storage.dir(assigned) {
        Some(_) if Bug::RecreatedLogLeads.is_planted() => LogCondition::Intact,
        Some(_) => LogCondition::Lost,
        None if node.lost_dirs.contains(assigned, &node.storage) => LogCondition::Lost,
        // The directory is offline and may still hold the log, which is judged when it is back.
        None => LogCondition::Intact,
    }
}

/// A mistake in `log.dirs` looks like a new disk, and nothing else would reveal it.
fn log_sole_replicas_lost(mut lost: Vec<TopicPartition>) {
    lost.sort_unstable();
    let mut named = CappedList::default();
    for partition in lost {
        named.add(|| partition.to_string());
    }
    if let Some(partitions) = named.text() {
        tracing::error!(
            partitions,
            "these partitions had their only replica on this broker and start empty; if its \
             disk is not lost, stop the broker now and correct log.dirs"
        );
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::{
        METADATA_LEVEL_FEATURE, MetadataLevel, MetadataRecord, RegisterBrokerRecord,
    };

    use super::*;

    fn registration(run: u8, level: MetadataLevel, has_announced_stop: bool) -> BrokerImage {
        let record = MetadataRecord::RegisterBroker(RegisterBrokerRecord {
            incarnation_id: Uuid::from_u128(run.into()),
            broker_epoch: run.into(),
            features: vec![(METADATA_LEVEL_FEATURE.to_owned(), 1, level.0)],
            in_controlled_shutdown: has_announced_stop,
            ..RegisterBrokerRecord::default()
        });
        let (image, _) = MetadataImage::default().apply(&[record]).unwrap();
        BrokerImage::clone(image.broker(Default::default()).unwrap())
    }

    fn dir(run: u8, has_stopped: bool) -> DirEvidence {
        let incarnation = Some(Incarnation {
            id: Uuid::from_u128(run.into()),
            state: if has_stopped { RunState::Stopped } else { RunState::Running },
            is_original: true,
            was_cached: true,
        });
        DirEvidence { was_clean: false, incarnation }
    }

    #[test]
    fn a_directory_is_outdated_unless_it_saw_the_end_of_the_last_run() {
        let crashed = registration(2, MetadataLevel::LATEST, false);
        assert!(!dir(2, false).is_outdated(&crashed, None));
        assert!(dir(1, true).is_outdated(&crashed, None), "a backup of an earlier run");
        assert!(DirEvidence { incarnation: None, ..dir(2, true) }.is_outdated(&crashed, None));

        let stopped = registration(2, MetadataLevel::LATEST, true);
        assert!(!dir(2, true).is_outdated(&stopped, None));
        assert!(dir(2, false).is_outdated(&stopped, None), "a backup taken while it ran");
    }

    #[test]
    fn the_directory_of_a_single_broker_is_current_when_it_joins_a_cluster() {
        let [first, mut second] = [1, 2].map(|run| registration(run, MetadataLevel::FLOOR, false));
        second.log_dirs.push(Uuid::from_u128(9));
        let dir = DirEvidence { incarnation: None, was_clean: true };
        assert!(!dir.is_outdated(&second, Some(&second)));
        assert!(dir.is_outdated(&second, Some(&first)), "a backup of an earlier run");
        assert!(dir.is_outdated(&second, None), "a new disk");
        second.features.push(ottla_cluster::timing::session_feature(9_000));
        assert!(dir.is_outdated(&second, Some(&second)), "a node of a cluster");
    }

    #[test]
    fn after_an_upgrade_only_the_local_metadata_dates_a_directory() {
        let [first, second] = [1, 2].map(|run| registration(run, MetadataLevel::INITIAL, false));
        let dir = DirEvidence { incarnation: None, ..dir(0, false) };
        assert!(!dir.is_outdated(&second, Some(&second)));
        assert!(dir.is_outdated(&second, Some(&first)));
    }
}
