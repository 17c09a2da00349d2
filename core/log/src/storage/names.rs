//! File and directory names, as built by Kafka's `LogFileUtils`, `LocalLog` and `UnifiedLog`.

use std::path::Path;

use ottla_wire::base::{Offset, TopicPartition};

/// Suffix of a file that holds batches.
pub(crate) const LOG: &str = "log";
/// Suffix of an offset index.
pub(crate) const INDEX: &str = "index";
/// Suffix of a time index.
pub(crate) const TIME_INDEX: &str = "timeindex";
/// Suffix of an index of aborted transactions.
pub(crate) const TXN_INDEX: &str = "txnindex";
/// Suffix of a copy of that index from before the recovery of its segment.
pub(crate) const SAVED_TXN_INDEX: &str = "txnindex.pending";
/// Suffix of a snapshot of producer state.
pub(crate) const SNAPSHOT: &str = "snapshot";
/// Suffix of the empty file that marks a segment until its repair is complete.
pub(crate) const DAMAGED: &str = "damaged";
/// The suffixes of a segment's files. The `.log` file is removed first: after a crash, the others
/// are then orphans, which opening the log removes.
pub(crate) const SEGMENT_FILES: [&str; 4] = [LOG, INDEX, TIME_INDEX, TXN_INDEX];
/// Added to a file that is to be deleted after `file.delete.delay.ms`.
pub(crate) const DELETED: &str = ".deleted";
/// Added to a segment that the cleaner is writing.
pub(crate) const CLEANED: &str = ".cleaned";
/// Added to a cleaned segment that is about to replace the original.
pub(crate) const SWAP: &str = ".swap";
/// Added to a segment file whose records were removed from the log by recovery or a truncation, but
/// are kept on disk (quarantined).
pub(crate) const ASIDE: &str = ".aside";
/// Added to a file with batches from behind a lost page, which a merge may put back in the log.
pub(crate) const PENDING: &str = ".aside.pending";
/// [`PENDING`], if the process that wrote the log kept no abort journal.
const PENDING_UNJOURNALED: &str = ".aside.pending.unjournaled";
/// The file with a log's unsynced abort markers. In a log directory, an empty file of this name
/// says that its logs keep one.
pub(crate) const ABORT_JOURNAL: &str = "ottla.aborts";
/// The file in a log directory with the flushed records that their segments have not synced.
pub const JOURNAL: &str = "ottla.journal";
/// The empty file in a log directory that may have lost writes while it kept no abort journals.
pub(crate) const LEGACY_LOSS: &str = "ottla.legacy-loss";
/// The empty file in a partition directory whose log fsyncs every write.
pub(crate) const FSYNC_MARK: &str = "ottla.fsynced";
/// Suffix of a partition directory that is scheduled for deletion.
pub(crate) const DELETE_DIR: &str = "-delete";
/// Suffix of a future replica's directory, which a move between log directories is filling.
pub(crate) const FUTURE_DIR: &str = "-future";
/// Suffix of the directory of a partition that is no longer assigned to this broker.
pub(crate) const STRAY_DIR: &str = "-stray";
/// The file with a topic's id.
pub(crate) const PARTITION_METADATA: &str = "partition.metadata";
/// The prefix of the empty file whose name repeats a topic's id.
pub(crate) const TOPIC_ID_MARK: &str = "ottla.topic-id.";
/// The file with the leader epochs' start offsets.
pub(crate) const LEADER_EPOCH_CHECKPOINT: &str = "leader-epoch-checkpoint";
/// The file that lists a log's closed segments.
pub(crate) const MANIFEST: &str = "ottla.segments";
/// The file with the checksums of a log's transaction indexes.
pub(crate) const TXN_CHECKSUMS: &str = "ottla.txn-checksums";
/// The directory of the metadata log; not a topic's.
pub const METADATA_LOG_DIR: &str = "__cluster_metadata-0";
/// The marker file that names the log directory to which a partition's log was moved.
pub(crate) const MOVED: &str = "ottla.moved";
/// The number of hex digits that make a directory name unique.
const UNIQUE: usize = 32;
/// The maximum length of a file name.
const MAX_NAME: usize = 255;

/// The name of a segment's file: the base offset padded to 20 digits, a dot, and `suffix`.
#[must_use]
pub(crate) fn segment_file(base_offset: Offset, suffix: &str) -> String {
    format!("{:020}.{suffix}", base_offset.0)
}

/// The ending of a pending file. `may_lack_aborts` says whether an abort marker before its batches
/// may be lost.
pub(crate) const fn pending_ending(may_lack_aborts: bool) -> &'static str {
    if may_lack_aborts { PENDING_UNJOURNALED } else { PENDING }
}

/// The inverse of [`pending_ending`].
pub(crate) fn may_lack_aborts(pending: &Path) -> bool {
    pending.file_name().is_some_and(|name| name.to_string_lossy().contains(PENDING_UNJOURNALED))
}

/// The kind of a file in a partition directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    /// A segment's record batches.
    Log(Offset),
    /// Offset index.
    Index(Offset),
    /// Time index.
    TimeIndex(Offset),
    /// Index of aborted transactions.
    TxnIndex(Offset),
    /// A copy of that index, which a merge consults.
    SavedTxnIndex(Offset),
    /// Producer state up to this offset.
    Snapshot(Offset),
    /// A file scheduled for deletion.
    Deleted,
    /// A leftover of interrupted log cleaning.
    Cleaned,
    /// A cleaned file that was about to replace the original.
    Swap,
    /// A quarantined segment that is no longer part of the log.
    Aside(Offset),
    /// A quarantined file whose batches may return to the log.
    Pending(Offset),
    /// Any other file.
    Other,
}

