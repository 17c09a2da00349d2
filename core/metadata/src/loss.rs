//! Removes replicas that may have lost records from the ISR and the ELR.
//!
//! A replica counts as complete only while nothing casts doubt on its log. A starting broker
//! reports the condition of its logs, and the entry that registers it also demotes those replicas,
//! so that no follower ever truncates to a log that lacks committed records. The decisions are
//! the tables of [`super::loss_rules`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_wire::base::{BrokerId, Bug, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::brokers::register_broker;
use super::decision::Draft;
use super::image::MetadataImage;
use super::leaders::remove_from_isr;
use super::loss_rules::{Demotion, Peers, ProducerEvidence, Reliance};
use super::names::TRANSACTION_STATE;
use super::partition_ref::PartitionRef;
use super::record::{MetadataRecord, RegisterBrokerRecord, Suspect};

/// The registered feature of a broker that may have lost writes under Kafka or version 0.1.0.
const LEGACY_LOSS: &str = "ottla.legacy.loss";

/// The registered feature of a broker in whose last run the transaction coordinators fsynced too
/// little for their producers to go on after a power loss.
pub(super) const UNSYNCED_COORDINATOR: &str = "ottla.unsynced.coordinator";

impl RegisterBrokerRecord {
    /// Marks the broker as one that may have lost writes under Kafka or version 0.1.0.
    pub fn add_legacy_loss(&mut self) {
        self.features.push((LEGACY_LOSS.to_owned(), 1, 1));
    }

    /// Removes that mark.
    pub fn clear_legacy_loss(&mut self) {
        self.features.retain(|(name, ..)| name != LEGACY_LOSS);
    }
}

impl MetadataImage {
    /// Whether any broker may have lost writes under Kafka or version 0.1.0.
    #[must_use]
    pub fn has_legacy_loss(&self) -> bool {
        self.brokers().any(|it| names_legacy_loss(&it.features))
    }
}

fn names_legacy_loss(features: &[(String, i16, i16)]) -> bool {
    features.iter().any(|(name, ..)| name == LEGACY_LOSS)
}

/// The condition of a replica's log when its broker starts, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LogCondition {
    /// The log was closed cleanly by the broker's previous process.
    #[default]
    Intact,
    /// The process crashed, but nothing indicates a loss. The page cache normally survives that,
    /// so the log is doubted only as far as the other replicas can be consulted in time.
    Crashed,
    /// Records may be missing, as after a power loss or a failed fsync. Those that remain were in
    /// the log when [`LossReport::previous`] was current or later, because truncations are synced.
    Incomplete,
    /// The log's volume was remounted, so it may be a snapshot from any moment of the broker's last
    /// registered run.
    MaybeRestored,
    /// The log may be a copy of any age, and so may also have records that were truncated since.
    Restored,
    /// The log is gone.
    Lost,
}

/// The state of some partitions at an earlier time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct KnownPartitions(BTreeMap<TopicId, BTreeMap<i32, KnownPartition>>);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct KnownPartition {
    partition_epoch: i32,
    complete_replicas: Vec<BrokerId>,
}

impl KnownPartitions {
    /// What `earlier` says about the partitions that `current` places on `broker`.
    #[must_use]
    pub fn new(earlier: &MetadataImage, current: &MetadataImage, broker: BrokerId) -> Self {
        let mut topics: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        let hosted = current.replicas_on(broker);
        for known in hosted.filter_map(|it| earlier.partition_ref(it.topic.id, it.index)) {
            let state = KnownPartition {
                partition_epoch: known.partition_epoch,
                complete_replicas: known.complete_replicas().collect(),
            };
            topics.entry(known.topic.id).or_default().insert(known.index, state);
        }
        Self(topics)
    }

    fn get(&self, partition: PartitionRef<'_>) -> Option<&KnownPartition> {
        self.0.get(&partition.topic.id)?.get(&partition.index)
    }
}

/// The condition of all logs of a starting broker.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LossReport {
    /// The condition of individual logs.
    pub logs: BTreeMap<TopicPartition, LogCondition>,
    /// The condition of all other logs.
    pub others: LogCondition,
    /// The logs with batches behind a lost page. They are at best incomplete.
    pub pending: BTreeSet<TopicPartition>,
    /// The broker's partitions as its previous process knew them.
    pub previous: KnownPartitions,
    /// The nodes whose registered process the active controller currently hears from. The metadata
    /// does not tell yet if several went down at once.
    pub running: Vec<BrokerId>,
    /// Whether the logs are copies, and the metadata may be as old as they are.
    #[serde(default)]
    pub may_reuse_epochs: bool,
}

impl LossReport {
    /// A report with the same condition for all logs.
    #[must_use]
    pub fn uniform(condition: LogCondition) -> Self {
        Self { others: condition, ..Self::default() }
    }

