//! Registers a starting node, and reports what it may have lost since its previous run.

use std::sync::Arc;
use std::time::Duration;

use ottla_cluster::timing::session_feature;
use ottla_config::{SecurityProtocol, SettingError};
use ottla_metadata::{
    BrokerEndpoint, BucketUse, DiskPressure, LossReport, MetadataImage, RegisterBrokerRecord,
};
use ottla_runtime::{blocking, timeout};
use uuid::Uuid;

use super::{bucket, known_partitions, loss};
use crate::access::{authorizer_feature, missing_authorizer};
use crate::controller::ControllerError;
use crate::login::groups_claim;
use crate::node::Node;
use crate::protocol::Listener;

/// How long a merge may delay the start. It goes on afterwards, with its partition offline.
const MAX_MERGE_WAIT: Duration = Duration::from_secs(10);

/// Registers this process under `node.incarnation_id`.
pub(super) async fn register(node: &Node) -> Result<(), ControllerError> {
    if node.controller.cluster().is_none() {
        let last_run = LastRun::of(node, &node.previous_image.swap(None).unwrap_or_default());
        let losses = loss::assess_standalone(node, last_run.is_copy).await;
        report(node, last_run, losses).await?;
        finish_takeover(node).await;
        await_merges(node).await;
        return Ok(());
    }
    // The logs are judged against all committed metadata, which this also opens.
    node.controller.await_catch_up().await;
    if missing_setting(node).is_some() {
        return Err(ControllerError::Unavailable);
    }
    let last_run = LastRun::of(node, &node.image.load());
    // Until now the image may have lacked ACLs, so the authorizer has used the one from the disk.
    let previous = node.previous_image.swap(None).unwrap_or_default();
    let losses = loss::assess(node, previous, last_run.is_copy).await;
    node.repair_handles().mark_damaged().await;
    report(node, last_run, losses).await?;
    record_incarnation(node).await;
    finish_takeover(node).await;
    Ok(())
}

/// A setting that the cluster's current metadata calls for, and without which the node must not
/// register.
pub(crate) fn missing_setting(node: &Node) -> Option<SettingError> {
    missing_authorizer(&node.settings, &node.image.load())
        .or_else(|| bucket::missing_bucket_setting(node))
}

/// What the node's previous registration shows.
#[derive(Clone, Copy)]
struct LastRun {
    /// Whether a log directory has been copied since, as when a backup of it is put back.
    is_copy: bool,
    bucket_use: Option<BucketUse>,
}

impl LastRun {
    fn of(node: &Node, image: &MetadataImage) -> Self {
        let registered = image.broker(node.broker_id);
        let mut dirs = node.storage.dirs().iter().filter(|dir| dir.is_online());
        let is_copy = registered.is_some_and(|it| {
            dirs.any(|dir| it.had_other_files(dir.id(), dir.log_dir().file_identity()))
        });
        Self { is_copy, bucket_use: registered.and_then(|it| it.bucket_use()) }
    }
}

async fn report(node: &Node, last_run: LastRun, losses: LossReport) -> Result<(), ControllerError> {
    node.controller.register_broker(registration(node, last_run), losses).await?;
    node.storage.dirs().iter().for_each(|dir| dir.log_dir().progress().on_reported());
    record_recovery(node).await;
    Ok(())
}

/// Writes the checkpoints after a power loss, and with them the new boot id. Until then, the start
/// after a kill would report the same power loss again.
async fn record_recovery(node: &Node) {
    let online = node.storage.dirs().iter().filter(|dir| dir.is_online());
    for dir in online.filter(|dir| dir.log_dir().lost_power()) {
        let dir = Arc::clone(dir.log_dir());
        if let Ok(Err(error)) = blocking(move || dir.write_checkpoints()).await {
            tracing::warn!(%error, "cannot record that this log directory is recovered");
        }
    }
}

/// Waits for a single broker's merges, so that its first clients find every partition online.
pub(super) async fn await_merges(node: &Node) {
    let is_merging = || node.image.load().recovering_partitions().next().is_some();
    if node.controller.cluster().is_some() || !is_merging() {
        return;
    }
    timeout(MAX_MERGE_WAIT, node.image_changes.subscribe().wait_for(|()| !is_merging())).await;
    // An image is published before the partitions have applied it.
    node.controller.await_catch_up().await;
}

async fn finish_takeover(node: &Node) {
    for dir in node.storage.dirs().iter().filter(|dir| dir.log_dir().is_taken_over()) {
        let dir = Arc::clone(dir.log_dir());
        if let Ok(Err(error)) = blocking(move || dir.finish_takeover()).await {
            tracing::warn!(%error, "cannot record that the takeover is complete");
        }
    }
}

