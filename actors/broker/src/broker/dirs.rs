//! Log directories at startup: they are scanned, then locked and opened, before anything else
//! starts.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_bridge::{Role, Takeover};
use ottla_config::{Layer, SettingError, Settings};
use ottla_log::storage::start::{
    DirLocation, Inventory, MissingLogsPolicy, Plan, StartupSettings, UnknownLogsPolicy, decide,
    inspect, inspect_in_use, summarize_partitions, write_dir_locations,
};
use ottla_log::storage::{
    Disk, ErrorClass, JoiningMark, LogDir, MetadataFault, MetadataScan, Owner, PendingImport,
    StorageError, base64_uuid, complete_interrupted_moves, create_dir_durably, quarantine_metadata,
    write_partition_metadata,
};
use ottla_metadata::{CLUSTER_METADATA, LogCondition, MetadataImage, MetadataImport};
use ottla_runtime::{Clock, blocking, new_id};
use ottla_wire::base::{BrokerId, ProducerId, TopicPartition};
use uuid::Uuid;

use super::{StartError, takeover};
use crate::access::missing_authorizer;
use crate::controller::cluster::{FoundCluster, ProvisionalIds};
use crate::lifecycle::{Import, known_partitions, lost_backup_setting};
use crate::replica::LostDirs;
use crate::storage::free_space_rules;

/// Added to the highest known producer id when lost metadata is rebuilt, because higher ids may
/// have been allocated but appear in no file that was read.
const PRODUCER_ID_MARGIN: i64 = 1_000_000;

/// Open log directories and the cluster they belong to.
pub(super) struct Opened {
    pub(super) cluster_id: Arc<str>,
    /// Whether the cluster id is provisional, because the voters have not bootstrapped the cluster
    /// yet.
    pub(super) is_provisional: bool,
    pub(super) dirs: Vec<LogDir>,
    /// The directory of the metadata log.
    pub(super) metadata_dir: PathBuf,
    /// Log directories that are permanently lost.
    pub(super) lost_dirs: Arc<LostDirs>,
    /// What the metadata lacks and the controller must import.
    pub(super) imported: Option<Import>,
    /// The old metadata log that `imported` comes from, if any.
    pub(super) pending: Option<PendingImport>,
    /// The metadata image as of the last shutdown.
    pub(super) last_image: Arc<MetadataImage>,
}

/// What the node found out about its cluster, from its disks or from other nodes, before opening
/// the log directories.
#[derive(Default)]
pub(super) struct Discovered {
    /// The scan of the log directories, if one was made and it identifies this node's cluster.
    pub(super) scan: Option<Inventory>,
    /// The cluster that already exists, or that another voter is about to bootstrap.
    pub(super) cluster: Option<FoundCluster>,
    /// The takeover that this node is part of, if its log directories are Kafka's.
    pub(super) takeover: Option<Takeover>,
    /// The `host:port` of the controllers that ZooKeeper has named.
    pub(super) published: Vec<String>,
}

/// Extracts the settings that the startup checks of the log directories need.
#[must_use]
pub fn startup_settings(settings: &Settings) -> StartupSettings {
    let named = settings.layer("metadata.log.dir") != Layer::Default;
    StartupSettings {
        node_id: settings.node_id,
        log_dirs: settings.log_dirs.clone(),
        metadata_dir: named.then(|| settings.metadata_log_dir.clone()),
        unknown: UnknownLogsPolicy::from_name(&settings.ottla_unknown_logs),
        missing: match settings.ottla_missing_logs.as_str() {
            "recreate" | "make-anew" => MissingLogsPolicy::MakeAnew,
            _ => MissingLogsPolicy::Refuse,
        },
        is_takeover: false,
        has_peers: settings.quorum.as_ref().is_some_and(|quorum| {
            quorum.voters.iter().any(|voter| voter.id != settings.node_id)
                || quorum.bootstrap.len() > usize::from(quorum.votes())
        }),
        forms_cluster: false,
        copies_metadata: false,
    }
}

