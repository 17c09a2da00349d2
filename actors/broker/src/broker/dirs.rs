//! Log directories at startup: they are scanned, then locked and opened, before anything else
//! starts.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_config::{Layer, Settings};
use ottla_log::storage::start::{
    Asked, Missing, Note, Plan, Seen, Unknown, decide, look, named, write_notes,
};
use ottla_log::storage::{
    Disk, LogDir, MetadataSeen, Owner, StorageError, Trouble, base64_uuid, names, settle_moves,
};
use ottla_metadata::{MetadataImage, TakenIn};
use ottla_runtime::{Clock, blocking, new_id};
use ottla_wire::base::{BrokerId, Offset, ProducerId, TopicPartition};
use uuid::Uuid;

use super::StartError;
use crate::controller::{Drafts, Introduction};
use crate::storage::room_rules;

/// A safety margin for producer ids that may have been allocated but appear in no file that was
/// read.
const PRODUCER_IDS: i64 = 1_000_000;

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
    pub(super) gone: BTreeSet<Uuid>,
    /// Whether there was no metadata and all configured log directories could be opened.
    pub(super) begun_anew: bool,
    /// State that is missing from the metadata and must be imported into it again.
    pub(super) taken_in: Option<TakenIn>,
    /// The metadata image as of the last shutdown.
    pub(super) remembered: Arc<MetadataImage>,
}

/// The results of discovery, before the log directories are opened.
#[derive(Default)]
pub(super) struct Found {
    /// The scan of the log directories, if one was made and it identifies this node's cluster.
    pub(super) seen: Option<Seen>,
    /// The cluster that already exists, or that another voter is about to bootstrap.
    pub(super) met: Option<Introduction>,
}

/// Extracts the settings that the startup checks of the log directories need.
#[must_use]
pub fn asked(settings: &Settings) -> Asked {
    let named = settings.layer("metadata.log.dir") != Layer::Default;
    Asked {
        node_id: settings.node_id,
        log_dirs: settings.log_dirs.clone(),
        metadata_dir: named.then(|| settings.metadata_log_dir.clone()),
        unknown: match settings.ottla_unknown_logs.as_str() {
            "take-in" => Unknown::TakeIn,
            "set-aside" => Unknown::SetAside,
            _ => Unknown::Refuse,
        },
        missing: match settings.ottla_missing_logs.as_str() {
            "make-anew" => Missing::MakeAnew,
            _ => Missing::Refuse,
        },
    }
}

/// Scans the log directories and returns the result if it identifies this node's cluster. A node
/// that stopped before it replicated any metadata also has a metadata log, but must run discovery
/// again.
///
/// # Errors
/// The directories cannot be read.
pub(super) async fn find_metadata(
    settings: &Arc<Settings>,
    disk: &Arc<dyn Disk>,
) -> Result<Option<Seen>, StartError> {
    let (settings, disk) = (Arc::clone(settings), Arc::clone(disk));
    let seen = blocking(move || look(&*disk, &asked(&settings))).await;
    let seen = seen.map_err(|_| StartError::Interrupted)?.map_err(StartError::LogDir)?;
    let metadata = seen.metadata.as_ref();
    let says = metadata.is_some_and(|it| it.fault.is_some() || it.image.brokers().next().is_some());
    Ok(says.then_some(seen))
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
    found: Found,
) -> Result<Opened, StartError> {
    let open = move || open_blocking(&settings, &disk, &clock, found);
    let opened = blocking(open).await;
    opened.unwrap_or_else(|_| Err(StartError::Interrupted))
}

