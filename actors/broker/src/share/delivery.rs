//! Serves the waiting fetches in order, and reads the log as far as they need it.

use std::collections::VecDeque;

use kafka_protocol::error::ResponseError;
use ottla_coordinator::share_partition::{QueueStatistics, Scan, Wanted};
use ottla_log::partition::{PartitionError, ReadView};
use ottla_wire::base::{LogLimit, Offset, Tick};

use super::chunk::Chunk;
use super::{Claim, Env, Event, Inspect, Outcomes, Queue, RETRY_MS, WARNING_INTERVAL_MS, demand};

/// How long a chunk is reused. An older one may have left the page cache, and keeps its file open.
const CHUNK_MS: u64 = 1_000;
/// The most reads for which a fetch that already has records waits.
const MAX_READS: u32 = 16;
const STALLED: &str = "too many records wait for their time, key or dead letter, in this queue or \
                       for ottla.share.memory.bytes: later ones are held up";

#[derive(Default)]
pub(super) struct Reader {
    /// The last read, and when it expires.
    chunk: Option<(Chunk, u64)>,
    is_reading: bool,
    read_at_ms: u64,
    watch: Option<tokio::task::JoinHandle<()>>,
    warnings: LogLimit<WARNING_INTERVAL_MS>,
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.watch.iter().for_each(tokio::task::JoinHandle::abort);
    }
}

impl Reader {
    /// Makes sure that a read is in flight. Returns false during the pause after a failure.
    fn read(&mut self, env: &Env, now: Tick, wanted: Wanted) -> bool {
        if !self.is_reading && now.monotonic_ms >= self.read_at_ms {
            (self.is_reading, self.chunk) = (true, None);
            let source = env.source.clone();
            env.spawn(async move { Event::Read(Chunk::read(&source, wanted).await) });
        }
        self.is_reading
    }

    fn watch(&mut self, env: &Env, seen: Offset) {
        self.watch.get_or_insert_with(|| {
            let changed = env.source.watch(seen);
            env.spawn(async move {
                _ = changed.await;
                Event::LogChanged
            })
        });
    }

    pub(super) fn is_quiet(&self, now: Tick) -> bool {
        self.chunk.is_none() && now.monotonic_ms >= self.read_at_ms
    }

    pub(super) fn on_log_changed(&mut self) {
        self.watch = None;
    }

    fn warn(&self, env: &Env, now: Tick, what: std::fmt::Arguments<'_>) {
        if self.warnings.allows(now.monotonic_ms) {
            env.warn(what);
        }
    }
}

impl Queue {
    pub(super) fn serve(
        &mut self,
        env: &Env,
        now: Tick,
        view: &ReadView,
        claims: &mut VecDeque<Claim>,
    ) {
        let Self { machine, reader, store, .. } = self;
        let limit = view.limit(env.source.selection.isolation);
        reader.chunk.take_if(|(_, until_ms)| *until_ms <= now.monotonic_ms);
        while let Some(claim) = claims.front_mut().filter(|_| store.is_usable()) {
            let is_finished = match (machine.wanted(claim.from, limit), &mut reader.chunk) {
                (Some(_), _) if !claim.is_open() => true,
                (None, _) if claim.has_records() || claim.is_closed() => true,
                (None, _) => {
                    if machine.is_stalled(limit) {
                        reader.warn(env, now, format_args!("{STALLED}"));
                    }
                    reader.watch(env, limit);
                    break;
                }
                (Some(wanted), Some((chunk, _))) if chunk.serves(&wanted) => {
                    !claim.fill(now, machine, chunk, wanted.offsets.start)
                }
                _ if claim.reads >= MAX_READS => true,
                (Some(wanted), _) => match reader.read(env, now, wanted) {
                    true => return,
                    false => break,
                },
            };
            if is_finished {
                claims.pop_front();
            }
        }
        if let Some(wanted) = machine.wanted_for_letters(limit) {
            reader.read(env, now, wanted);
        }
        demand::pass(claims);
    }

    /// When to serve the waiting fetches again, because no message announces the end of a pause
    /// after a failed read, or that other queues have freed memory.
    pub(super) fn retry_ms(&self, env: &Env, now: Tick, view: &ReadView) -> Option<u64> {
        if now.monotonic_ms < self.reader.read_at_ms {
            return Some(self.reader.read_at_ms);
        }
        let limit = view.limit(env.source.selection.isolation);
        self.machine.is_stalled(limit).then_some(now.monotonic_ms + RETRY_MS)
    }

    pub(super) fn on_read(
        &mut self,
        env: &Env,
        now: Tick,
        result: Result<Option<(Chunk, Scan)>, PartitionError>,
        claims: &mut VecDeque<Claim>,
    ) {
        let reader = &mut self.reader;
        reader.is_reading = false;
        if let Some(claim) = claims.front_mut().filter(|it| it.has_records()) {
            claim.reads += 1;
        }
        let Ok(Some((chunk, scan))) = result else {
            reader.read_at_ms = now.monotonic_ms + RETRY_MS;
            if let Err(error @ (PartitionError::Damaged { .. } | PartitionError::StorageError)) =
                result
            {
                reader.warn(env, now, format_args!("cannot read queued records: {error}"));
                let code = match env.source.partitions.awaits_repair(&env.source.partition) {
                    true => ResponseError::KafkaStorageError,
                    false => error.code(),
                };
                claims.drain(..).for_each(|claim| claim.fail(code));
            }
            return;
        };
        reader.chunk = Some((chunk, now.monotonic_ms + CHUNK_MS));
        self.account_memory(env);
        self.machine.on_scan(now, &scan);
    }

    /// Shortens the fetches of members whose locks hold up other records, and returns when the next
    /// of them ends. Clients fetch ahead, and cannot acknowledge until that fetch has returned.
    pub(super) fn hurry(&self, now: Tick, claims: &mut VecDeque<Claim>) -> Option<u64> {
        if !self.machine.awaits_acknowledgements() {
            return None;
        }
        claims.retain_mut(|claim| {
            claim.hurry_ms = claim.hurry_ms.or_else(|| {
                Some(now.monotonic_ms + self.machine.short_wait_ms(now, claim.holder())?)
            });
            claim.hurry_ms.is_none_or(|at_ms| at_ms > now.monotonic_ms)
        });
        claims.iter().filter_map(|claim| claim.hurry_ms).min()
    }

    /// Answers requests for statistics, after a scan of the first unfinished records.
    pub(super) fn report(
        &mut self,
        env: &Env,
        now: Tick,
        view: &ReadView,
        outcomes: &Outcomes,
        inspections: &mut Vec<Inspect>,
    ) {
        if inspections.is_empty() || self.store.is_in_doubt() {
            return;
        }
        let limit = view.limit(env.source.selection.isolation);
        if let Some(wanted) = self.machine.wanted_for_statistics(limit)
            && self.reader.read(env, now, wanted)
        {
            return;
        }
        let statistics = QueueStatistics {
            dead_letters: outcomes.exits.dead_lettered.iter().sum(),
            exits: outcomes.exits,
            dropped_at_ms: outcomes.dropped_at_ms,
            dead_letter_error: self.letters.error.clone(),
            ..self.machine.statistics(now, view.bounds.high_watermark)
        };
        inspections.drain(..).for_each(|it| it.reply.send(Some(statistics.clone())));
    }
}
