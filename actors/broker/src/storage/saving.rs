//! What a storage actor does for the uploader: it describes logs, and keeps what is not saved yet.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicI64, AtomicU32};

use actix::{Context, Handler, Message};
use ottla_log::partition::{LeaderEpochCache, PartitionError, ReadPlan, TieredHistory};
use ottla_log::storage::Expired;
use ottla_metadata::reports::ReportedSpace;
use ottla_runtime::ReplyPort;
use ottla_wire::base::Offset;

use super::StorageActor;
use super::messages::LogId;
use super::ops::LogOp;
use super::replies::{ReadOutcome, ReadReply};

/// How far retention and compaction may go in a log. Written by the uploader.
#[derive(Debug)]
pub(crate) struct Holds {
    retention: AtomicI64,
    /// Applies while there are uploads. An abandoned one may end after the next has begun.
    compaction: AtomicI64,
    uploads: AtomicU32,
}

impl Holds {
    pub(super) fn none() -> Self {
        Self { retention: i64::MAX.into(), compaction: 0.into(), uploads: 0.into() }
    }

    pub(crate) fn allow_retention_below(&self, offset: Offset) {
        self.retention.store(offset.0, SeqCst);
    }

    /// Allows no compaction, until [`Self::allow_compaction_below`] or [`Self::end_upload`].
    pub(crate) fn begin_upload(&self) {
        self.compaction.store(0, SeqCst);
        self.uploads.fetch_add(1, SeqCst);
    }

    pub(crate) fn allow_compaction_below(&self, offset: Offset) {
        self.compaction.store(offset.0, SeqCst);
    }

    pub(crate) fn end_upload(&self) {
        self.uploads.fetch_sub(1, SeqCst);
    }

    /// The offset from which the backup still needs the records.
    pub(super) fn first_unsaved(&self) -> Offset {
        Offset(self.retention.load(SeqCst))
    }

    /// Lowers the offset below which a pass may be planned.
    pub(super) fn limit_compaction(&self, offset: Offset) -> Offset {
        match self.uploads.load(SeqCst) {
            0 => offset,
            _ => offset.min(Offset(self.compaction.load(SeqCst))),
        }
    }
}

/// What the plan of an upload needs to know about a log, besides its offsets.
pub(crate) struct LogSummary {
    pub(crate) bytes: u64,
    /// The end of the closed segments that are below the high watermark and due for tiering.
    pub(crate) closed_end: Offset,
    /// The end of the last damaged range; 0 if there is none.
    pub(crate) damage_end: Offset,
    pub(crate) expired: Expired,
    pub(crate) epochs: LeaderEpochCache,
}

/// A question of the uploader, or about the records that leave the disk.
pub(crate) enum UploadQuery {
    Summary(ReplyPort<Result<LogSummary, PartitionError>>),
    TieredHistory {
        end: Offset,
        reply: ReplyPort<Result<TieredHistory, PartitionError>>,
    },
    BytesBelow {
        end: Offset,
        reply: ReplyPort<Result<u64, PartitionError>>,
    },
    /// What the log start offset `start` would free.
    Space {
        start: Offset,
        reply: ReplyPort<Result<ReportedSpace, PartitionError>>,
    },
    /// Reads below the log start offset.
    Deleted {
        start: Offset,
        max_bytes: u32,
        plan: ReadPlan,
        reply: ReplyPort<ReadReply>,
    },
}

/// Sent by the partition actor to the storage actor: answer the uploader through the query's port.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct QueryForUpload {
    pub(crate) log: LogId,
    pub(crate) query: UploadQuery,
}

impl Handler<QueryForUpload> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: QueryForUpload, _: &mut Context<Self>) {
        self.submit(msg.log, LogOp::QueryForUpload(msg.query));
    }
}

impl StorageActor {
    pub(super) fn query_for_upload(&mut self, id: LogId, query: UploadQuery) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        let log = &mut slot.log;
        match query {
            UploadQuery::Summary(reply) => {
                let high = slot.high_watermark.get().unwrap_or_default();
                let due = log.copy_lag_start(ottla_runtime::now()).map_or(high, |it| it.min(high));
                reply.send(Ok(LogSummary {
                    bytes: log.log().size_in_bytes(),
                    closed_end: log.log().segment_base(due),
                    damage_end: log.log().damage().last().map_or(Offset::ZERO, |it| it.offsets.end),
                    expired: log.expired(),
                    epochs: log.epochs().clone(),
                }));
            }
            UploadQuery::TieredHistory { end, reply } => reply.send(Ok(log.tiered_history(end))),
            UploadQuery::BytesBelow { end, reply } => {
                let bytes = log.bytes_below(end);
                self.handles.used(id, &mut self.slots);
                reply.send(bytes.map_err(|error| self.read_failed(id, error)));
            }
            UploadQuery::Space { start, reply } => {
                let (freed_bytes, next) = log.log().segments_below(start);
                let next = next.map(|it| (it.end_offset, u64::from(it.size)));
                let is_disk_full = log.log().health().is_rejecting();
                reply.send(Ok(ReportedSpace { freed_bytes, next, is_disk_full }));
            }
            UploadQuery::Deleted { start, max_bytes, plan, reply } => {
                let read = log.read_deleted(start, max_bytes, plan.limit).and_then(|mut slice| {
                    log.verify(start, &mut slice)?;
                    Ok(ReadOutcome {
                        aborted: log.aborted_in(start, &slice)?,
                        expired: log.expired().missed_from(start),
                        records: (!slice.is_empty()).then_some(slice),
                        ..ReadOutcome::of(&plan)
                    })
                });
                self.handles.used(id, &mut self.slots);
                reply.send(read.map_err(|error| self.read_failed(id, error)));
            }
        }
    }
}
