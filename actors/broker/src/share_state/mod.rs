//! The state of share groups: one coordinator for each partition of `__share_group_state` that this
//! broker leads, and the way to the coordinator of any share partition.
//!
//! | File | Job |
//! |---|---|
//! | `service.rs` | Builds each coordinator's state machine, and prunes its log |
//! | `persister.rs` | `Persister`: reads and writes state; calls a local coordinator directly |
//! | `sender.rs` | `StateSender`: batches the calls for other brokers, and repeats failed calls |
//!
//! Neither the topic nor an actor exists before the first share group.

mod persister;
mod sender;
mod service;

use std::sync::Arc;

use arc_swap::ArcSwap;
use ottla_metadata::MetadataImage;
use ottla_runtime::Supervisor;
use ottla_wire::base::BrokerId;
pub use persister::Persister;

use crate::controller::ControllerHandle;
use crate::interbroker::BrokerClient;
use crate::partition::Partitions;

/// The parts of a broker that the persister uses.
pub(crate) struct PersisterHost {
    pub(crate) broker_id: BrokerId,
    pub(crate) image: Arc<ArcSwap<MetadataImage>>,
    pub(crate) supervisor: Supervisor,
    pub(crate) controller: ControllerHandle,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) brokers: BrokerClient,
}
