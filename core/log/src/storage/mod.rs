//! Segment files, indexes, checkpoints and recovery, behind the trait [`Disk`].
//!
//! The on-disk layout matches Kafka's byte for byte, so Kafka's tools can read these files and
//! either broker can open the other's directory:
//!
//! ```text
//! <log.dirs entry>/                         LogDir
//!   .lock                                   held while a process has the directory open
//!   .kafka_cleanshutdown                    present only after a clean shutdown
//!   .boot                                   kernel boot id when the directory was last used
//!   meta.properties                         the owning cluster and node
//!   ottla.directories                       the path of each log directory at the last start
//!   ottla.generation                        recognises a rollback, if the metadata is elsewhere
//!   ottla.incarnation                       the registered process that last used it (clusters)
//!   ottla.journal                           flushed records that their segments have not synced
//!   ottla.log-end-offsets                   where each log ended, to recognise a cut (clusters)
//!   ottla.log-start-offsets                 a copy of their checkpoint, to recognise corruption
//!   ottla.reserve                           space released for broker writes on a full disk
//!   ottla.scrub-position                    where the scrubber continues after a restart
//!   ottla.topic-ids                         the topic that each recovery point belongs to
//!   ottla.unconfirmed                       partitions whose checkpointed high watermark may lag
//!   recovery-point-offset-checkpoint        each partition's last flushed offset
//!   log-start-offset-checkpoint             each partition's log start offset
//!   replication-offset-checkpoint           each partition's high watermark
//!   cleaner-offset-checkpoint               the offset up to which each log is compacted
//!   ottla.delete-horizons                   when each compacted log has tombstones to remove
//!   <topic>-<partition>/                    Log
//!     00000000000000000000.log              record batches, back to back
//!     00000000000000000000.index            offset -> position, sparse
//!     00000000000000000000.timeindex        timestamp -> offset, sparse
//!     00000000000000000000.txnindex         aborted transactions; only in a log with markers
//!     00000000000000000042.snapshot         producer state (opaque here)
//!     00000000000000000042.log.aside        records that recovery or a truncation removed but kept
//!     00000000000000000042.damaged          marks a segment until its repair is complete
//!     leader-epoch-checkpoint               the start offset of each leader epoch
//!     partition.metadata                    the topic's id
//!     ottla.topic-id.<id>                     empty; keeps that id through a power loss
//!     ottla.segments                        the segments, to recognise a lost one
//!     ottla.txn-checksums                   the checksums of the transaction indexes
//!     ottla.expired                         what compaction has removed, and how far it has read
//!     ottla.compacted                       how far a former cleanup policy compacted the log
//!     ottla.dropped                         how far the cleaner has dropped finished jobs
//!     ottla.moved                           the log directory that this log was moved to
//!   <topic>-<partition>.<uuid>-future/      a future replica, copied from another log directory
//! ```
//!
//! A [`Log`] is owned by one actor and does bounded work per call. Slow work runs on another
//! thread: [`FlushJob`]s (fsync), [`DeleteJob`]s (file removal), and the recovery that
//! [`Log::open`] performs.
#![deny(clippy::indexing_slicing)]

mod bad_sectors;
mod block_cache;
mod buffer_pool;
pub mod check;
mod config;
pub mod crash;
mod dir;
mod direct;
mod disk;
mod error;
mod error_class;
mod expired;
mod free_space;
mod health;
mod index;
mod layer;
mod links;
mod lock_file;
mod log;
mod log_ends;
mod metadata;
pub mod names;
mod partition_log;
mod pending;
mod real_disk;
pub mod relocation;
mod runs;
mod saved_aborts;
mod scratch_disk;
mod segment;
mod shortage;
mod slice;
pub mod start;
mod tail;
mod unsynced;

pub use buffer_pool::{BufferPool, PooledBuffer};
pub use config::{LogConfig, age_limit};
pub use dir::{
    Checkpoint, CleanerState, DirOrigin, Incarnation, JournalWritten, LogDir, MetaProperties,
    Owner, ReplicaEvidence, ReplicaHistory, RestoreTarget, RunState, ScrubPosition, Trust,
    UncheckedLog, base64_uuid, complete_interrupted_moves, create_dir_durably, parse_base64_uuid,
    read_partition_metadata, read_topic_id_mark, write_atomically, write_partition_metadata,
};
pub(crate) use dir::{EpochStart, read_leader_epochs};
pub use disk::{DirEntry, DirLock, Disk, DiskFile, FileStat, MappedWords, OpenMode};
pub use error::{Problem, StorageError};
pub use error_class::ErrorClass;
pub use expired::Expired;
pub use free_space::{DiskSpace, FreeSpaceConfig};
pub use health::DirHealth;
pub use index::AbortedIndex;
pub use layer::{DiskCall, DiskLayer, FileCall};
pub(crate) use log::RetentionHold;
pub use log::repair::{
    Damage, DamageCause, RepairPlan, Rewrite, RewriteStep, Rewritten, ScrubFinding, ScrubJob,
    ScrubStep, Supply, Wanted,
};
pub use log::{
    AppendActivity, Appended, CleanedSegment, ColdRange, ColdVerification, DeleteJob, FlushJob,
    Flushed, JournalJob, Log, LogEnv, LogState, NextRead, OpenLog, Recovery, RecoveryProgress,
    ReplaceError, ReplaceJob, Replaced, Replacement, Retired, ScanDecision, ScanJob, ScanResult,
    SegmentInfo, SegmentSnapshot, SegmentTimestamps, SegmentWriter, Truncation, TruncationReason,
    WriteBackJob,
};
pub use metadata::{
    JoiningMark, MetadataFault, MetadataScan, PendingImport, drop_corrupt_prefix,
    quarantine_metadata,
};
pub use partition_log::{
    AppendContext, AppendError, AppendInfo, AppendOrigin, AppendOutcome, FoundOffset, LocalTier,
    LogRead, OffsetMismatch, OffsetQuery, PartitionLog, PartitionLogRules, Replicated,
    TransactionInDoubt, has_abort_marker,
};
pub use pending::PendingBatches;
pub use real_disk::RealDisk;
pub use runs::intact_batches;
pub use scratch_disk::ScratchDisk;
pub use segment::{BatchMeta, BatchVisitor};
pub use shortage::shortages;
pub use slice::LogSlice;
pub use start::StartupConflict;
pub use tail::{TailBatches, WrittenBatch};
