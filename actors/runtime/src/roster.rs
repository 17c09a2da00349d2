//! A supervisor's statistics per actor kind, for metrics.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{ActorName, ExitReason, TimeTotals, Times, now};

/// The actor kinds on the hot path, for which only one poll in `SAMPLE_EVERY` is timed.
const BUSY: [&str; 2] = ["partition", "storage"];
const ONE_OF: u32 = 64;

/// The number of recent failures that are kept individually.
const REMEMBERED: usize = 16;

/// The actor statistics of one supervisor.
#[derive(Debug, Default)]
pub(super) struct Roster {
    kinds: Mutex<BTreeMap<String, Arc<Kind>>>,
    ends: Mutex<VecDeque<ActorEnd>>,
    measures: AtomicBool,
}

/// The counters for one actor kind.
#[derive(Debug, Default)]
pub(super) struct Kind {
    living: AtomicI64,
    rebuilt: AtomicU64,
    given_up: AtomicU64,
    turns: Times,
}

/// A snapshot of the counters for one actor kind.
#[derive(Clone, Debug)]
pub struct KindView {
    /// The kind: the first word of the actors' names.
    pub kind: String,
    /// The number of running actors.
    pub living: i64,
    /// The number of restarts.
    pub rebuilt: u64,
    /// The number of permanent failures.
    pub given_up: u64,
    /// The durations of the timed polls: all of them, or one in 64.
    pub turns: TimeTotals,
}

/// An unexpected exit of an actor.
#[derive(Clone, Debug)]
pub struct ActorEnd {
    /// The name of the actor.
    pub name: ActorName,
    /// Why the actor stopped.
    pub reason: ExitReason,
    /// The wall-clock time of the exit, in milliseconds.
    pub wall_ms: i64,
}

impl Roster {
    /// Enables poll timing for actors that are started afterwards.
    pub(super) fn measure(&self) {
        self.measures.store(true, Ordering::Relaxed);
    }

    /// Returns the counters for the kind of the actor with this name.
    pub(super) fn kind(&self, name: &str) -> Arc<Kind> {
        let kind = name.split(' ').next().unwrap_or_default();
        let mut kinds = self.kinds.lock();
        if let Some(known) = kinds.get(kind) {
            return Arc::clone(known);
        }
        Arc::clone(kinds.entry(kind.to_owned()).or_default())
    }

    /// Returns a stopwatch for an actor's polls, if timing is enabled.
    pub(super) fn stopwatch(&self, name: &str, kind: &Arc<Kind>) -> Option<Stopwatch> {
        let is_busy = BUSY.iter().any(|busy| name.starts_with(busy));
        let stopwatch =
            Stopwatch { kind: Arc::clone(kind), one_of: if is_busy { ONE_OF } else { 1 }, turn: 0 };
        self.measures.load(Ordering::Relaxed).then_some(stopwatch)
    }

    /// Records an unexpected exit.
    pub(super) fn note(&self, name: &ActorName, reason: ExitReason) {
        let mut ends = self.ends.lock();
        if ends.len() == REMEMBERED {
            ends.pop_front();
        }
        // Keep only the latest failure of each actor.
        ends.retain(|end| end.name != *name);
        ends.push_back(ActorEnd { name: Arc::clone(name), reason, wall_ms: now().wall_ms });
    }

    pub(super) fn view(&self) -> (Vec<KindView>, Vec<ActorEnd>) {
        let kinds = self.kinds.lock();
        let kinds = kinds.iter().map(|(name, kind)| {
            let mut turns = TimeTotals::default();
            kind.turns.add_to(&mut turns);
            KindView {
                kind: name.clone(),
                living: kind.living.load(Ordering::Relaxed),
                rebuilt: kind.rebuilt.load(Ordering::Relaxed),
                given_up: kind.given_up.load(Ordering::Relaxed),
                turns,
            }
        });
        (kinds.collect(), self.ends.lock().iter().cloned().collect())
    }
}

impl Kind {
    pub(super) fn started(&self) {
        self.living.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn ended(&self) {
        self.living.fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) fn rebuilt(&self) {
        self.rebuilt.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn given_up(&self) {
        self.given_up.fetch_add(1, Ordering::Relaxed);
    }
}

/// Times the polls of one actor.
pub(super) struct Stopwatch {
    kind: Arc<Kind>,
    one_of: u32,
    turn: u32,
}

impl Stopwatch {
    /// Returns the start time of this poll, if it is sampled.
    pub(super) fn begin(&mut self) -> Option<Instant> {
        self.turn = self.turn.wrapping_add(1);
        self.turn.is_multiple_of(self.one_of).then(Instant::now)
    }

    pub(super) fn end(&self, begun: Option<Instant>) {
        if let Some(begun) = begun {
            self.kind.turns.note(begun.elapsed());
        }
    }
}
