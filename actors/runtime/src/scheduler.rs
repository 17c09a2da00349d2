//! The state that the cores' threads share in order to follow the `Packing` of cores onto threads.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use actix_rt::ArbiterHandle;
use parking_lot::{Mutex, MutexGuard};

use super::clock::system_monotonic_ms;
use super::os::{coarse_system_ms, run_queue_time, thread_cpu_time};
use super::packing::{Packing, SAMPLE_MS, ThreadTimes};

/// How long a stop waits for a poll, which a hung disk may block for good.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Maps cores to threads.
pub(super) struct Scheduler {
    slots: Vec<Slot>,
    active: AtomicUsize,
    packing: Mutex<Packing>,
    is_stopped: AtomicBool,
}

/// One core and the thread with the same index. The alignment keeps them in their own cache lines.
#[repr(align(128))]
struct Slot {
    arbiter: ArbiterHandle,
    /// Held while one of the core's migrating actors is polled. Each follows the core on its own
    /// next poll, so they can be on different threads, but must not run at the same time.
    turn: Mutex<()>,
    next_sample_ms: AtomicU64,
    runnable_percent: AtomicU64,
}

impl Scheduler {
    /// Starts with every core on its own thread.
    pub(super) fn new(arbiters: Vec<ArbiterHandle>) -> Self {
        let packing = Packing::new(system_monotonic_ms(), arbiters.len());
        let slot = |arbiter| Slot {
            arbiter,
            turn: Mutex::new(()),
            next_sample_ms: 0.into(),
            runnable_percent: 0.into(),
        };
        Self {
            slots: arbiters.into_iter().map(slot).collect(),
            active: AtomicUsize::new(packing.active()),
            packing: Mutex::new(packing),
            is_stopped: AtomicBool::new(false),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.slots.len()
    }

    #[inline]
    pub(super) fn active(&self) -> usize {
        self.active.load(Ordering::Relaxed)
    }

    /// Sets the number of active threads, and makes it the minimum.
    pub(super) fn activate(&self, count: usize) {
        let mut packing = self.packing.lock();
        packing.restart_at(count);
        self.active.store(packing.active(), Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn thread_of(&self, core: usize) -> usize {
        let active = self.active();
        if core < active { core } else { core % active }
    }

    pub(super) fn cpu_time(&self) -> Duration {
        self.packing.lock().cpu_time()
    }

    /// Measures the load of the calling `thread` if that is due. Work calls this, not a timer, so
    /// an idle thread stays asleep.
    #[inline]
    pub(super) fn sample(&self, thread: usize) {
        let (now_ms, Some(slot)) = (coarse_system_ms(), self.slots.get(thread)) else { return };
        if now_ms >= slot.next_sample_ms.load(Ordering::Relaxed) {
            slot.next_sample_ms.store(now_ms + SAMPLE_MS, Ordering::Relaxed);
            self.record_sample(thread);
        }
    }

    #[cold]
    fn record_sample(&self, thread: usize) {
        let times = ThreadTimes { cpu: thread_cpu_time(), waited: run_queue_time() };
        let (now_ms, mut packing) = (system_monotonic_ms(), self.packing.lock());
        packing.on_sample(now_ms, thread, times);
        let percent = packing.runnable_percent(thread);
        self.slots[thread].runnable_percent.store(percent, Ordering::Relaxed);
        if packing.active() != self.active() {
            self.active.store(packing.active(), Ordering::Relaxed);
            tracing::debug!(threads = packing.active(), "changed the number of active threads");
        }
    }

    pub(super) fn runnable_percent(&self, thread: usize) -> u64 {
        self.slots.get(thread).map_or(0, |slot| slot.runnable_percent.load(Ordering::Relaxed))
    }

    /// Waits until no other actor of `core` runs.
    #[inline]
    pub(super) fn turn(&self, core: usize) -> MutexGuard<'_, ()> {
        self.slots[core].turn.lock()
    }

    /// Whether the threads are stopping. Read during a turn, false holds until the turn ends.
    #[inline]
    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    /// Schedules `f` on a thread. Returns false if the thread has stopped.
    pub(super) fn run_on(&self, thread: usize, f: impl FnOnce() + Send + 'static) -> bool {
        self.slots[thread.min(self.count() - 1)].arbiter.spawn_fn(f)
    }

    /// Stops every arbiter. Migrating actors stop first: their timers may belong to another thread,
    /// and a timer panics if it is polled after its event loop has ended.
    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        for slot in &self.slots {
            drop(slot.turn.try_lock_for(STOP_TIMEOUT));
        }
        for slot in &self.slots {
            slot.arbiter.stop();
        }
    }
}