/// Scans the log directories and returns the result if it identifies this node's cluster. A
/// metadata log alone is not enough: a node that stopped before it replicated any metadata has one
/// too, but must ask the other nodes for the cluster again.
///
/// # Errors
/// The directories cannot be read.
pub(super) async fn find_metadata(
    settings: &Arc<Settings>,
    disk: &Arc<dyn Disk>,
) -> Result<Option<Inventory>, StartError> {
    Ok(Some(scan(settings, disk).await?).filter(identifies_cluster))
}

/// Scans the log directories.
///
/// # Errors
/// The directories cannot be read.
pub(super) async fn scan(
    settings: &Arc<Settings>,
    disk: &Arc<dyn Disk>,
) -> Result<Inventory, StartError> {
    let (settings, disk) = (Arc::clone(settings), Arc::clone(disk));
    let seen = blocking(move || inspect(&*disk, &startup_settings(&settings))).await;
    seen.map_err(|_| StartError::Interrupted)?.map_err(StartError::LogDir)
}

/// Like [`scan`], but also while another process has the directories open.
pub(super) async fn scan_in_use(
    settings: &Arc<Settings>,
    disk: &Arc<dyn Disk>,
) -> Result<Inventory, StartError> {
    let (asked, disk) = (startup_settings(settings), Arc::clone(disk));
    let seen = blocking(move || inspect_in_use(&*disk, &asked)).await;
    seen.map_err(|_| StartError::Interrupted)?.map_err(StartError::LogDir)
}

/// The settings with the id that the log directories hold, if they leave the id to ZooKeeper.
#[must_use]
pub fn with_stored_id(settings: &Settings, disk: &dyn Disk) -> Option<Settings> {
    settings.generates_id_above()?;
    let meta = settings.log_dirs.iter().find_map(|dir| LogDir::peek(disk, dir).ok()?)?;
    Some(settings.with_generated_id(meta.node_id))
}

pub(super) fn identifies_cluster(seen: &Inventory) -> bool {
    let metadata = seen.metadata.as_ref();
    metadata.is_some_and(|it| it.fault.is_some() || it.image.brokers().next().is_some())
}

/// The id of the node's cluster, if its metadata log is corrupt and no setting says what to do
/// about that. Another node may have an intact copy.
pub(super) fn cluster_of_corrupt_metadata<'a>(
    settings: &Settings,
    seen: &'a Inventory,
) -> Option<(&'a str, &'a MetadataFault)> {
    let fault = seen.metadata.as_ref()?.fault.as_ref()?;
    let policy = UnknownLogsPolicy::from_name(&settings.ottla_unknown_logs);
    if policy != UnknownLogsPolicy::Refuse || matches!(fault, MetadataFault::Foreign { .. }) {
        return None;
    }
    let meta = seen.dirs.iter().find_map(|dir| dir.meta.as_ref())?;
    Some((&meta.cluster_id, fault))
}

/// The settings that must not be used with the metadata on disk.
pub(super) fn conflicts_with_metadata(
    settings: &Settings,
    seen: &Inventory,
) -> impl Iterator<Item = SettingError> {
    let conflicts = seen.metadata.iter().flat_map(|MetadataScan { image, .. }| {
        let drill = super::check_drill(settings).err().filter(|_| image.is_drill());
        [drill, missing_authorizer(settings, image), lost_backup_setting(settings, image)]
    });
    conflicts.flatten()
}

/// Opens every log directory. An unusable one is skipped and logged as an error, as long as another
/// is usable.
///
/// # Errors
/// A directory is locked, the directories do not match the metadata, or none can be opened. Nothing
/// was changed in that case.
pub(super) async fn open_all(
    settings: Arc<Settings>,
    disk: Arc<dyn Disk>,
    clock: Clock,
    found: Discovered,
) -> Result<Opened, StartError> {
    let open = move || open_blocking(&settings, &disk, &clock, found);
    let opened = blocking(open).await;
    opened.unwrap_or_else(|_| Err(StartError::Interrupted))
}

