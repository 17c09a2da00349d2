//! A coordinator reads its log to the end before it serves.

use std::time::Duration;

use actix::{AsyncContext, Context};
use kafka_protocol::error::ResponseError;
use ottla_coordinator::group::{Outputs, Unreadable};
use ottla_runtime::{ReplyPort, now, tell};
use ottla_wire::base::Offset;

use super::messages::Loaded;
use super::{GroupCoordinatorActor, LogBatch};

/// How soon a failed read is tried again: its partition is starting or being rebuilt.
const RETRY: Duration = Duration::from_millis(100);

/// For so many reads a partition may be unknown without a fault: its log is still being made.
const QUIET_READS: u32 = 50;

/// Of so many records and batches that are left out it is said why; the others are counted.
const NAMED: u64 = 100;

/// How far the log has been read.
#[derive(Debug, Default)]
pub(super) struct Loading {
    /// Where the log began when loading did; none before that.
    start: Option<Offset>,
    /// How many records and batches were left out.
    skipped: u64,
    failed_reads: u32,
    /// It was said that the log cannot be read.
    complained: bool,
}

impl GroupCoordinatorActor {
    /// Reads the log from its start.
    pub(super) fn load(&mut self, ctx: &mut Context<Self>) {
        self.read_on(ctx, Offset::NONE);
    }

    fn read_on(&mut self, ctx: &Context<Self>, from: Offset) {
        let own = self.own(ctx);
        let reply = ReplyPort::new(move |result| tell(&own, Loaded { from, result }));
        self.log.read(from, reply);
    }

    /// A part was read: take it in, and read on or start to serve.
    pub(super) fn on_part(&mut self, ctx: &mut Context<Self>, from: Offset, part: &LogBatch) {
        let start = *self.loading.start.get_or_insert(part.start);
        let from = from.max(start);
        if part.bytes.is_empty() {
            let mut out = Outputs::new();
            self.machine.on_loaded(now(), start.0..from.max(part.end).0, &mut out);
            let (partition, offset, skipped) = (self.partition, part.end, self.loading.skipped);
            if skipped > NAMED {
                tracing::warn!(partition, skipped, "records of the offsets topic were left out");
            }
            tracing::debug!(partition, %offset, "groups are loaded");
            return self.run(ctx, out);
        }
        let loaded = self.machine.load(from, &part.bytes);
        for (offset, why) in loaded.skipped {
            self.left_out(offset, why);
        }
        if loaded.next > from {
            self.machine.on_log_read(true);
            self.read_on(ctx, loaded.next);
        } else {
            self.on_unreadable(ctx, from, ResponseError::CorruptMessage);
        }
    }

    fn left_out(&mut self, offset: Offset, why: Unreadable) {
        self.loading.skipped += 1;
        if self.loading.skipped <= NAMED {
            let partition = self.partition;
            tracing::warn!(partition, %offset, %why, "record of the offsets topic is left out");
        }
    }

    /// A read failed: again in a while, as long as this broker leads the partition.
    pub(super) fn on_unreadable(
        &mut self,
        ctx: &mut Context<Self>,
        from: Offset,
        error: ResponseError,
    ) {
        // a partition that is being opened answers so
        if error != ResponseError::NotLeaderOrFollower {
            self.machine.on_log_read(false);
            self.loading.failed_reads = self.loading.failed_reads.saturating_add(1);
            let is_early = error == ResponseError::UnknownTopicOrPartition
                && self.loading.failed_reads <= QUIET_READS;
            if !is_early && !std::mem::replace(&mut self.loading.complained, true) {
                let partition = self.partition;
                tracing::error!(partition, %from, %error, "groups cannot be loaded, trying again");
            }
        }
        ctx.run_later(RETRY, move |actor, ctx| actor.read_on(ctx, from));
    }
}
