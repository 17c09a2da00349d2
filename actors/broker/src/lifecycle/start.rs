//! Starts the controller and the replica manager of a broker, and registers the broker.

use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use arc_swap::ArcSwapOption;
use ottla_client::Transport;
use ottla_log::storage::{DirHealth, LogDir, LogEnv};
use ottla_metadata::{
    CLUSTER_METADATA, KafkaCluster, MetadataImage, MetadataImport, MetadataLevel,
};
use ottla_quorum::{LogLock, RaftSettings};
use ottla_runtime::{Child, LastResort, Route, Supervisor, sleep, tell};

use super::actor::{self, LifecycleHandles};
use super::leader::{self, LeaderHandles};
use super::log_dirs::{self, LogDirHandles};
use super::{legacy_loss, registration, take_in};
use crate::controller::cluster::{Cluster, ClusterParts, StartupProgress};
use crate::controller::{
    CONTROL_CORE, ControllerActor, ControllerContext, ControllerError, Origin, SettingsRules,
    imposed_defaults,
};
use crate::node::Node;
use crate::protocol::Listener;
use crate::replica::ReplicaManager;
use crate::storage::free_space_rules;

/// Entries of the metadata log between two snapshots.
const ENTRIES_PER_SNAPSHOT: u64 = 2_000;

/// How often a starting node checks whether its metadata is current.
const METADATA_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// State that a starting broker adds to the metadata.
pub(crate) enum Import {
    /// Topics whose logs were found on disk.
    Logs {
        found: MetadataImport,
        /// Whether the node has no metadata log from an earlier run.
        is_metadata_new: bool,
    },
    /// The Kafka cluster that the broker takes over.
    Kafka(KafkaCluster),
}

/// Starts the controller of `node`, waits until its metadata is applied (partitions are open,
/// settings in effect), registers the broker, and imports what it has `found`. Listeners must
/// be bound.
///
/// # Errors
/// The metadata log cannot be used, or another process has the node id.
pub(crate) async fn start(node: &Arc<Node>, found: Option<Import>) -> Result<(), ControllerError> {
    if let Some(cluster) = node.controller.cluster() {
        // A second process must not take part in elections either.
        reject_duplicate(cluster).await?;
    }
    let supervisor: &Supervisor = &node.supervisor;
    let handles = node.replica_handles();
    let manager: Arc<ArcSwapOption<Addr<ReplicaManager>>> = Arc::default();
    let current = Arc::clone(&manager);
    // The controller's responses promise that this actor has applied the change.
    let child = Child::new("replica manager", CONTROL_CORE, LastResort::StopBroker, {
        move |_, exit_notice| ReplicaManager::new(handles.clone(), exit_notice)
    });
    let publish = move |route: Route<ReplicaManager>| current.store(Some(route.addr));
    supervisor.start(child.publish(publish));
    let rules = SettingsRules {
        settings: Arc::clone(&node.settings),
        dynamic: Arc::clone(&node.dynamic),
        validation: Some(Arc::clone(node.partitions.validation())),
        ignores_case: node.storage.dirs().iter().any(|dir| dir.log_dir().ignores_case()),
        owner: Default::default(),
    };
    let raft = raft_settings(node);
    let metadata_env = raft.env.clone();
    let context = ControllerContext {
        origin: Origin {
            broker: node.broker_id,
            rules,
            bootstrap_users: node.logins.bootstrap_users(),
        },
        raft,
        first_level: node.first_level.unwrap_or(MetadataLevel::LATEST),
        publish: {
            let (current, changes) = (Arc::clone(&node.image), node.image_changes.clone());
            Arc::new(move |image| {
                current.store(image);
                changes.send_replace(());
            })
        },
        replicas: Arc::new(move |image| {
            if let Some(manager) = &*manager.load() {
                tell(manager, image);
            }
        }),
    };
    let (handle, own) = (node.controller.clone(), node.controller.clone());
    let child =
        Child::new("controller", CONTROL_CORE, LastResort::StopBroker, move |_, exit_notice| {
            ControllerActor::behind(&own, context.clone(), exit_notice)
        });
    let publish = move |route: Route<ControllerActor>| {
        handle.direct_to(Some(route.addr.as_ref().clone().recipient()));
    };
    supervisor.start(child.publish(publish));
    if let Some(cluster) = node.controller.cluster() {
        // A second process must not report its empty disks as the losses of the running broker.
        let is_confirmed =
            || cluster.voter.load().as_ref().is_some_and(|it| it.lease_renewed_ms() > 0);
        await_metadata(node, is_confirmed).await?;
        reject_duplicate(cluster).await?;
    }
    let found = match found {
        // Kafka's logs are judged against its topics, so those come before the registration.
        Some(Import::Kafka(kafka)) => node.controller.take_over(kafka).await.map(|()| None)?,
        Some(Import::Logs { found, is_metadata_new }) => {
            if node.controller.cluster().is_some() {
                node.controller.await_catch_up().await;
            }
            // An earlier registration in a new metadata log can only have come from other nodes.
            Some((found, is_metadata_new && take_in::knows_directories(node)))
        }
        None => None,
    };
    registration::register(node).await?;
    // An active controller of 0.4.0 raises a new cluster only when all voters have registered.
    await_metadata(node, || node.image.load().metadata_level() >= MetadataLevel::FLOOR).await?;
    if let Some(cluster) = node.controller.cluster() {
        activate(node, cluster)?;
    }
    if let Some((found, has_survived)) = found {
        take_in::take_in(node, found, has_survived).await?;
    }
    watch_log_dirs(node, metadata_env);
    legacy_loss::start(node);
    crate::tier::start(node.tier_handles(), &node.image.load(), supervisor);
    crate::expiry::start(node.queue_finder(), Arc::clone(&node.storage), supervisor);
    crate::cleaner::start(node.cleaner_handles(), supervisor);
    crate::repair::start(node.repair_handles(), supervisor);
    crate::balancer::start(node.balancer_handles(), supervisor);
    node.backup.start(supervisor);
    warn_of_changed_roles(node);
    compare_min_in_sync(node);
    log_imposed_defaults(node);
    crate::access::warn_of_gaps(node.access.as_ref(), &node.dynamic.load(), &node.image.load());
    Ok(())
}