fn open_blocking(
    settings: &Settings,
    disk: &Arc<dyn Disk>,
    clock: &Clock,
    Discovered { scan, cluster, takeover, .. }: Discovered,
) -> Result<Opened, StartError> {
    let is_formed = cluster.as_ref().is_some_and(|it| it.is_formed);
    let mut asked = StartupSettings {
        is_takeover: takeover.is_some(),
        forms_cluster: scan.is_none() && !is_formed,
        ..startup_settings(settings)
    };
    let scan = scan.map_or_else(|| inspect(&**disk, &asked), Ok).map_err(StartError::LogDir)?;
    asked.copies_metadata = if scan.metadata.as_ref().is_some_and(|it| it.fault.is_some()) {
        is_formed
    } else {
        // The scan overlooks a log that has nothing but this mark.
        let joining = JoiningMark::of(&metadata_log_in(&scan.metadata_dir));
        !asked.forms_cluster && joining.is_set(&**disk).map_err(StartError::LogDir)?
    };
    if let Some(conflict) = conflicts_with_metadata(settings, &scan).next() {
        return Err(StartError::Setting(conflict));
    }
    if takeover.is_none() {
        takeover::check_without_znodes(settings, &scan)?;
    }
    let plan = decide(&asked, &scan).map_err(|refusal| StartError::LogDir(refusal.into()))?;
    let recorded = || super::cluster_id::read(&**disk, &plan.metadata_dir);
    let recorded = || recorded().filter(|_| identifies_cluster(&scan));
    let mut known =
        plan.cluster_id.clone().or_else(recorded).or_else(|| settings.ottla_cluster_id.clone());
    let provisional = settings.quorum.as_ref().and_then(ProvisionalIds::of);
    let may_change = |ids: &ProvisionalIds| known.as_ref().is_none_or(|id| ids.has(id));
    let is_open = provisional.as_ref().is_some_and(may_change) && is_unused_node(&scan);
    let wanted = settings.ottla_cluster_id.clone().or(cluster.map(|it| it.id));
    if is_open && wanted.is_some() && wanted != known {
        // The node has no data yet and switches to another cluster id. Remove the old id from all
        // directories first, so that a crash cannot leave directories with different ids.
        for dir in scan.dirs.iter().filter(|dir| dir.meta.is_some()) {
            LogDir::disown(&**disk, &dir.path).map_err(StartError::LogDir)?;
        }
        known = None;
    }
    let is_provisional = is_open && settings.ottla_cluster_id.is_none() && !is_formed;
    let joins = is_formed || scan.metadata.as_ref().is_some_and(|it| it.is_joining);
    let cluster_id = known.or(wanted).unwrap_or_else(|| {
        let fresh = base64_uuid(fresh_id());
        provisional.map_or(fresh.clone(), |ids| ids.make(&fresh))
    });
    let owner = Owner { node_id: settings.node_id, cluster_id: cluster_id.clone() };
    if takeover.is_some() {
        takeover::mark_dirs(&**disk, &scan).map_err(StartError::LogDir)?;
    }
    let mut dirs = Vec::new();
    let mut failed = None;
    for path in &settings.log_dirs {
        let opened = LogDir::open_with_metadata_dir(
            Arc::clone(disk),
            path,
            &plan.metadata_dir,
            &owner,
            fresh_id(),
            clock.now(),
        );
        match opened.map_err(|error| with_space(&**disk, path, error)) {
            Ok(mut dir) => {
                dir.enable_space_guard(free_space_rules(settings));
                if settings.quorum.is_some() {
                    dir.enable_log_ends();
                }
                dirs.push(dir);
            }
            Err(error @ (StorageError::Locked { .. } | StorageError::WrongOwner { .. })) => {
                return Err(StartError::LogDir(error));
            }
            // A broker cannot run without its metadata directory.
            Err(error) if *path == plan.metadata_dir => return Err(StartError::LogDir(error)),
            // A node that joins a cluster reports only once which of its logs are lost. It cannot
            // tell without this directory, which may hold some of them.
            Err(error) if joins => {
                tracing::error!("all log directories must be usable for a node to join a cluster");
                return Err(StartError::LogDir(error));
            }
            Err(error) => {
                tracing::error!(dir = %path.display(), %error, "log directory is offline");
                failed = Some(error);
            }
        }
    }
    if let Some(error) = failed.filter(|_| dirs.is_empty()) {
        return Err(StartError::LogDir(error));
    }
    let has_opened_all = dirs.len() == settings.log_dirs.len();
    let is_new = scan.metadata.as_ref().is_none_or(|it| it.is_joining);
    let is_fresh_start = settings.quorum.is_some() && is_new && has_opened_all;
    if !settings.log_dirs.contains(&plan.metadata_dir) {
        let made = create_dir_durably(&**disk, &plan.metadata_dir);
        made.map_err(|source| {
            let (action, path) = ("create directory", plan.metadata_dir.clone());
            StartError::LogDir(StorageError::Io { action, path, source })
        })?;
        if settings.quorum.is_some() {
            let written = super::cluster_id::write(&**disk, &plan.metadata_dir, &cluster_id);
            written.map_err(StartError::LogDir)?;
        }
    }
    complete_interrupted_moves(&mut dirs, clock.now(), new_id).map_err(StartError::LogDir)?;
    if let Some(takeover) = &takeover {
        takeover::write_topic_ids(&**disk, &scan, takeover).map_err(StartError::LogDir)?;
    }
    if plan.discard_metadata {
        discard_metadata(&**disk, &plan.metadata_dir).map_err(StartError::LogDir)?;
    }
    let pending = renew_metadata(&**disk, &scan, &plan, &dirs).map_err(StartError::LogDir)?;
    let lost = pending.as_ref().map(|it| it.read(&**disk)).transpose();
    let lost = lost.map_err(StartError::LogDir)?;
    let lost = lost.or_else(|| plan.renew_metadata.then(MetadataImage::default));
    let taken_in = match takeover.map(|it| it.role) {
        Some(Role::Founder(kafka)) => Some(Import::Kafka(kafka)),
        _ => imported(&**disk, BrokerId(settings.node_id), lost.as_ref(), &plan)
            .map(|found| Import::Logs { found, is_metadata_new: is_new || plan.renew_metadata }),
    };
    apply_plan(&**disk, &scan, &plan, &mut dirs).map_err(StartError::LogDir)?;
    if settings.quorum.is_some() {
        restore_topic_ids(&scan, BrokerId(settings.node_id), &dirs);
        if !plan.discard_metadata && !plan.renew_metadata {
            let kept = keep_age_of_logs(&**disk, &scan, BrokerId(settings.node_id), &dirs);
            kept.map_err(StartError::LogDir)?;
        }
    }
    let last_image = scan.metadata.map(|metadata| metadata.image).unwrap_or_default();
    let Plan { metadata_dir, lost_dirs: ids, .. } = plan;
    let (cluster_id, last_image) = (cluster_id.into(), last_image.into());
    Ok(Opened {
        cluster_id,
        is_provisional,
        dirs,
        metadata_dir,
        lost_dirs: Arc::new(LostDirs { ids, has_opened_all, is_fresh_start }),
        imported: taken_in,
        pending,
        last_image,
    })
}

