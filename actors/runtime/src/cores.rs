//! The cores (event loops) that run a broker's actors: dedicated threads, or one shared thread.
//!
//! Each core has the thread with its own index. Under low load, fewer threads are active, and
//! migrating actors and connections run on the thread that [`Cores::thread_of`] names for their
//! core. Everything else stays on its core's own thread.

use std::cell::Cell;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use ottla_wire::base::TopicPartition;
use tokio::sync::oneshot;

use super::guest::Guest;
use super::scheduler::Scheduler;
use super::threads::Threads;
use super::{Clock, blocking};

thread_local! {
    static HERE: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Sets this thread's core index and returns the previous one.
pub(super) fn mark_core(core: Option<usize>) -> Option<usize> {
    // `try_with`, because the thread-local may already be destroyed if the thread is exiting.
    HERE.try_with(|here| here.replace(core)).ok().flatten()
}

/// The event loops that run a broker's actors.
pub struct Cores {
    backend: Backend,
    clock: Clock,
}

enum Backend {
    Threads(Threads),
    Guest(Guest),
}

impl Cores {
    /// The number of shards of a counter that every request changes.
    pub const SHARDS: usize = 32;

    /// Starts `count` arbiters (at least one), each on its own named thread; with `pin` each
    /// thread is bound to one CPU.
    ///
    /// Must be called inside a running actix system.
    ///
    /// # Errors
    /// A thread or its event loop could not be created.
    pub fn start(count: usize, pin: bool) -> io::Result<Self> {
        Self::start_with_clock(Clock::system(), count, pin)
    }

    /// Like [`Self::start`], with threads that use `clock`.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn start_with_clock(clock: Clock, count: usize, pin: bool) -> io::Result<Self> {
        let threads = Threads::start(&clock, count, pin)?;
        Ok(Self { backend: Backend::Threads(threads), clock }.with_workers())
    }

    /// Creates a guest core: a single core without a thread of its own, whose actors share the
    /// current arbiter with that arbiter's other tasks. Once the actors have all stopped, `leave`
    /// is called on this thread to free thread-local resources.
    ///
    /// # Errors
    /// No arbiter runs on this thread.
    pub fn on_current_arbiter(clock: Clock, leave: fn()) -> io::Result<Self> {
        let guest = Guest::start(clock.clone(), leave)?;
        Ok(Self { backend: Backend::Guest(guest), clock }.with_workers())
    }

    /// Starts each core's first worker thread now, since spawning may fail later when one is
    /// needed.
    fn with_workers(self) -> Self {
        for core in 0..self.count() {
            self.run_on(core, || drop(blocking(|| ())));
        }
        self
    }

    /// The clock that the cores use.
    #[must_use]
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// The number of CPUs this process may use.
    #[must_use]
    pub fn available() -> usize {
        std::thread::available_parallelism().map_or(1, usize::from)
    }

    /// Returns the number of cores.
    #[must_use]
    pub fn count(&self) -> usize {
        self.scheduler().map_or(1, |scheduler| scheduler.count())
    }

    /// The scheduler of dedicated threads; a guest core has none.
    #[inline]
    pub(super) fn scheduler(&self) -> Option<&Arc<Scheduler>> {
        match &self.backend {
            Backend::Threads(threads) => Some(&threads.scheduler),
            Backend::Guest(_) => None,
        }
    }

    /// Packs the cores onto `threads` threads. More become active for as long as the load needs it.
    pub fn pack_down_to(&self, threads: usize) {
        if let Some(scheduler) = self.scheduler() {
            scheduler.activate(threads);
        }
    }

    /// Returns the number of threads onto which the cores are packed now.
    #[must_use]
    pub fn active(&self) -> usize {
        self.scheduler().map_or(1, |scheduler| scheduler.active())
    }

    /// Returns the thread that now runs the work of `core`.
    #[must_use]
    #[inline]
    pub fn thread_of(&self, core: usize) -> usize {
        self.scheduler().map_or(0, |scheduler| scheduler.thread_of(core))
    }

    /// Lets this thread's load count towards the number of active threads. Polls of migrating
    /// actors do that themselves; other frequent work must call this.
    #[inline]
    pub fn sample_load(&self) {
        if let Some((scheduler, thread)) = self.scheduler().zip(Self::here()) {
            scheduler.sample(thread);
        }
    }

    /// The percentage of its latest sample in which this thread ran or waited for a CPU; 0 for a
    /// guest core.
    #[must_use]
    pub fn runnable_percent(&self) -> u64 {
        let here = self.scheduler().zip(Self::here());
        here.map_or(0, |(scheduler, thread)| scheduler.runnable_percent(thread))
    }

    /// The CPU time of all threads, as of their latest samples; `None` for a guest core.
    #[must_use]
    pub fn cpu_time(&self) -> Option<Duration> {
        self.scheduler().map(|scheduler| scheduler.cpu_time())
    }

    /// Returns the index of the core that owns this thread, or `None` if there is none. A core
    /// that shares its thread with other tasks counts only while it is polled.
    #[must_use]
    #[inline]
    pub fn here() -> Option<usize> {
        HERE.try_with(Cell::get).ok().flatten()
    }

    /// Returns this thread's shard of a sharded counter, below [`Self::SHARDS`].
    #[must_use]
    #[inline]
    pub fn shard() -> usize {
        Self::here().unwrap_or(0) % Self::SHARDS
    }

    /// Returns the total time that a core has been busy.
    #[must_use]
    pub fn busy(&self, core: usize) -> Duration {
        match &self.backend {
            Backend::Threads(threads) => threads.busy(core).unwrap_or(Duration::MAX),
            Backend::Guest(guest) => guest.busy(),
        }
    }

    /// Returns the core that owns a partition and its log. Stable for a given number of cores.
    #[must_use]
    pub fn core_of(&self, partition: &TopicPartition) -> usize {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&*partition.topic);
        // Consecutive partitions of a topic go to different cores.
        let spread = hash.wrapping_add(u64::from(partition.partition.unsigned_abs()));
        usize::try_from(spread % self.count() as u64).unwrap_or(0)
    }

    /// Schedules `f` on a core's own thread. Returns false if the core has stopped.
    pub fn run_on(&self, core: usize, f: impl FnOnce() + Send + 'static) -> bool {
        self.run_boxed(core, Box::new(f))
    }

    fn run_boxed(&self, core: usize, f: Box<dyn FnOnce() + Send>) -> bool {
        match &self.backend {
            Backend::Threads(threads) => threads.scheduler.run_on(core, f),
            Backend::Guest(guest) => guest.run(f),
        }
    }

    /// Runs `f` on a core and awaits its result; `None` if the core has stopped or `f` panicked.
    pub async fn call_on<T: Send + 'static>(
        &self,
        core: usize,
        f: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        self.run_on(core, move || drop(sender.send(f())));
        receiver.await.ok()
    }

    /// Stops all actors, tasks and threads of the cores and waits for them. Must not be called from
    /// a dedicated core thread, which cannot join itself.
    pub async fn stop(self: &Arc<Self>) {
        match &self.backend {
            Backend::Guest(guest) => guest.stop().await,
            Backend::Threads(_) => {
                let cores = Arc::clone(self);
                // Joining threads blocks.
                if blocking(move || cores.join()).await.is_err() {
                    tracing::error!("the cores did not stop cleanly");
                }
            }
        }
    }

    fn join(&self) {
        if let Backend::Threads(threads) = &self.backend {
            threads.stop();
        }
    }
}
