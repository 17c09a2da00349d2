//! The remote reader: serves consumers from extents that it downloads from the bucket.

use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix::prelude::*;
use bytes::Bytes;
use futures_util::future::try_join;
use ottla_bucket::tiering::{ExtentCache, NotSaved, extents_in, select_batches};
use ottla_bucket::{Extent, SavedLog};
use ottla_log::partition::{AbortedTxn, PartitionError};
use ottla_log::storage::LogSlice;
use ottla_remote::BucketError;
use ottla_runtime::{
    Child, ExitNotice, LastResort, Route, Supervisor, monotonic_ms, run_later, timeout, watch,
};
use ottla_wire::base::{LeaderEpoch, Offset, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{TierHandles, lookup, memory_setting, setting};
use crate::partition::{FindRemoteOffset, ReadRemote, ReaderInbox, Refusable};
use crate::storage::replies::ReadOutcome;

/// The limit on the mailbox, and on the reads that wait for a download.
const MAX_PENDING: usize = 16_384;
/// How long a read of a queue or of the embedded engine waits for its download.
const MAX_WAIT_MS: u64 = 30_000;
/// The lookups by time that may each hold an extent at once.
const MAX_LOOKUPS: usize = 4;
/// The records in responses that are not yet sent. Beyond this, each read gets few batches.
const RESPONSE_BYTES: usize = 24 << 20;
const SMALL_READ_BYTES: usize = 64 << 10;
/// The part of `RESPONSE_BYTES` that whole extents may not take.
const RESERVED_FOR_COPIES: usize = 8 << 20;
/// The timer's interval. It runs only while there are reads or cached extents.
const TICK: Duration = Duration::from_millis(50);
/// The pause between two requests for a newer catalog.
const REFRESH_PAUSE_MS: u64 = 1_000;
const CACHE_BYTES: &str = "ottla.remote.read.cache.bytes";

pub(super) fn start(handles: Arc<TierHandles>, supervisor: &Supervisor) {
    let partitions = Arc::clone(&handles.partitions);
    let factory = move |_: &mut Context<RemoteReader>, exit_notice| RemoteReader {
        cache: ExtentCache::new(
            setting(&handles.settings.load(), CACHE_BYTES),
            memory_setting(&handles.settings.load(), CACHE_BYTES),
        ),
        handles: Arc::clone(&handles),
        waiting: Vec::new(),
        progress: watch::Sender::new(()),
        response_memory: Arc::new(Semaphore::new(RESPONSE_BYTES)),
        lookup_turns: Arc::new(Semaphore::new(MAX_LOOKUPS)),
        refresh: Refresh::Allowed,
        download_at_us: 0,
        bytes_per_second: u64::MAX,
        is_ticking: false,
        _exit_notice: exit_notice,
    };
    let publish = move |route: Route<RemoteReader>| {
        let addr = route.addr.as_ref();
        let inbox =
            ReaderInbox { reads: addr.clone().recipient(), lookups: addr.clone().recipient() };
        partitions.tier().reader.store(Some(Arc::new(inbox)));
    };
    let core = supervisor.cores().count() - 1;
    let child = Child::new("remote reader", core, LastResort::KeepTrying, factory);
    supervisor.start(child.mailbox(MAX_PENDING).publish(publish));
}

/// Runs on the last core and never blocks. After a panic its cache is empty, and pending reads get
/// a retriable error.
struct RemoteReader {
    handles: Arc<TierHandles>,
    cache: ExtentCache<Source, Arc<Contents>, PartitionError>,
    /// The reads whose replies wait for a download, with their deadlines.
    waiting: Vec<(ReadRemote, u64)>,
    /// Tells the fetches that got no records to read again.
    progress: watch::Sender<()>,
    response_memory: Arc<Semaphore>,
    lookup_turns: Arc<Semaphore>,
    refresh: Refresh,
    /// When the rate limit allows the next download, in monotonic microseconds.
    download_at_us: u64,
    /// The rate limit, as of the last tick.
    bytes_per_second: u64,
    is_ticking: bool,
    _exit_notice: ExitNotice,
}

/// The state of the request for a newer catalog.
enum Refresh {
    Allowed,
    Running,
    Ended { at_ms: u64, error: Option<BucketError> },
}

/// The log of an extent that is downloaded.
#[derive(Clone)]
struct Source {
    partition: TopicPartition,
    saved: Arc<SavedLog>,
    /// The end of the tiered range.
    end: Offset,
    leader_epoch: LeaderEpoch,
}

/// A downloaded extent.
struct Contents {
    batches: Bytes,
    aborted: Vec<AbortedTxn>,
    /// The offset below which `aborted` is complete. Later transactions were still undecided.
    stable: Offset,
    /// The epoch of the download. A mirror that adopts the log may end transactions differently.
    leader_epoch: LeaderEpoch,
    /// The response memory for the whole extent, while any response shares `batches`.
    permit: Mutex<Weak<OwnedSemaphorePermit>>,
}

impl Contents {
    /// A part of the batches, for a response. A client that does not read its socket keeps a shared
    /// extent alive after its eviction, so all its `size` counts against `memory`. If that does not
    /// fit, the part is copied.
    fn for_response(&self, part: Range<usize>, size: u32, memory: &Arc<Semaphore>) -> Bytes {
        let acquire = |bytes| Arc::clone(memory).try_acquire_many_owned(bytes).ok().map(Arc::new);
        let fits = memory.available_permits() >= size as usize + RESERVED_FOR_COPIES;
        let mut shared = self.permit.lock();
        let buffer = match shared.upgrade().or_else(|| fits.then_some(size).and_then(acquire)) {
            Some(permit) => {
                *shared = Arc::downgrade(&permit);
                ResponseBuffer { batches: self.batches.slice(part), _permit: Some(permit) }
            }
            None => ResponseBuffer {
                _permit: u32::try_from(part.len()).ok().and_then(acquire),
                batches: Bytes::copy_from_slice(&self.batches[part]),
            },
        };
        Bytes::from_owner(buffer)
    }
}

/// Batches for a response, with the memory that they count against.
struct ResponseBuffer {
    batches: Bytes,
    _permit: Option<Arc<OwnedSemaphorePermit>>,
}

impl AsRef<[u8]> for ResponseBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.batches
    }
}

