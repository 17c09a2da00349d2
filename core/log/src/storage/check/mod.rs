//! A read-only check of a log directory that reports what is wrong and where, without opening the
//! directory as a broker would.
//!
//! The check reads the same files with the same code as [`LogDir::open`](super::LogDir::open) and
//! log recovery, but changes nothing: a batch that recovery would truncate becomes a [`Finding`].

#[cfg(test)]
mod corruption;
mod finding;
mod partition;
mod segment;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::Path;

#[cfg(test)]
pub(crate) use corruption::{LogCorruption, find_corruption};
pub use finding::{Finding, FindingKind, Severity};
use ottla_wire::base::{Offset, TopicPartition};

use super::dir::{BootRecord, CLEAN_SHUTDOWN, LOCK, is_journal_intact, read_checkpoint};
use super::names::{self, DirKind, METADATA_LOG_DIR};
use super::{Checkpoint, Disk, LogDir, MetaProperties, StorageError};

/// The result of checking a log directory.
#[derive(Debug, Default)]
pub struct CheckReport {
    /// The problems, in the order they were found.
    pub findings: Vec<Finding>,
    /// The directory's `meta.properties`, if present.
    pub meta: Option<MetaProperties>,
    /// The partitions that have logs in the directory.
    pub partitions: Vec<TopicPartition>,
    /// The number of segments read.
    pub segments: u64,
    /// The number of valid batches in those segments.
    pub batches: u64,
    /// The total size of the valid batches.
    pub bytes: u64,
}

/// The state shared while a directory's logs are checked.
struct Context<'a> {
    disk: &'a dyn Disk,
    /// The partition being checked.
    partition: TopicPartition,
    /// Whether the newest batches may be torn, because the directory is in use or was not shut down
    /// cleanly.
    may_be_torn: bool,
    in_use: bool,
    /// The recovery points, if the next start will recover the logs from a power loss.
    recovery_points: Option<BTreeMap<TopicPartition, Offset>>,
    /// The first offset of each log that the cleaner has not passed.
    first_dirty: BTreeMap<TopicPartition, Offset>,
    /// A progress callback that receives the segment bytes processed since its last call.
    read: &'a dyn Fn(u64),
}

impl CheckReport {
    fn add(&mut self, severity: Severity, path: &Path, kind: FindingKind) {
        self.findings.push(Finding { severity, path: path.to_owned(), kind });
    }

    fn failed(&mut self, path: &Path, error: StorageError) {
        self.add(Severity::Error, path, FindingKind::Storage(error));
    }
}

/// The total size of all listable segments in a log directory, which is what [`check_dir_with`]
/// will read.
#[must_use]
pub fn segment_bytes(disk: &dyn Disk, path: &Path) -> u64 {
    let entries = disk.list(path).unwrap_or_default();
    let logs = entries.iter().filter(|entry| entry.is_dir && is_log(&entry.name));
    let of_log = |name: &str| {
        let files = disk.list(&path.join(name)).unwrap_or_default();
        let segments = files.iter().filter(|file| {
            !file.is_dir && matches!(names::classify(&file.name), names::FileKind::Log(_))
        });
        segments.map(|file| file.len).sum::<u64>()
    };
    logs.map(|entry| of_log(&entry.name)).sum()
}

fn is_log(name: &str) -> bool {
    matches!(names::classify_dir(name), DirKind::Partition(_)) || name == METADATA_LOG_DIR
}

/// Checks everything in a log directory.
#[must_use]
#[cfg(test)]
pub(crate) fn check_dir(disk: &dyn Disk, path: &Path) -> CheckReport {
    check_dir_with(disk, path, &|_| {})
}

