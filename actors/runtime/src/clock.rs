//! The one place that reads the clocks; everything else is handed a [`Tick`].
//!
//! A broker goes by the system's clocks. One that is made for a test may go by a clock of its own,
//! which the test can advance. A [`Clock`] belongs to the threads of its broker's cores, for good
//! or, where a broker is the guest of another's arbiter, while it has its turn, and to those that
//! do blocking work for them: [`now`] asks the thread it runs on.

use std::cell::RefCell;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use ottla_wire::base::{HashMap, Tick};
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::Notify;

static ORIGIN_MS: OnceLock<i64> = OnceLock::new();

thread_local! {
    /// Empty where the system's clocks count, as on every thread of a broker in service.
    static HELD: RefCell<Option<Arc<Held>>> = const { RefCell::new(None) };
}

/// Reads both clocks, as they are on this thread.
#[must_use]
pub fn now() -> Tick {
    let held = HELD.try_with(|held| held.borrow().as_ref().map(|held| held.now()));
    held.ok().flatten().unwrap_or_else(system_now)
}

/// Reads the monotonic clock of this thread alone, in milliseconds since some moment of this
/// process.
#[must_use]
pub fn monotonic_ms() -> u64 {
    let held = HELD.try_with(|held| held.borrow().as_ref().map(|held| held.monotonic_ms()));
    held.ok().flatten().unwrap_or_else(system_monotonic_ms)
}

fn system_now() -> Tick {
    Tick { monotonic_ms: system_monotonic_ms(), wall_ms: read_ms(ClockId::Realtime).max(0) }
}

fn system_monotonic_ms() -> u64 {
    let origin_ms = *ORIGIN_MS.get_or_init(|| read_ms(ClockId::Monotonic));
    (read_ms(ClockId::Monotonic) - origin_ms).unsigned_abs()
}

/// A request reads the clocks several times, and `Instant`'s arithmetic costs more than a reading.
#[expect(clippy::disallowed_methods, reason = "this is where the time comes from")]
fn read_ms(clock: ClockId) -> i64 {
    let time = clock_gettime(clock);
    time.tv_sec * 1_000 + time.tv_nsec / 1_000_000
}

fn whole_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The time that one broker goes by. Clones are the same clock.
#[derive(Clone, Default)]
pub struct Clock(Option<Arc<Held>>);

impl Clock {
    /// The system's clocks.
    #[must_use]
    pub fn system() -> Self {
        Self(None)
    }

    /// Goes like the system's clocks, and can be advanced.
    #[must_use]
    pub fn flowing() -> Self {
        Self(Some(Arc::new(Held::new(Pace::System))))
    }

    /// Stands still at the present, and can be advanced.
    #[must_use]
    pub fn still() -> Self {
        Self(Some(Arc::new(Held::new(Pace::Still(system_now())))))
    }

    /// Goes by the time of the runtime this is called in, and shows `at` now: for a simulation,
    /// whose runtime has a time of its own.
    #[must_use]
    pub(super) fn of_runtime(at: Tick) -> Self {
        let pace = Pace::Runtime { begun: tokio::time::Instant::now(), at };
        Self(Some(Arc::new(Held::new(pace))))
    }

    /// The clock of this thread.
    pub(super) fn here() -> Self {
        Self(HELD.try_with(|held| held.borrow().clone()).ok().flatten())
    }

    /// Makes this the clock of the thread, for good.
    pub(super) fn enter(&self) {
        HELD.set(self.0.clone());
    }

    /// Makes this the clock of the thread, until the turn is dropped.
    pub(super) fn turn(&self) -> ClockTurn {
        // the thread may be on its way out
        ClockTurn(HELD.try_with(|held| held.replace(self.0.clone())).ok().flatten())
    }

    /// Another clock that shows the same, for a machine of a simulation.
    #[must_use]
    pub(super) fn of_machine(&self, machine: u8) -> Self {
        Self(self.0.as_ref().map(|held| Arc::new(Held { machine, ..Held::new(held.pace) })))
    }

    /// The machine of a simulation that goes by it; 0 for none.
    pub(super) fn machine(&self) -> u8 {
        self.0.as_ref().map_or(0, |held| held.machine)
    }

