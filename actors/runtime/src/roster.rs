//! What a guardian knows of its actors, by kind, for those who watch the broker.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{ActorName, ExitReason, TimeTotals, Times, now};

/// Kinds that every record goes through: one turn of so many is measured.
const BUSY: [&str; 2] = ["partition", "storage"];
const ONE_OF: u32 = 64;

/// So many ends are remembered one by one.
const REMEMBERED: usize = 16;

/// The actors of one guardian.
#[derive(Debug, Default)]
pub(super) struct Roster {
    kinds: Mutex<BTreeMap<String, Arc<Kind>>>,
    ends: Mutex<VecDeque<ActorEnd>>,
    measures: AtomicBool,
}

/// What is known of the actors of one kind.
#[derive(Debug, Default)]
pub(super) struct Kind {
    living: AtomicI64,
    rebuilt: AtomicU64,
    given_up: AtomicU64,
    turns: Times,
}

/// The actors of one kind, as of now.
#[derive(Clone, Debug)]
pub struct KindView {
    /// The first word of their names.
    pub kind: String,
    /// How many there are.
    pub living: i64,
    /// How often one was built anew.
    pub rebuilt: u64,
    /// How often one was given up.
    pub given_up: u64,
    /// How long the turns took that were measured: all, or one of 64.
    pub turns: TimeTotals,
}

/// An end that nobody asked for.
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
    /// From now on the turns of actors are measured that start later.
    pub(super) fn measure(&self) {
        self.measures.store(true, Ordering::Relaxed);
    }

    /// The kind that an actor of this name is of.
    pub(super) fn kind(&self, name: &str) -> Arc<Kind> {
        let kind = name.split(' ').next().unwrap_or_default();
        let mut kinds = self.kinds.lock();
        if let Some(known) = kinds.get(kind) {
            return Arc::clone(known);
        }
        Arc::clone(kinds.entry(kind.to_owned()).or_default())
    }

    /// What measures the turns of an actor, if that is wanted.
    pub(super) fn stopwatch(&self, name: &str, kind: &Arc<Kind>) -> Option<Stopwatch> {
        let is_busy = BUSY.iter().any(|busy| name.starts_with(busy));
        let stopwatch =
            Stopwatch { kind: Arc::clone(kind), one_of: if is_busy { ONE_OF } else { 1 }, turn: 0 };
        self.measures.load(Ordering::Relaxed).then_some(stopwatch)
    }

    /// An actor ended that was to go on.
    pub(super) fn note(&self, name: &ActorName, reason: ExitReason) {
        let mut ends = self.ends.lock();
        if ends.len() == REMEMBERED {
            ends.pop_front();
        }
        // the last end of each actor says enough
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

/// Measures the turns of one actor.
pub(super) struct Stopwatch {
    kind: Arc<Kind>,
    one_of: u32,
    turn: u32,
}

impl Stopwatch {
    /// When this turn began, if it is one that is measured.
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
