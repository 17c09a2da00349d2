//! The changes that a broker requests for itself, without a client: ISR changes, log reports
//! and giving up leadership.

use ottla_metadata::{
    BalancerChange, BoundReport, DamageMark, DirectoryAssignment, DiskPressure, Handover,
    IsrChange, LogReport, MetadataImage, MetadataRecord, PendingMerge, TieredChange, Timeline,
    WriterChange, alter_isr, apply_balancer_changes, assign_directories, cancel_copies,
    change_tiered_ranges, controlled_shutdown, elect_preferred_leaders, end_merges, hand_over,
    mark_damaged_replicas, record_log_bounds, recover_replicas, report_disk_pressure,
    resign_in_dirs, resign_user_topics_in_dirs, skip_leader_epochs,
};
use ottla_runtime::now;
use ottla_wire::base::{BrokerId, TopicPartition};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A request of this broker to the controller. Each is safe to repeat.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum BrokerRequest {
    /// Changes the ISR of partitions that this broker leads.
    AlterIsr(Vec<IsrChange>),
    /// Reports the logs of leaderless partitions, and runs the elections that are due.
    ReportLogs {
        /// The incarnation id of the reporting process.
        incarnation: Uuid,
        /// The reports.
        reports: Vec<LogReport>,
    },
    /// Records how far the logs of fenced replicas can reach, in partitions that this broker leads.
    RecordLogBounds(Vec<BoundReport>),
    /// Raises the tiered ranges of partitions that this broker leads.
    ChangeTieredRanges(Vec<TieredChange>),
    /// Starts to lead the partitions whose logs this broker has merged.
    EndMerges(Vec<PendingMerge>),
    /// Gives up leadership of the partitions in log directories that reject writes.
    ResignInDirs {
        /// The directories that reject all writes.
        full: Vec<Uuid>,
        /// The directories that reject only client writes.
        low: Vec<Uuid>,
    },
    /// Records how short of disk space this broker is, for the placement of new partitions.
    ReportDiskPressure {
        /// The incarnation id of the reporting process.
        incarnation: Uuid,
        /// The pressure in its best log directory.
        pressure: DiskPressure,
    },
    /// Cancels the reassignments that are copying these partitions to a full disk of this broker.
    CancelCopies(Vec<TopicPartition>),
    /// Gives up leadership of a partition whose log is damaged.
    HandOver(Handover),
    /// Records which replicas on this broker await a repair.
    MarkDamaged(Vec<DamageMark>),
    /// Removes the mark of a loss under Kafka or version 0.1.0 from this broker's registration.
    ClearLegacyLoss {
        /// The incarnation id of the requesting process.
        incarnation: Uuid,
    },
    /// Gives the cluster's timeline in the bucket this id, unless it has one. This ends a drill.
    BeginTimeline(Uuid),
    /// Changes the cluster's state as a writer of the bucket.
    ChangeBucketWriter {
        /// The id of the timeline on which the change was decided.
        timeline: Uuid,
        /// The change.
        change: WriterChange,
    },
    /// Fences this broker, which is about to stop.
    ControlledShutdown,
    /// Records the log directories of replicas on this broker.
    AssignDirectories(Vec<DirectoryAssignment>),
    /// Carries out decisions of the balancer.
    Balance(Vec<BalancerChange>),
    /// Elects the preferred leaders, if this node is the active controller.
    ElectPreferredLeaders,
}

impl BrokerRequest {
    /// Returns the records that carry out this request of `broker`.
    pub(super) fn decide(
        &self,
        image: &MetadataImage,
        broker: BrokerId,
        active_controller: Option<BrokerId>,
    ) -> Vec<MetadataRecord> {
        match self {
            Self::AlterIsr(changes) => alter_isr(image, broker, changes),
            Self::ReportLogs { incarnation, reports } => {
                recover_replicas(image, broker, *incarnation, reports)
            }
            Self::RecordLogBounds(reports) => record_log_bounds(image, reports),
            Self::ChangeTieredRanges(changes) => change_tiered_ranges(image, broker, changes),
            Self::EndMerges(merges) => end_merges(image, merges),
            Self::ResignInDirs { full, low } => {
                let mut records = resign_in_dirs(image, broker, full);
                records.extend(resign_user_topics_in_dirs(image, broker, low));
                records
            }
            Self::ReportDiskPressure { incarnation, pressure } => {
                Vec::from_iter(report_disk_pressure(image, broker, *incarnation, *pressure))
            }
            Self::CancelCopies(partitions) => cancel_copies(image, broker, partitions),
            Self::HandOver(handover) => hand_over(image, handover).into_iter().collect(),
            Self::MarkDamaged(marks) => mark_damaged_replicas(image, broker, marks),
            Self::ClearLegacyLoss { incarnation } => {
                let own = image.broker(broker).filter(|it| it.incarnation_id == *incarnation);
                let Some(mut record) = own.map(|it| it.registration()) else { return Vec::new() };
                record.clear_legacy_loss();
                vec![MetadataRecord::RegisterBroker(record)]
            }
            Self::BeginTimeline(_) if !image.timeline().id.is_nil() => Vec::new(),
            Self::BeginTimeline(id) => {
                vec![MetadataRecord::Timeline(Timeline { id: *id, ..image.timeline() })]
            }
            Self::ChangeBucketWriter { timeline, change } => {
                let records = change.records(image, *timeline);
                // The cluster that has fenced this one may have written in its next leader epochs.
                let leaves_other_history = matches!(change, WriterChange::TakeOver(..))
                    && image.bucket_writer().fence.is_some()
                    && !records.is_empty();
                match leaves_other_history {
                    true => skip_leader_epochs(image, records, None, now().wall_ms),
                    false => records,
                }
            }
            Self::ControlledShutdown => controlled_shutdown(image, broker),
            Self::AssignDirectories(chosen) => assign_directories(image, broker, chosen),
            Self::Balance(changes) => apply_balancer_changes(image, changes),
            Self::ElectPreferredLeaders if active_controller != Some(broker) => Vec::new(),
            Self::ElectPreferredLeaders => elect_preferred_leaders(image),
        }
    }
}
