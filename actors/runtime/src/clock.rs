//! The only place that reads the clocks; everything else is passed a [`Tick`].
//!
//! A broker uses the system clocks, but in a test it may have a virtual clock that the test can
//! advance. A [`Clock`] is thread-local: it is set on the broker's core threads and on their worker
//! threads. A core that shares its thread with other tasks sets the clock only while the core is
//! polled. [`now`] reads the clock of the calling thread.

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
use tokio::sync::Notify;

use super::os;

static ORIGIN_MS: OnceLock<i64> = OnceLock::new();

thread_local! {
    /// This thread's virtual clock; `None` for the system clocks, as always in production.
    static THREAD_CLOCK: RefCell<Option<Arc<VirtualClock>>> = const { RefCell::new(None) };
}

/// Reads this thread's monotonic and wall clocks.
#[must_use]
pub fn now() -> Tick {
    let inner = THREAD_CLOCK.try_with(|inner| inner.borrow().as_ref().map(|inner| inner.now()));
    inner.ok().flatten().unwrap_or_else(system_now)
}

/// Reads only this thread's monotonic clock, in milliseconds since an arbitrary point in this
/// process.
#[must_use]
pub fn monotonic_ms() -> u64 {
    let inner =
        THREAD_CLOCK.try_with(|inner| inner.borrow().as_ref().map(|inner| inner.monotonic_ms()));
    inner.ok().flatten().unwrap_or_else(system_monotonic_ms)
}

fn system_now() -> Tick {
    Tick { monotonic_ms: system_monotonic_ms(), wall_ms: os::wall_ms().max(0) }
}

pub(super) fn system_monotonic_ms() -> u64 {
    let origin_ms = *ORIGIN_MS.get_or_init(os::monotonic_ms);
    (os::monotonic_ms() - origin_ms).unsigned_abs()
}

fn whole_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The clock of one broker. Clones share the same clock.
#[derive(Clone, Default)]
pub struct Clock(Option<Arc<VirtualClock>>);

impl Clock {
    /// The system clocks.
    #[must_use]
    pub fn system() -> Self {
        Self(None)
    }

    /// A clock that follows the system clocks and can also be advanced.
    #[must_use]
    pub fn flowing() -> Self {
        Self(Some(Arc::new(VirtualClock::new(TimeSource::System))))
    }

    /// A clock that is frozen at the current time and moves only when advanced.
    #[must_use]
    pub fn still() -> Self {
        Self(Some(Arc::new(VirtualClock::new(TimeSource::Still(system_now())))))
    }

    /// A clock that follows the current tokio runtime's time, starting at `at`. Used by the
    /// simulation, whose runtime has virtual time.
    #[must_use]
    pub(super) fn of_runtime(at: Tick) -> Self {
        let pace = TimeSource::Runtime { begun: tokio::time::Instant::now(), at };
        Self(Some(Arc::new(VirtualClock::new(pace))))
    }

    /// The clock of this thread.
    pub(super) fn here() -> Self {
        Self(THREAD_CLOCK.try_with(|inner| inner.borrow().clone()).ok().flatten())
    }

    /// Makes this the thread's clock permanently.
    pub(super) fn enter(&self) {
        THREAD_CLOCK.set(self.0.clone());
    }

    /// Makes this the thread's clock until the guard is dropped.
    pub(super) fn enter_scoped(&self) -> ClockGuard {
        // `try_with`, because the thread-local may already be destroyed if the thread is exiting.
        ClockGuard(THREAD_CLOCK.try_with(|inner| inner.replace(self.0.clone())).ok().flatten())
    }

    /// Returns a separate clock with the same time source, for one simulated machine.
    #[must_use]
    pub(super) fn of_machine(&self, machine: u8) -> Self {
        Self(
            self.0
                .as_ref()
                .map(|inner| Arc::new(VirtualClock { machine, ..VirtualClock::new(inner.source) })),
        )
    }

