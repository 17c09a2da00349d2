//! Replica recovery: elects the leader of a partition by comparing the logs of its replicas, after
//! KIP-966's unclean recovery.
//!
//! Every live replica of a leaderless partition reports where its log ends. While the ISR has a
//! member, the reports only guide an unclean election. Once the last member may have lost records
//! (see `loss.rs`), the ISR is empty, and the replica with the most recent log is elected as soon
//! as no absent replica can be better (see `log_bound.rs`).

use ottla_wire::base::{BrokerId, Bug, LeaderEpoch, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::decision::Draft;
use super::image::{MetadataImage, PartitionKey};
use super::log_extent::LogExtent;
use super::partition_ref::PartitionRef;
use super::reassignment::push_election;
use super::record::{MetadataRecord, PartitionChangeRecord};

/// What is known about the replicas of a leaderless partition. Electing a leader clears it, at once
/// or after a merge (see `merge.rs`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaRecovery {
    /// The replicas that must report even if they are down, because they may have committed records
    /// that the others lack.
    pub awaited: Vec<BrokerId>,
    /// The replicas that were complete when the last ISR member crashed with no sign of a loss.
    /// They are waited for, but not for ever.
    pub expected: Vec<BrokerId>,
    /// The latest report of each replica.
    pub reports: Vec<ReplicaReport>,
}

impl ReplicaRecovery {
    /// The recovery that waits for all `replicas`. An empty ISR implies it, because a node of level
    /// 1 drops the field with this state from its snapshots, and from the entries that it commits.
    pub(super) fn awaiting(replicas: &[BrokerId]) -> Self {
        Self { awaited: replicas.to_vec(), ..Self::default() }
    }
}

/// The log of one replica, as recorded in the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaReport {
    /// The replica's broker.
    pub replica: BrokerId,
    /// Its log; `None` if that cannot be opened.
    pub log: Option<LogExtent>,
}

/// A leaderless partition whose replica on some broker has yet to report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportRequest {
    /// The partition.
    pub partition: TopicPartition,
    /// The topic id.
    pub topic_id: TopicId,
    /// The leader epoch in which the log must be read. Nothing is appended during this epoch.
    pub leader_epoch: LeaderEpoch,
    /// Whether the log has been reported as unreadable, so that only a readable one is news.
    pub is_unreadable: bool,
    /// A replica that has not reported, and that this report could leave out of the election.
    pub excludes: Option<AbsentReplica>,
}

/// A replica that has not reported, and that an election need not wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AbsentReplica {
    /// Whether it had all committed records when the last ISR member crashed.
    pub was_complete: bool,
    /// Its broker.
    pub broker: BrokerId,
}

/// A broker's response to a [`ReportRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogReport {
    /// The request.
    pub request: ReportRequest,
    /// The broker's log; `None` if that cannot be opened.
    pub log: Option<LogExtent>,
}

impl MetadataImage {
    /// The recovery state of a leaderless or merging partition, if it has any.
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

    /// Whether `unclean.leader.election.enable` puts the partition's availability first.
    #[must_use]
    pub fn allows_unclean(&self, topic_id: TopicId, partition: i32) -> bool {
        self.partition_ref(topic_id, partition).is_some_and(|it| it.unclean_election_enabled())
    }

