//! Checks one partition directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use ottla_wire::base::Offset;

use super::segment::{self, Indexes, Segment};
use super::{CheckReport, Context, FindingKind, Severity};
use crate::partition::decode_snapshot;
use crate::storage::names::{self, FileKind, LEADER_EPOCH_CHECKPOINT};
use crate::storage::{StorageError, intact_batches, read_leader_epochs, read_partition_metadata};

/// The largest snapshot that is read.
const MAX_SNAPSHOT: usize = 256 << 20;

/// The files of a partition, by base offset.
#[derive(Default)]
struct Files {
    logs: BTreeMap<Offset, u64>,
    indexes: BTreeSet<Offset>,
    time_indexes: BTreeSet<Offset>,
    snapshots: BTreeSet<Offset>,
    aside: Vec<(String, Offset, u64)>,
}

/// Checks a partition's files. Returns the start and end offsets of its log, if it has one whose
/// last segment can be read.
pub(super) fn check(
    context: &Context<'_>,
    dir: &Path,
    checked: &mut CheckReport,
) -> Option<(Offset, Offset)> {
    let files = match list(context, dir) {
        Ok(files) => files,
        Err(error) => {
            checked.failed(dir, error);
            return None;
        }
    };
    let range = segments(context, dir, &files, checked);
    for base in files.indexes.iter().filter(|base| !files.logs.contains_key(base)) {
        let path = dir.join(names::segment_file(*base, names::INDEX));
        checked.add(Severity::Warning, &path, FindingKind::Orphan);
    }
    for (name, base, bytes) in &files.aside {
        quarantined(context, &dir.join(name), *base, *bytes, checked);
    }
    if let Some((_, end)) = range {
        snapshots(context, dir, &files, end, checked);
        epochs(context, dir, end, checked);
    }
    if let Err(error) = read_partition_metadata(context.disk, dir) {
        checked.failed(dir, error);
    }
    range
}

fn quarantined(
    context: &Context<'_>,
    path: &Path,
    base: Offset,
    bytes: u64,
    checked: &mut CheckReport,
) {
    let offsets = match intact_batches(context.disk, path, base) {
        Ok(runs) => runs.first().zip(runs.last()).map(|((_, a), (_, z))| a.start..=z.end.plus(-1)),
        Err(error) => {
            let error = StorageError::io("read", path, error);
            checked.add(Severity::Warning, path, FindingKind::Storage(error));
            None
        }
    };
    let kind = FindingKind::Quarantined { file: path.to_owned(), bytes, offsets };
    checked.add(Severity::Warning, path, kind);
}

fn list(context: &Context<'_>, dir: &Path) -> Result<Files, StorageError> {
    let entries = context.disk.list(dir).map_err(|error| StorageError::io("list", dir, error))?;
    let mut files = Files::default();
    for entry in entries.iter().filter(|entry| !entry.is_dir) {
        match names::classify(&entry.name) {
            FileKind::Log(base) => drop(files.logs.insert(base, entry.len)),
            FileKind::Index(base) => drop(files.indexes.insert(base)),
            FileKind::TimeIndex(base) => drop(files.time_indexes.insert(base)),
            FileKind::Snapshot(base) => drop(files.snapshots.insert(base)),
            FileKind::Aside(base) | FileKind::Pending(base) => {
                files.aside.push((entry.name.clone(), base, entry.len));
            }
            // The broker removes leftovers of an interrupted deletion or cleaning.
            FileKind::TxnIndex(_)
            | FileKind::Deleted
            | FileKind::Cleaned
            | FileKind::Swap
            | FileKind::SavedTxnIndex(_)
            | FileKind::Other => {}
        }
    }
    Ok(files)
}

fn segments(
    context: &Context<'_>,
    dir: &Path,
    files: &Files,
    checked: &mut CheckReport,
) -> Option<(Offset, Offset)> {
    let (first, _) = files.logs.first_key_value()?;
    let mut end = *first;
    let mut is_end_known = true;
    let mut holes = Vec::new();
    for (base, len) in &files.logs {
        let path = dir.join(names::segment_file(*base, names::LOG));
        let findings = checked.findings.len();
        if *base < end {
            let kind = FindingKind::Overlap { expected: end, begins: *base };
            checked.add(Severity::Error, &path, kind);
        }
        // Compaction leaves gaps in the part of a log that it has passed.
        if *base > end && context.first_dirty.get(&context.partition) < Some(base) {
            holes.push((end, *base));
        }
        let indexes = Indexes {
            offset: files.indexes.contains(base),
            time: files.time_indexes.contains(base),
        };
        let next = files.logs.range(base.plus(1)..).next().map(|(next, _)| *next);
        let segment = Segment { base: *base, len: *len, next, indexes };
        let found = segment::check(context, dir, &segment, checked);
        if context.in_use && was_replaced(context, dir, &segment) {
            checked.findings.truncate(findings);
            continue;
        }
        is_end_known = found.is_some();
        end = end.max(found.unwrap_or(*base));
    }
    if let Some((from, next)) = holes.first().copied() {
        let kind = FindingKind::OffsetGap { from, next, count: holes.len() };
        checked.add(Severity::Note, dir, kind);
    }
    is_end_known.then_some((*first, end))
}

/// Whether a running broker has rewritten a closed segment, or merged the next one into it, since
/// the directory was listed. The listed size and offsets then do not apply to the file.
fn was_replaced(context: &Context<'_>, dir: &Path, segment: &Segment) -> bool {
    let len = |base| {
        let stat = context.disk.stat(&dir.join(names::segment_file(base, names::LOG)));
        stat.map(|stat| stat.map(|stat| stat.len)).ok()
    };
    segment.next.is_some_and(|next| {
        len(segment.base).is_some_and(|len| len != Some(segment.len)) || len(next) == Some(None)
    })
}

fn snapshots(
    context: &Context<'_>,
    dir: &Path,
    files: &Files,
    end: Offset,
    checked: &mut CheckReport,
) {
    for offset in &files.snapshots {
        let path = dir.join(names::segment_file(*offset, names::SNAPSHOT));
        let content = match context.disk.read_small(&path, MAX_SNAPSHOT) {
            Ok(Some(content)) => content,
            // A running broker has just deleted the snapshot.
            Ok(None) => continue,
            Err(error) => {
                checked.failed(&path, StorageError::io("read", &path, error));
                continue;
            }
        };
        if let Err(error) = decode_snapshot(&content) {
            checked.add(Severity::Warning, &path, FindingKind::Snapshot(error));
        } else if *offset > end && !context.in_use {
            let kind = FindingKind::BeyondLogEnd { offset: *offset, end };
            checked.add(Severity::Warning, &path, kind);
        }
    }
}

fn epochs(context: &Context<'_>, dir: &Path, end: Offset, checked: &mut CheckReport) {
    let path = dir.join(LEADER_EPOCH_CHECKPOINT);
    let epochs = match read_leader_epochs(context.disk, dir) {
        Ok(epochs) => epochs,
        Err(error) => {
            checked.add(Severity::Warning, &path, FindingKind::Storage(error));
            return;
        }
    };
    let rising = |pair: &[crate::storage::EpochStart]| match pair {
        [a, b] => a.epoch < b.epoch && a.start_offset <= b.start_offset,
        _ => true,
    };
    if !epochs.windows(2).all(rising) {
        checked.add(Severity::Warning, &path, FindingKind::Epochs);
    }
    if let Some(last) = epochs.last().filter(|last| last.start_offset > end && !context.in_use) {
        let kind = FindingKind::BeyondLogEnd { offset: last.start_offset, end };
        checked.add(Severity::Warning, &path, kind);
    }
}
