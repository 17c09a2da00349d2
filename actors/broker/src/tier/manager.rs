//! The tier manager: proposes the tiered ranges of the partitions that this broker leads.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use futures_util::future::join_all;
use ottla_bucket::tiering::{Retention, Wait, Waiting, next_range, unfinished_bytes};
use ottla_bucket::{LogKey, SavedLog};
use ottla_config::{
    TieringConfig, delays_delivery, max_expired_bytes, max_letter_bytes, topic_config,
};
use ottla_log::compaction::Unfinished;
use ottla_log::partition::PartitionError;
use ottla_log::storage::{LocalTier, age_limit};
use ottla_metadata::{MetadataImage, TieredChange, TieredRange, TopicImage, is_internal_topic};
use ottla_runtime::{
    Child, ExitNotice, LastResort, ReplyPort, Route, Supervisor, monotonic_ms, now, run_later,
    timeout,
};
use ottla_wire::base::{LeaderEpoch, Offset, TopicId, TopicPartition};

use super::{TierHandles, setting};
use crate::controller::{BrokerRequest, CONTROL_CORE};
use crate::expiry::{QueueFinder, Readers};
use crate::partition::{BucketTask, RaiseTieredStart, ReadLocalTier, TierUsage};

/// The logs that are examined at once, so that thousands do not stall their cores.
const SLICE: usize = 64;
/// How long to wait for the controller, or for a log: a hung disk must not hold up the others.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// The mailbox holds one deletion for each partition of a large request.
const MAILBOX: usize = 16_384;
/// A log is stalled if it has not advanced for this time plus two intervals of the uploads.
const STALLED_AFTER_MS: u64 = 60_000;

pub(super) fn start(handles: Arc<TierHandles>, supervisor: &Supervisor) {
    let partitions = Arc::clone(&handles.partitions);
    let delay_ms = setting(&handles.settings.load(), "log.initial.task.delay.ms");
    let factory = move |_: &mut Context<TierManager>, exit_notice| TierManager {
        handles: Arc::clone(&handles),
        retention_at_ms: monotonic_ms().saturating_add(delay_ms),
        waiting: Waiting::default(),
        _exit_notice: exit_notice,
    };
    let publish = move |route: Route<TierManager>| {
        partitions.tier().manager.store(Some(Arc::new(route.addr.as_ref().clone().recipient())));
    };
    let child = Child::new("tier manager", CONTROL_CORE, LastResort::KeepTrying, factory);
    supervisor.start(child.mailbox(MAILBOX).publish(publish));
}

/// Runs on the control core and never blocks. Each round compares the metadata, the logs and the
/// catalog anew. After a panic, pending deletions get a retriable error.
struct TierManager {
    handles: Arc<TierHandles>,
    /// When retention begins. A drill postpones it, to keep records that have expired meanwhile.
    retention_at_ms: u64,
    waiting: Waiting,
    _exit_notice: ExitNotice,
}

impl Actor for TierManager {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.start_round(ctx);
    }
}

impl TierManager {
    fn start_round(&mut self, ctx: &mut Context<Self>) {
        let applies_retention = monotonic_ms() >= self.retention_at_ms;
        ctx.spawn(round(Arc::clone(&self.handles), applies_retention).into_actor(self).map(
            |waits, actor, ctx| {
                let settings = actor.handles.settings.load();
                let interval_ms = setting(&settings, "remote.log.manager.task.interval.ms");
                let upload_ms = interval_ms.max(settings.backup_interval_ms().unsigned_abs());
                let limit_ms = upload_ms.saturating_mul(2).saturating_add(STALLED_AFTER_MS);
                let stalled = actor.waiting.on_round(monotonic_ms(), limit_ms, waits);
                actor.handles.partitions.tier().stalls.set(BucketTask::Offload, stalled);
                run_later(ctx, Duration::from_millis(interval_ms), Self::start_round);
            },
        ));
    }
}

impl Handler<RaiseTieredStart> for TierManager {
    type Result = ();

