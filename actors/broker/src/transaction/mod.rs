//! Transactions: one coordinator actor for each partition of `__transaction_state` that this broker
//! leads, and the traffic between coordinators and partitions.
//!
//! | File | Job |
//! |---|---|
//! | `handle.rs` | Finds and calls coordinators |
//! | `service.rs` | Builds each coordinator's state machine for the coordinator runtime |
//! | `writes.rs` | Asks a local or remote coordinator whether a producer may write to a partition |
//! | `verifier.rs` | Lets a partition ask that question before a transactional append |
//! | `markers.rs` | `MarkerSender`: delivers the markers of decided transactions |
//! | `sync_schedule.rs` | Decides which commits share the fsyncs of their markers |
//! | `sync_group.rs` | Sends those fsyncs |
//! | `legacy.rs` | Infers the outcomes that a power loss under Kafka or 0.1.0 has hidden |
//! | `backlog.rs` | Tracks the markers of each transaction until all are written |
//! | `sweeper.rs` | `TransactionSweeper`: ends open transactions that are owed no marker |
//! | `lookup.rs` | Asks local and remote coordinators about the transactions in a partition |
//!
//! No actor runs before the first transactional producer has caused the topic to be created.

mod backlog;
mod handle;
mod in_doubt;
mod legacy;
mod lookup;
mod markers;
mod service;
mod sweeper;
mod sync_group;
mod sync_schedule;
mod verifier;
mod writes;

use std::sync::Arc;

use arc_swap::ArcSwap;
pub(crate) use handle::error_of;
pub use handle::{TransactionsHandle, TransactionsView};
use kafka_protocol::messages::{TopicName, TransactionalId};
use kafka_protocol::protocol::StrBytes;
pub(crate) use lookup::{
    COMMITTED_TAG, encode_committed, requested_commits, requested_coordinators,
};
pub(crate) use markers::{BOUND_TAG, TRANSACTION_VERSION_TAG, Written, write_local};
use ottla_config::Settings;
use ottla_metadata::MetadataImage;
use ottla_runtime::Supervisor;
use ottla_wire::base::BrokerId;

use crate::controller::ControllerHandle;
use crate::group::GroupsHandle;
use crate::interbroker::BrokerClient;
use crate::partition::Partitions;

/// The parts of a broker that transactions use.
pub(crate) struct TransactionHost {
    pub(crate) broker_id: BrokerId,
    /// The effective settings.
    pub(crate) dynamic: Arc<ArcSwap<Settings>>,
    pub(crate) image: Arc<ArcSwap<MetadataImage>>,
    pub(crate) supervisor: Supervisor,
    pub(crate) controller: ControllerHandle,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) groups: GroupsHandle,
    pub(crate) brokers: BrokerClient,
}

impl TransactionHost {
    /// Whether the image is recent. A broker without the lease may have been replaced as a leader.
    fn has_lease(&self) -> bool {
        self.controller.cluster().is_none_or(|cluster| cluster.has_lease())
    }
}

/// Whether commits may share fsyncs. In a cluster, other brokers would meanwhile fsync a part of a
/// deferred transaction.
fn shares_syncs(image: &MetadataImage) -> bool {
    image.brokers().nth(1).is_none()
}

/// A topic name for a request or response.
pub(crate) fn wire_topic(name: &str) -> TopicName {
    StrBytes::from_string(name.to_owned()).into()
}

/// A transactional id for a request or response.
pub(crate) fn wire_id(id: &str) -> TransactionalId {
    StrBytes::from_string(id.to_owned()).into()
}