fn open_blocking(
    settings: &Settings,
    disk: &Arc<dyn Disk>,
    clock: &Clock,
    Found { seen, met }: Found,
) -> Result<Opened, StartError> {
    let asked = asked(settings);
    let seen = seen.map_or_else(|| look(&**disk, &asked), Ok).map_err(StartError::LogDir)?;
    let plan = decide(&asked, &seen).map_err(|refusal| StartError::LogDir(refusal.into()))?;
    let mut known = plan.cluster_id.clone().or_else(|| settings.ottla_cluster_id.clone());
    let drafts = settings.quorum.as_ref().and_then(Drafts::of);
    let is_draft = |drafts: &Drafts| known.as_ref().is_none_or(|id| drafts.has(id));
    let is_open = drafts.as_ref().is_some_and(is_draft) && has_only_waited(&seen);
    let has_begun = met.as_ref().is_some_and(|it| it.has_begun);
    let wanted = settings.ottla_cluster_id.clone().or(met.map(|it| it.cluster));
    if is_open && wanted.is_some() && wanted != known {
        // Clear the owner of all directories first, so that a crash cannot leave two cluster ids.
        for dir in seen.dirs.iter().filter(|dir| dir.meta.is_some()) {
            LogDir::disown(&**disk, &dir.path).map_err(StartError::LogDir)?;
        }
        known = None;
    }
    let is_provisional = is_open && settings.ottla_cluster_id.is_none() && !has_begun;
    let joins = has_begun || seen.metadata.as_ref().is_some_and(|it| it.is_joining);
    let cluster_id = known.or(wanted).unwrap_or_else(|| {
        let fresh = base64_uuid(fresh_id());
        drafts.map_or(fresh.clone(), |drafts| drafts.make(&fresh))
    });
    let owner = Owner { node_id: settings.node_id, cluster_id: cluster_id.clone() };
    let mut dirs = Vec::new();
    let mut failed = None;
    for path in &settings.log_dirs {
        let opened = LogDir::open(Arc::clone(disk), path, &owner, fresh_id(), clock.now());
        match opened.map_err(|error| with_space(&**disk, path, error)) {
            Ok(mut dir) => {
                dir.keep_room(room_rules(settings));
                dirs.push(dir);
            }
            Err(error @ (StorageError::Locked { .. } | StorageError::WrongOwner { .. })) => {
                return Err(StartError::LogDir(error));
            }
            // A broker cannot run without its metadata directory.
            Err(error) if *path == plan.metadata_dir => return Err(StartError::LogDir(error)),
            // A joining node reports its lost logs only once, and they may be in this directory.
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
    let all_there = dirs.len() == settings.log_dirs.len();
    let is_new = seen.metadata.as_ref().is_none_or(|it| it.is_joining);
    let begun_anew = settings.quorum.is_some() && is_new && all_there;
    if !settings.log_dirs.contains(&plan.metadata_dir) {
        let made = disk.create_dir_all(&plan.metadata_dir);
        made.map_err(|source| {
            let (action, path) = ("create directory", plan.metadata_dir.clone());
            StartError::LogDir(StorageError::Io { action, path, source })
        })?;
    }
    settle_moves(&mut dirs, clock.now(), new_id).map_err(StartError::LogDir)?;
    let taken_in = taken_in(&**disk, BrokerId(settings.node_id), &seen, &plan);
    carry_out(&**disk, &seen, &plan, &mut dirs).map_err(StartError::LogDir)?;
    let remembered = seen.metadata.map(|metadata| metadata.image).unwrap_or_default();
    let Plan { metadata_dir, gone, .. } = plan;
    let (cluster_id, remembered) = (cluster_id.into(), remembered.into());
    Ok(Opened {
        cluster_id,
        is_provisional,
        dirs,
        metadata_dir,
        gone,
        begun_anew,
        taken_in,
        remembered,
    })
}

/// Adds the disk size to a disk-full error.
fn with_space(disk: &dyn Disk, dir: &Path, error: StorageError) -> StorageError {
    let space = dir.ancestors().find_map(|there| disk.space(there));
    match space.filter(|_| error.trouble() == Some(Trouble::Full)) {
        Some(space) => StorageError::no_start(dir, space),
        None => error,
    }
}

/// Whether the node has no records and no metadata, and has never voted.
fn has_only_waited(seen: &Seen) -> bool {
    let is_blank = |metadata: &MetadataSeen| {
        metadata.fault.is_none() && !metadata.is_empty && metadata.image.offset() < Offset::ZERO
    };
    seen.metadata.as_ref().is_none_or(is_blank)
        && seen.dirs.iter().all(|dir| dir.partitions.is_empty() && dir.unusable.is_none())
}

/// Returns the state that the controller must import into the metadata again, if any.
fn taken_in(disk: &dyn Disk, broker: BrokerId, seen: &Seen, plan: &Plan) -> Option<TakenIn> {
    let lost = seen.metadata.as_ref().filter(|_| plan.renew_metadata);
    if lost.is_none() && plan.take_in.is_empty() {
        return None;
    }
    let mut taken = lost.map(|lost| TakenIn::from_image(&lost.image, broker)).unwrap_or_default();
    let mut highest = taken.producer_id;
    for log in &plan.take_in {
        let traces = log.traces(disk);
        highest = highest.max(traces.producer_id.unwrap_or_default());
        let partition = &log.partition;
        taken.add(&partition.topic, log.topic_id, partition.partition, traces.epoch);
    }
    taken.producer_id = ProducerId(highest.0.saturating_add(PRODUCER_IDS));
    Some(taken)
}

/// Applies the startup plan: renames logs and records the directory locations. Each step is
/// independent: after a crash the next startup decides about the rest.
fn carry_out(
    disk: &dyn Disk,
    seen: &Seen,
    plan: &Plan,
    dirs: &mut [LogDir],
) -> Result<(), StorageError> {
    if plan.renew_metadata {
        let home = &plan.metadata_dir;
        let from = home.join(names::METADATA_LOG_DIR);
        let unique = fresh_id().simple().to_string();
        let to = home.join(format!("{}.{unique}-stray", names::METADATA_LOG_DIR));
        rename(disk, &from, &to)?;
        let fault = seen.metadata.as_ref().and_then(|metadata| metadata.fault.as_ref());
        let why = fault.map_or("it was empty".to_owned(), ToString::to_string);
        tracing::warn!(to = %to.display(), why, "metadata log quarantined; starting a new one");
    }
    let aside = || plan.set_aside.iter().chain(&plan.give_up);
    for log in aside() {
        if let Some(dir) = dirs.iter_mut().find(|dir| dir.path() == log.dir) {
            dir.leave_out(&log.partition, fresh_id())?;
        }
    }
    let say = |partitions: Vec<&TopicPartition>, what: &str| {
        if !partitions.is_empty() {
            tracing::warn!("{}: {what}", named(partitions.into_iter()));
        }
    };
    let aside = aside().map(|log| &log.partition).collect();
    say(aside, "logs belong to no topic and were renamed to -stray");
    let taken = plan.take_in.iter().map(|log| &log.partition).collect();
    say(taken, "logs were missing from the metadata and were imported into their topics");
    say(plan.anew.iter().collect(), "logs are missing and were recreated empty");
    let notes = notes(disk, seen, dirs);
    for dir in dirs {
        // The notes only improve later error messages, so a failure does not stop the startup.
        if let Err(error) = write_notes(&*dir.env().disk, dir.path(), &notes) {
            tracing::warn!(%error, "cannot record the locations of the log directories");
        }
    }
    Ok(())
}

fn rename(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), StorageError> {
    let renamed = disk.rename(from, to).and_then(|()| match from.parent() {
        Some(parent) => disk.sync_dir(parent),
        None => Ok(()),
    });
    let path = from.to_owned();
    renamed.map_err(|source| StorageError::Io { action: "rename", path, source })
}

/// Returns the current location of each directory, plus the last known location of absent ones.
fn notes(disk: &dyn Disk, seen: &Seen, dirs: &[LogDir]) -> Vec<Note> {
    /// The maximum number of absent directories that are remembered.
    const OLD: usize = 64;
    let now = dirs.iter().map(|dir| Note {
        id: dir.meta().directory_id,
        mounted_at: disk.mounted_at(dir.path()).unwrap_or_default(),
        path: disk.real_path(dir.path()).unwrap_or_else(|_| dir.path().to_owned()),
    });
    let mut notes: Vec<Note> = now.collect();
    let ids: BTreeSet<Uuid> = notes.iter().map(|note| note.id).collect();
    let old = seen.notes.iter().filter(|note| !ids.contains(&note.id));
    notes.extend(old.take(OLD).cloned());
    notes
}

/// Like Kafka's `Uuid.randomUuid`: skips ids whose text begins with a dash, which a command line
/// would parse as an option.
fn fresh_id() -> Uuid {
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
