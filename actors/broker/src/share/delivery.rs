//! Serves the waiting fetches in order, and reads the log as far as they need it.

use std::collections::VecDeque;

use kafka_protocol::error::ResponseError;
use ottla_coordinator::share_partition::{QueueStatistics, Scan, Wanted};
use ottla_log::partition::{PartitionError, ReadView};
use ottla_wire::base::{Offset, Tick};

use super::chunk::Chunk;
use super::{Claim, Env, Event, Inspect, Queue, RETRY_MS, demand};

/// How long a chunk is reused. An older one may have left the page cache, and keeps its file open.
const CHUNK_MS: u64 = 1_000;
/// The most reads for which a fetch that already has records waits.
const MAX_READS: u32 = 16;
/// The shortest wait of a fetch whose member holds up other records.
const MIN_HURRY_MS: u64 = 2;
/// The shortest time between two warnings of one share partition.
const WARNING_INTERVAL_MS: u64 = 60_000;

#[derive(Default)]
pub(super) struct Reader {
    /// The last read, and when it expires.
    chunk: Option<(Chunk, u64)>,
    is_reading: bool,
    read_at_ms: u64,
    watch: Option<tokio::task::JoinHandle<()>>,
    log_start: Offset,
    warn_at_ms: u64,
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

    fn warn(&mut self, env: &Env, now: Tick, what: std::fmt::Arguments<'_>) {
        if now.monotonic_ms >= self.warn_at_ms {
            self.warn_at_ms = now.monotonic_ms + WARNING_INTERVAL_MS;
            env.warn(what);
        }
    }
}

impl Queue {
    pub(super) fn follow_log_start(&mut self, env: &Env, now: Tick, view: &ReadView) {
        let start = view.bounds.log_start;
        if std::mem::replace(&mut self.reader.log_start, start) != start
            && self.machine.start_offset() < start
        {
            let what = format_args!("unfinished records before offset {start} have been deleted");
            self.reader.warn(env, now, what);
        }
        self.machine.on_log_start(now, start);
    }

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
                _ if !claim.is_open() => true,
                (None, _) if claim.has_records() => true,
                (None, _) => {
                    reader.watch(env, limit);
                    break;
                }
                (Some(wanted), Some((chunk, _))) if chunk.serves(&wanted) => {
                    !claim.fill(now, machine, chunk)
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
        self.machine.on_scan(now, &scan);
        if self.machine.is_full() {
            let what = format_args!(
                "too many records wait for their time, key or dead letter: later ones are held up"
            );
            reader.warn(env, now, what);
        }
    }

    /// Shortens the fetches of members whose locks hold up other records, and returns when the next
    /// of them ends. Clients fetch ahead, and cannot acknowledge until that fetch has returned. The
    /// wait grows with the age of the locks, so a long job causes few empty responses.
    pub(super) fn hurry(&self, now: Tick, claims: &mut VecDeque<Claim>) -> Option<u64> {
        if !self.machine.awaits_acknowledgements() {
            return None;
        }
        claims.retain_mut(|claim| {
            claim.hurry_ms = claim.hurry_ms.or_else(|| {
                let age_ms = self.machine.lock_age_ms(now, claim.holder())?;
                Some(now.monotonic_ms + MIN_HURRY_MS.max(age_ms / 2))
            });
            claim.hurry_ms.is_none_or(|at_ms| at_ms > now.monotonic_ms)
        });
        claims.iter().filter_map(|claim| claim.hurry_ms).min()
    }

    /// Answers requests for statistics, after a scan up to the first record that is due.
    pub(super) fn report(
        &mut self,
        env: &Env,
        now: Tick,
        view: &ReadView,
        inspections: &mut Vec<Inspect>,
    ) {
        if inspections.is_empty() || self.store.is_in_doubt() {
            return;
        }
        if self.machine.is_at_rest()
            && let Some(wanted) = self.machine.wanted(0, view.limit(env.source.selection.isolation))
            && wanted.is_new
            && self.reader.read(env, now, wanted)
        {
            return;
        }
        let statistics = QueueStatistics {
            dead_letters: self.letters.written,
            dead_letter_error: self.letters.error.clone(),
            ..self.machine.statistics(now, view.bounds.high_watermark)
        };
        inspections.drain(..).for_each(|it| it.reply.send(Some(statistics.clone())));
    }
}
