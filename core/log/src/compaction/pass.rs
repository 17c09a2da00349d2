//! One pass of the cleaner over one log, as a sequence of short blocking steps.

use std::sync::Arc;

use ottla_wire::base::{HashMap, Offset, ProducerId};

use super::cursor::{Cursor, ReadBuffer};
use super::filter::{Filter, Rules};
use super::key_map::{KeyMap, KeyMapSize};
use super::mapping::Mapping;
use super::queue_hold::Jobs;
use super::rewriting::Rewriting;
use super::transactions::Aborted;
use super::{CleanError, Plan};
use crate::partition::LastRecord;
use crate::storage::{CleanerState, Replacement, RetentionHold, SegmentInfo, SegmentSnapshot};

/// What the broker allows one pass.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The largest size of the key map, at 24 bytes a slot. While it grows, it takes an eighth
    /// more.
    pub map_bytes: usize,
    /// The share of the map's slots that may be used.
    pub load_factor: f64,
    /// The bytes that a step reads, unless a single batch is larger.
    pub chunk_bytes: usize,
    /// The random key of the hash function.
    pub hash_seed: [u64; 2],
    /// Whether tombstones and markers may be removed once their delete horizon has passed.
    pub may_expire: bool,
}

/// The work that a pass has done so far.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct PassStats {
    /// The bytes read in both phases.
    pub bytes_read: u64,
    /// The bytes written to new segments.
    pub bytes_written: u64,
    /// The size of the filtered segments before the pass.
    pub bytes_cleaned: u64,
    /// Their size after the pass.
    pub bytes_retained: u64,
    /// How full the key map became, from 0 to 1. At 1 the pass may have ended early.
    pub map_utilization: f64,
}

/// The result of [`Pass::step`].
pub enum Step {
    /// There is more to do.
    Continue,
    /// These segments must be replaced before the next step. If that fails, the pass is over.
    Replace(Replacement),
    /// The pass is complete, and this is the log's new state.
    Done(CleanerState),
}

/// The log as both phases read it.
pub(super) struct Source {
    pub(super) snapshot: SegmentSnapshot,
    pub(super) hold: RetentionHold,
    pub(super) aborted: Aborted,
    pub(super) buffer: ReadBuffer,
    pub(super) stats: PassStats,
    /// The segment that was opened last.
    current: Option<SegmentInfo>,
}

impl Source {
    pub(super) fn open(&mut self, index: usize) -> Result<Cursor, CleanError> {
        let segment = self.snapshot.segments()[index];
        self.current = Some(segment);
        Ok(Cursor::open(&self.snapshot, segment)?)
    }
}

enum Phase {
    Starting,
    Mapping(Box<Mapping>),
    Rewriting(Box<Rewriting>),
    Ended,
}

/// One pass over one log. Dropping it removes its unfinished files, which may block.
pub struct Pass {
    source: Source,
    limits: Limits,
    first_dirty: Offset,
    end: Offset,
    now_ms: i64,
    producers: HashMap<ProducerId, LastRecord>,
    jobs: Option<Jobs>,
    dropped_end: Offset,
    phase: Phase,
}

impl Pass {
    /// Prepares a pass. Memory is allocated and files are opened only by its steps.
    #[must_use]
    pub fn new(plan: Plan, limits: Limits) -> Self {
        let Plan {
            snapshot,
            hold,
            first_dirty,
            end,
            aborted,
            producers,
            now_ms,
            jobs,
            dropped_end,
        } = plan;
        let source = Source {
            snapshot,
            hold,
            aborted: Aborted::new(aborted),
            buffer: ReadBuffer::new(limits.chunk_bytes),
            stats: PassStats::default(),
            current: None,
        };
        let phase = Phase::Starting;
        Self { source, limits, first_dirty, end, now_ms, producers, jobs, dropped_end, phase }
    }

    /// The work done so far.
    #[must_use]
    pub fn stats(&self) -> PassStats {
        self.source.stats
    }

    /// Processes one chunk, on a thread that may block.
    ///
    /// # Errors
    /// An error ends the pass and removes its unfinished files.
    pub fn step(&mut self) -> Result<Step, CleanError> {
        let phase = std::mem::replace(&mut self.phase, Phase::Ended);
        if !self.source.snapshot.is_current() {
            return Err(CleanError::Stale);
        }
        self.advance(phase).map_err(|error| {
            // A file that has left the log may be missing or cut short without being corrupt.
            let Source { snapshot, current, .. } = &self.source;
            if current.is_none_or(|it| snapshot.holds(&it)) { error } else { CleanError::Stale }
        })
    }

    fn advance(&mut self, phase: Phase) -> Result<Step, CleanError> {
        let mut step = Step::Continue;
        self.phase = match phase {
            Phase::Starting => Phase::Mapping(Box::new(self.begin_mapping()?)),
            Phase::Mapping(mut mapping) => match mapping.step(&mut self.source)? {
                true => Phase::Mapping(mapping),
                false => Phase::Rewriting(Box::new(self.begin_rewriting(*mapping))),
            },
            Phase::Rewriting(mut rewriting) => {
                step = rewriting.step(&mut self.source)?;
                if matches!(step, Step::Done(_)) {
                    self.jobs.iter().for_each(|jobs| jobs.on_pass_completed(self.end));
                    Phase::Ended
                } else {
                    Phase::Rewriting(rewriting)
                }
            }
            Phase::Ended => return Err(CleanError::Stale),
        };
        Ok(step)
    }

    fn begin_mapping(&self) -> Result<Mapping, CleanError> {
        let Limits { map_bytes, load_factor, hash_seed, .. } = self.limits;
        let keys = usize::try_from(self.end.0 - self.first_dirty.0).unwrap_or(usize::MAX);
        let keys = KeyMap::new(KeyMapSize { bytes: map_bytes, load_factor, keys }, hash_seed);
        Ok(Mapping::new(keys.map_err(CleanError::KeyMap)?, self.first_dirty, self.end))
    }

    fn begin_rewriting(&mut self, mapping: Mapping) -> Rewriting {
        self.source.stats.map_utilization = mapping.keys.utilization();
        let snapshot = &self.source.snapshot;
        let rules = Rules {
            log_start: snapshot.log_start_offset(),
            first_dirty: self.first_dirty,
            end: mapping.end,
            keyless_end: mapping.keyless_end,
            now_ms: self.now_ms,
            delete_retention_ms: snapshot.config().delete_retention_ms,
            may_expire: self.limits.may_expire,
            producers: std::mem::take(&mut self.producers),
            unfinished: self.jobs.as_ref().map(|jobs| Arc::clone(&jobs.unfinished)),
            dropped_end: self.dropped_end,
        };
        let count = snapshot.segments().partition_point(|it| it.base_offset < mapping.end);
        Rewriting::new(Filter::new(rules, mapping.keys), &snapshot.segments()[..count])
    }
}