    fn handle(&mut self, msg: RaiseTieredStart, _: &mut Context<Self>) {
        let RaiseTieredStart { change, reply } = msg;
        let handles = Arc::clone(&self.handles);
        ottla_runtime::spawn(async move {
            let request = BrokerRequest::ChangeTieredRanges(vec![change]);
            if timeout(MAX_WAIT, handles.controller.request(request)).await != Some(true) {
                return reply.send(Err(PartitionError::TimedOut));
            }
            // The change of a deposed leader is ignored.
            let range = handles.image.load().tiered_range(change.topic_id, change.partition);
            let is_raised = range.is_none_or(|it| it.start >= change.range.start);
            reply.send(if is_raised { Ok(()) } else { Err(PartitionError::LEADER_UNKNOWN) });
        });
    }
}

/// Returns the logs whose closed segments are not all tiered.
async fn round(handles: Arc<TierHandles>, applies_retention: bool) -> Vec<(TopicPartition, Wait)> {
    let image = handles.image.load_full();
    let is_tiered = |name: &str| image.asks_for_tiering(name) && !is_internal_topic(name);
    let mut topics: Vec<_> = image.topics().filter(|topic| is_tiered(&topic.name)).collect();
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    if !topics.is_empty()
        && handles.bucket.catalog().is_none()
        && let Err(error) = handles.refresh_catalog().await
    {
        // The uploader reports an unreachable bucket.
        tracing::debug!(%error, "tiered storage has no catalog yet");
    }
    let mut changes = Vec::new();
    let mut usage = Vec::new();
    let mut waits = Vec::new();
    let mut queues = Queues { finder: &handles.queues, readers: [None, None] };
    for topic in topics {
        let review = review_topic(
            &handles,
            &image,
            topic,
            applies_retention,
            &mut queues,
            &mut changes,
            &mut waits,
        );
        usage.extend(review.await);
    }
    handles.partitions.tier().set_usage(usage);
    if !changes.is_empty() {
        // After a failure, the next round decides again.
        let request = handles.controller.request(BrokerRequest::ChangeTieredRanges(changes));
        timeout(MAX_WAIT, request).await;
    }
    // A drill uploads nothing.
    if image.is_drill() { Vec::new() } else { waits }
}