/// The result of an attempt at a read.
enum Attempt {
    Records(Box<ReadOutcome>),
    /// There are no records from the fetch offset up to this one.
    Gap(Offset),
    Pending,
}

impl Actor for RemoteReader {
    type Context = Context<Self>;
}

impl Handler<ReadRemote> for RemoteReader {
    type Result = ();

    fn handle(&mut self, msg: ReadRemote, ctx: &mut Context<Self>) {
        self.serve(msg, monotonic_ms() + MAX_WAIT_MS, ctx);
        self.start_downloads(ctx);
    }
}

impl Handler<FindRemoteOffset> for RemoteReader {
    type Result = ();

    fn handle(&mut self, msg: FindRemoteOffset, _: &mut Context<Self>) {
        let FindRemoteOffset { log, query, local, reply } = msg;
        let handles = Arc::clone(&self.handles);
        let turns = Arc::clone(&self.lookup_turns);
        let limit_ms = setting(&handles.settings.load(), "remote.list.offsets.request.timeout.ms");
        ottla_runtime::spawn(async move {
            let lookup = lookup::find(&handles, &turns, &log, query, local);
            reply.send(match timeout(Duration::from_millis(limit_ms), lookup).await {
                Some(Ok(found)) => Ok(found),
                Some(Err(error)) => {
                    handles.partitions.tier().report_failure(&log.partition, &error);
                    Err(PartitionError::StorageError)
                }
                None => Err(PartitionError::TimedOut),
            });
        });
    }
}

