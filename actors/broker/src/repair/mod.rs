//! Finds damage in this broker's logs, and repairs it from their other replicas.
//!
//! | file | job |
//! |---|---|
//! | `scrubber` | `ScrubberActor`: reads all logs at a limited rate |
//! | `repairer` | `RepairerActor`: schedules repairs and handovers for the damaged logs |
//! | `attempt` | one attempt to repair one log |
//! | `sources` | the requests to the other replicas |
//! | `marks` | tells the controller which logs await a repair |
//! | `report` | what was found and repaired, for metrics, `ottla doctor` and `ottla scrub` |
//!
//! A repair truncates nothing, so a leader can do it too, and replicas that are damaged at
//! different offsets repair each other. It needs only Fetch, which every release answers.

mod attempt;
mod marks;
mod repairer;
mod report;
mod scrubber;
mod sources;

use std::sync::Arc;

use actix::Addr;
use arc_swap::ArcSwap;
use ottla_config::Settings;
use ottla_metadata::MetadataImage;
use ottla_runtime::{ReplyPort, Supervisor, tell};
use ottla_wire::base::{BrokerId, TopicPartition};
pub(crate) use report::RepairStatus;
pub(crate) use sources::REPAIR_REPLICA_ID;

use crate::cleaner::CleanerHandle;
use crate::controller::ControllerHandle;
use crate::interbroker::BrokerClient;
use crate::partition::Partitions;
use crate::storage::{RepairLog, RepairStep, Storage, StorageActor};

/// What the scrubber and the repairer use.
pub(crate) struct RepairHandles {
    pub(crate) broker_id: BrokerId,
    pub(crate) settings: Arc<ArcSwap<Settings>>,
    pub(crate) image: Arc<ArcSwap<MetadataImage>>,
    pub(crate) storage: Arc<Storage>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) cleaner: CleanerHandle,
    pub(crate) controller: ControllerHandle,
    pub(crate) brokers: BrokerClient,
    pub(crate) status: Arc<RepairStatus>,
}

/// Starts the scrubber and the repairer of a broker.
pub(crate) fn start(handles: RepairHandles, supervisor: &Supervisor) {
    let handles = Arc::new(handles);
    scrubber::start(Arc::clone(&handles), supervisor);
    repairer::start(handles, supervisor);
}

/// A log, and the storage actor that has it.
struct LogAddress {
    partition: TopicPartition,
    storage: Arc<Addr<StorageActor>>,
}

impl LogAddress {
    fn tell(&self, step: RepairStep) {
        tell(&self.storage, RepairLog { partition: self.partition.clone(), step });
    }

    async fn ask<T: Send + 'static>(
        &self,
        step: impl FnOnce(ReplyPort<Option<T>>) -> RepairStep,
    ) -> Option<T> {
        let (reply, response) = ReplyPort::oneshot();
        self.tell(step(reply));
        response.await
    }
}
