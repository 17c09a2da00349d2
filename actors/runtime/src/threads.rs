//! Cores that run on dedicated threads, each with an arbiter.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::Arbiter;
use parking_lot::Mutex;

use super::cores::mark_core;
use super::panics::mark_logged;
use super::scheduler::Scheduler;
use super::{Clock, os};

/// The arbiters, one for each core.
pub(super) struct Threads {
    pub(super) scheduler: Arc<Scheduler>,
    runtimes: Vec<tokio::runtime::Handle>,
    arbiters: Mutex<Vec<Arbiter>>,
}

impl Threads {
    /// Starts `count` threads, at least one.
    pub(super) fn start(clock: &Clock, count: usize, pin: bool) -> io::Result<Self> {
        if actix::System::try_current().is_none() {
            return Err(io::Error::other(
                "no actix system runs: start the engine inside #[actix::main], #[actix_web::main] \
                 or actix::System::new().block_on",
            ));
        }
        let arbiters = (0..count.max(1)).map(|core| start_one(core, pin, clock));
        let arbiters = arbiters.collect::<io::Result<Vec<_>>>()?;
        let (arbiters, runtimes): (Vec<_>, _) = arbiters.into_iter().unzip();
        let scheduler = Arc::new(Scheduler::new(arbiters.iter().map(Arbiter::handle).collect()));
        Ok(Self { scheduler, runtimes, arbiters: Mutex::new(arbiters) })
    }

    pub(super) fn busy(&self, core: usize) -> Option<Duration> {
        self.runtimes.get(core).map(|runtime| runtime.metrics().worker_total_busy_duration(0))
    }

    /// Stops every arbiter and waits for its thread. Blocks: not to be called from a core.
    pub(super) fn stop(&self) {
        self.scheduler.stop();
        for arbiter in self.arbiters.lock().drain(..) {
            // Ignore a join error: it means that the thread panicked, so it has exited too.
            drop(arbiter.join());
        }
    }
}

fn start_one(
    core: usize,
    pin: bool,
    clock: &Clock,
) -> io::Result<(Arbiter, tokio::runtime::Handle)> {
    let (sender, handle) = std::sync::mpsc::channel();
    let clock = clock.clone();
    let arbiter = Arbiter::try_with_tokio_rt(move || {
        mark_core(Some(core));
        mark_logged(true);
        // For `top -H`; actix would name the thread after its system.
        os::name_thread(&format!("ottla-core-{core}"));
        clock.enter();
        if pin && let Err(error) = os::pin_thread(core) {
            tracing::warn!(core, %error, "cannot pin the core's thread to its CPU");
        }
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()?;
        // This cannot fail: the receiver waits for it below.
        _ = sender.send(runtime.handle().clone());
        Ok(runtime)
    })?;
    Ok((arbiter, handle.recv().map_err(io::Error::other)?))
}