impl RemoteReader {
    fn serve(&mut self, mut msg: ReadRemote, deadline_ms: u64, ctx: &mut Context<Self>) {
        match self.attempt(&msg, ctx) {
            Ok(Attempt::Records(outcome)) => msg.read.reply.send(Ok(*outcome)),
            Ok(Attempt::Gap(next)) => {
                msg.read.request.fetch_offset = next;
                msg.read.request.last_fetched_epoch = LeaderEpoch::NONE;
                let topic_id = msg.log.key.topic_id;
                let missing = PartitionError::UnknownPartition;
                self.handles.partitions.send_to(topic_id, &msg.log.partition, msg.read, missing);
            }
            Ok(Attempt::Pending) if !msg.waits => {
                let download = Some(self.progress.subscribe());
                let outcome = ReadOutcome { download, more: true, ..ReadOutcome::of(&msg.plan) };
                msg.read.reply.send(Ok(outcome));
            }
            Ok(Attempt::Pending)
                if monotonic_ms() < deadline_ms && self.waiting.len() < MAX_PENDING =>
            {
                self.waiting.push((msg, deadline_ms));
            }
            Ok(Attempt::Pending) => msg.refuse(PartitionError::StorageError),
            Err(refusal) => msg.refuse(refusal),
        }
    }

    fn attempt(
        &mut self,
        msg: &ReadRemote,
        ctx: &mut Context<Self>,
    ) -> Result<Attempt, PartitionError> {
        let ReadRemote { log, read, plan, .. } = msg;
        let now_ms = monotonic_ms();
        let from = read.request.fetch_offset;
        let limit = log.range.end.min(plan.limit);
        let saved = self.handles.bucket.catalog().and_then(|it| it.logs.get(&log.key).cloned());
        // An outdated catalog still serves what it covers.
        let limit = saved.as_ref().map_or(limit, |it| limit.min(it.stable.max(from.plus(1))));
        let extents = match extents_in(saved.as_deref(), from..limit) {
            Ok(extents) => extents,
            Err(missing) => return self.await_catalog(&log.partition, &missing, ctx),
        };
        let (Some(saved), Some(extent)) = (&saved, extents.first()) else {
            return Ok(Attempt::Gap(limit));
        };
        let source = Source {
            partition: log.partition.clone(),
            saved: Arc::clone(saved),
            end: log.range.end,
            leader_epoch: log.leader_epoch,
        };
        let previous = saved.extents.iter().rev().nth(saved.extents_from(from).len());
        let Some(contents) = self.cache.read(now_ms, &source, previous, extents).transpose()?
        else {
            return Ok(Attempt::Pending);
        };
        if from >= contents.stable || contents.leader_epoch < log.leader_epoch {
            // The cached list may lack a transaction that was aborted after the download.
            self.cache.invalidate(extent);
            self.cache.read(now_ms, &source, previous, extents);
            return Ok(Attempt::Pending);
        }
        let limit = limit.min(extent.end).min(contents.stable);
        let room = self.response_memory.available_permits().max(SMALL_READ_BYTES);
        let max_bytes = room.min(read.max_bytes as usize);
        let Some(found) = select_batches(&contents.batches, from..limit, max_bytes) else {
            return Ok(Attempt::Gap(limit));
        };
        if found.offsets.end >= limit {
            self.cache.on_read_to_end(now_ms, extent);
        }
        let batches =
            contents.for_response(found.bytes, extent.batches.length, &self.response_memory);
        let is_needed = |it: &&AbortedTxn| {
            plan.lists_aborted && it.last_offset >= from && it.first_offset < found.offsets.end
        };
        Ok(Attempt::Records(Box::new(ReadOutcome {
            records: Some(LogSlice::in_memory(batches, found.offsets.start)),
            aborted: contents.aborted.iter().filter(is_needed).copied().collect(),
            more: true,
            ..ReadOutcome::of(plan)
        })))
    }

