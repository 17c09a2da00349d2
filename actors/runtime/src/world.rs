//! What a broker takes from its machine beside files and connections: time, chance, and threads
//! that may block.
//!
//! A thread that has entered a simulated world has none of them: time passes when nobody has
//! anything left to do, numbers and ids follow from a seed, and blocking work is done on the thread
//! itself after a while. Everything that then runs on it happens again in the same way.

use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_wire::base::{Tick, seed_hashes};
use uuid::Uuid;

use super::Clock;

/// The longest that simulated work takes.
const LONGEST_WORK_US: u64 = 5_000;

thread_local! {
    static CHANCE: RefCell<Option<fastrand::Rng>> = const { RefCell::new(None) };
    static SERIAL: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Draws a number from all there are.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "this is where chance comes from")]
pub fn random() -> u64 {
    simulated(|chance| chance.u64(..)).unwrap_or_else(|| {
        let (high, low) = Uuid::new_v4().as_u64_pair();
        // neither half is random throughout: some bits tell the version
        high.rotate_left(32) ^ low
    })
}

/// Makes an id that nobody else has.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "this is where chance comes from")]
pub fn new_id() -> Uuid {
    let bytes = simulated(|chance| chance.u128(..).to_be_bytes());
    bytes.map_or_else(Uuid::new_v4, |bytes| uuid::Builder::from_random_bytes(bytes).into_uuid())
}

/// A number that comes once in this process, or once in a simulated world.
#[must_use]
pub fn serial() -> u64 {
    static OF_PROCESS: AtomicU64 = AtomicU64::new(1);
    let simulated = SERIAL.try_with(|next| next.replace(next.get().map(|number| number + 1)));
    simulated.ok().flatten().unwrap_or_else(|| OF_PROCESS.fetch_add(1, Ordering::Relaxed))
}

/// How long blocking work takes that is done on this very thread; none where there are threads.
pub(super) fn work_time() -> Option<Duration> {
    let times = || u64::from(Clock::here().slowness());
    simulated(|chance| Duration::from_micros(chance.u64(10..LONGEST_WORK_US) * times()))
}

fn simulated<T>(draw: impl FnOnce(&mut fastrand::Rng) -> T) -> Option<T> {
    // a thread on its way out has no world any more
    CHANCE.try_with(|chance| chance.borrow_mut().as_mut().map(draw)).ok().flatten()
}

/// The simulated world of this thread, until it is dropped.
#[derive(Debug)]
pub struct SimulatedWorld {
    clock: Clock,
    hashes: Option<u64>,
}

impl SimulatedWorld {
    /// Enters the world that follows from `seed`, at the moment `at`. To be called inside a runtime
    /// whose time is paused (`tokio::runtime::Builder::start_paused`).
    #[must_use]
    pub fn enter(seed: u64, at: Tick) -> Self {
        CHANCE.set(Some(fastrand::Rng::with_seed(seed)));
        SERIAL.set(Some(1));
        let clock = Clock::of_runtime(at);
        clock.enter();
        Self { clock, hashes: seed_hashes(Some(seed)) }
    }

    /// The clock of a machine, which has a number from 1 on.
    #[must_use]
    pub fn clock_of(&self, machine: u8) -> Clock {
        self.clock.of_machine(machine)
    }

    /// The machine whose turn it is on this thread; 0 if it is nobody's.
    #[must_use]
    pub fn machine() -> u8 {
        Clock::here().machine()
    }

    /// The machine of `clock` stands still for a while, and does not notice.
    pub fn pause(&self, clock: &Clock, duration: Duration) {
        clock.halt(duration);
    }

    /// From now on the time of day on the machine of `clock` is ahead by so much, or behind.
    pub fn skew(&self, clock: &Clock, by_ms: i64) {
        clock.skew(by_ms);
    }

    /// From now on blocking work takes `times` as long on the machine of `clock`: its disk is slow,
    /// or well again.
    pub fn slow_work(&self, clock: &Clock, times: u32) {
        clock.slow(times);
    }
}

impl Drop for SimulatedWorld {
    fn drop(&mut self) {
        CHANCE.set(None);
        SERIAL.set(None);
        Clock::system().enter();
        seed_hashes(self.hashes);
    }
}
