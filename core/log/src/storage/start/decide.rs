//! Turns the results of the startup inspection into a plan.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ottla_wire::base::{BrokerId, TopicPartition};

use super::duplicates::{check_duplicates, is_replaced, is_superseded};
use super::{
    DirInventory, FoundLog, Inventory, Plan, StartupConflict, StartupSettings, UnknownLogsPolicy,
    lost,
};
use crate::storage::{DirOrigin, MetadataFault, MetadataScan};

/// Chooses the directory for the metadata log: the configured one, else the one that has it, else
/// the first usable one. `has_metadata` inspects a directory that is not in `log.dirs`.
///
/// # Errors
/// Fails if there are several metadata logs, if the configured directory has none while another has
/// one, or if the directories do not belong together.
pub(crate) fn choose_metadata_dir(
    settings: &StartupSettings,
    dirs: &[DirInventory],
    has_metadata: &dyn Fn(&Path) -> bool,
) -> Result<PathBuf, StartupConflict> {
    for (at, dir) in dirs.iter().enumerate() {
        if let Some(same) = dirs.iter().take(at).find(|other| other.real == dir.real) {
            return Err(StartupConflict::Twice {
                first: same.path.clone(),
                second: dir.path.clone(),
            });
        }
    }
    owner(settings, dirs)?;
    let found: Vec<&DirInventory> = dirs.iter().filter(|dir| dir.has_metadata).collect();
    let named = settings.metadata_dir.as_ref();
    match (named, found.as_slice()) {
        (Some(named), []) => Ok(named.clone()),
        (Some(named), [first, ..]) => {
            if found.iter().any(|dir| dir.path == *named) || has_metadata(named) {
                return Ok(named.clone());
            }
            Err(StartupConflict::MetadataElsewhere {
                named: named.clone(),
                found: first.path.clone(),
            })
        }
        (None, [only]) => Ok(only.path.clone()),
        (None, []) => {
            let usable = dirs.iter().find(|dir| dir.unusable.is_none());
            Ok(usable.or(dirs.first()).map(|dir| dir.path.clone()).unwrap_or_default())
        }
        (None, several) => Err(StartupConflict::TwoMetadata {
            found: several.iter().map(|dir| (dir.path.clone(), 0)).collect(),
        }),
    }
}

/// Decides how the broker starts, given what was found.
///
/// # Errors
/// Fails if the logs and the metadata disagree and no setting says how to resolve that.
pub fn decide(settings: &StartupSettings, seen: &Inventory) -> Result<Plan, StartupConflict> {
    let cluster_id = owner(settings, &seen.dirs)?;
    check_locations(&seen.dirs)?;
    let metadata = seen.metadata.as_ref();
    let fault = metadata.and_then(|metadata| metadata.fault.as_ref());
    if let (Some(kafka), Some(MetadataFault::Foreign { .. })) = (metadata, fault) {
        check_kafka_import(settings, kafka)?;
    }
    if let Some(fault) = fault.filter(|_| settings.unknown == UnknownLogsPolicy::Refuse) {
        if !settings.copies_metadata {
            return Err(StartupConflict::Metadata(fault.clone()));
        }
        // The logs are reconciled with the copy, once the broker has registered.
        let metadata_dir = seen.metadata_dir.clone();
        let plan = Plan { metadata_dir, cluster_id, discard_metadata: true, ..Plan::default() };
        return check_duplicates(seen, &plan).map(|()| plan);
    }
    if metadata.is_none()
        && settings.metadata_dir.is_none()
        && let Some(dir) = seen.dirs.iter().find(|dir| dir.unusable.is_some())
        && seen.dirs.iter().any(|dir| !dir.is_new())
    {
        // The metadata log may be in the unreadable directory.
        let why = dir.unusable.clone().unwrap_or_default();
        return Err(StartupConflict::Unusable { dir: dir.path.clone(), why });
    }
    let mut plan = Plan {
        metadata_dir: seen.metadata_dir.clone(),
        cluster_id,
        renew_metadata: fault.is_some(),
        ..Plan::default()
    };
    sort_logs(settings, seen, &mut plan)?;
    if let Some(metadata) = metadata {
        // Skip the search for missing logs on a node that joined with empty directories and has not
        // registered yet: it never had the logs that the metadata assigns to it.
        if !metadata.is_joining {
            lost::find(settings, seen, metadata, &mut plan)?;
        }
        // Also replace a metadata log that has lost all its entries, because a new log, unlike that
        // one, can bootstrap the cluster.
        plan.renew_metadata |= metadata.is_empty;
    }
    Ok(plan)
}

