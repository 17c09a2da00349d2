//! All handles of one broker, for the code on top of its actors: request handlers, metrics,
//! start-up and the embedded engine. Actors never see a [`Node`]: each is given only the handles it
//! uses.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use kafka_protocol::error::ResponseError;
use ottla_bridge::ConsumerOffsets;
use ottla_config::Settings;
use ottla_coordinator::group::{Caller, Request, Response};
use ottla_log::storage::Disk;
use ottla_metadata::MetadataImage;
use ottla_remote::Bucket;
use ottla_runtime::{Cores, MemoryBudget, Supervisor};
use ottla_wire::base::BrokerId;

use crate::access::AccessControl;
use crate::backup::BackupHandle;
use crate::balancer::{BalancerHandles, BalancerStatus};
use crate::cleaner::{CleanerHandle, CleanerHandles};
use crate::client_quotas::QuotaBuckets;
use crate::controller::ControllerHandle;
use crate::controller::cluster::NodeIdentity;
use crate::expiry::QueueFinder;
use crate::group::GroupsHandle;
use crate::interbroker::BrokerClient;
use crate::login::Logins;
use crate::mirror::MirrorFetchers;
use crate::partition::{FetchSessionCache, Partitions};
use crate::protocol::{Listener, RequestCounts, Server};
use crate::repair::{RepairHandles, RepairStatus};
use crate::replica::relocate::RelocationHandles;
use crate::replica::{LostDirs, ReplicaHandles};
use crate::request_time::RequestTime;
use crate::share::Shares;
use crate::share_state::Persister;
use crate::storage::Storage;
use crate::tier::TierHandles;
use crate::tls::Tls;
use crate::topic_recovery::{Recoveries, RecoveryHost};
use crate::transaction::TransactionsHandle;

/// One broker, as seen by its request handlers and actors.
pub struct Node {
    /// The broker id.
    pub broker_id: BrokerId,
    /// Identifies this run of the process; it differs after each start.
    pub incarnation_id: uuid::Uuid,
    /// The cluster id, from `meta.properties`.
    pub cluster_id: Arc<str>,
    /// The static settings the broker was started with.
    pub settings: Arc<Settings>,
    /// The effective settings: the static ones plus all dynamic changes.
    pub dynamic: Arc<ArcSwap<Settings>>,
    /// The cluster metadata: immutable, replaced atomically.
    pub image: Arc<ArcSwap<MetadataImage>>,
    /// Signals each replacement of `image`.
    pub image_changes: ottla_runtime::watch::Sender<()>,
    /// The metadata that was on disk at the start, until the node has registered.
    pub previous_image: Arc<arc_swap::ArcSwapOption<MetadataImage>>,
    /// The cores: the actix arbiters that the broker's actors run on.
    pub cores: Arc<Cores>,
    /// The supervisor, which starts and restarts actors.
    pub supervisor: Supervisor,
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The bucket of backups and tiered logs, if `ottla.remote.url` is set.
    pub bucket: Option<Bucket>,
    /// The uploads to that bucket.
    pub backup: BackupHandle,
    /// The directory that holds the metadata log.
    pub metadata_dir: PathBuf,
    /// The entries of the metadata log between two snapshots, if not the default.
    pub(crate) entries_per_snapshot: Option<u64>,
    /// The metadata level of a new cluster, if not the latest.
    pub(crate) first_level: Option<ottla_metadata::MetadataLevel>,
    /// The log directories that were found lost at the start.
    pub lost_dirs: Arc<LostDirs>,
    /// The log directories and their actors.
    pub storage: Arc<Storage>,
    /// The log cleaner.
    pub cleaner: CleanerHandle,
    /// The state of the scrubber and the repairer.
    pub(crate) repair: Arc<RepairStatus>,
    /// The last round of the balancer, if it is active on this broker.
    pub(crate) balancer: Arc<arc_swap::ArcSwapOption<BalancerStatus>>,
    /// The partitions this broker hosts.
    pub partitions: Arc<Partitions>,
    /// The fetchers of the mirrors.
    pub(crate) mirror_fetchers: Arc<MirrorFetchers>,
    /// Incremental fetch sessions.
    pub fetch_sessions: Arc<FetchSessionCache>,
    /// The group coordinators.
    pub groups: GroupsHandle,
    /// The transaction coordinators, and producer ids.
    pub transactions: TransactionsHandle,
    /// The share coordinators, and the state of share partitions.
    pub persister: Persister,
    /// The share sessions, and the share partitions that are led here.
    pub(crate) shares: Shares,
    /// The handle to the controller.
    pub controller: ControllerHandle,
    /// The client for requests to other brokers.
    pub brokers: BrokerClient,
    /// The actor that controls mirrors.
    pub(crate) mirror_control: ottla_mirror::ControlHandle,
    /// The recoveries of topics from the backup.
    pub(crate) recoveries: Arc<Recoveries>,
    /// The SASL configuration.
    pub(crate) logins: Arc<Logins>,
    /// The memory budget for requests and responses.
    pub budget: Arc<MemoryBudget>,
    /// The authorizer; `None` if every client has full access.
    pub access: Option<AccessControl>,
    /// The usage of client quotas.
    pub quota_buckets: QuotaBuckets,
    /// Whether consumers may be redirected to followers. Every follower's fetch needs to know.
    pub is_rack_aware: bool,
    /// The calibration of the time that requests are charged.
    pub request_time: Arc<RequestTime>,
    /// Request metrics; `None` unless metrics are enabled.
    pub requests: Option<Arc<RequestCounts>>,
    /// The certificates and trust stores of the listeners that use TLS.
    pub tls: Arc<Tls>,
    /// The listeners, set once they are bound.
    pub listeners: OnceLock<Vec<Arc<Listener>>>,
    /// The server of those listeners, set once it has started.
    pub(crate) server: OnceLock<Weak<Server>>,
    /// The address of the HTTP listener, once it is open.
    pub(crate) http_address: OnceLock<std::net::SocketAddr>,
    /// The offsets in ZooKeeper; set before clients are served, if the node uses ZooKeeper.
    pub zookeeper_offsets: OnceLock<Arc<ConsumerOffsets>>,
    /// Lists the connector tasks that run here; set if the node is a worker.
    pub connector_tasks: OnceLock<Box<dyn Fn() -> Vec<ConnectorTask> + Send + Sync>>,
}

