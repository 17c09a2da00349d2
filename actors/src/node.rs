//! The state shared by all parts of one broker: settings, the metadata image, and handles to its
//! actors.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use ottla_config::Settings;
use ottla_core::base::BrokerId;
use ottla_core::controller::MetadataImage;
use ottla_core::storage::Disk;
use uuid::Uuid;

use crate::controller::ControllerHandle;
use crate::group::GroupsHandle;
use crate::metrics::RequestCounts;
use crate::partition::{FetchSessionCache, Partitions, ProducerIds};
use crate::protocol::Listener;
use crate::runtime::{Cores, Credits, Guardian};
use crate::storage::Storage;

/// One broker, as seen by its request handlers and actors.
pub struct Node {
    /// The broker id.
    pub broker_id: BrokerId,
    /// The cluster id, from `meta.properties`.
    pub cluster_id: Arc<str>,
    /// The static settings the broker was started with.
    pub settings: Arc<Settings>,
    /// The effective settings: the static ones plus all dynamic changes.
    pub dynamic: ArcSwap<Settings>,
    /// The cluster metadata: immutable, replaced atomically.
    pub image: ArcSwap<MetadataImage>,
    /// The arbiters.
    pub cores: Arc<Cores>,
    /// The supervisor, which starts and restarts actors.
    pub guardian: Guardian,
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The directory that holds the metadata log.
    pub metadata_dir: PathBuf,
    /// Log directories that are permanently lost: their partitions are assigned to a directory
    /// again.
    pub gone: BTreeSet<Uuid>,
    /// Whether the node started without metadata and with all configured log directories. If so,
    /// any other directory that the cluster has on record for it is lost too.
    pub begun_anew: bool,
    /// The log directories and their actors.
    pub storage: Arc<Storage>,
    /// The partitions this broker hosts.
    pub partitions: Arc<Partitions>,
    /// Incremental fetch sessions.
    pub fetch_sessions: FetchSessionCache,
    /// Ids for idempotent producers.
    pub producer_ids: ProducerIds,
    /// The group coordinators.
    pub groups: GroupsHandle,
    /// The handle to the controller.
    pub controller: ControllerHandle,
    /// The memory budget for requests and responses.
    pub credits: Arc<Credits>,
    /// Request metrics; `None` unless metrics are enabled.
    pub requests: Option<Arc<RequestCounts>>,
    /// The listeners, set once they are bound.
    pub listeners: OnceLock<Vec<Arc<Listener>>>,
}
