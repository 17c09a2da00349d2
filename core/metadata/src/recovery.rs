//! Replica recovery: elects the leader of a partition by comparing the logs of its replicas, after
//! KIP-966's unclean recovery.
//!
//! Every live replica of a leaderless partition reports where its log ends. While the ISR has a
//! member, the reports only guide an unclean election. Once the last member may have lost records
//! (see `loss.rs`), the ISR is empty, and the replica with the most recent log is elected as soon as
//! no absent replica can be better.

use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, TopicId, TopicPartition};
use uuid::Uuid;

use super::decision::Draft;
use super::image::{MetadataImage, PartitionKey};
use super::level::MetadataLevel;
use super::partition_ref::PartitionRef;
use super::record::MetadataRecord;

/// The extent of a replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogExtent {
    /// The log start offset.
    pub start: Offset,
    /// The offset after the last record that is really present.
    pub end: Offset,
    /// The leader epoch of the last record; -1 if the log is empty.
    pub last_epoch: LeaderEpoch,
}

/// What is known about the replicas of a leaderless partition. Electing a leader clears it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaRecovery {
    /// The replicas that must report even if they are down, because they may have committed records
    /// that the others lack.
    pub awaited: Vec<BrokerId>,
    /// The replicas that were complete when the last ISR member crashed with no sign of a loss. They
    /// are waited for, but not for ever.
    pub expected: Vec<BrokerId>,
    /// The latest report of each replica.
    pub reports: Vec<ReplicaReport>,
}

/// The log of one replica, as recorded in the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaReport {
    /// The replica's broker.
    pub replica: BrokerId,
    /// Its log.
    pub log: LogExtent,
}

/// A leaderless partition whose replica on some broker has yet to report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportRequest {
    /// The partition.
    pub partition: TopicPartition,
    /// The topic id.
    pub topic_id: TopicId,
    /// The leader epoch in which the log must be read. Nothing is appended during this epoch.
    pub leader_epoch: LeaderEpoch,
    /// The replica that is down and that the report would leave out of the election, if any.
    pub excludes: Option<AbsentReplica>,
}

/// A replica that is down, and that an election need not wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AbsentReplica {
    /// Whether it had all committed records when the last ISR member crashed.
    pub was_complete: bool,
    /// Its broker.
    pub broker: BrokerId,
}

/// A broker's response to a [`ReportRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogReport {
    /// The request.
    pub request: ReportRequest,
    /// The broker's log.
    pub log: LogExtent,
}

impl MetadataImage {
    /// The recovery state of a leaderless partition, if it has any.
    #[must_use]
    pub fn recovery(&self, topic_id: TopicId, partition: i32) -> Option<&ReplicaRecovery> {
        self.recoveries.get(&PartitionKey { topic_id, partition })
    }

    /// The unavailable replicas without which a leaderless partition cannot elect a leader cleanly.
    #[must_use]
    pub fn blocking_replicas(&self, topic_id: TopicId, partition: i32) -> Vec<BrokerId> {
        let partition = self.partition_ref(topic_id, partition).filter(|it| !it.has_leader());
        partition.map_or_else(Vec::new, |partition| partition.blocking_replicas())
    }

    /// The reports that `broker` owes.
    #[must_use]
    pub fn report_requests(&self, broker: BrokerId) -> Vec<ReportRequest> {
        let request = |partition: PartitionRef<'_>| ReportRequest {
            partition: TopicPartition::new(&*partition.topic.name, partition.index),
            topic_id: partition.topic.id,
            leader_epoch: partition.leader_epoch,
            excludes: partition.excluded_by_report(broker),
        };
        self.partition_refs().filter(|it| it.expects_report(broker)).map(request).collect()
    }

    /// Whether [`recover_replicas`] would elect a leader without any further report.
    #[must_use]
    pub fn has_due_recovery(&self) -> bool {
        self.recovering().any(|partition| partition.recovery_election().is_some())
    }

    fn recovering(&self) -> impl Iterator<Item = PartitionRef<'_>> {
        self.recoveries.keys().filter_map(|key| self.partition_ref(key.topic_id, key.partition))
    }
}

/// Records the `reports` of the process `incarnation` of `broker`, and elects a leader wherever
/// enough replicas have reported. Stale reports are ignored.
#[must_use]
pub fn recover_replicas(
    image: &MetadataImage,
    broker: BrokerId,
    incarnation: Uuid,
    reports: &[LogReport],
) -> Vec<MetadataRecord> {
    let mut draft = Draft::new(image);
    let is_current = image.broker(broker).is_some_and(|it| it.incarnation_id == incarnation);
    for LogReport { request, log } in reports.iter().filter(|_| is_current) {
        let found = draft.image.partition_ref(request.topic_id, request.partition.partition);
        let found = found.filter(|it| it.leader_epoch == request.leader_epoch);
        let Some(partition) = found.filter(|it| it.expects_report(broker)) else { continue };
        let mut recovery = partition.recovery();
        recovery.reports.push(ReplicaReport { replica: broker, log: *log });
        let mut record = partition.change();
        record.recovery = Some(recovery);
        draft.push(MetadataRecord::PartitionChange(record));
    }
    let elections = draft.image.recovering().filter_map(|it| it.recovery_election());
    draft.records.iter().cloned().chain(elections).collect()
}