async fn reject_duplicate(cluster: &Cluster) -> Result<(), ControllerError> {
    cluster.verify_own_addresses().await;
    cluster.status.duplicate().map_or(Ok(()), |_| Err(ControllerError::Unavailable))
}

/// Waits until this node's metadata `is_ready`.
async fn await_metadata(node: &Node, is_ready: impl Fn() -> bool) -> Result<(), ControllerError> {
    while !is_ready() {
        if node.supervisor.fatal_error().reason().is_some() {
            return Err(ControllerError::StorageFailed);
        }
        sleep(METADATA_POLL_INTERVAL).await;
    }
    Ok(())
}

/// Makes a node that has just registered an active member of its cluster.
fn activate(node: &Node, cluster: &Cluster) -> Result<(), ControllerError> {
    // With the joining mark, the next start would report as lost what this broker gets from now on.
    let voter = cluster.voter.load_full().ok_or(ControllerError::Unavailable)?;
    voter.mark_joined().map_err(|error| {
        node.controller.failure.note(&error);
        ControllerError::StorageFailed
    })?;
    cluster.adopt_restore_id(&node.image.load());
    cluster.renew_lease();
    cluster.status.update(|lifecycle| lifecycle.on_registered(&node.image.load()));
    cluster.compare_voters();
    let handles = LeaderHandles {
        settings: Arc::clone(&node.settings),
        session_ms: cluster.session_ms(),
        image: Arc::clone(&node.image),
        partitions: Arc::clone(&node.partitions),
        fetch_sessions: Arc::clone(&node.fetch_sessions),
        controller: node.controller.clone(),
    };
    leader::start(handles, &node.supervisor);
    Ok(())
}

fn watch_log_dirs(node: &Node, metadata_env: LogEnv) {
    let handles = LogDirHandles {
        broker_id: node.broker_id,
        incarnation: node.incarnation_id,
        image: Arc::clone(&node.image),
        dynamic: Arc::clone(&node.dynamic),
        configured: node.settings.log_dirs.clone(),
        metadata_dir: node.metadata_dir.clone(),
        metadata_env,
        storage: Arc::clone(&node.storage),
        controller: node.controller.clone(),
        status: node.controller.cluster().map(|cluster| Arc::clone(&cluster.status)),
        fatal_error: node.supervisor.fatal_error().clone(),
    };
    log_dirs::start(handles, &node.supervisor);
}