    /// Handles a read that the catalog does not cover. It fails if a new catalog does not either.
    fn await_catalog(
        &mut self,
        partition: &TopicPartition,
        missing: &NotSaved,
        ctx: &mut Context<Self>,
    ) -> Result<Attempt, PartitionError> {
        self.refresh_catalog(ctx);
        let tier = self.handles.partitions.tier();
        match &self.refresh {
            Refresh::Allowed | Refresh::Running => return Ok(Attempt::Pending),
            Refresh::Ended { error: Some(error), .. } => tier.report_failure(partition, error),
            Refresh::Ended { error: None, .. } => tier.report_failure(partition, missing),
        }
        Err(PartitionError::StorageError)
    }

    fn refresh_catalog(&mut self, ctx: &mut Context<Self>) {
        match self.refresh {
            Refresh::Running => return,
            Refresh::Ended { at_ms, .. } if monotonic_ms() < at_ms + REFRESH_PAUSE_MS => return,
            Refresh::Allowed | Refresh::Ended { .. } => self.refresh = Refresh::Running,
        }
        let handles = Arc::clone(&self.handles);
        let refresh = async move { handles.refresh_catalog().await.err() };
        ctx.spawn(refresh.into_actor(self).map(|error, actor, ctx| {
            actor.refresh = Refresh::Ended { at_ms: monotonic_ms(), error };
            actor.progress.send_replace(());
            actor.serve_waiting(ctx);
        }));
    }

    fn serve_waiting(&mut self, ctx: &mut Context<Self>) {
        for (msg, deadline_ms) in std::mem::take(&mut self.waiting) {
            self.serve(msg, deadline_ms, ctx);
        }
        self.start_downloads(ctx);
    }

    /// Starts the downloads that memory and the rate limit allow. Every event ends here.
    fn start_downloads(&mut self, ctx: &mut Context<Self>) {
        let now_ms = monotonic_ms();
        if !self.is_ticking {
            let key = "remote.log.manager.fetch.max.bytes.per.second";
            self.bytes_per_second = setting(&self.handles.settings.load(), key);
        }
        while self.download_at_us <= now_ms * 1_000 + TICK.as_micros() as u64
            && let Some((source, extent)) = self.cache.next_download(now_ms)
        {
            let duration_us = u64::from(extent.batches.length) * 1_000_000 / self.bytes_per_second;
            self.download_at_us = self.download_at_us.max(now_ms * 1_000) + duration_us;
            self.download(source, extent, ctx);
        }
        let is_idle = self.cache.is_idle() && self.waiting.is_empty();
        if !is_idle && !std::mem::replace(&mut self.is_ticking, true) {
            run_later(ctx, TICK, |actor: &mut Self, ctx| {
                actor.is_ticking = false;
                actor.cache.expire(monotonic_ms());
                actor.serve_waiting(ctx);
            });
        }
    }

    fn download(&mut self, source: Source, extent: Extent, ctx: &mut Context<Self>) {
        let Source { partition, saved, end, leader_epoch } = source;
        let bucket = self.handles.bucket.clone();
        let download = async move {
            let both = try_join(bucket.read(&extent), bucket.aborted(&saved, &extent)).await;
            both.map(|(batches, aborted)| Contents {
                batches,
                aborted,
                stable: saved.stable.min(end),
                leader_epoch,
                permit: Mutex::default(),
            })
        };
        ctx.spawn(download.into_actor(self).map(move |result, actor, ctx| {
            let tier = actor.handles.partitions.tier();
            let result = match result {
                Ok(contents) => {
                    tier.report_download(&partition, contents.batches.len());
                    Ok(Arc::new(contents))
                }
                Err(error) => {
                    let Extent { base, end, .. } = extent;
                    tier.report_failure(
                        &partition,
                        &format_args!("offsets {base} to {end}: {error}"),
                    );
                    if matches!(error, BucketError::Missing { .. }) {
                        // The collector may have moved the extent to another pack.
                        actor.refresh_catalog(ctx);
                    }
                    Err(match error {
                        BucketError::Damaged { .. } => {
                            PartitionError::Damaged { from: base, next: end }
                        }
                        _ => PartitionError::StorageError,
                    })
                }
            };
            actor.cache.on_downloaded(monotonic_ms(), &extent, result);
            actor.progress.send_replace(());
            actor.serve_waiting(ctx);
        }));
    }
}
