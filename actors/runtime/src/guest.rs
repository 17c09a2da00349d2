//! A guest core: a core without its own thread, hosted on an arbiter that also runs other tasks.
//!
//! All of a guest core's tasks are in one [`LocalSet`], driven by one task of the arbiter that
//! hosts it. Tasks spawned while the set is polled join the set, so dropping the set stops all of
//! the guest's tasks and none of the arbiter's others. The thread-locals that a core with its own
//! thread sets permanently are set only while the set is polled: the core index, the clock, and
//! panic logging.

use std::cell::RefCell;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use actix_rt::Arbiter;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::task::LocalSet;

use super::clock::ClockGuard;
use super::cores::mark_core;
use super::panics::mark_logged;
use super::workers::Workers;
use super::{Clock, watch};

/// The index of the only core.
const CORE: usize = 0;

/// A token held by everything that the shutdown of a guest core must wait for, such as its blocking
/// work.
pub(super) type KeepAlive = Arc<watch::Receiver<()>>;

type Job = Box<dyn FnOnce() + Send>;

thread_local! {
    /// The context of the guest core that is being polled on this thread.
    static CONTEXT: RefCell<Option<Rc<GuestContext>>> = const { RefCell::new(None) };
}

/// The resources for the blocking work of a guest core (a core without its own thread).
pub(super) struct GuestContext {
    workers: Workers,
    /// Declared after `workers`, so that it is dropped last and the guest core's shutdown waits
    /// until the pool is dropped.
    keep_alive: KeepAlive,
}

impl GuestContext {
    /// The guest's worker threads.
    pub(super) fn workers(&self) -> &Workers {
        &self.workers
    }

    /// Returns a token for blocking work to hold until it is done, so that the guest core's
    /// shutdown waits for the work.
    pub(super) fn keep_alive(&self) -> KeepAlive {
        Arc::clone(&self.keep_alive)
    }
}

/// Returns the context of the guest being polled on this thread; `None` on dedicated core threads.
pub(super) fn guest_context() -> Option<Rc<GuestContext>> {
    CONTEXT.try_with(|hold| hold.borrow().clone()).ok().flatten()
}

/// The handle to a guest core, usable from any thread.
pub(super) struct Guest {
    /// The closures to run on the guest core. Unbounded, like an arbiter's command queue: they are
    /// few, and mostly start actors.
    jobs: mpsc::UnboundedSender<Job>,
    stop: Mutex<Option<oneshot::Sender<()>>>,
    /// Closed once all `KeepAlive` tokens are dropped, which is what `stop` waits for.
    keep_alives: watch::Sender<()>,
    host: tokio::runtime::Handle,
}

impl Guest {
    /// Starts a guest on this thread's arbiter. `leave` is called on this thread at shutdown.
    pub(super) fn start(clock: Clock, leave: fn()) -> io::Result<Self> {
        let none = || io::Error::other("no arbiter runs on this thread");
        Arbiter::try_current().ok_or_else(none)?;
        let host = tokio::runtime::Handle::try_current().map_err(io::Error::other)?;
        let (jobs, queue) = mpsc::unbounded_channel();
        let (stop, stopped) = oneshot::channel();
        let (keep_alives, lease) = watch::channel(());
        let set = LocalSet::new();
        set.spawn_local(run_jobs(queue));
        let guest_context =
            Rc::new(GuestContext { workers: Workers::default(), keep_alive: Arc::new(lease) });
        actix_rt::spawn(GuestDriver {
            set: Some(set),
            stopped,
            clock,
            halt: None,
            leave,
            guest_context,
            stop_requested: false,
        });
        Ok(Self { jobs, stop: Mutex::new(Some(stop)), keep_alives, host })
    }

    /// Returns the total time that the thread this guest core shares has been busy, with any of its
    /// tasks.
    pub(super) fn busy(&self) -> Duration {
        self.host.metrics().worker_total_busy_duration(0)
    }

    /// Schedules `f` on the guest. Returns false if it has stopped.
    pub(super) fn run(&self, job: Job) -> bool {
        self.jobs.send(job).is_ok()
    }

    /// Stops the guest core's tasks and waits for them and their blocking work. Callable from any
    /// thread; on the thread that the guest shares, other tasks keep running meanwhile.
    pub(super) async fn stop(&self) {
        if let Some(stop) = self.stop.lock().take() {
            // An error means that the guest has already stopped.
            _ = stop.send(());
        }
        self.keep_alives.closed().await;
    }
}

/// Runs the closures passed to `Guest::run` in arrival order, each as its own task, so that a panic
/// affects only one.
async fn run_jobs(mut queue: mpsc::UnboundedReceiver<Job>) {
    while let Some(job) = queue.recv().await {
        actix_rt::spawn(async { job() });
    }
}

/// The task that drives a guest core's `LocalSet` until the guest is stopped or the arbiter exits.
struct GuestDriver {
    /// The guest's tasks; `None` once dropped.
    set: Option<LocalSet>,
    stopped: oneshot::Receiver<()>,
    clock: Clock,
    /// The timer for the end of a simulated pause.
    halt: Option<Pin<Box<tokio::time::Sleep>>>,
    leave: fn(),
    /// Whether `Guest::stop` was called or the handle dropped. `stop` itself waits for the blocking
    /// work, so dropping this driver need not block on the workers.
    stop_requested: bool,
    /// Declared after `set`, so that it is dropped after the guest core's tasks.
    guest_context: Rc<GuestContext>,
}

impl Future for GuestDriver {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        // An error means that the guest's handle was dropped, which also stops it.
        if Pin::new(&mut this.stopped).poll(cx).is_ready() {
            this.stop_requested = true;
            return Poll::Ready(());
        }
        let Some(set) = &mut this.set else { return Poll::Ready(()) };
        while let Some(until) = this.clock.halted() {
            let halt = this.halt.insert(Box::pin(tokio::time::sleep_until(until)));
            if halt.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
        }
        let _turn = PollGuard::begin(&this.clock, &this.guest_context);
        Pin::new(set).poll(cx)
    }
}

impl Drop for GuestDriver {
    fn drop(&mut self) {
        let turn = PollGuard::begin(&self.clock, &self.guest_context);
        drop(self.set.take());
        drop(turn);
        (self.leave)();
        // `Guest::stop` waits for the blocking work, so do not block on the workers here. If
        // instead the arbiter itself is exiting, dropping the pool waits for them.
        if self.stop_requested {
            self.guest_context.workers.detach();
        }
    }
}

/// Sets the guest's thread-locals until dropped.
struct PollGuard {
    core: Option<usize>,
    logged: bool,
    guest_context: Option<Rc<GuestContext>>,
    _clock: ClockGuard,
}

impl PollGuard {
    fn begin(clock: &Clock, hold: &Rc<GuestContext>) -> Self {
        let hold = Some(Rc::clone(hold));
        Self {
            core: mark_core(Some(CORE)),
            logged: mark_logged(true),
            guest_context: CONTEXT.try_with(|cell| cell.replace(hold)).ok().flatten(),
            _clock: clock.enter_scoped(),
        }
    }
}

impl Drop for PollGuard {
    fn drop(&mut self) {
        mark_core(self.core);
        mark_logged(self.logged);
        let outer = self.guest_context.take();
        // `try_with`, because the thread-local may already be destroyed if the thread is exiting.
        drop(CONTEXT.try_with(|cell| cell.replace(outer)));
    }
}

#[cfg(test)]
#[path = "guest_tests.rs"]
mod tests;