/// Records in each log directory that the cluster now knows its condition.
async fn record_incarnation(node: &Node) {
    let (disk, dir) = (Arc::clone(&node.disk), node.metadata_dir.clone());
    if let Ok(Err(error)) = blocking(move || known_partitions::remove(&*disk, &dir)).await {
        tracing::warn!(%error, "the next start will overestimate the age of the logs");
    }
    for dir in node.storage.dirs().iter().filter(|dir| dir.is_online()) {
        let (dir, id) = (Arc::clone(dir.log_dir()), node.incarnation_id);
        if let Ok(Err(error)) = blocking(move || dir.record_incarnation(id)).await {
            tracing::warn!(%error, "the next start will treat this log directory as outdated");
        }
    }
}

/// Whether this node is a broker, and not only a controller.
fn serves(node: &Node) -> bool {
    !node.settings.listeners.is_empty()
}

fn registration(node: &Node, last_run: LastRun) -> RegisterBrokerRecord {
    let listeners = node.listeners.get().map(Vec::as_slice).unwrap_or_default();
    // Metadata responses omit a broker without an endpoint, also for the clients in its process.
    let in_process = (listeners.is_empty() && serves(node)).then(|| BrokerEndpoint {
        name: node.settings.inter_broker_listener_name.clone(),
        host: crate::changes::EMBEDDED.1.to_owned(),
        port: 0,
        security_protocol: protocol_id(SecurityProtocol::Plaintext),
    });
    let endpoints = listeners
        .iter()
        .chain(node.controller.cluster().and_then(|cluster| cluster.listener()))
        .map(|listener| BrokerEndpoint {
            name: listener.name.clone(),
            host: listener.advertised_host.clone(),
            port: listener.advertised_port,
            security_protocol: protocol_id(listener.protocol),
        })
        .chain(in_process)
        .collect();
    let mut features = RegisterBrokerRecord::features_of_this_build();
    if let Some(cluster) = node.controller.cluster() {
        features.extend([cluster.token.feature(), session_feature(cluster.session_ms())]);
    }
    features.extend(ottla_balancer::Config::features(&node.settings));
    features.extend(groups_claim::feature(&node.settings));
    if node.controller.cluster().is_some() {
        features.extend(authorizer_feature(&node.settings));
    }
    if listeners.iter().all(|it| it.is_local()) {
        features.push((Listener::ALL_LOCAL.to_owned(), 1, 1));
    }
    let mut record = RegisterBrokerRecord {
        broker_id: node.broker_id,
        incarnation_id: node.incarnation_id,
        endpoints,
        features,
        rack: node.settings.broker_rack.clone(),
        log_dirs: usable(node),
        ..RegisterBrokerRecord::default()
    };
    record.declare_defaults(&ottla_config::declared_defaults(&node.settings));
    if node.settings.values().given(ottla_config::UNCLEAN_ELECTION).is_some() {
        record.declare_unclean_elections(node.settings.unclean_leader_election_enable);
    }
    if node.settings.values().given("min.insync.replicas").is_some() {
        record.declare_min_isr(node.settings.min_insync_replicas);
    }
    let configured = bucket::configured_use(&node.settings);
    record.declare_bucket_use(configured.after(last_run.bucket_use, last_run.is_copy));
    for dir in node.storage.dirs().iter().filter(|dir| dir.is_online()) {
        record.declare_files(dir.id(), dir.log_dir().file_identity());
    }
    if node.controller.cluster().is_some() {
        record.declare_sync_confirmation();
    }
    if node.settings.cordoned_log_dirs == node.settings.log_dirs {
        record.cordon();
    }
    if node.storage.dirs().iter().any(|dir| dir.log_dir().has_legacy_loss()) {
        record.add_legacy_loss();
    }
    // Until its first report, the broker would look emptier than others on equally full disks.
    if serves(node) && node.controller.cluster().is_some() {
        let cordoned = &node.settings.cordoned_log_dirs;
        record.set_disk_pressure(node.storage.pressure(cordoned, DiskPressure::None));
    }
    if serves(node) { record } else { record.controller_only() }
}

/// Kafka's numbers (`SecurityProtocol.id`).
fn protocol_id(protocol: SecurityProtocol) -> i16 {
    match protocol {
        SecurityProtocol::Plaintext => 0,
        SecurityProtocol::Ssl => 1,
        SecurityProtocol::SaslPlaintext => 2,
        SecurityProtocol::SaslSsl => 3,
    }
}

/// The ids of the log directories that are online.
fn usable(node: &Node) -> Vec<Uuid> {
    node.storage.dirs().iter().filter(|dir| dir.is_online()).map(|dir| dir.id()).collect()
}