/// A connector task, for the metrics. The broker knows nothing else of connectors.
#[derive(Debug)]
pub struct ConnectorTask {
    /// The connector's name.
    pub connector: String,
    /// `source` or `sink`.
    pub kind: &'static str,
    /// The task's number.
    pub id: u32,
    /// Its state, in lower case.
    pub state: String,
    /// The records that it has copied.
    pub records: u64,
    /// The bad records that it has passed over.
    pub skipped: u64,
    /// Its failed attempts.
    pub errors: u64,
}

impl Node {
    /// Sends a request to the coordinator of `group`; `done` gets the response or the error.
    pub fn call_group(
        &self,
        group: &str,
        caller: Caller,
        request: Request,
        done: impl FnOnce(Response) + Send + 'static,
    ) {
        if !self.may_coordinate() {
            return done(request.error_response(ResponseError::NotCoordinator));
        }
        self.groups.call(&self.image.load(), group, caller, request, done);
    }

    /// Whether this broker's coordinators may answer. One that is out of touch with the controller
    /// may have been fenced, and another broker may have stored newer state.
    pub fn may_coordinate(&self) -> bool {
        self.controller.cluster().is_none_or(|cluster| cluster.has_lease())
    }

    /// How many unclean elections this process has reported as the active controller.
    pub fn unclean_elections(&self) -> u64 {
        self.controller.event_counts.totals().unclean_elections
    }

    /// Waits until committed offsets may be read. For a `stable` read, this stops the coordinators
    /// that other brokers have taken over by now, because an outdated offset would make an
    /// exactly-once application process records again. Other reads wait only for an expired lease.
    /// A write needs no such check, because a replaced leader cannot commit it.
    ///
    /// # Errors
    /// The quorum has not confirmed it within the time that an election takes. The error is
    /// `NOT_COORDINATOR` if the broker is still without its lease.
    pub async fn confirm_coordinators(&self, stable: bool) -> Result<(), ResponseError> {
        if self.controller.cluster().is_none() || !stable && self.may_coordinate() {
            return Ok(());
        }
        match (self.controller.catch_up().await, self.may_coordinate()) {
            (true, true) => Ok(()),
            (false, false) => Err(ResponseError::NotCoordinator),
            _ => Err(ResponseError::CoordinatorLoadInProgress),
        }
    }

    /// How this process identifies itself to other nodes.
    pub(crate) fn identity(&self) -> NodeIdentity {
        NodeIdentity {
            node_id: self.broker_id,
            incarnation_id: self.incarnation_id,
            cluster_id: Arc::clone(&self.cluster_id),
            restore_id: Arc::default(),
        }
    }

