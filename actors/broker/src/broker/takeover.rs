//! The log directories' side of taking over a Kafka cluster from ZooKeeper, and its dry run.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use ottla_bridge::{KafkaBroker, KafkaLog, Role, Takeover, ZkError};
use ottla_client::Tcp;
use ottla_config::{SettingError, Settings};
use ottla_log::storage::start::{
    FoundLog, Inventory, MissingLogsPolicy, StartupConflict, StartupSettings, UnknownLogsPolicy,
    decide, inspect_in_use,
};
use ottla_log::storage::{DirOrigin, Disk, LogDir, StorageError, write_partition_metadata};
use ottla_runtime::{blocking, timeout};
use ottla_wire::base::{BrokerId, host_and_port};

use super::StartError;
use super::dirs::{fresh_id, identifies_cluster, startup_settings};
use crate::controller::SettingsRules;
use crate::login::uses_sasl;
use crate::zookeeper;

/// How long a dry run may read ZooKeeper.
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(120);

/// Describes the broker, if Kafka has left its log directories and Ottla has no metadata there.
/// `name` is its id and address.
///
/// # Errors
/// The directories do not fit the settings or each other.
pub(super) async fn kafka_broker(
    settings: &Arc<Settings>,
    disk: &Arc<dyn Disk>,
    scan: &Inventory,
    name: String,
) -> Result<Option<KafkaBroker>, StartError> {
    if identifies_cluster(scan) || scan.dirs.iter().all(|dir| dir.origin == DirOrigin::Other) {
        return Ok(None);
    }
    check_acl_location(settings).map_err(StartError::Setting)?;
    let asked = StartupSettings { is_takeover: true, ..startup_settings(settings) };
    let plan = decide(&asked, scan).map_err(|refusal| StartError::LogDir(refusal.into()))?;
    let (disk, found) = (Arc::clone(disk), logs_of(scan));
    let describe = move |log: FoundLog| {
        let described = KafkaLog { topic_id: log.topic_id, hints: log.traces(&*disk) };
        (log.partition, described)
    };
    let logs = blocking(move || found.into_iter().map(describe).collect()).await;
    let dynamic = Arc::new(ArcSwap::new(Arc::clone(settings)));
    Ok(Some(KafkaBroker {
        id: BrokerId(settings.node_id),
        name,
        cluster_id: plan.cluster_id.or_else(|| settings.ottla_cluster_id.clone()),
        logs: logs.map_err(|_| StartError::Interrupted)?,
        may_delete_topics: settings.delete_topic_enable,
        allows_unknown_logs: asked.unknown != UnknownLogsPolicy::Refuse,
        allows_missing_logs: asked.missing != MissingLogsPolicy::Refuse,
        has_authorizer: settings.authorizer.is_some(),
        has_sasl: settings.listeners.iter().any(|listener| uses_sasl(listener.protocol)),
        rules: Box::new(SettingsRules { settings: Arc::clone(settings), dynamic }),
        new_id: fresh_id,
    }))
}

/// Refuses a Kafka whose ACLs are in another tree, because the takeover would find none.
fn check_acl_location(settings: &Settings) -> Result<(), SettingError> {
    const KEY: &str = "authorizer.zookeeper.url";
    let own = settings.zookeeper.as_ref().map(|it| it.connect.as_str());
    let Some(other) = settings.get(KEY).map(str::trim).filter(|it| Some(*it) != own) else {
        return Ok(());
    };
    let reason = "a takeover imports only the ACLs under zookeeper.connect: copy the znodes \
                  /kafka-acl and /kafka-acl-extended there, then remove this setting";
    Err(SettingError::Conflict { key: KEY.into(), value: other.into(), reason: reason.into() })
}

fn logs_of(scan: &Inventory) -> Vec<FoundLog> {
    let logs = scan.dirs.iter().flat_map(|dir| {
        dir.partitions.iter().map(|(partition, topic_id)| FoundLog {
            dir: dir.path.clone(),
            partition: partition.clone(),
            topic_id: *topic_id,
        })
    });
    logs.collect()
}