    /// The number of the simulated machine that uses this clock; 0 for none.
    pub(super) fn machine(&self) -> u8 {
        self.0.as_ref().map_or(0, |inner| inner.machine)
    }

    /// Suspends everything that uses this clock for `duration`, as if the machine were paused.
    pub(super) fn halt(&self, duration: Duration) {
        if let Some(inner) = &self.0 {
            *inner.halted.lock() = Some(tokio::time::Instant::now() + duration);
        }
    }

    /// Makes blocking work under this clock take `times` as long.
    pub(super) fn slow(&self, times: u32) {
        if let Some(inner) = &self.0 {
            inner.slowness.store(times.max(1), Ordering::Relaxed);
        }
    }

    /// Sets the wall clock skew in milliseconds.
    pub(super) fn skew(&self, by_ms: i64) {
        if let Some(inner) = &self.0 {
            inner.skew_ms.store(by_ms, Ordering::Relaxed);
        }
    }

    /// The factor by which simulated blocking work takes longer under this clock.
    pub(super) fn slowness(&self) -> u32 {
        self.0.as_ref().map_or(1, |inner| inner.slowness.load(Ordering::Relaxed))
    }

    /// Returns when the simulated pause of this clock's machine ends, if it is paused.
    pub(super) fn halted(&self) -> Option<tokio::time::Instant> {
        let until = (*self.0.as_ref()?.halted.lock())?;
        (until > tokio::time::Instant::now()).then_some(until)
    }

    /// Whether the clock can be advanced.
    #[must_use]
    pub fn can_advance(&self) -> bool {
        self.advanceable().is_some()
    }

    fn advanceable(&self) -> Option<&Arc<VirtualClock>> {
        self.0.as_ref().filter(|inner| !matches!(inner.source, TimeSource::Runtime { .. }))
    }

    /// Reads the monotonic and wall time.
    #[must_use]
    pub fn now(&self) -> Tick {
        self.0.as_ref().map_or_else(system_now, |inner| inner.now())
    }

    /// Reads only the monotonic time.
    #[must_use]
    pub fn monotonic_ms(&self) -> u64 {
        self.0.as_ref().map_or_else(system_monotonic_ms, |inner| inner.monotonic_ms())
    }

    /// Advances the clock by `duration` in whole milliseconds, and waits until every due timer on
    /// the broker's threads has fired. Does nothing for the system clock.
    pub async fn advance(&self, duration: Duration) {
        if let Some(inner) = self.advanceable() {
            inner.advance(whole_ms(duration));
            inner.await_due_timers().await;
        }
    }

    /// Waits until `duration` has passed.
    pub async fn sleep(&self, duration: Duration) {
        match self.advanceable() {
            None => tokio::time::sleep(duration).await,
            Some(inner) => inner.sleep(duration).await,
        }
    }

    /// Returns the time until the system's monotonic clock next reaches a multiple of `period`;
    /// `None` for a virtual clock.
    pub(super) fn until_multiple_of(&self, period: Duration) -> Option<Duration> {
        if self.0.is_some() {
            return None;
        }
        let past = os::monotonic().as_nanos().checked_rem(period.as_nanos())?;
        Some(period - Duration::from_nanos(past.try_into().ok()?))
    }

    /// Awaits `future`; returns `None` if `duration` passes first.
    pub async fn timeout<F: Future>(&self, duration: Duration, future: F) -> Option<F::Output> {
        match self.advanceable() {
            None => tokio::time::timeout(duration, future).await.ok(),
            Some(inner) => tokio::select! {
                biased;
                output = future => Some(output),
                () = inner.sleep(duration) => None,
            },
        }
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0.as_ref().map(|inner| inner.source) {
            None => "Clock(system)",
            Some(TimeSource::System) => "Clock(flowing)",
            Some(TimeSource::Still(_)) => "Clock(still)",
            Some(TimeSource::Runtime { .. }) => "Clock(runtime)",
        })
    }
}

/// Restores the thread's previous clock on drop.
pub(super) struct ClockGuard(Option<Arc<VirtualClock>>);