    fn is_intact(&self) -> bool {
        self.logs.values().chain([&self.others]).all(|it| *it == LogCondition::Intact)
            && self.pending.is_empty()
    }

    /// Whether an only replica has to merge its pending batches before it leads again.
    fn must_merge(&self, partition: PartitionRef<'_>, broker: BrokerId) -> bool {
        partition.replicas == [broker] && self.pending.contains(&name_of(partition))
    }

    fn condition_of(&self, partition: PartitionRef<'_>) -> LogCondition {
        let name = name_of(partition);
        let pending = self.pending.contains(&name).then_some(LogCondition::Incomplete);
        match self.logs.get(&name).copied().unwrap_or(self.others).max(pending.unwrap_or_default())
        {
            LogCondition::Incomplete if Bug::PowerLossIgnored.is_planted() => LogCondition::Intact,
            LogCondition::Incomplete if Bug::PowerLossTakenForRestore.is_planted() => {
                LogCondition::Restored
            }
            LogCondition::Lost if Bug::EmptyDiskLeader.is_planted() => LogCondition::Intact,
            condition => condition,
        }
    }

    /// Returns the records that start the merges of the only replicas on `broker`, for topics that
    /// are imported after its registration.
    pub(super) fn start_merges(
        &self,
        image: &MetadataImage,
        broker: BrokerId,
    ) -> Vec<MetadataRecord> {
        let pending = image.replicas_on(broker).filter(|it| self.must_merge(*it, broker));
        pending.filter_map(|it| self.demote(it, broker)).collect()
    }

    fn demote(&self, partition: PartitionRef<'_>, broker: BrokerId) -> Option<MetadataRecord> {
        let loss = Loss {
            broker,
            condition: self.condition_of(partition),
            known_epoch: self.known_epoch(partition, broker),
            complete_before: self.complete_before(partition),
            running: &self.running,
        };
        loss.demote(partition)
    }

    /// The last partition epoch that the log has seen. A snapshot of a volume looks like a power
    /// loss, but the metadata in it shows its age.
    fn known_epoch(&self, partition: PartitionRef<'_>, broker: BrokerId) -> i32 {
        let known = match self.condition_of(partition) {
            LogCondition::Intact | LogCondition::Crashed | LogCondition::Incomplete => {
                self.previous.get(partition).map(|it| it.partition_epoch)
            }
            // A snapshot of the last run is no older than the date from an earlier registration.
            // A date after the ISR exit may instead have been set during that run (see `elr.rs`).
            LogCondition::MaybeRestored => partition
                .isr_exit(broker)
                .and_then(|exit| exit.suspect_after.filter(|date| *date <= exit.partition_epoch)),
            LogCondition::Restored | LogCondition::Lost => None,
        };
        known.unwrap_or(Suspect::UNDATED)
    }

    /// The replicas that the broker's previous process knew to be complete. The current metadata
    /// does not tell, because it also drops replicas that went down together with this one.
    fn complete_before(&self, partition: PartitionRef<'_>) -> Vec<BrokerId> {
        let known = self.previous.get(partition);
        known.map_or_else(|| partition.replicas.clone(), |it| it.complete_replicas.clone())
    }
}

/// Returns the records that demote the doubtful replicas of a starting broker and register it.
#[must_use]
pub fn register_with_losses(
    image: &MetadataImage,
    registration: RegisterBrokerRecord,
    losses: &LossReport,
    min_insync_replicas: i32,
) -> Vec<MetadataRecord> {
    let (broker, unclean) = (registration.broker_id, !losses.is_intact());
    let mut draft = Draft::new(image);
    let is_affected =
        |it: &PartitionRef<'_>| it.replicas.len() > 1 || losses.must_merge(*it, broker);
    for partition in image.replicas_on(broker).filter(|it| unclean && is_affected(it)) {
        if let Some(record) = losses.demote(partition, broker) {
            draft.push(record);
        }
    }
    let is_new_legacy_loss = names_legacy_loss(&registration.features)
        && image.broker(broker).is_none_or(|it| !names_legacy_loss(&it.features));
    let mut previous = image.broker(broker).into_iter().flat_map(|it| &it.features);
    let was_unsynced = previous.any(|(name, ..)| name == UNSYNCED_COORDINATOR);
    let hosted = image.replicas_on(broker);
    let evidence = hosted.map(|partition| ProducerEvidence {
        condition: losses.condition_of(partition),
        peers: peers_of(partition, broker),
        is_transaction_log: *partition.topic.name == *TRANSACTION_STATE,
        is_new_legacy_loss,
        was_unsynced,
    });
    if unclean && let Some(loss) = evidence.map(ProducerEvidence::possible_loss).max() {
        draft.records.extend(loss.replace_ids(image));
    }
    let registered = register_broker(&draft.image, registration, unclean, min_insync_replicas);
    draft.records.into_iter().chain(registered).collect()
}