/// Adds the disk size to a disk-full error.
fn with_space(disk: &dyn Disk, dir: &Path, error: StorageError) -> StorageError {
    let space = dir.ancestors().find_map(|there| disk.space(there));
    match space.filter(|_| error.trouble() == Some(ErrorClass::Full)) {
        Some(space) => StorageError::no_start(dir, space),
        None => error,
    }
}

/// Whether the node has no records and no metadata, and has never voted.
fn is_unused_node(seen: &Inventory) -> bool {
    let is_blank = |metadata: &MetadataScan| metadata.fault.is_none() && metadata.is_unused;
    seen.metadata.as_ref().is_none_or(is_blank)
        && seen.dirs.iter().all(|dir| dir.partitions.is_empty() && dir.unusable.is_none())
}

fn metadata_log_in(home: &Path) -> PathBuf {
    home.join(format!("{CLUSTER_METADATA}-0"))
}

/// Replaces a corrupt metadata log by an empty one. Its joining mark tells the quorum that this
/// node has forgotten its votes and entries, and a later start that the copy is not complete.
fn discard_metadata(disk: &dyn Disk, home: &Path) -> Result<(), StorageError> {
    let to = quarantine_metadata(disk, home, fresh_id())?;
    tracing::warn!(
        to = %to.display(),
        "corrupt metadata log quarantined; copying the metadata from the cluster"
    );
    let path = metadata_log_in(home);
    if let Err(source) = disk.create_dir_all(&path).and_then(|()| disk.sync_dir(home)) {
        return Err(StorageError::Io { action: "create directory", path, source });
    }
    JoiningMark::of(&path).set_if_new(disk)
}