impl Drop for ClockGuard {
    fn drop(&mut self) {
        let outer = self.0.take();
        drop(THREAD_CLOCK.try_with(|inner| inner.replace(outer)));
    }
}

/// The time source of a clock, excluding manual advances.
#[derive(Clone, Copy)]
enum TimeSource {
    /// The system clocks.
    System,
    /// A fixed time.
    Still(Tick),
    /// The time of a tokio runtime.
    Runtime { begun: tokio::time::Instant, at: Tick },
}

impl TimeSource {
    fn now(self) -> Tick {
        match self {
            Self::System => system_now(),
            Self::Still(tick) => tick,
            Self::Runtime { begun, at } => at.plus_ms(whole_ms(begun.elapsed())),
        }
    }
}

/// The state of a clock other than the system clock.
struct VirtualClock {
    source: TimeSource,
    advanced_ms: AtomicU64,
    /// The wall clock skew; positive means ahead.
    skew_ms: AtomicI64,
    machine: u8,
    halted: Mutex<Option<tokio::time::Instant>>,
    slowness: AtomicU32,
    sleepers: Mutex<Sleepers>,
    /// Notified when a task stops sleeping on this clock, so that `Clock::advance` can wait for all
    /// due timers.
    fired: Notify,
}

/// The tasks that sleep on this clock.
#[derive(Default)]
struct Sleepers {
    next: u64,
    waiting: HashMap<u64, Sleeper>,
}

struct Sleeper {
    deadline_ms: u64,
    waker: Waker,
    /// Whether the task runs on one of the broker's threads and so is sure to be polled soon.
    /// `Clock::advance` waits only for such tasks.
    own: bool,
}

impl VirtualClock {
    fn new(source: TimeSource) -> Self {
        Self {
            source,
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
        let now = self.source.now().plus_ms(self.advanced_ms.load(Ordering::Acquire));
        Tick { wall_ms: now.wall_ms + self.skew_ms.load(Ordering::Relaxed), ..now }
    }

    fn monotonic_ms(&self) -> u64 {
        let now = match self.source {
            TimeSource::System => system_monotonic_ms(),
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

    async fn await_due_timers(&self) {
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

    fn sleep(self: &Arc<Self>, duration: Duration) -> VirtualSleep {
        let ms = whole_ms(duration.saturating_add(Duration::from_nanos(999_999)));
        let deadline_ms = self.monotonic_ms().saturating_add(ms);
        VirtualSleep { clock: Arc::clone(self), deadline_ms, id: None, real: None }
    }
}

/// A sleep on a clock that can be advanced.
struct VirtualSleep {
    clock: Arc<VirtualClock>,
    deadline_ms: u64,
    /// The key of this sleep in the clock's sleepers.
    id: Option<u64>,
    /// A tokio timer that wakes the task when the deadline comes through real time passing rather
    /// than through `advance`. Unused for a frozen clock.
    real: Option<Pin<Box<tokio::time::Sleep>>>,
}

impl VirtualSleep {
    fn register(&mut self, waker: &Waker) {
        let mut sleepers = self.clock.sleepers.lock();
        let id = *self.id.get_or_insert_with(|| {
            sleepers.next += 1;
            sleepers.next
        });
        let ours = |here: &Arc<VirtualClock>| Arc::ptr_eq(here, &self.clock);
        let own = THREAD_CLOCK
            .try_with(|inner| inner.borrow().as_ref().is_some_and(ours))
            .unwrap_or(false);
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

impl Future for VirtualSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.register(cx.waker());
        loop {
            let left_ms = self.deadline_ms.saturating_sub(self.clock.monotonic_ms());
            if left_ms == 0 {
                self.leave();
                return Poll::Ready(());
            }
            if matches!(self.clock.source, TimeSource::Still(_)) {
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

impl Drop for VirtualSleep {
    fn drop(&mut self) {
        self.leave();
    }
}

#[cfg(test)]
#[path = "clock_tests.rs"]
mod tests;