/// An import makes this broker the only replica of every partition. So it must have all committed
/// records, and no other node may join with logs that would then count as reassigned.
fn check_kafka_import(
    settings: &StartupSettings,
    kafka: &MetadataScan,
) -> Result<(), StartupConflict> {
    let own = BrokerId(settings.node_id);
    let mut partitions = Vec::new();
    for topic in kafka.image.topics() {
        for (state, index) in topic.partitions.iter().zip(0..) {
            let is_complete =
                state.isr.contains(&own) || kafka.image.elr(topic.id, index).contains(&own);
            if state.replicas != [own] && (settings.has_peers || !is_complete) {
                partitions.push(TopicPartition::new(topic.name.clone(), index));
            }
        }
    }
    partitions.sort_unstable();
    if partitions.is_empty() { Ok(()) } else { Err(StartupConflict::KafkaCluster { partitions }) }
}

/// Checks for misplaced, unmounted and duplicated directories.
fn check_locations(dirs: &[DirInventory]) -> Result<(), StartupConflict> {
    for new in dirs.iter().filter(|dir| dir.is_new()) {
        let dir = new.path.clone();
        if let Some(found) = new.nearby_log_dir.clone() {
            return Err(StartupConflict::Level { dir, found });
        }
        if let Some(mount) = new.awaits_mount.clone() {
            return Err(StartupConflict::Unmounted { dir, mount });
        }
    }
    let ids = |dir: &DirInventory| dir.id().map(|id| (id, dir.path.clone()));
    let mut known = BTreeMap::new();
    for (id, second) in dirs.iter().filter_map(ids) {
        if let Some(first) = known.insert(id, second.clone()) {
            return Err(StartupConflict::Copy { first, second });
        }
    }
    Ok(())
}

/// Checks that all directories with an owner belong to this node of one cluster, and returns the
/// cluster id.
fn owner(
    settings: &StartupSettings,
    dirs: &[DirInventory],
) -> Result<Option<String>, StartupConflict> {
    let owned: Vec<_> =
        dirs.iter().filter_map(|dir| Some((&dir.path, dir.meta.as_ref()?))).collect();
    // Before 2.4, Kafka stores no cluster id.
    let named = owned.iter().find(|(_, meta)| !meta.cluster_id.is_empty());
    let Some((first, theirs)) = named.or(owned.first()) else { return Ok(None) };
    let other = owned.iter().find(|(_, meta)| {
        meta.node_id != theirs.node_id
            || !meta.cluster_id.is_empty() && meta.cluster_id != theirs.cluster_id
    });
    if let Some((second, other)) = other {
        let whose = |meta: &crate::storage::MetaProperties| (meta.node_id, meta.cluster_id.clone());
        return Err(StartupConflict::Owners {
            first: ((*first).clone(), whose(theirs)),
            second: ((*second).clone(), whose(other)),
        });
    }
    // Reject another node's id only if the directories hold data. An earlier start with a wrong
    // `node.id` leaves only `meta.properties` behind, and must not block a corrected start.
    let is_used = dirs.iter().any(|dir| dir.has_metadata || !dir.partitions.is_empty());
    if theirs.node_id != settings.node_id && is_used {
        let (found, settings) = (theirs.node_id, settings.node_id);
        return Err(StartupConflict::OtherNode { dir: (*first).clone(), found, asked: settings });
    }
    Ok(Some(theirs.cluster_id.clone()).filter(|id| !id.is_empty()))
}