/// Rewrites the lost `partition.metadata` files of logs that an earlier release has created, from
/// the node's own metadata. The image by which the logs are opened is the cluster's, in which their
/// names may belong to later topics.
fn restore_topic_ids(seen: &Inventory, broker: BrokerId, dirs: &[LogDir]) {
    let Some(metadata) = &seen.metadata else { return };
    if metadata.fault.is_some() || metadata.is_joining {
        return;
    }
    for found in &seen.dirs {
        let Some(dir) = dirs.iter().find(|dir| dir.path() == found.path) else { continue };
        for (partition, _) in found.partitions.iter().filter(|(_, id)| id.is_none()) {
            let state = metadata.image.partition(&partition.topic, partition.partition);
            if state.is_some_and(|it| it.replicas.contains(&broker))
                && dir.partitions().binary_search(partition).is_ok()
                && let Some(topic) = metadata.image.topic(&partition.topic)
                && let Err(error) = write_partition_metadata(
                    &*dir.env().disk,
                    &dir.partition_dir(partition),
                    topic.id,
                )
            {
                tracing::warn!(%partition, %error, "cannot restore the topic id of a log");
            }
        }
    }
}

/// Saves the metadata that dates the logs, if any may have lost writes. If that fails, those logs
/// have no age unless this start registers.
fn keep_age_of_logs(
    disk: &dyn Disk,
    seen: &Inventory,
    broker: BrokerId,
    dirs: &[LogDir],
) -> Result<(), StorageError> {
    // A log directory's own disk can use its reserve.
    let home = dirs.iter().find(|dir| dir.path() == seen.metadata_dir);
    let disk = home.map_or(disk, |dir| &*dir.env().disk);
    let mut doubtful = dirs.iter().filter(|dir| dir.trust().condition >= LogCondition::Incomplete);
    if let Some(metadata) = seen.metadata.as_ref().filter(|_| doubtful.clone().next().is_some())
        && let Err(error) =
            known_partitions::save(disk, &seen.metadata_dir, &metadata.image, broker)
    {
        tracing::warn!(%error, "cannot record the age of the logs");
        doubtful.try_for_each(LogDir::revoke_incarnation)?;
    }
    Ok(())
}

/// Makes way for a new metadata log, if the plan says so. Returns the old log that is to be
/// imported, which may be left from an earlier start.
fn renew_metadata(
    disk: &dyn Disk,
    seen: &Inventory,
    plan: &Plan,
    dirs: &[LogDir],
) -> Result<Option<PendingImport>, StorageError> {
    let home = plan.metadata_dir.as_path();
    // Without a metadata log, its place depends on the order of `log.dirs`.
    let mut places = dirs.iter().map(LogDir::path).chain([home]);
    let earlier = places.find_map(|dir| PendingImport::find(disk, dir).transpose());
    let mut pending = earlier.transpose()?;
    if plan.renew_metadata {
        let fault = seen.metadata.as_ref().and_then(|metadata| metadata.fault.as_ref());
        let to = match fault.is_some() && pending.is_none() {
            true => pending.insert(PendingImport::begin(disk, home)?).path().to_owned(),
            false => quarantine_metadata(disk, home, fresh_id())?,
        };
        let why = fault.map_or("it was empty".to_owned(), ToString::to_string);
        tracing::warn!(to = %to.display(), why, "metadata log quarantined; starting a new one");
    }
    Ok(pending)
}

/// Marks the old metadata log as imported. Until that is durable, no client may change what another
/// import would restore.
///
/// # Errors
/// The log cannot be renamed.
pub(super) async fn finish_import(
    pending: Option<PendingImport>,
    disk: &Arc<dyn Disk>,
) -> Result<(), StartError> {
    let Some(pending) = pending else { return Ok(()) };
    let disk = Arc::clone(disk);
    let renamed = blocking(move || pending.finish(&*disk, fresh_id())).await;
    let to = renamed.map_err(|_| StartError::Interrupted)?.map_err(StartError::LogDir)?;
    tracing::info!(to = %to.display(), "the quarantined metadata log was imported");
    Ok(())
}

