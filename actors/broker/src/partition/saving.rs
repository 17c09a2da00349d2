//! What the uploader needs from the partitions that this broker leads.

use std::ops::Range;
use std::sync::Arc;

use actix::{Context, Handler, Message};
use ottla_log::partition::{PartitionError, ReadPlan, ReadView, TieredHistory};
use ottla_metadata::reports::ReportedSpace;
use ottla_runtime::ReplyPort;
use ottla_wire::base::{Bug, LeaderEpoch, Offset, TopicId, TopicPartition};

use super::{PartitionActor, PartitionCell, PartitionSpec, Partitions, Refusable};
use crate::storage::replies::ReadReply;
use crate::storage::{LogSummary, QueryForUpload, UploadQuery};

/// A led log at one moment. Until this is dropped, compaction acts on nothing that came later: it
/// would otherwise remove a value in favor of one that the restore point lacks.
pub(crate) struct LedLog {
    pub(crate) spec: Arc<PartitionSpec>,
    pub(crate) view: ReadView,
    cell: Arc<PartitionCell>,
}

impl LedLog {
    fn capture(cell: &Arc<PartitionCell>) -> Option<Self> {
        // The hold comes first, so that no pass is planned between the view and the hold.
        let holds = &cell.high_watermark.holds;
        holds.begin_upload();
        let Some(view) = cell.tail.view().filter(|view| view.is_leader) else {
            holds.end_upload();
            return None;
        };
        let log = Self { spec: cell.spec.load_full(), view, cell: Arc::clone(cell) };
        holds.allow_compaction_below(log.last_stable_offset());
        Some(log)
    }

    pub(crate) fn last_stable_offset(&self) -> Offset {
        self.view.limit(ottla_log::partition::Isolation::ReadCommitted)
    }

    /// Whether the cleaner may remove records of the log.
    pub(crate) fn is_cleaned(&self) -> bool {
        self.spec.log.compact || self.cell.kept_jobs().is_some()
    }

    /// Allows no further pass of the cleaner.
    pub(crate) fn stop_compaction(&self) {
        self.cell.high_watermark.holds.allow_compaction_below(Offset::ZERO);
    }

    /// Whether the leadership still lasts. If so, all that was read until now came from this log,
    /// and not from a truncated one or from a new topic of the same name.
    pub(crate) fn is_still_led(&self) -> bool {
        self.cell.tail.view().is_some_and(|view| view.continues(&self.view))
    }
}

impl Drop for LedLog {
    fn drop(&mut self) {
        self.cell.high_watermark.holds.end_upload();
    }
}

/// Sent by the uploader to the partition actor: query the log; replies through the port.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) enum ReadForUpload {
    /// An ordinary read, but with the uploader's own bounds.
    Records {
        start: Offset,
        max_bytes: u32,
        plan: ReadPlan,
        reply: ReplyPort<ReadReply>,
    },
    Query(UploadQuery),
}

impl Refusable for ReadForUpload {
    /// Dropping the port replies with a retriable error.
    fn refuse(self, _: PartitionError) {}
}

impl Handler<ReadForUpload> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: ReadForUpload, _: &mut Context<Self>) {
        match msg {
            ReadForUpload::Records { start, max_bytes, plan, reply } => {
                self.read_log(start, LeaderEpoch::NONE, max_bytes, plan, reply);
            }
            ReadForUpload::Query(query) => self.tell_log(move |log| QueryForUpload { log, query }),
        }
    }
}

impl Partitions {
    /// The logs that this broker leads. Each view has all that was acknowledged or read so far.
    pub(crate) fn led_logs(&self) -> Vec<LedLog> {
        self.cells.iter().filter_map(|cell| LedLog::capture(cell.value())).collect()
    }

    /// Lets retention delete the records of each replica that are below `saved_end`.
    pub(crate) fn release_saved(&self, saved_end: impl Fn(TopicId, i32) -> Offset) {
        for cell in &self.cells {
            let mut end = saved_end(cell.topic_id, cell.key().partition);
            if Bug::SegmentDeletedBeforeUpload.is_planted() {
                end = Offset(i64::MAX);
            }
            cell.high_watermark.holds.allow_retention_below(end);
        }
    }

    pub(crate) async fn summarize(
        &self,
        partition: &TopicPartition,
    ) -> Result<LogSummary, PartitionError> {
        let (reply, response) = ReplyPort::oneshot();
        self.send(partition, ReadForUpload::Query(UploadQuery::Summary(reply)));
        response.await
    }

    /// The size of a log's batches below `end`.
    pub(crate) async fn bytes_below(
        &self,
        partition: &TopicPartition,
        end: Offset,
    ) -> Result<u64, PartitionError> {
        let (reply, response) = ReplyPort::oneshot();
        self.send(partition, ReadForUpload::Query(UploadQuery::BytesBelow { end, reply }));
        response.await
    }

    /// What a log would free if it started at `start`.
    pub(crate) async fn space_below(
        &self,
        partition: &TopicPartition,
        start: Offset,
    ) -> Result<ReportedSpace, PartitionError> {
        let (reply, response) = ReplyPort::oneshot();
        self.send(partition, ReadForUpload::Query(UploadQuery::Space { start, reply }));
        response.await
    }

    /// The leader epochs and producers of a tiered log below `end`.
    pub(crate) async fn tiered_history(
        &self,
        partition: &TopicPartition,
        end: Offset,
    ) -> Result<TieredHistory, PartitionError> {
        let (reply, response) = ReplyPort::oneshot();
        self.send(partition, ReadForUpload::Query(UploadQuery::TieredHistory { end, reply }));
        response.await
    }

    /// Reads the first batches of `offsets` with their aborted transactions, even if DeleteRecords
    /// has passed them since `log` was captured.
    pub(crate) async fn read_for_upload(
        &self,
        log: &LedLog,
        offsets: Range<Offset>,
        max_bytes: u32,
    ) -> ReadReply {
        let start = offsets.start;
        let plan = ReadPlan {
            is_follower: false,
            checks_only: false,
            follower_start: Offset::NONE,
            limit: offsets.end,
            high_watermark: log.view.bounds.high_watermark,
            last_stable_offset: log.last_stable_offset(),
            log_start: log.view.bounds.log_start,
            lists_aborted: true,
            is_consumer: false,
            lookup: true,
        };
        let (reply, response) = ReplyPort::oneshot();
        self.send(&log.spec.partition, ReadForUpload::Records { start, max_bytes, plan, reply });
        match response.await {
            Err(PartitionError::OffsetOutOfRange { .. }) => {
                let (reply, response) = ReplyPort::oneshot();
                let query = UploadQuery::Deleted { start, max_bytes, plan, reply };
                self.send(&log.spec.partition, ReadForUpload::Query(query));
                response.await
            }
            read => read,
        }
    }
}