/// Finds logs of unknown topics, and partitions present in two directories.
fn sort_logs(
    settings: &StartupSettings,
    seen: &Inventory,
    plan: &mut Plan,
) -> Result<(), StartupConflict> {
    let mut unknown = Vec::new();
    let is_takeover = settings.is_takeover || resumes_takeover(seen);
    for dir in &seen.dirs {
        for partition in dir.remnants.iter().cloned() {
            plan.deleted_logs.push(FoundLog { dir: dir.path.clone(), partition, topic_id: None });
        }
        for (partition, topic_id) in &dir.partitions {
            let (partition, topic_id) = (partition.clone(), *topic_id);
            let log = FoundLog { dir: dir.path.clone(), partition, topic_id };
            match claim(seen.metadata.as_ref(), &log) {
                Claim::Deleted => plan.deleted_logs.push(log),
                // An import may be meant for this log, since older Kafkas write no topic ids.
                Claim::DeletedName
                    if !is_takeover && settings.unknown == UnknownLogsPolicy::Refuse =>
                {
                    plan.deleted_logs.push(log);
                }
                Claim::DeletedName | Claim::None => unknown.push(log),
                Claim::Topic if !is_takeover && is_superseded(seen, &log) => {
                    plan.deleted_logs.push(log);
                }
                Claim::Topic if !is_takeover && is_replaced(settings, seen, dir, &log) => {
                    plan.replaced.push(log);
                }
                Claim::Topic => {}
            }
        }
    }
    match settings.unknown {
        // The broker reconciles Kafka's logs with the cluster's metadata once it has registered.
        _ if is_takeover => {}
        // The rest of the metadata may know these logs.
        UnknownLogsPolicy::Refuse if settings.copies_metadata => {}
        UnknownLogsPolicy::Refuse if !unknown.is_empty() && !may_have_missed_deletions(seen) => {
            let metadata = seen.metadata.is_some().then(|| plan.metadata_dir.clone());
            return Err(StartupConflict::Unknown { logs: unknown, metadata });
        }
        UnknownLogsPolicy::Refuse => {
            // A log without a topic id cannot wait for the cluster's metadata, in which its name
            // may belong to a later topic.
            let is_deleted = |log: &FoundLog| log.topic_id.is_none() || is_superseded(seen, log);
            plan.deleted_logs.extend(unknown.into_iter().filter(is_deleted));
        }
        UnknownLogsPolicy::TakeIn => {
            if settings.has_peers && settings.forms_cluster && !unknown.is_empty() {
                return Err(StartupConflict::ImportWithPeers);
            }
            // The topics in this node's copy of a cluster's metadata may be the earlier ones.
            let may_be_old = settings.has_peers || settings.copies_metadata;
            let metadata = if may_be_old { None } else { seen.metadata.as_ref() };
            if let Some(logs) = name_conflicts(metadata, &unknown) {
                return Err(StartupConflict::Namesakes { logs });
            }
            plan.import = unknown;
        }
        UnknownLogsPolicy::SetAside => plan.abandon = unknown,
    }
    check_duplicates(seen, plan)
}

/// Whether an earlier start has obtained the metadata of a takeover, but has not registered.
fn resumes_takeover(seen: &Inventory) -> bool {
    seen.dirs.iter().any(|dir| dir.origin == DirOrigin::Takeover)
        && seen.metadata.as_ref().is_some_and(|it| it.image.brokers().next().is_some())
}

/// Whether the node may have received a snapshot that lacks a topic, and stopped before it removed
/// the topic's logs. Those with a topic id then stay until the broker reconciles them with the
/// cluster's metadata.
fn may_have_missed_deletions(seen: &Inventory) -> bool {
    let has_peers = |metadata: &MetadataScan| metadata.image.brokers().nth(1).is_some();
    seen.has_snapshot && seen.metadata.as_ref().is_some_and(has_peers)
}

/// The logs that cannot be imported because their name belongs to a topic with another id.
fn name_conflicts(metadata: Option<&MetadataScan>, unknown: &[FoundLog]) -> Option<Vec<FoundLog>> {
    let mut ids = BTreeMap::new();
    for topic in metadata.iter().flat_map(|metadata| metadata.image.topics()) {
        ids.insert(topic.name.clone(), topic.id);
    }
    let other = |log: &&FoundLog| {
        let id = log.topic_id;
        id.is_some_and(|id| *ids.entry(log.partition.topic.clone()).or_insert(id) != id)
    };
    let logs: Vec<FoundLog> = unknown.iter().filter(other).cloned().collect();
    (!logs.is_empty()).then_some(logs)
}

/// How the metadata relates to a log.
enum Claim {
    /// The log is a partition of an existing topic.
    Topic,
    /// The log's topic was deleted.
    Deleted,
    /// The log has no topic id, and a topic of its name was deleted.
    DeletedName,
    /// The log is unknown to the metadata.
    None,
}

fn claim(metadata: Option<&MetadataScan>, log: &FoundLog) -> Claim {
    let Some(metadata) = metadata else { return Claim::None };
    let FoundLog { partition, topic_id, .. } = log;
    let topic = metadata.image.topic(&partition.topic);
    // A log without a topic id is matched by topic name. Older Kafkas write none, and a power loss
    // under an earlier release may have taken it.
    let same = topic.filter(|topic| topic_id.is_none_or(|id| id == topic.id));
    let index = usize::try_from(partition.partition).unwrap_or(usize::MAX);
    match same {
        Some(topic) if index < topic.partitions.len() => Claim::Topic,
        _ if topic_id.is_some_and(|id| metadata.deleted.contains(&id)) => Claim::Deleted,
        _ if topic_id.is_none() && metadata.deleted_names.contains(&partition.topic) => {
            Claim::DeletedName
        }
        _ => Claim::None,
    }
}
