//! A supervisor's statistics per actor kind, for metrics.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{ActorName, ExitReason, Histogram, HistogramTotals, now};

/// The actor kinds on the hot path, for which only one poll in `SAMPLE_EVERY` is timed. An actor's
/// kind is the first word of its name.
const HOT_KINDS: [&str; 2] = ["partition", "storage"];
const SAMPLE_EVERY: u32 = 64;

/// The number of recent failures that are kept individually.
const MAX_RECENT_FAILURES: usize = 16;

/// The actor statistics of one supervisor.
#[derive(Debug, Default)]
pub(super) struct ActorStats {
    kinds: Mutex<BTreeMap<String, Arc<Kind>>>,
    failures: Mutex<VecDeque<ActorFailure>>,
    measures: AtomicBool,
}

/// The counters for one actor kind.
#[derive(Debug, Default)]
pub(super) struct Kind {
    running: AtomicI64,
    restarted: AtomicU64,
    failed_permanently: AtomicU64,
    poll_times: Histogram,
}

/// A snapshot of the counters for one actor kind.
#[derive(Clone, Debug)]
pub struct KindView {
    /// The kind: the first word of the actors' names.
    pub kind: String,
    /// The number of running actors.
    pub running: i64,
    /// The number of restarts.
    pub restarted: u64,
    /// The number of permanent failures.
    pub failed_permanently: u64,
    /// The durations of the actors' polls: of all polls, or of one in 64 for the kinds on the hot
    /// path.
    pub poll_times: HistogramTotals,
}

/// An unexpected exit of an actor.
#[derive(Clone, Debug)]
pub struct ActorFailure {
    /// The name of the actor.
    pub name: ActorName,
    /// Why the actor stopped.
    pub reason: ExitReason,
    /// The wall-clock time of the exit, in milliseconds.
    pub wall_ms: i64,
}

/// Returns the kind of the actor with this name.
pub(super) fn kind_of(name: &str) -> &str {
    name.split(' ').next().unwrap_or_default()
}

impl ActorStats {
    /// Enables poll timing for actors that are started afterwards.
    pub(super) fn measure(&self) {
        self.measures.store(true, Ordering::Relaxed);
    }

    /// Returns the counters for the kind of the actor with this name.
    pub(super) fn kind(&self, name: &str) -> Arc<Kind> {
        let kind = kind_of(name);
        let mut kinds = self.kinds.lock();
        if let Some(known) = kinds.get(kind) {
            return Arc::clone(known);
        }
        Arc::clone(kinds.entry(kind.to_owned()).or_default())
    }

    /// Returns a stopwatch for an actor's polls, if timing is enabled.
    pub(super) fn stopwatch(&self, name: &str, kind: &Arc<Kind>) -> Option<Stopwatch> {
        let is_busy = HOT_KINDS.iter().any(|busy| name.starts_with(busy));
        let stopwatch = Stopwatch {
            kind: Arc::clone(kind),
            sample_every: if is_busy { SAMPLE_EVERY } else { 1 },
            turn: 0,
        };
        self.measures.load(Ordering::Relaxed).then_some(stopwatch)
    }

    /// Records an unexpected exit.
    pub(super) fn record_failure(&self, name: &ActorName, reason: ExitReason) {
        let mut ends = self.failures.lock();
        if ends.len() == MAX_RECENT_FAILURES {
            ends.pop_front();
        }
        // Keep only the latest failure of each actor.
        ends.retain(|end| end.name != *name);
        ends.push_back(ActorFailure { name: Arc::clone(name), reason, wall_ms: now().wall_ms });
    }

    pub(super) fn view(&self) -> (Vec<KindView>, Vec<ActorFailure>) {
        let kinds = self.kinds.lock();
        let kinds = kinds.iter().map(|(name, kind)| {
            let mut poll_times = HistogramTotals::default();
            kind.poll_times.add_to(&mut poll_times);
            KindView {
                kind: name.clone(),
                running: kind.running.load(Ordering::Relaxed),
                restarted: kind.restarted.load(Ordering::Relaxed),
                failed_permanently: kind.failed_permanently.load(Ordering::Relaxed),
                poll_times,
            }
        });
        (kinds.collect(), self.failures.lock().iter().cloned().collect())
    }
}

impl Kind {
    pub(super) fn started(&self) {
        self.running.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn ended(&self) {
        self.running.fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) fn restarted(&self) {
        self.restarted.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn failed_permanently(&self) {
        self.failed_permanently.fetch_add(1, Ordering::Relaxed);
    }
}

/// Times the polls of one actor.
pub(super) struct Stopwatch {
    kind: Arc<Kind>,
    sample_every: u32,
    turn: u32,
}

impl Stopwatch {
    /// Returns the start time of this poll, if it is sampled.
    pub(super) fn begin(&mut self) -> Option<Instant> {
        self.turn = self.turn.wrapping_add(1);
        self.turn.is_multiple_of(self.sample_every).then(Instant::now)
    }

    pub(super) fn end(&self, begun: Option<Instant>) {
        if let Some(begun) = begun {
            self.kind.poll_times.observe(begun.elapsed());
        }
    }
}
