//! Starts the controller and the replica manager of a broker, and makes the broker known.

use std::path::Path;
use std::sync::Arc;

use actix::Addr;
use arc_swap::ArcSwapOption;
use ottla_client::Transport;
use ottla_log::storage::{DirHealth, LogEnv};
use ottla_metadata::{CLUSTER_METADATA, MetadataImage, MetadataImport};
use ottla_quorum::{LogLease, RaftSettings};
use ottla_runtime::{Child, Cores, LastResort, Route, Supervisor, tell};
use uuid::Uuid;

use super::duties;
use super::registration::{self, serves, usable};
use crate::controller::cluster::{Cluster, ClusterParts};
use crate::controller::{
    CONTROL_CORE, ControllerActor, ControllerContext, ControllerError, SettingsRules,
};
use crate::node::Node;
use crate::protocol::Listener;
use crate::replica::ReplicaManager;
use crate::storage::free_space_rules;

/// Entries of the metadata log between two snapshots.
const ENTRIES_PER_SNAPSHOT: u64 = 2_000;

/// Starts the controller of `node`, waits until its metadata is carried out (partitions are open,
/// settings in force), registers the broker, and writes down again what was lost and found.
/// Listeners must be bound.
///
/// # Errors
/// The metadata log cannot be used; a log line says why.
pub(crate) async fn start(
    node: &Arc<Node>,
    found: Option<MetadataImport>,
) -> Result<(), ControllerError> {
    let supervisor: &Supervisor = &node.supervisor;
    let handles = node.replica_handles();
    let manager: Arc<ArcSwapOption<Addr<ReplicaManager>>> = Arc::default();
    let current = Arc::clone(&manager);
    // without it what the controller answers would not be so
    let child = Child::new("replica manager", CONTROL_CORE, LastResort::StopBroker, {
        move |_, exit_notice| ReplicaManager::new(handles.clone(), exit_notice)
    });
    let publish = move |route: Route<ReplicaManager>| current.store(Some(route.addr));
    supervisor.start(child.publish(publish));
    let context = ControllerContext {
        broker: node.broker_id,
        raft: raft_settings(node),
        rules: Arc::new(SettingsRules {
            settings: Arc::clone(&node.settings),
            dynamic: Arc::clone(&node.dynamic),
        }),
        publish: {
            let current = Arc::clone(&node.image);
            Arc::new(move |image| current.store(image))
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
    // What a second node with this id lacks, the broker has not lost.
    if let Some(cluster) = node.controller.cluster()
        && cluster.is_registered_elsewhere().await
    {
        return Err(ControllerError::Unavailable);
    }
    registration::register(node).await?;
    if let Some(cluster) = node.controller.cluster() {
        // With the mark, the next start would declare lost what this broker gets from now on.
        let voter = cluster.voter.load_full().ok_or(ControllerError::Unavailable)?;
        voter.has_joined().map_err(|error| {
            node.controller.failure.note(&error);
            ControllerError::StorageFailed
        })?;
        cluster.has_registered(node.incarnation_id, &node.image.load());
        cluster.take_part(serves(node));
        cluster.compare_voters();
        duties::begin(node);
    }
    if let Some(found) = found {
        node.controller.take_in(found).await?;
    }
    watch_directories(node);
    compare_min_in_sync(node);
    Ok(())
}

/// Says so if the settings promise another durability than is in force. A cluster keeps the value
/// with which it began, as Kafka does: eligible replicas are only safe if all brokers use one.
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

/// Lets `node` find the others of its cluster by `transport`, if its settings name any: by what it
/// remembers of them, which is nothing if it joins those who have formed one. To be called before
/// [`start`], and before `listener` is served, by which they reach this node.
pub(crate) fn join_cluster(
    node: &Node,
    remembered: Option<Arc<MetadataImage>>,
    transport: Arc<dyn Transport>,
    listener: Option<Arc<Listener>>,
) {
    if let Some(quorum) = &node.settings.quorum {
        let cluster = Cluster::new(ClusterParts {
            node_id: node.broker_id,
            cluster_id: Arc::clone(&node.cluster_id),
            settings: quorum.clone(),
            remembered,
            transport,
            listener,
            cores: Arc::downgrade(&node.cores),
            lost: node.supervisor.fatal_error().clone(),
        });
        let weak = Arc::downgrade(&cluster);
        node.controller.join(cluster);
        node.cores.run_on(CONTROL_CORE, move || drop(actix::spawn(Cluster::attend(weak))));
    }
}

/// Why `node` must not serve: another one runs with its id.
pub(crate) async fn twin(node: &Node) -> Option<String> {
    node.controller.cluster()?.twin().await.map(|place| twin_runs(&place))
}

/// Why a node must not serve whose id another one has.
pub(crate) fn twin_runs(place: &str) -> String {
    format!("another node with this id is running {place}: give this node a different id")
}

fn raft_settings(node: &Node) -> RaftSettings {
    let path = &node.metadata_dir;
    // inside a log directory its lock and its health count for the metadata log too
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
        entries_per_snapshot: ENTRIES_PER_SNAPSHOT,
        lease: LogLease::default(),
    }
}

/// From now on a log directory that fails is made known to the cluster.
fn watch_directories(node: &Arc<Node>) {
    let weak = Arc::downgrade(node);
    let cores: Arc<Cores> = Arc::clone(&node.cores);
    let watch: crate::storage::OfflineWatch = Arc::new(move |directory: Uuid| {
        let weak = weak.clone();
        cores.run_on(CONTROL_CORE, move || {
            actix::spawn(async move {
                if let Some(node) = weak.upgrade() {
                    directory_failed(&node, directory).await;
                }
            });
        });
    });
    node.storage.watch(&watch);
}

async fn directory_failed(node: &Node, directory: Uuid) {
    let left = usable(node);
    if left.is_empty() {
        let dirs = node.settings.log_dirs.iter().map(|dir| absolute(dir));
        let dirs = dirs.collect::<Vec<_>>().join(", ");
        return node
            .supervisor
            .fatal_error()
            .report(&format!("all log directories have failed: {dirs}"));
    }
    let metadata = &node.metadata_dir;
    if node.storage.dir(directory).is_some_and(|dir| dir.log_dir().path() == metadata.as_path()) {
        let dir = absolute(metadata);
        let why = format!("the log directory that holds the metadata log has failed: {dir}");
        return node.supervisor.fatal_error().report(&why);
    }
    if let Err(error) = node.controller.log_dirs_failed(node.broker_id, left).await {
        tracing::error!(%directory, %error, "cannot report a log directory failure");
    }
}

fn absolute(dir: &Path) -> String {
    std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned()).display().to_string()
}