    /// Lets nobody who goes by this clock do anything for `duration`, as when a machine is paused.
    pub(super) fn halt(&self, duration: Duration) {
        if let Some(held) = &self.0 {
            *held.halted.lock() = Some(tokio::time::Instant::now() + duration);
        }
    }

    /// From now on blocking work of whoever goes by this clock takes `times` as long.
    pub(super) fn slow(&self, times: u32) {
        if let Some(held) = &self.0 {
            held.slowness.store(times.max(1), Ordering::Relaxed);
        }
    }

    /// From now on its time of day is wrong by so much.
    pub(super) fn skew(&self, by_ms: i64) {
        if let Some(held) = &self.0 {
            held.skew_ms.store(by_ms, Ordering::Relaxed);
        }
    }

    /// How many times as long blocking work takes.
    pub(super) fn slowness(&self) -> u32 {
        self.0.as_ref().map_or(1, |held| held.slowness.load(Ordering::Relaxed))
    }

    /// Until when nobody who goes by it does anything.
    pub(super) fn halted(&self) -> Option<tokio::time::Instant> {
        let until = (*self.0.as_ref()?.halted.lock())?;
        (until > tokio::time::Instant::now()).then_some(until)
    }

    /// Whether it can be advanced.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.held().is_some()
    }

    fn held(&self) -> Option<&Arc<Held>> {
        self.0.as_ref().filter(|held| !matches!(held.pace, Pace::Runtime { .. }))
    }

    /// Reads it.
    #[must_use]
    pub fn now(&self) -> Tick {
        self.0.as_ref().map_or_else(system_now, |held| held.now())
    }

    /// Reads its monotonic part alone.
    #[must_use]
    pub fn monotonic_ms(&self) -> u64 {
        self.0.as_ref().map_or_else(system_monotonic_ms, |held| held.monotonic_ms())
    }

    /// Lets `duration`, in whole milliseconds, pass at once, and waits until every timer of the
    /// broker's own threads that is due by then has fired. Nothing happens to the system's clocks.
    pub async fn advance(&self, duration: Duration) {
        if let Some(held) = self.held() {
            held.advance(whole_ms(duration));
            held.settled().await;
        }
    }

    /// Waits until `duration` has passed.
    pub async fn sleep(&self, duration: Duration) {
        match self.held() {
            None => tokio::time::sleep(duration).await,
            Some(held) => held.sleep(duration).await,
        }
    }

    /// Waits for `future`, until `duration` has passed.
    pub async fn timeout<F: Future>(&self, duration: Duration, future: F) -> Option<F::Output> {
        match self.held() {
            None => tokio::time::timeout(duration, future).await.ok(),
            Some(held) => tokio::select! {
                biased;
                output = future => Some(output),
                () = held.sleep(duration) => None,
            },
        }
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0.as_ref().map(|held| held.pace) {
            None => "Clock(system)",
            Some(Pace::System) => "Clock(flowing)",
            Some(Pace::Still(_)) => "Clock(still)",
            Some(Pace::Runtime { .. }) => "Clock(runtime)",
        })
    }
}

/// While it lasts, another clock counts on the thread; then the one before again.
pub(super) struct ClockTurn(Option<Arc<Held>>);

impl Drop for ClockTurn {
    fn drop(&mut self) {
        let outer = self.0.take();
        drop(HELD.try_with(|held| held.replace(outer)));
    }
}

/// How a clock goes, advances left out.
#[derive(Clone, Copy)]
enum Pace {
    /// Like the system's clocks.
    System,
    /// Not at all.
    Still(Tick),
    /// Like the time of a runtime.
    Runtime { begun: tokio::time::Instant, at: Tick },
}

impl Pace {
    fn now(self) -> Tick {
        match self {
            Self::System => system_now(),
            Self::Still(tick) => tick,
            Self::Runtime { begun, at } => at.plus_ms(whole_ms(begun.elapsed())),
        }
    }
}

/// A clock that is not the system's.
struct Held {
    pace: Pace,
    advanced_ms: AtomicU64,
    /// How far the time of day is ahead of the truth.
    skew_ms: AtomicI64,
    machine: u8,
    halted: Mutex<Option<tokio::time::Instant>>,
    slowness: AtomicU32,
    sleepers: Mutex<Sleepers>,
    /// Notified when a sleeper has gone.
    fired: Notify,
}