/// The error for a takeover that is refused.
pub(super) fn refusal(takeover: &Takeover) -> Option<StartError> {
    let (first, others) = takeover.refusals.split_first()?;
    let reason = match others.len() {
        0 => first.clone(),
        more => format!("{first} (`ottla start --dry-run` shows {more} more)"),
    };
    Some(StartError::LogDir(StartupConflict::Takeover { reason }.into()))
}

/// Marks Kafka's log directories, before they are opened. Blocks.
pub(super) fn mark_dirs(disk: &dyn Disk, scan: &Inventory) -> Result<(), StorageError> {
    let used = scan.dirs.iter().filter(|dir| dir.meta.is_some() || !dir.partitions.is_empty());
    for dir in used {
        LogDir::begin_takeover(disk, &dir.path, dir.partitions.keys())?;
    }
    Ok(())
}

/// Gives Kafka's logs their topic ids. Matched by name, the logs of a late broker would pass for
/// those of a topic that was created again meanwhile. Blocks.
pub(super) fn write_topic_ids(
    disk: &dyn Disk,
    scan: &Inventory,
    takeover: &Takeover,
) -> Result<(), StorageError> {
    for log in logs_of(scan).iter().filter(|log| log.topic_id.is_none()) {
        if let Some(id) = takeover.topic_ids.get(&*log.partition.topic) {
            write_partition_metadata(disk, &log.dir.join(log.partition.dir_name()), *id)?;
        }
    }
    Ok(())
}

/// Plans the takeover that a start with these settings would make, and changes nothing. Kafka may
/// still be running. Must be called inside a running actix system.
///
/// # Errors
/// The log directories cannot be read, or do not fit the settings.
pub async fn plan_takeover(
    settings: Arc<Settings>,
    disk: Arc<dyn Disk>,
) -> Result<Takeover, StartError> {
    let (asked, own) = (startup_settings(&settings), Arc::clone(&disk));
    let scan = blocking(move || inspect_in_use(&*own, &asked)).await;
    let scan = scan.map_err(|_| StartError::Interrupted)?.map_err(StartError::LogDir)?;
    let address = settings.advertised_listeners.first().map(|it| host_and_port(&it.host, it.port));
    let name = format!("broker {} at {}", settings.node_id, address.unwrap_or_default());
    let mut plan = Takeover::default();
    let Some(broker) = kafka_broker(&settings, &disk, &scan, name).await? else {
        let text = "Nothing is taken over: the log directories are not a Kafka broker's in \
                    ZooKeeper mode.";
        plan.summary.push(text.to_owned());
        return Ok(plan);
    };
    let uses_zookeeper = settings.quorum.as_ref().is_some_and(|it| it.uses_zookeeper());
    let usable =
        settings.zookeeper.as_ref().filter(|it| uses_zookeeper && it.unsupported.is_none());
    let Some(zookeeper) = usable else {
        let text = "a takeover needs zookeeper.connect, and none of controller.quorum.*, \
                    zookeeper.ssl.client.enable and zookeeper.set.acl";
        plan.refusals.push(text.to_owned());
        return Ok(plan);
    };
    let read = async {
        let session = zookeeper::ensemble(zookeeper, Arc::new(Tcp)).connect().await?;
        let planned = Takeover::plan(&session, &broker).await;
        session.close().await;
        planned
    };
    match timeout(DRY_RUN_TIMEOUT, read).await.unwrap_or(Err(ZkError::Unreachable)) {
        Ok(planned) => plan = planned,
        Err(error) => {
            plan.refusals.push(format!("cannot read ZooKeeper at {}: {error}", zookeeper.connect));
        }
    }
    let crashed = scan.dirs.iter().filter(|dir| !dir.was_closed && !dir.partitions.is_empty());
    for dir in crashed.filter(|_| plan.role != Role::Unused) {
        let dir = dir.path.display();
        plan.warnings.push(format!("{dir} has not been closed cleanly, so its logs need recovery"));
    }
    Ok(plan)
}