/// Classifies a file by its name.
#[must_use]
pub(crate) fn classify(name: &str) -> FileKind {
    if name.ends_with(DELETED) {
        return FileKind::Deleted;
    }
    if name.ends_with(CLEANED) {
        return FileKind::Cleaned;
    }
    if name.ends_with(SWAP) {
        return FileKind::Swap;
    }
    let Some((stem, suffix)) = name.split_once('.') else { return FileKind::Other };
    if stem.is_empty() || !stem.bytes().all(|byte| byte.is_ascii_digit()) {
        return FileKind::Other;
    }
    let Ok(offset) = stem.parse().map(Offset) else { return FileKind::Other };
    match suffix {
        LOG => FileKind::Log(offset),
        INDEX => FileKind::Index(offset),
        TIME_INDEX => FileKind::TimeIndex(offset),
        TXN_INDEX => FileKind::TxnIndex(offset),
        SAVED_TXN_INDEX => FileKind::SavedTxnIndex(offset),
        SNAPSHOT => FileKind::Snapshot(offset),
        _ if suffix.strip_prefix(LOG).is_some_and(|rest| rest.starts_with(PENDING)) => {
            FileKind::Pending(offset)
        }
        _ if suffix.strip_prefix(LOG).is_some_and(|rest| rest.starts_with(ASIDE)) => {
            FileKind::Aside(offset)
        }
        _ => FileKind::Other,
    }
}

/// The kind of a subdirectory of a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DirKind {
    /// A partition's log.
    Partition(TopicPartition),
    /// A deleted partition's log that awaits removal.
    Delete,
    /// A future replica of a move between log directories.
    Future,
    /// A partition that is no longer assigned to this broker.
    Stray,
    /// Any other directory, which is left alone.
    Other,
}

/// Classifies a directory by its name.
#[must_use]
pub(crate) fn classify_dir(name: &str) -> DirKind {
    // The metadata log belongs to the controller, which opens it by name.
    if name == METADATA_LOG_DIR {
        return DirKind::Other;
    }
    // Match `topic.<32 hex digits>-delete` in full, because a topic name may end in the same word.
    let unique = |suffix: &str| {
        name.strip_suffix(suffix)
            .and_then(|rest| rest.rsplit_once('.'))
            .is_some_and(|(_, id)| id.len() == UNIQUE && id.bytes().all(|b| b.is_ascii_hexdigit()))
    };
    if unique(DELETE_DIR) {
        return DirKind::Delete;
    }
    if unique(FUTURE_DIR) {
        return DirKind::Future;
    }
    if unique(STRAY_DIR) {
        return DirKind::Stray;
    }
    match name.rsplit_once('-') {
        Some((topic, partition))
            if !topic.is_empty() && partition.bytes().all(|b| b.is_ascii_digit()) =>
        {
            match partition.parse() {
                Ok(partition) => DirKind::Partition(TopicPartition::new(topic, partition)),
                Err(_) => DirKind::Other,
            }
        }
        _ => DirKind::Other,
    }
}

/// Whether a directory of this name holds a log that was set aside.
#[must_use]
pub fn is_stray_dir(name: &str) -> bool {
    classify_dir(name) == DirKind::Stray
}

/// The name for a deleted partition's directory: `topic-N.<uuid>-delete`, with the topic shortened
/// to keep the name within 255 bytes (`UnifiedLog.logDeleteDirName`).
#[must_use]
pub(crate) fn delete_dir(partition: &TopicPartition, unique: uuid::Uuid) -> String {
    unique_dir(partition, unique, DELETE_DIR)
}

/// The name for a directory that belongs to no partition of this broker: `topic-N.<uuid>-stray`.
#[must_use]
pub(crate) fn stray_dir(partition: &TopicPartition, unique: uuid::Uuid) -> String {
    unique_dir(partition, unique, STRAY_DIR)
}

/// The name for a future replica's directory: `topic-N.<uuid>-future`
/// (`UnifiedLog.logFutureDirName`).
#[must_use]
pub(crate) fn future_dir(partition: &TopicPartition, unique: uuid::Uuid) -> String {
    unique_dir(partition, unique, FUTURE_DIR)
}

/// Whether the full partition name fits in a [`future_dir`] name, so that it can be parsed back.
#[must_use]
pub(crate) fn has_future_dir(partition: &TopicPartition) -> bool {
    let partition = partition.dir_name();
    partition.len() + 1 + UNIQUE + FUTURE_DIR.len() <= MAX_NAME
}

/// Parses the partition from a `future_dir` name.
#[must_use]
pub fn partition_of_future(name: &str) -> Option<TopicPartition> {
    let (partition, _) = name.strip_suffix(FUTURE_DIR)?.rsplit_once('.')?;
    match classify_dir(partition) {
        DirKind::Partition(partition) => Some(partition),
        _ => None,
    }
}

fn unique_dir(partition: &TopicPartition, unique: uuid::Uuid, ending: &str) -> String {
    let suffix = format!("-{}.{}{ending}", partition.partition, unique.simple());
    let keep = partition.topic.len().min(MAX_NAME.saturating_sub(suffix.len()));
    // Topic names are ASCII. Any other name is kept whole rather than split inside a character.
    let topic = partition.topic.get(..keep).unwrap_or(&partition.topic);
    format!("{topic}{suffix}")
}

#[cfg(test)]
#[path = "names_tests.rs"]
mod tests;