    /// The reports that `broker` owes.
    #[must_use]
    pub fn report_requests(&self, broker: BrokerId) -> Vec<ReportRequest> {
        let request = |partition: PartitionRef<'_>| ReportRequest {
            partition: TopicPartition::new(&*partition.topic.name, partition.index),
            topic_id: partition.topic.id,
            leader_epoch: partition.leader_epoch,
            is_unreadable: partition.is_unreadable(broker),
            excludes: partition.excluded_by_report(broker),
        };
        self.replicas_on(broker).filter(|it| it.expects_report(broker)).map(request).collect()
    }

    /// Whether a partition is leaderless and one of its live replicas has yet to report.
    #[must_use]
    pub fn lacks_report(&self, topic: &str, partition: i32) -> bool {
        let partition = self.topic(topic).and_then(|it| self.partition_ref(it.id, partition));
        partition.is_some_and(|it| it.replicas.iter().any(|id| it.expects_report(*id)))
    }

    /// Whether any leaderless partition has recovery state.
    #[must_use]
    pub fn has_recovery(&self) -> bool {
        self.recovering().next().is_some()
    }

    /// Whether [`recover_replicas`] would elect a leader without any further report, for a
    /// partition with a replica on `broker`.
    #[must_use]
    pub fn has_due_recovery(&self, broker: BrokerId) -> bool {
        let mut own = self.recovering().filter(|partition| partition.replicas.contains(&broker));
        own.any(|partition| partition.recovery_election().is_some())
    }

    fn recovering(&self) -> impl Iterator<Item = PartitionRef<'_>> {
        self.with_recovery().filter(|it| !it.has_leader())
    }

    /// The partitions whose logs are being compared or merged.
    pub fn recovering_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.with_recovery().map(|it| TopicPartition::new(&*it.topic.name, it.index))
    }

    pub(super) fn with_recovery(&self) -> impl Iterator<Item = PartitionRef<'_>> {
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
        recovery.reports.retain(|report| report.replica != broker);
        recovery.reports.push(ReplicaReport { replica: broker, log: log.clone() });
        let mut record = partition.change();
        record.recovery = Some(recovery);
        draft.push(MetadataRecord::PartitionChange(record));
    }
    let elections: Vec<_> =
        draft.image.recovering().filter_map(|it| it.recovery_election()).collect();
    elections.into_iter().for_each(|election| push_election(&mut draft, election));
    draft.records
}

impl<'a> PartitionRef<'a> {
    /// A copy of the partition's recovery state.
    pub(super) fn recovery(&self) -> ReplicaRecovery {
        self.image.recovery(self.topic.id, self.index).cloned().unwrap_or_default()
    }

    /// Whether the partition has lost its last ISR member, so that only a comparison of the logs or
    /// an unclean election gives it a leader.
    pub(super) fn needs_recovery(&self) -> bool {
        self.isr.is_empty()
    }