/// Checks everything in a log directory, and repeatedly calls `read` with the number of additional
/// segment bytes processed.
#[must_use]
pub fn check_dir_with(disk: &dyn Disk, path: &Path, read: &dyn Fn(u64)) -> CheckReport {
    let mut checked = CheckReport::default();
    let entries = match disk.list(path) {
        Ok(entries) => entries,
        Err(error) => {
            checked.failed(path, StorageError::io("list", path, error));
            return checked;
        }
    };
    let in_use = in_use(disk, path, &mut checked);
    match LogDir::peek(disk, path) {
        Ok(meta) => checked.meta = meta,
        Err(error) => checked.failed(path, error),
    }
    let mut logs = BTreeMap::new();
    for entry in entries.iter().filter(|entry| entry.is_dir) {
        match names::classify_dir(&entry.name) {
            DirKind::Partition(partition) => drop(logs.insert(partition, path.join(&entry.name))),
            _ if entry.name == METADATA_LOG_DIR => {
                let partition = TopicPartition::new("__cluster_metadata", 0);
                logs.insert(partition, path.join(&entry.name));
            }
            DirKind::Stray => {
                checked.add(Severity::Warning, &path.join(&entry.name), FindingKind::Stray);
            }
            DirKind::Delete | DirKind::Future | DirKind::Other => {}
        }
    }
    let has_meta = entries.iter().any(|entry| entry.name == "meta.properties");
    // A separate `metadata.log.dir` has neither that file nor a clean shutdown marker.
    let is_log_dir = has_meta || logs.values().any(|log| !log.ends_with(METADATA_LOG_DIR));
    if !has_meta && is_log_dir {
        checked.add(Severity::Warning, path, FindingKind::NoMeta);
    }
    let clean = entries.iter().any(|entry| entry.name == CLEAN_SHUTDOWN);
    if is_log_dir && !clean && !in_use && !logs.is_empty() {
        checked.add(Severity::Note, path, FindingKind::Unclean);
    }
    let has_rebooted = BootRecord::read(disk, path).has_changed();
    let journal = path.join(names::JOURNAL);
    let has_journal = !clean && !in_use && entries.iter().any(|it| it.name == names::JOURNAL);
    let awaits_replay = has_journal && is_journal_intact(disk, &journal);
    if awaits_replay {
        let severity = if has_rebooted { Severity::Warning } else { Severity::Note };
        checked.add(severity, &journal, FindingKind::Journal);
    } else if has_journal {
        checked.add(Severity::Error, &journal, FindingKind::DamagedJournal);
    }
    let partition = TopicPartition::new("", 0);
    // `checkpoints` reports a file that cannot be read.
    let first_dirty = read_checkpoint(disk, path, Checkpoint::Cleaner).unwrap_or_default();
    let may_be_torn = in_use || !clean;
    let recovery_points = (!in_use && !clean && has_rebooted)
        .then(|| read_checkpoint(disk, path, Checkpoint::RecoveryPoint).unwrap_or_default());
    let mut context =
        Context { disk, partition, may_be_torn, in_use, recovery_points, first_dirty, read };
    let mut ends = BTreeMap::new();
    for (partition, dir) in logs {
        context.partition = partition.clone();
        if let Some(range) = partition::check(&context, &dir, &mut checked) {
            ends.insert(partition.clone(), range);
        }
        checked.partitions.push(partition);
    }
    // The checkpointed offsets also cover the records in the journal.
    if awaits_replay {
        ends.clear();
    }
    checkpoints(&context, path, &ends, &mut checked);
    checked
}

/// Whether a process has the directory open. Never creates the lock file.
fn in_use(disk: &dyn Disk, path: &Path, checked: &mut CheckReport) -> bool {
    let lock = path.join(LOCK);
    if !disk.exists(&lock).unwrap_or(false) {
        return false;
    }
    match disk.lock(&lock) {
        Ok(Some(_)) => false,
        Ok(None) => {
            checked.add(Severity::Note, path, FindingKind::InUse);
            true
        }
        Err(error) => {
            let error = StorageError::io("lock", &lock, error);
            checked.add(Severity::Warning, path, FindingKind::Storage(error));
            false
        }
    }
}

/// Compares the checkpoint files with the logs.
fn checkpoints(
    context: &Context<'_>,
    path: &Path,
    logs: &BTreeMap<TopicPartition, (Offset, Offset)>,
    checked: &mut CheckReport,
) {
    for which in Checkpoint::ALL {
        let file = path.join(which.file_name());
        let entries = match read_checkpoint(context.disk, path, which) {
            Ok(entries) => entries,
            Err(error) => {
                checked.add(Severity::Warning, &file, FindingKind::Storage(error));
                continue;
            }
        };
        for (partition, offset) in entries {
            let Some((start, end)) = logs.get(&partition) else { continue };
            // A running broker may have advanced between our reads of the log and of the
            // checkpoint.
            if offset <= *end || context.in_use {
                continue;
            }
            let severity = match which {
                Checkpoint::LogStart => Severity::Error,
                Checkpoint::RecoveryPoint | Checkpoint::HighWatermark => Severity::Warning,
                // The cleaner ignores an offset beyond the log, and a horizon is no offset.
                Checkpoint::Cleaner | Checkpoint::DeleteHorizon => continue,
            };
            let (start, end) = (*start, *end);
            checked.add(severity, &file, FindingKind::Checkpoint { partition, offset, start, end });
        }
    }
}