/// Warns if `process.roles` has lost a role that the cluster still counts on.
fn warn_of_changed_roles(node: &Node) {
    let Some(cluster) = node.controller.cluster() else { return };
    let (id, image) = (node.broker_id, node.image.load());
    let is_controller = node.settings.quorum.as_ref().is_some_and(|quorum| quorum.votes());
    if !is_controller && cluster.voters().contains(&id) {
        tracing::warn!(
            "this node is a quorum voter without the controller role: add that to process.roles, \
             or run `ottla metadata-quorum remove-controller --controller-id {id}`"
        );
    }
    if node.settings.listeners.is_empty() && image.topics_on(id).next().is_some() {
        tracing::warn!(
            "this node has replicas, but serves none without the broker role: add that to \
             process.roles, or move them with `ottla cluster balance --execute`"
        );
    }
}

/// Warns if the settings promise another durability than is in effect. A dynamic value or another
/// node's higher one may take precedence: the ELR is safe only if all brokers use the same.
fn compare_min_in_sync(node: &Node) {
    const KEY: &str = "min.insync.replicas";
    let given = node.settings.min_insync_replicas;
    let in_force = node.dynamic.load().min_insync_replicas;
    if let Some(place) = node.settings.values().place(KEY).filter(|_| given != in_force) {
        tracing::warn!(
            "{KEY}={given} (set {place}) has no effect: the cluster's value is {in_force}; change \
             it with `ottla configs --alter --broker-defaults --add-config {KEY}={given}`"
        );
    }
}

/// Logs the topic defaults that this broker takes from the cluster instead of its own settings.
fn log_imposed_defaults(node: &Node) {
    if node.settings.listeners.is_empty() {
        return;
    }
    let declared = ottla_config::declared_defaults(&node.settings);
    let mut imposed = imposed_defaults(&node.settings, &node.image.load(), node.broker_id);
    imposed.retain(|key, value| node.dynamic.load().get(key) == Some(value));
    for (key, value) in imposed {
        match declared.get(&key) {
            Some(own) => tracing::warn!(
                "{key}={own} has no effect while other brokers keep more: using {key}={value}; \
                 `ottla doctor` names them"
            ),
            None => tracing::info!("using the cluster's default {key}={value}"),
        }
    }
}

/// How a node reaches the other nodes of its cluster, and they reach it.
pub(crate) struct ClusterAccess {
    /// The metadata found on disk; `None` if the node joins a cluster that has already formed.
    pub(crate) remembered: Option<Arc<MetadataImage>>,
    /// The transport to controller listeners.
    pub(crate) transport: Arc<dyn Transport>,
    /// The transport to inter-broker listeners.
    pub(crate) broker_transport: Arc<dyn Transport>,
    /// The controller listener, if the node has one.
    pub(crate) listener: Option<Arc<Listener>>,
    pub(crate) progress: StartupProgress,
}

/// Makes `node` a member of a cluster, if its settings name one. Must be called before [`start`],
/// and before the controller listener is served.
pub(crate) fn join_cluster(node: &Node, access: ClusterAccess) {
    let Some(settings) = node.settings.quorum.clone() else { return };
    let ClusterAccess { remembered, transport, broker_transport, listener, progress } = access;
    let identity = node.identity();
    let last_run = |dir: &LogDir| dir.trust().incarnation.filter(|it| it.is_original);
    let predecessor = node.storage.dirs().iter().find_map(|dir| Some(last_run(dir.log_dir())?.id));
    let parts = ClusterParts {
        identity,
        predecessor,
        settings,
        remembered,
        transport,
        broker_transport,
        listener,
        progress,
    };
    let cluster = Cluster::start(parts, &node.supervisor);
    node.controller.join(Arc::clone(&cluster));
    let handles = LifecycleHandles {
        node_id: node.broker_id,
        settings: Arc::clone(&node.settings),
        cluster,
        image: Arc::clone(&node.image),
        partitions: Arc::clone(&node.partitions),
        fatal_error: node.supervisor.fatal_error().clone(),
    };
    actor::start(handles, &node.supervisor);
}

fn raft_settings(node: &Node) -> RaftSettings {
    let path = &node.metadata_dir;
    // Inside a log directory, the metadata log shares that directory's lock and health.
    let home = node.storage.dirs().iter().find(|dir| dir.log_dir().path() == path.as_path());
    let env = match home {
        Some(dir) => dir.log_dir().env().clone(),
        None => {
            let health = DirHealth::new(path);
            LogEnv {
                disk: health.enable_space_guard(&node.disk, free_space_rules(&node.settings)),
                health,
            }
        }
    };
    RaftSettings {
        node: node.broker_id,
        env,
        dir: path.join(format!("{CLUSTER_METADATA}-0")),
        entries_per_snapshot: node.entries_per_snapshot.unwrap_or(ENTRIES_PER_SNAPSHOT),
        lock: LogLock::default(),
    }
}
