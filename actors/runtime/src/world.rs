//! A broker's sources of nondeterminism besides files and connections: time, randomness and worker
//! threads.
//!
//! A thread in a simulated world replaces all three: time advances when every task is idle, numbers
//! and ids come from a seeded RNG, and blocking work runs on the thread itself after a delay.
//! Everything that runs on that thread is therefore reproducible.

use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_wire::base::{Tick, seed_hashes};
use uuid::Uuid;

use super::Clock;

/// The maximum duration of simulated blocking work.
const MAX_WORK_US: u64 = 5_000;

thread_local! {
    static RNG: RefCell<Option<fastrand::Rng>> = const { RefCell::new(None) };
    static SERIAL: Cell<Option<u64>> = const { Cell::new(None) };
    /// For how long the simulated blocking work that runs now is to hang.
    static HANG: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// Returns a random `u64`.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "this is where randomness comes from")]
pub fn random() -> u64 {
    simulated(|rng| rng.u64(..)).unwrap_or_else(|| {
        let (high, low) = Uuid::new_v4().as_u64_pair();
        // Mix both halves, because each has fixed version or variant bits.
        high.rotate_left(32) ^ low
    })
}

/// Returns a random UUID.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "this is where randomness comes from")]
pub fn new_id() -> Uuid {
    let bytes = simulated(|rng| rng.u128(..).to_be_bytes());
    bytes.map_or_else(Uuid::new_v4, |bytes| uuid::Builder::from_random_bytes(bytes).into_uuid())
}

/// Returns a serial number that is unique in this process, or in the simulated world.
#[must_use]
pub fn serial() -> u64 {
    static OF_PROCESS: AtomicU64 = AtomicU64::new(1);
    let simulated = SERIAL.try_with(|next| next.replace(next.get().map(|number| number + 1)));
    simulated.ok().flatten().unwrap_or_else(|| OF_PROCESS.fetch_add(1, Ordering::Relaxed))
}

/// Returns the simulated duration of blocking work; `None` outside a simulation.
pub(super) fn work_time() -> Option<Duration> {
    let times = || u64::from(Clock::here().slowness());
    simulated(|rng| Duration::from_micros(rng.u64(10..MAX_WORK_US) * times()))
}

/// Runs simulated blocking work, and returns for how long it has asked to hang.
pub(super) fn measure_hang<T>(work: impl FnOnce() -> T) -> (T, Option<Duration>) {
    HANG.set(None);
    (work(), HANG.take())
}

/// Whether this thread is in a simulation, which the real machine must not affect.
#[must_use]
pub fn is_simulated() -> bool {
    simulated(|_| ()).is_some()
}

fn simulated<T>(draw: impl FnOnce(&mut fastrand::Rng) -> T) -> Option<T> {
    // If the thread is exiting and its thread-local is destroyed, it counts as not being in a
    // simulation.
    RNG.try_with(|rng| rng.borrow_mut().as_mut().map(draw)).ok().flatten()
}

/// Keeps this thread in a deterministic simulation until dropped: time, randomness and blocking
/// work are all simulated.
#[derive(Debug)]
pub struct SimulatedWorld {
    clock: Clock,
    hashes: Option<u64>,
}

impl SimulatedWorld {
    /// Enters the world determined by `seed`, at time `at`. Must be called inside a runtime whose
    /// time is paused (`tokio::runtime::Builder::start_paused`).
    #[must_use]
    pub fn enter(seed: u64, at: Tick) -> Self {
        RNG.set(Some(fastrand::Rng::with_seed(seed)));
        SERIAL.set(Some(1));
        let clock = Clock::of_runtime(at);
        clock.enter();
        Self { clock, hashes: seed_hashes(Some(seed)) }
    }

    /// Returns a clock for a simulated machine; machines are numbered from 1.
    #[must_use]
    pub fn clock_of(&self, machine: u8) -> Clock {
        self.clock.of_machine(machine)
    }

    /// Returns the number of the simulated machine whose code is currently running on this thread;
    /// 0 for none.
    #[must_use]
    pub fn machine() -> u8 {
        Clock::here().machine()
    }

    /// Pauses the simulated machine that uses `clock` for `duration`, without notifying it.
    pub fn pause(&self, clock: &Clock, duration: Duration) {
        clock.halt(duration);
    }

    /// Skews the wall clock of the simulated machine that uses `clock` forward or backward.
    pub fn skew(&self, clock: &Clock, by_ms: i64) {
        clock.skew(by_ms);
    }

    /// Makes blocking work take `times` as long on the simulated machine that uses `clock`, like a
    /// slow disk; 1 restores normal speed.
    pub fn slow_work(&self, clock: &Clock, times: u32) {
        clock.slow(times);
    }

    /// Delays the result of the blocking work that calls this, like a disk call that hangs. A call
    /// outside such work has no effect.
    pub fn hang_work(duration: Duration) {
        HANG.set(Some(duration));
    }
}

impl Drop for SimulatedWorld {
    fn drop(&mut self) {
        RNG.set(None);
        SERIAL.set(None);
        Clock::system().enter();
        seed_hashes(self.hashes);
    }
}
