//! The log directories' side of taking over a Kafka cluster from ZooKeeper.

use std::sync::Arc;

use arc_swap::ArcSwap;
use ottla_bridge::{KafkaBroker, KafkaLog, Role, Session, Takeover, ZkError};
use ottla_config::{SettingError, Settings};
use ottla_log::storage::start::{
    FoundLog, Inventory, MissingLogsPolicy, StartupConflict, StartupSettings, UnknownLogsPolicy,
    decide,
};
use ottla_log::storage::{DirOrigin, Disk, LogDir, StorageError, write_partition_metadata};
use ottla_metadata::{MetadataImage, take_over};
use ottla_runtime::blocking;
use ottla_wire::base::BrokerId;

use super::StartError;
use super::dirs::{fresh_id, identifies_cluster, startup_settings};
use crate::access::AccessControl;
use crate::controller::SettingsRules;
use crate::login::uses_sasl;

/// Whether Kafka has left the log directories, and Ottla has no metadata there.
fn is_kafkas(scan: &Inventory) -> bool {
    !identifies_cluster(scan) && scan.dirs.iter().any(|dir| dir.origin != DirOrigin::Other)
}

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
    if !is_kafkas(scan) {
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
    let default_quota = |role: &str| {
        let rate = settings.get(&format!("quota.{role}.default"))?.trim();
        (rate.parse() != Ok(i64::MAX)).then(|| (format!("{role}_byte_rate"), rate.to_owned()))
    };
    Ok(Some(KafkaBroker {
        id: BrokerId(settings.node_id),
        name,
        cluster_id: plan.cluster_id.or_else(|| settings.ottla_cluster_id.clone()),
        logs: logs.map_err(|_| StartError::Interrupted)?,
        may_delete_topics: settings.delete_topic_enable,
        unknown_logs: asked.unknown,
        default_quotas: ["producer", "consumer"].into_iter().filter_map(default_quota).collect(),
        connect: settings.zookeeper.as_ref().map(|it| it.connect.clone()).unwrap_or_default(),
        allows_missing_logs: asked.missing != MissingLogsPolicy::Refuse,
        has_authorizer: settings.authorizer.is_some(),
        has_sasl: settings.listeners.iter().any(|listener| uses_sasl(listener.protocol)),
        rules: Box::new(SettingsRules {
            settings: Arc::clone(settings),
            dynamic,
            ..SettingsRules::default()
        }),
        new_id: fresh_id,
    }))
}

/// Plans the takeover, and checks the authorizer against its result as every later start will.
pub(super) async fn plan(
    session: &Session,
    broker: &KafkaBroker,
    settings: &Settings,
) -> Result<Takeover, ZkError> {
    let (mut plan, empty) = (Takeover::plan(session, broker).await?, MetadataImage::default());
    if let (Role::Founder(cluster), Some(control)) = (&plan.role, AccessControl::new(settings))
        && let Ok((image, _)) =
            empty.apply(&take_over(&empty, broker.id, cluster, settings.min_insync_replicas))
        && let Err(error) = control.check_start(settings, &image)
    {
        plan.refusals.push(error.to_string());
    }
    Ok(plan)
}

/// Checks a start that is no takeover. Kafka's logs need its znodes, which hold the only copy of
/// their ACLs and settings.
pub(super) fn check_without_znodes(
    settings: &Settings,
    scan: &Inventory,
) -> Result<(), StartError> {
    if !is_kafkas(scan) || scan.dirs.iter().all(|dir| dir.partitions.is_empty()) {
        return Ok(());
    }
    let is_open = settings.authorizer.as_ref().is_some_and(|it| it.allow_if_no_acl);
    let otherwise = match startup_settings(settings).unknown {
        UnknownLogsPolicy::Refuse => {
            "start once with --override ottla.unknown.logs=import to serve the logs without them"
        }
        UnknownLogsPolicy::TakeIn if is_open => {
            "set allow.everyone.if.no.acl.found=false until you have created the ACLs again"
        }
        _ => return Ok(()),
    };
    let reason = format!(
        "the ACLs, users and topic settings of these logs are in ZooKeeper: set zookeeper.connect \
         as Kafka had it, and no controller.quorum setting; if ZooKeeper's data is lost, \
         {otherwise}"
    );
    Err(StartError::LogDir(StartupConflict::Takeover { reason }.into()))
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