/// Returns the state that the controller must import into the metadata again, if any.
fn imported(
    disk: &dyn Disk,
    broker: BrokerId,
    lost: Option<&MetadataImage>,
    plan: &Plan,
) -> Option<MetadataImport> {
    if lost.is_none() && plan.import.is_empty() {
        return None;
    }
    let mut taken = lost.map(|lost| MetadataImport::from_image(lost, broker)).unwrap_or_default();
    let mut highest = taken.producer_id;
    for log in &plan.import {
        let traces = log.traces(disk);
        highest = highest.max(traces.producer_id.unwrap_or_default());
        let partition = &log.partition;
        taken.add(&partition.topic, log.topic_id, partition.partition, traces.epoch);
    }
    taken.producer_id = ProducerId(highest.0.saturating_add(PRODUCER_ID_MARGIN));
    Some(taken)
}

/// Applies the startup plan: renames logs and records the directory locations. Each step is
/// independent: after a crash the next startup decides about the rest.
fn apply_plan(
    disk: &dyn Disk,
    seen: &Inventory,
    plan: &Plan,
    dirs: &mut [LogDir],
) -> Result<(), StorageError> {
    for log in plan.quarantined() {
        if let Some(dir) = dirs.iter_mut().find(|dir| dir.path() == log.dir) {
            dir.mark_stray_at_startup(&log.partition, fresh_id())?;
        }
    }
    let warn_about = |partitions: Vec<&TopicPartition>, what: &str| {
        if !partitions.is_empty() {
            tracing::warn!("{}: {what}", summarize_partitions(partitions.into_iter()));
        }
    };
    let orphans = plan.deleted_logs.iter().chain(&plan.abandon).map(|log| &log.partition).collect();
    warn_about(orphans, "logs belong to no topic and were renamed to -stray");
    warn_about(
        plan.replaced.iter().map(|log| &log.partition).collect(),
        "logs were replaced while their directory was offline and were renamed to -stray",
    );
    let taken = plan.import.iter().map(|log| &log.partition).collect();
    warn_about(taken, "logs were missing from the metadata and are to be imported as topics");
    warn_about(plan.recreate.iter().collect(), "logs are missing and were recreated empty");
    // Opening the logs removes the signs of these losses, perhaps before they are reported.
    for dir in dirs.iter() {
        if plan.recreate.is_empty() {
            dir.record_lost_writes()?;
        } else {
            dir.revoke_incarnation()?;
        }
    }
    let notes = notes(disk, seen, dirs);
    for dir in dirs {
        // The recorded directory locations only improve later error messages, so a failure to write
        // them does not stop the startup.
        if let Err(error) = write_dir_locations(&*dir.env().disk, dir.path(), &notes) {
            tracing::warn!(%error, "cannot record the locations of the log directories");
        }
    }
    Ok(())
}

/// Returns the current location of each directory, plus the last known location of absent ones.
fn notes(disk: &dyn Disk, seen: &Inventory, dirs: &[LogDir]) -> Vec<DirLocation> {
    /// The maximum number of absent directories that are remembered.
    const MAX_ABSENT: usize = 64;
    let now = dirs.iter().map(|dir| DirLocation {
        id: dir.meta().directory_id,
        mounted_at: disk.mounted_at(dir.path()).unwrap_or_default(),
        path: disk.real_path(dir.path()).unwrap_or_else(|_| dir.path().to_owned()),
    });
    let mut notes: Vec<DirLocation> = now.collect();
    let ids: BTreeSet<Uuid> = notes.iter().map(|note| note.id).collect();
    let old = seen.dir_locations.iter().filter(|note| !ids.contains(&note.id));
    notes.extend(old.take(MAX_ABSENT).cloned());
    notes
}

/// Like Kafka's `Uuid.randomUuid`: skips ids whose text begins with a dash, which a command line
/// would parse as an option.
pub(crate) fn fresh_id() -> Uuid {
    loop {
        let id = new_id();
        if !base64_uuid(id).starts_with('-') {
            return id;
        }
    }
}

#[cfg(test)]
#[path = "dirs_tests.rs"]
mod tests;