    fn report(&self, replica: BrokerId) -> Option<&'a ReplicaReport> {
        let reports = &self.image.recovery(self.topic.id, self.index)?.reports;
        reports.iter().find(|report| report.replica == replica)
    }

    pub(super) fn report_of(&self, replica: BrokerId) -> Option<&'a LogExtent> {
        self.report(replica)?.log.as_ref()
    }

    pub(super) fn is_unreadable(&self, replica: BrokerId) -> bool {
        self.report(replica).is_some_and(|report| report.log.is_none())
    }

    pub(super) fn is_available(&self, replica: BrokerId) -> bool {
        self.is_online(replica) && !self.is_unreadable(replica)
    }

    fn expects_report(&self, replica: BrokerId) -> bool {
        !self.has_leader()
            && (self.replicas.len() > 1 || self.needs_recovery())
            && self.replicas.contains(&replica)
            && self.is_online(replica)
            && self.report_of(replica).is_none()
    }

    /// The replicas whose broker is registered. An unregistered broker is gone for good.
    fn registered_replicas(&self) -> impl Iterator<Item = BrokerId> {
        self.replicas.iter().copied().filter(|id| self.image.broker(*id).is_some())
    }

    /// Goes by the reports and not by who is fenced, because a dead broker is fenced only later.
    fn excluded_by_report(&self, reporter: BrokerId) -> Option<AbsentReplica> {
        let ReplicaRecovery { awaited, expected, .. } = self.recovery();
        let has_reported = |id: &BrokerId| self.report_of(*id).is_some();
        let may_exclude = self.needs_recovery()
            && awaited.contains(&reporter)
            && !self.elr().iter().any(has_reported)
            && !self.unclean_election_enabled();
        let is_excluded = |id: &BrokerId| {
            may_exclude && !has_reported(id) && !awaited.contains(id) && !self.has_nothing_more(*id)
        };
        let was_complete = |id| expected.contains(&id) || self.elr().contains(&id);
        let absent = |broker| AbsentReplica { was_complete: was_complete(broker), broker };
        self.registered_replicas().filter(is_excluded).map(absent).max()
    }

    /// An ELR member has every committed record, so no absent replica or merge is needed.
    pub(super) fn has_available_elr(&self) -> bool {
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
        let best = self.most_recent(&self.registered_replicas().collect::<Vec<_>>());
        let is_best_absent = best.iter().all(|id| !self.is_available(*id));
        let expects_reports = self.replicas.iter().any(|id| self.expects_report(*id));
        let blocks = |id: &BrokerId| match self.report_of(*id) {
            Some(_) if self.needs_merge() && awaited.contains(id) => true,
            Some(_) => is_best_absent && best.contains(id),
            // The election needs the outstanding reports anyway, and one may reach the bound.
            None if expects_reports && self.log_bound(*id).is_some() => false,
            None => awaited.contains(id) && !self.has_nothing_more(*id),
        };
        self.registered_replicas().filter(|id| !self.is_available(*id)).filter(blocks).collect()
    }

    /// Of the `candidates` that have reported, returns those with the most recent log.
    ///
    /// As in Raft, a higher last epoch wins, and then a higher end offset. But unlike in Raft, a
    /// leader commits older records without writing one of its own epoch. So uncommitted records of
    /// a higher epoch lose against diverging ones on a replica that was in the ISR later. If that
    /// replica's log may date from before the other left the ISR, its records may have been
    /// overwritten since, and only its own high watermark shows that they were committed. Records
    /// below any candidate's log start offset were deleted on purpose and do not count.
    pub(super) fn most_recent(&self, candidates: &[BrokerId]) -> Vec<BrokerId> {
        let compared = if self.needs_merge() { LogExtent::with_pending } else { LogExtent::clone };
        let logs = candidates.iter().filter_map(|id| Some((*id, compared(self.report_of(*id)?))));
        let logs: Vec<_> = logs.collect();
        let mut reported: Vec<_> = logs.iter().map(|(id, log)| (*id, log)).collect();
        self.drop_stale_from_kafka(&mut reported);
        let Some(start) = reported.iter().map(|(_, log)| log.start).max() else {
            return Vec::new();
        };
        let is_superseded = |id: BrokerId, log: &LogExtent| {
            reported.iter().any(|(other, theirs)| {
                let left_at = self.isr_exit(id).map_or(-1, |exit| exit.partition_epoch);
                let dated = self.isr_exit(*other).and_then(|exit| exit.suspect_after);
                let is_suspect = dated.is_some_and(|epoch| epoch <= left_at);
                let is_committed = |offset| !is_suspect || offset < theirs.high_watermark;
                self.evidence(*other) > self.evidence(id)
                    && log.uncommitted_divergence(theirs).is_some_and(is_committed)
            })
        };
        let ranks = reported.iter().filter(|(id, log)| !is_superseded(*id, log));
        let ranks =
            ranks.map(|(id, log)| (*id, (log.last_epoch().filter(|_| log.end > start), log.end)));
        let best = ranks.clone().map(|(_, rank)| rank).max();
        ranks.filter(|(_, rank)| Some(*rank) == best).map(|(id, _)| id).collect()
    }

    /// Of the available replicas that are not `excluded`, returns those with the most recent log,
    /// or the one that is to merge the logs; none until all of them have reported.
    pub(super) fn most_recent_available(&self, excluded: &[BrokerId]) -> Vec<BrokerId> {
        let replicas = self.replicas.iter().copied();
        let available: Vec<_> =
            replicas.filter(|id| self.is_available(*id) && !excluded.contains(id)).collect();
        match available.iter().all(|id| self.report_of(*id).is_some()) {
            true if self.needs_merge() => self.merge_base(available).into_iter().collect(),
            true => self.most_recent(&available),
            false => Vec::new(),
        }
    }

    /// The election that ends the recovery, if it is due. Replicas with equal logs form the ISR.
    fn recovery_election(&self) -> Option<PartitionChangeRecord> {
        // After a crash of all brokers, this is asked of every partition after each report.
        let owes_report = |id: &BrokerId| self.report(*id).is_none() && self.is_online(*id);
        if self.replicas.iter().any(owes_report) {
            return None;
        }
        let is_due = self.unclean_election_enabled()
            || self.needs_recovery() && self.blocking_replicas().is_empty();
        let mut isr = self.most_recent_available(&[]);
        if Bug::LaggardLeads.is_planted() && !isr.is_empty() {
            let has_records =
                |id: &BrokerId| self.report_of(*id).is_some_and(|it| it.end > it.start);
            isr = self.replicas.iter().copied().find(has_records).map_or(isr, |id| vec![id]);
        }
        let mut record = self.change();
        record.leader = Some(*isr.first().filter(|_| is_due)?);
        self.set_isr(&mut record, &isr, &self.replicas);
        Some(record)
    }
}

#[cfg(test)]
#[path = "recovery_tests.rs"]
mod tests;
