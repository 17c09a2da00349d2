//! A thread beside the cores, with an arbiter of its own: for work that no core is to wait for.

use std::io;

use actix_rt::{Arbiter, ArbiterHandle};
use parking_lot::Mutex;

use super::panics::mark_logged;
use super::{Clock, blocking};

/// The thread. It ends when this is dropped, or earlier by [`stop`](Self::stop).
pub struct SideThread {
    handle: ArbiterHandle,
    arbiter: Mutex<Option<Arbiter>>,
}

impl SideThread {
    /// Starts a thread called `name` that goes by `clock`. Must be called inside a running actix
    /// system.
    ///
    /// # Errors
    /// The thread or its event loop could not be made.
    pub fn start(name: &'static str, clock: Clock) -> io::Result<Self> {
        let arbiter = Arbiter::try_with_tokio_rt(move || {
            mark_logged(true);
            if let Ok(name) = std::ffi::CString::new(name) {
                // a thread without a name works as well
                _ = rustix::thread::set_name(&name);
            }
            clock.enter();
            tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()
        })?;
        Ok(Self { handle: arbiter.handle(), arbiter: Mutex::new(Some(arbiter)) })
    }

    /// Runs `f` on it, soon. False if it has stopped.
    pub fn run(&self, f: impl FnOnce() + Send + 'static) -> bool {
        self.handle.spawn_fn(f)
    }

    /// Ends all that runs on it, and waits until it is gone.
    pub async fn stop(&self) {
        self.handle.stop();
        let arbiter = self.arbiter.lock().take();
        if let Some(arbiter) = arbiter {
            // joining a thread blocks, and one that panicked is as gone as one that stopped
            _ = blocking(move || drop(arbiter.join())).await;
        }
    }
}

impl Drop for SideThread {
    fn drop(&mut self) {
        self.handle.stop();
    }
}