impl PartitionRef<'_> {
    /// A copy of the partition's recovery state.
    pub(super) fn recovery(&self) -> ReplicaRecovery {
        self.image.recovery(self.topic.id, self.index).cloned().unwrap_or_default()
    }

    /// Whether the partition has lost its last ISR member, so that only a comparison of the logs or
    /// an unclean election gives it a leader.
    pub(super) fn needs_recovery(&self) -> bool {
        self.isr.is_empty() && self.image.recovery(self.topic.id, self.index).is_some()
    }

    fn report_of(&self, replica: BrokerId) -> Option<LogExtent> {
        let reports = &self.image.recovery(self.topic.id, self.index)?.reports;
        reports.iter().find(|report| report.replica == replica).map(|report| report.log)
    }

    /// Whether the replica's broker is unfenced and its log directory is online.
    fn is_available(&self, replica: BrokerId) -> bool {
        let directory = self.directory_of(replica);
        self.image.broker(replica).is_some_and(|broker| {
            let dirs = &broker.log_dirs;
            !broker.fenced && (directory.is_nil() || dirs.is_empty() || dirs.contains(&directory))
        })
    }

    fn expects_report(&self, replica: BrokerId) -> bool {
        !self.has_leader()
            && self.replicas.len() > 1
            && self.replicas.contains(&replica)
            && self.image.metadata_level() >= MetadataLevel::REPLICA_RECOVERY
            && self.is_available(replica)
            && self.report_of(replica).is_none()
    }

    /// The replicas whose broker is registered. An unregistered broker is gone for good.
    fn registered_replicas(&self) -> impl Iterator<Item = BrokerId> {
        self.replicas.iter().copied().filter(|id| self.image.broker(*id).is_some())
    }

    fn excluded_by_report(&self, reporter: BrokerId) -> Option<AbsentReplica> {
        let ReplicaRecovery { awaited, expected, .. } = self.recovery();
        if !self.needs_recovery()
            || !awaited.contains(&reporter)
            || self.has_available_elr()
            || self.unclean_election_enabled()
        {
            return None;
        }
        let is_excluded = |id: &BrokerId| {
            !self.is_available(*id) && self.report_of(*id).is_none() && !awaited.contains(id)
        };
        let was_complete = |id| expected.contains(&id) || self.elr().contains(&id);
        let absent = |broker| AbsentReplica { was_complete: was_complete(broker), broker };
        self.registered_replicas().filter(is_excluded).map(absent).max()
    }

    /// Whether an ELR member can report. It has every committed record, so no other is needed.
    fn has_available_elr(&self) -> bool {
        self.elr().iter().any(|id| self.is_available(*id))
    }

    fn blocking_replicas(&self) -> Vec<BrokerId> {
        if !self.needs_recovery() {
            return self.complete_replicas().filter(|id| !self.is_available(*id)).collect();
        }
        if self.has_available_elr() {
            return Vec::new();
        }
        let awaited = self.recovery().awaited;
        let best = self.most_recent(self.registered_replicas().collect());
        let is_best_absent = best.iter().all(|id| !self.is_available(*id));
        let blocks = |id: &BrokerId| match self.report_of(*id) {
            Some(_) => is_best_absent && best.contains(id),
            None => awaited.contains(id),
        };
        self.registered_replicas().filter(|id| !self.is_available(*id)).filter(blocks).collect()
    }

    /// Of the `candidates` that have reported, returns those with the most recent log.
    ///
    /// As in Raft, a log whose last record has a higher epoch, or the same epoch and a higher
    /// offset, contains every committed record of the other. Records below any candidate's log
    /// start offset were deleted on purpose and do not count.
    fn most_recent(&self, mut candidates: Vec<BrokerId>) -> Vec<BrokerId> {
        let logs = || candidates.iter().filter_map(|id| self.report_of(*id));
        let Some(start) = logs().map(|log| log.start).max() else { return Vec::new() };
        let rank = |log: LogExtent| ((log.end > start).then_some(log.last_epoch), log.end);
        let best = logs().map(rank).max();
        candidates.retain(|id| self.report_of(*id).map(rank) == best);
        candidates
    }

    /// Of the available replicas that are not `excluded`, returns those with the most recent log;
    /// none until all of them have reported.
    pub(super) fn most_recent_available(&self, excluded: &[BrokerId]) -> Vec<BrokerId> {
        let replicas = self.replicas.iter().copied();
        let available: Vec<_> =
            replicas.filter(|id| self.is_available(*id) && !excluded.contains(id)).collect();
        match available.iter().all(|id| self.report_of(*id).is_some()) {
            true => self.most_recent(available),
            false => Vec::new(),
        }
    }

    /// The election that ends the recovery, if it is due. Replicas with equal logs form the ISR.
    fn recovery_election(&self) -> Option<MetadataRecord> {
        let is_due = self.unclean_election_enabled()
            || self.needs_recovery() && self.blocking_replicas().is_empty();
        let isr = self.most_recent_available(&[]);
        let mut record = self.change();
        record.leader = Some(*isr.first().filter(|_| is_due)?);
        self.set_isr(&mut record, &isr, &self.replicas);
        Some(MetadataRecord::PartitionChange(record))
    }
}

#[cfg(test)]
#[path = "recovery_tests.rs"]
mod tests;
