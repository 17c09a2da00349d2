//! Loading: a coordinator replays its log to the end before it serves requests.

use std::time::Duration;

use actix::{AsyncContext, Context};
use kafka_protocol::error::ResponseError;
use ottla_coordinator::group::{Outputs, Unreadable};
use ottla_runtime::{ReplyPort, now, tell};
use ottla_wire::base::Offset;

use super::messages::Loaded;
use super::{GroupCoordinatorActor, LogBatch};

/// The backoff after a failed read; the partition is probably starting or restarting.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// How many failed reads may report an unknown partition before that is logged as an error. The
/// partition's log may still be being created.
const QUIET_READS: u32 = 50;

/// The number of skipped records and batches that are logged individually; the rest are counted.
const MAX_LOGGED_SKIPS: u64 = 100;

/// A coordinator's progress in replaying its log.
#[derive(Debug, Default)]
pub(super) struct Loading {
    /// The log start offset when loading began; `None` before the first read.
    start: Option<Offset>,
    /// The number of skipped records and batches.
    skipped: u64,
    failed_reads: u32,
    /// Whether the read failure has been logged.
    error_logged: bool,
}

impl GroupCoordinatorActor {
    /// Reads the log from its start.
    pub(super) fn load(&mut self, ctx: &mut Context<Self>) {
        self.read_next(ctx, Offset::NONE);
    }

    fn read_next(&mut self, ctx: &Context<Self>, from: Offset) {
        let own = self.own_addr(ctx);
        let reply = ReplyPort::new(move |result| tell(&own, Loaded { from, result }));
        self.log.read(from, reply);
    }

    /// Replays one chunk of the log, then reads the next or starts serving.
    pub(super) fn on_chunk(&mut self, ctx: &mut Context<Self>, from: Offset, part: &LogBatch) {
        let start = *self.loading.start.get_or_insert(part.start);
        let from = from.max(start);
        if part.bytes.is_empty() {
            let mut out = Outputs::new();
            self.machine.on_loaded(now(), start.0..from.max(part.end).0, &mut out);
            let (partition, offset, skipped) = (self.partition, part.end, self.loading.skipped);
            if skipped > MAX_LOGGED_SKIPS {
                tracing::warn!(
                    partition,
                    skipped,
                    "skipped unreadable records in the offsets topic"
                );
            }
            tracing::debug!(partition, %offset, "finished loading groups");
            self.run(ctx, out);
            return self.reconcile_offsets(ctx);
        }
        let loaded = self.machine.load(from, &part.bytes);
        for (offset, why) in loaded.skipped {
            self.record_skipped(offset, why);
        }
        if loaded.next > from {
            self.machine.on_log_read(true);
            self.read_next(ctx, loaded.next);
        } else {
            self.on_unreadable(ctx, from, ResponseError::CorruptMessage);
        }
    }

    fn record_skipped(&mut self, offset: Offset, why: Unreadable) {
        self.loading.skipped += 1;
        if self.loading.skipped <= MAX_LOGGED_SKIPS {
            let partition = self.partition;
            tracing::warn!(partition, %offset, %why, "skipping unreadable offsets topic record");
        }
    }

    /// Handles a failed read: retries after a backoff for as long as this broker leads the
    /// partition.
    pub(super) fn on_unreadable(
        &mut self,
        ctx: &mut Context<Self>,
        from: Offset,
        error: ResponseError,
    ) {
        // A partition that is still opening its log returns NOT_LEADER_OR_FOLLOWER, so that error
        // does not count as a failed read.
        if error != ResponseError::NotLeaderOrFollower {
            self.machine.on_log_read(false);
            self.loading.failed_reads = self.loading.failed_reads.saturating_add(1);
            let is_early = error == ResponseError::UnknownTopicOrPartition
                && self.loading.failed_reads <= QUIET_READS;
            if !is_early && !std::mem::replace(&mut self.loading.error_logged, true) {
                let partition = self.partition;
                tracing::error!(partition, %from, %error, "cannot load groups, retrying");
            }
        }
        ctx.run_later(RETRY_BACKOFF, move |actor, ctx| actor.read_next(ctx, from));
    }
}