    /// The handles for a replica manager, with an empty set of replica fetchers.
    pub(crate) fn replica_handles(&self) -> ReplicaHandles {
        ReplicaHandles {
            request_time: Arc::clone(&self.request_time),
            broker_id: self.broker_id,
            incarnation_id: self.incarnation_id,
            settings: Arc::clone(&self.settings),
            dynamic: Arc::clone(&self.dynamic),
            image: Arc::clone(&self.image),
            supervisor: self.supervisor.clone(),
            controller: self.controller.clone(),
            partitions: Arc::clone(&self.partitions),
            groups: self.groups.clone(),
            transactions: self.transactions.clone(),
            persister: self.persister.clone(),
            fetchers: Arc::default(),
            mirror_fetchers: Arc::clone(&self.mirror_fetchers),
            storage: Arc::clone(&self.storage),
            mirror_control: self.mirror_control.clone(),
            recovery: self.recovery_host(),
            lost_dirs: Arc::clone(&self.lost_dirs),
            disk: Arc::clone(&self.disk),
            metadata_dir: self.metadata_dir.clone(),
        }
    }

    /// The handles that recoveries of topics use.
    pub(crate) fn recovery_host(&self) -> RecoveryHost {
        RecoveryHost {
            broker_id: self.broker_id,
            cluster_id: Arc::clone(&self.cluster_id),
            settings: Arc::clone(&self.dynamic),
            image: Arc::clone(&self.image),
            partitions: Arc::clone(&self.partitions),
            controller: self.controller.clone(),
            brokers: self.brokers.clone(),
            groups: self.groups.clone(),
            persister: self.persister.clone(),
            bucket: self.bucket.clone(),
            recoveries: Arc::clone(&self.recoveries),
        }
    }

    pub(crate) fn balancer_handles(&self) -> BalancerHandles {
        BalancerHandles {
            local: self.relocation_handles(),
            disk: Arc::clone(&self.disk),
            brokers: self.brokers.clone(),
            image_changes: self.image_changes.clone(),
            status: Arc::clone(&self.balancer),
        }
    }

    pub(crate) fn cleaner_handles(&self) -> CleanerHandles {
        CleanerHandles {
            settings: Arc::clone(&self.dynamic),
            image: Arc::clone(&self.image),
            storage: Arc::clone(&self.storage),
            shared: self.cleaner.clone(),
        }
    }

    /// Lets the retention checks go on that wait to learn what queues have finished, without the
    /// pause before the expiry actor would. After a failure, that actor tries again.
    pub async fn resume_retention(&self) {
        let logs = self.partitions.asking_logs();
        _ = crate::expiry::answer_logs(&self.queue_finder(), &self.storage, logs).await;
    }

    pub(crate) fn queue_finder(&self) -> QueueFinder {
        QueueFinder::new(self.groups.clone(), self.persister.clone())
    }

    /// `None` without a bucket.
    pub(crate) fn tier_handles(&self) -> Option<TierHandles> {
        Some(TierHandles {
            bucket: self.bucket.clone()?,
            queues: self.queue_finder(),
            broker_id: self.broker_id,
            cluster_id: Arc::clone(&self.cluster_id),
            settings: Arc::clone(&self.dynamic),
            image: Arc::clone(&self.image),
            partitions: Arc::clone(&self.partitions),
            controller: self.controller.clone(),
        })
    }

    pub(crate) fn repair_handles(&self) -> RepairHandles {
        RepairHandles {
            broker_id: self.broker_id,
            settings: Arc::clone(&self.dynamic),
            image: Arc::clone(&self.image),
            storage: Arc::clone(&self.storage),
            cleaner: self.cleaner.clone(),
            controller: self.controller.clone(),
            brokers: self.brokers.clone(),
            partitions: Arc::clone(&self.partitions),
            status: Arc::clone(&self.repair),
        }
    }

    pub(crate) fn relocation_handles(&self) -> RelocationHandles {
        RelocationHandles {
            broker_id: self.broker_id,
            dynamic: Arc::clone(&self.dynamic),
            settings: Arc::clone(&self.settings),
            image: Arc::clone(&self.image),
            partitions: Arc::clone(&self.partitions),
            storage: Arc::clone(&self.storage),
            controller: self.controller.clone(),
            supervisor: self.supervisor.clone(),
        }
    }
}
