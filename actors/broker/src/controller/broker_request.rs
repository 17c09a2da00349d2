//! The changes that a broker requests for itself, without a client: ISR changes, reports of lost
//! data, and giving up leadership.

use std::collections::BTreeSet;

use ottla_metadata::{
    DirectoryAssignment, IsrChange, MetadataImage, MetadataRecord, alter_isr, assign_directories,
    elect_preferred_leaders, fence_brokers, logs_lost, power_lost, resign_in_dirs,
    resign_user_topics_in_dirs, transfer_leadership,
};
use ottla_wire::base::BrokerId;
use uuid::Uuid;

/// A request of this broker to the controller. Each is safe to repeat.
#[derive(Clone, Debug)]
pub(crate) enum BrokerRequest {
    /// Changes the ISR of partitions that this broker leads.
    AlterIsr(Vec<IsrChange>),
    /// Changes nothing; completes when this broker has applied all committed metadata.
    CatchUp,
    /// Reports that unflushed data was lost in a power loss.
    PowerLost,
    /// Reports that these log directories are permanently lost; `None` means all of them.
    LogsLost(Option<BTreeSet<Uuid>>),
    /// Gives up leadership of the partitions in log directories that reject writes.
    ResignInDirs {
        /// The directories that reject all writes.
        full: Vec<Uuid>,
        /// The directories that reject only client writes.
        low: Vec<Uuid>,
    },
    /// Moves leadership to these running brokers, after a crash that no other node noticed.
    TransferLeadership(Vec<BrokerId>),
    /// Fences this broker, which is about to stop.
    ControlledShutdown,
    /// Records the log directories of replicas on this broker.
    AssignDirectories(Vec<DirectoryAssignment>),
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
            Self::CatchUp => Vec::new(),
            Self::PowerLost => power_lost(image, broker),
            Self::LogsLost(dirs) => logs_lost(image, broker, dirs.as_ref()),
            Self::ResignInDirs { full, low } => {
                let mut records = resign_in_dirs(image, broker, full);
                records.extend(resign_user_topics_in_dirs(image, broker, low));
                records
            }
            Self::TransferLeadership(running) => transfer_leadership(image, broker, running),
            Self::ControlledShutdown => fence_brokers(image, &[broker]),
            Self::AssignDirectories(chosen) => assign_directories(image, broker, chosen),
            Self::ElectPreferredLeaders if active_controller != Some(broker) => Vec::new(),
            Self::ElectPreferredLeaders => elect_preferred_leaders(image),
        }
    }
}