/// Demotes a running leader that has found records missing from its log.
pub(super) fn resign_leader(partition: PartitionRef<'_>) -> Option<MetadataRecord> {
    // Unlike a starting broker, this one is certain that it lacks records that a follower has.
    Loss {
        broker: partition.leader,
        condition: LogCondition::Lost,
        known_epoch: Suspect::UNDATED,
        complete_before: Vec::new(),
        running: &[],
    }
    .demote(partition)
}

fn name_of(partition: PartitionRef<'_>) -> TopicPartition {
    TopicPartition::new(Arc::clone(&partition.topic.name), partition.index)
}

fn peers_of(partition: PartitionRef<'_>, broker: BrokerId) -> Peers {
    if partition.replicas == [broker] {
        Peers::Absent
    } else if partition.complete_replicas().all(|id| id == broker) {
        Peers::Behind
    } else {
        Peers::Complete
    }
}

/// The possible loss of records from one replica.
struct Loss<'a> {
    broker: BrokerId,
    condition: LogCondition,
    known_epoch: i32,
    complete_before: Vec<BrokerId>,
    running: &'a [BrokerId],
}

impl Loss<'_> {
    /// Removes the replica from the ISR and the ELR. Its time in the ISR says nothing about a log
    /// that may be another one, so the metadata remembers that until the replica has caught up.
    fn demote(&self, partition: PartitionRef<'_>) -> Option<MetadataRecord> {
        let removal = match Demotion::of(self.condition, self.reliance(partition)) {
            Demotion::Keep => None,
            Demotion::Remove => self.remove(partition),
            Demotion::Recover => Some(self.require_recovery(partition)),
        };
        if self.condition < LogCondition::Incomplete {
            return removal;
        }
        let (exit, after) = (partition.isr_exit(self.broker), self.known_epoch);
        let is_trusted = exit.is_some_and(|it| it.suspect_after.is_none_or(|old| old > after));
        let mut record = match removal {
            Some(MetadataRecord::PartitionChange(record)) => record,
            _ => is_trusted.then(|| partition.change())?,
        };
        record.suspect = Some(Suspect { replica: self.broker, after });
        Some(MetadataRecord::PartitionChange(record))
    }

    fn reliance(&self, partition: PartitionRef<'_>) -> Reliance {
        let is_last_complete = partition.complete_replicas().any(|id| id == self.broker)
            && !partition.complete_replicas().any(|id| self.yields_to(partition, id));
        let is_recovering = partition.needs_recovery() || partition.is_merging();
        if is_last_complete || partition.isr == [self.broker] || is_recovering {
            Reliance::Needed
        } else {
            Reliance::Dispensable
        }
    }

    fn remove(&self, partition: PartitionRef<'_>) -> Option<MetadataRecord> {
        let lost = [self.broker];
        // The broker's earlier report may describe records that it no longer has.
        let mut recovery = partition.recovery();
        let stale = recovery.reports.iter().position(|report| report.replica == self.broker);
        let mut record = match remove_from_isr(partition, &lost, &lost) {
            Some(MetadataRecord::PartitionChange(record)) => record,
            _ => stale.map(|_| partition.change())?,
        };
        if let Some(at) = stale {
            recovery.reports.remove(at);
            record.recovery = Some(recovery);
        }
        Some(MetadataRecord::PartitionChange(record))
    }

    /// Whether the partition can simply be left to the complete replica `other`. One that is down
    /// may never return, so the logs are compared if that could do without it: after a mere crash,
    /// or if its log has a bound.
    fn yields_to(&self, partition: PartitionRef<'_>, other: BrokerId) -> bool {
        let is_running = self.running.contains(&other) && partition.image.is_alive(other);
        let is_needed =
            self.condition > LogCondition::Crashed && partition.log_bound(other).is_none();
        other != self.broker && (is_needed || is_running)
    }

    /// Empties the ISR, so that the replicas' logs are compared.
    fn require_recovery(&self, partition: PartitionRef<'_>) -> MetadataRecord {
        let mut recovery = partition.recovery();
        recovery.reports.retain(|report| report.replica != self.broker);
        let was_relied_on = recovery.awaited.contains(&self.broker)
            || partition.complete_replicas().any(|id| id == self.broker);
        if was_relied_on && self.condition > LogCondition::Crashed {
            recovery.awaited.clone_from(&partition.replicas);
        } else if was_relied_on && !recovery.awaited.contains(&self.broker) {
            recovery.awaited.push(self.broker);
            recovery.expected.clone_from(&self.complete_before);
        }
        if partition.is_merging() {
            return MetadataRecord::PartitionChange(partition.interrupt_merge(recovery));
        }
        let mut record = partition.change();
        record.leader = partition.has_leader().then_some(BrokerId(-1));
        // The other complete replicas move to the ELR.
        partition.set_isr(&mut record, &[], &[self.broker]);
        record.recovery = Some(recovery);
        MetadataRecord::PartitionChange(record)
    }
}
