//! An extra thread with its own arbiter, for work that must not delay a core.

use std::io;

use actix_rt::{Arbiter, ArbiterHandle};
use parking_lot::Mutex;

use super::panics::mark_logged;
use super::{Clock, blocking, os};

/// A thread with its own event loop, separate from the cores that run the broker's actors. It exits
/// on drop, or earlier through [`stop`](Self::stop).
pub struct SideThread {
    handle: ArbiterHandle,
    arbiter: Mutex<Option<Arbiter>>,
}

impl SideThread {
    /// Starts a thread called `name` that uses `clock`. Must be called inside a running actix
    /// system.
    ///
    /// # Errors
    /// The thread or its event loop could not be created.
    pub fn start(name: &'static str, clock: Clock) -> io::Result<Self> {
        let arbiter = Arbiter::try_with_tokio_rt(move || {
            mark_logged(true);
            os::name_thread(name);
            clock.enter();
            tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()
        })?;
        Ok(Self { handle: arbiter.handle(), arbiter: Mutex::new(Some(arbiter)) })
    }

    /// Schedules `f` on the thread. Returns false if it has stopped.
    pub fn run(&self, f: impl FnOnce() + Send + 'static) -> bool {
        self.handle.spawn_fn(f)
    }

    /// Stops all tasks on the thread and waits for it to exit.
    pub async fn stop(&self) {
        self.handle.stop();
        let arbiter = self.arbiter.lock().take();
        if let Some(arbiter) = arbiter {
            // Joining blocks. A join error is ignored: a thread that panicked has exited too.
            _ = blocking(move || drop(arbiter.join())).await;
        }
    }
}

impl Drop for SideThread {
    fn drop(&mut self) {
        self.handle.stop();
    }
}