/// Who waits for this clock.
#[derive(Default)]
struct Sleepers {
    next: u64,
    waiting: HashMap<u64, Sleeper>,
}

struct Sleeper {
    deadline_ms: u64,
    waker: Waker,
    /// It sleeps on a thread of the broker, so it is certain to be polled soon.
    own: bool,
}

impl Held {
    fn new(pace: Pace) -> Self {
        Self {
            pace,
            advanced_ms: AtomicU64::new(0),
            skew_ms: AtomicI64::new(0),
            machine: 0,
            halted: Mutex::default(),
            slowness: AtomicU32::new(1),
            sleepers: Mutex::default(),
            fired: Notify::new(),
        }
    }

    fn now(&self) -> Tick {
        let now = self.pace.now().plus_ms(self.advanced_ms.load(Ordering::Acquire));
        Tick { wall_ms: now.wall_ms + self.skew_ms.load(Ordering::Relaxed), ..now }
    }

    fn monotonic_ms(&self) -> u64 {
        let now = match self.pace {
            Pace::System => system_monotonic_ms(),
            other => other.now().monotonic_ms,
        };
        now.saturating_add(self.advanced_ms.load(Ordering::Acquire))
    }

    fn advance(&self, ms: u64) {
        let sleepers = self.sleepers.lock();
        let before = self.advanced_ms.load(Ordering::Acquire);
        self.advanced_ms.store(before.saturating_add(ms), Ordering::Release);
        let now = self.monotonic_ms();
        for sleeper in sleepers.waiting.values().filter(|sleeper| sleeper.deadline_ms <= now) {
            sleeper.waker.wake_by_ref();
        }
    }

    async fn settled(&self) {
        loop {
            let mut fired = std::pin::pin!(self.fired.notified());
            fired.as_mut().enable();
            let now = self.monotonic_ms();
            let due = |sleeper: &Sleeper| sleeper.own && sleeper.deadline_ms <= now;
            if !self.sleepers.lock().waiting.values().any(due) {
                return;
            }
            fired.await;
        }
    }

    fn sleep(self: &Arc<Self>, duration: Duration) -> HeldSleep {
        let ms = whole_ms(duration.saturating_add(Duration::from_nanos(999_999)));
        let deadline_ms = self.monotonic_ms().saturating_add(ms);
        HeldSleep { clock: Arc::clone(self), deadline_ms, id: None, real: None }
    }
}

/// Waits for a moment of a clock that can be advanced.
struct HeldSleep {
    clock: Arc<Held>,
    deadline_ms: u64,
    /// Its place among the sleepers.
    id: Option<u64>,
    /// What wakes it if nobody advances a clock that goes by itself.
    real: Option<Pin<Box<tokio::time::Sleep>>>,
}

impl HeldSleep {
    fn register(&mut self, waker: &Waker) {
        let mut sleepers = self.clock.sleepers.lock();
        let id = *self.id.get_or_insert_with(|| {
            sleepers.next += 1;
            sleepers.next
        });
        let ours = |here: &Arc<Held>| Arc::ptr_eq(here, &self.clock);
        let own = HELD.try_with(|held| held.borrow().as_ref().is_some_and(ours)).unwrap_or(false);
        let sleeper = Sleeper { deadline_ms: self.deadline_ms, waker: waker.clone(), own };
        sleepers.waiting.insert(id, sleeper);
    }

    fn leave(&mut self) {
        if let Some(id) = self.id.take() {
            self.clock.sleepers.lock().waiting.remove(&id);
            self.clock.fired.notify_waiters();
        }
    }
}

impl Future for HeldSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.register(cx.waker());
        loop {
            let left_ms = self.deadline_ms.saturating_sub(self.clock.monotonic_ms());
            if left_ms == 0 {
                self.leave();
                return Poll::Ready(());
            }
            if matches!(self.clock.pace, Pace::Still(_)) {
                return Poll::Pending;
            }
            let left = Duration::from_millis(left_ms);
            let real = self.real.get_or_insert_with(|| Box::pin(tokio::time::sleep(left)));
            if real.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            self.real = None;
        }
    }
}

impl Drop for HeldSleep {
    fn drop(&mut self) {
        self.leave();
    }
}

#[cfg(test)]
#[path = "clock_tests.rs"]
mod tests;