/// Adds the changes that are due in a topic. Returns `None` if no partition is led here.
async fn review_topic(
    handles: &TierHandles,
    image: &MetadataImage,
    topic: &TopicImage,
    applies_retention: bool,
    queues: &mut Queues<'_>,
    changes: &mut Vec<TieredChange>,
    waits: &mut Vec<(TopicPartition, Wait)>,
) -> Option<TierUsage> {
    let settings = handles.settings.load_full();
    let overrides = image.topic_config(&topic.name);
    let config = topic_config(&settings, &overrides);
    let copies = TieringConfig::of(&settings, &overrides).copies;
    let may_begin = copies && !config.cleanup_policy.compact;
    let retention = match applies_retention && config.cleanup_policy.delete {
        true => Retention {
            ms: age_limit(
                image.applied_retention(topic.id, "retention.ms", config.retention_ms),
                image.restored_ms(topic.id, handles.broker_id),
                now().wall_ms,
            ),
            bytes: image.applied_retention(topic.id, "retention.bytes", config.retention_bytes),
        },
        false => Retention { ms: -1, bytes: -1 },
    };
    let waits_for_queues = max_expired_bytes(&settings, &overrides, &config).is_some();
    let limits_whole_size = max_letter_bytes(&settings, &overrides, &config).is_some();
    let has_delays = delays_delivery(&overrides);
    let led = topic.partitions.iter().zip(0..).filter(|(it, _)| it.leader == handles.broker_id);
    let led: Vec<(i32, LeaderEpoch)> = led.map(|(it, index)| (index, it.leader_epoch)).collect();
    let mut usage = TierUsage { topic: Arc::clone(&topic.name), ..TierUsage::default() };
    let name = |index| TopicPartition::new(Arc::clone(&topic.name), index);
    for slice in led.chunks(SLICE) {
        let logs = join_all(slice.iter().map(|&(index, epoch)| {
            let (reply, local) = ReplyPort::oneshot();
            let message = ReadLocalTier { epoch, retention_ms: retention.ms, reply };
            handles.partitions.send_to(
                topic.id,
                &name(index),
                message,
                PartitionError::UnknownPartition,
            );
            timeout(MAX_WAIT, local)
        }));
        let logs = logs.await;
        let catalog = handles.bucket.catalog();
        // Another copy of these disks may have saved different records under the same epochs.
        let latest = handles.image.load_full();
        let writer = latest.bucket_writer();
        let is_foreign = catalog.as_ref().is_some_and(|it| writer.is_behind(it.id()));
        let offloads = copies && writer.fence.is_none() && !is_foreign;
        for (&(partition, leader_epoch), local) in slice.iter().zip(logs) {
            let Some(Ok(local)) = local else {
                let cause = "its local log does not respond";
                waits.push((name(partition), Wait { reached: Offset::NONE, cause }));
                continue;
            };
            let topic_id = topic.id;
            let saved = catalog.as_ref().and_then(|it| it.log(LogKey { topic_id, partition }));
            let before = image.tiered_range(topic_id, partition);
            if may_begin {
                let wait = Wait::of(before.unwrap_or_default().end, &local, saved);
                waits.extend(wait.map(|wait| (name(partition), wait)));
            }
            // Without backup, the copy from an earlier period of tiering is about to be removed.
            let has_old_copy = saved.is_some() && !settings.is_backup_enabled();
            let range = match before {
                Some(range) => {
                    let next = |it| next_range(range, &local, saved, it, offloads, now().wall_ms);
                    let ageless = next(Retention { ms: -1, ..retention });
                    let (at, expired_end) = (name(partition), next(retention).start);
                    let unfinished = match waits_for_queues && expired_end > ageless.start {
                        true => queues.unfinished(has_delays, topic_id, &at).await,
                        false => Some(Unfinished::starting_at(expired_end)),
                    };
                    if let Some(jobs) = &unfinished {
                        let end = if limits_whole_size { Offset(i64::MAX) } else { expired_end };
                        let bytes = unfinished_bytes(ageless, &local, saved, jobs, end);
                        handles.partitions.set_tiered_jobs(&at, bytes);
                    }
                    let start = expired_end.min(unfinished.map_or(Offset::ZERO, |it| it.first()));
                    TieredRange { start: ageless.start.max(start), end: ageless.end.max(start) }
                }
                None if may_begin && !has_old_copy => TieredRange::empty_at(local.start),
                None => continue,
            };
            add_usage(&mut usage, &local, saved, copies.then_some(range));
            if before != Some(range) {
                let is_first = before.is_none();
                changes.push(TieredChange { topic_id, partition, leader_epoch, is_first, range });
            }
        }
    }
    (!led.is_empty()).then_some(usage)
}

/// The queues as one round sees them. They are looked for when a partition has expired records.
struct Queues<'a> {
    finder: &'a QueueFinder,
    /// For topics without and with delayed delivery.
    readers: [Option<Result<Readers, String>>; 2],
}

impl Queues<'_> {
    /// The offsets of a partition that queues wait for; `None` while that is unknown.
    async fn unfinished(
        &mut self,
        has_delays: bool,
        topic_id: TopicId,
        partition: &TopicPartition,
    ) -> Option<Unfinished> {
        let readers = &mut self.readers[usize::from(has_delays)];
        if readers.is_none() {
            *readers = Some(self.finder.readers(has_delays).await);
        }
        let Some(Ok(readers)) = readers else { return None };
        let found = self.finder.unfinished(readers, topic_id, partition).await.ok()?;
        Some(found.unwrap_or_else(|| Unfinished::starting_at(Offset(i64::MAX))))
    }
}

/// `copied` is the tiered range, unless copying is disabled.
fn add_usage(
    usage: &mut TierUsage,
    local: &LocalTier,
    saved: Option<&SavedLog>,
    copied: Option<TieredRange>,
) {
    let closed = local.segments.iter().rev().skip(1);
    let pending = closed.filter(|it| copied.is_some_and(|range| it.end_offset > range.end));
    usage.pending_bytes += pending.map(|it| u64::from(it.size)).sum::<u64>();
    usage.local_bytes += local.segments.iter().map(|it| u64::from(it.size)).sum::<u64>();
    usage.remote_bytes += saved.map_or(0, SavedLog::bytes);
}
