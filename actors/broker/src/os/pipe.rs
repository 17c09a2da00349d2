//! Pipes for splicing pages of log files to sockets.
//!
//! `sendfile` looks up and sends 16 pages at a time. A peer that keeps up with that goes to sleep
//! between any two chunks, and waking it takes longer than sending the pages. With its own pipe, a
//! connection looks up many pages first and then sends them in one call. Both methods are
//! zero-copy.

use std::cell::RefCell;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use rustix::pipe::{PipeFlags, SpliceFlags};

/// The capacity of a pipe in bytes, if its pages are full.
const CAPACITY: usize = 1024 * 1024;
/// The maximum pipes per core, including those in use. A connection that gets none uses `sendfile`.
const PER_CORE: usize = 16;
/// The maximum idle pipes kept per core.
const MAX_IDLE: usize = 4;

struct Pool {
    idle: Vec<Ends>,
    in_use: usize,
    /// The maximum pipes in use: lower than [`PER_CORE`] once the OS has failed to provide one.
    max_in_use: usize,
}

thread_local! {
    /// This core's pipe pool.
    static POOL: RefCell<Pool> =
        const { RefCell::new(Pool { idle: Vec::new(), in_use: 0, max_in_use: PER_CORE }) };
}

#[derive(Debug)]
struct Ends {
    read: OwnedFd,
    write: OwnedFd,
}

impl Ends {
    fn new() -> Option<Self> {
        let (read, write) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC).ok()?;
        // A small pipe is no better than the one that `sendfile` uses internally.
        let size = rustix::pipe::fcntl_setpipe_size(&write, CAPACITY).ok()?;
        (size >= CAPACITY).then_some(Self { read, write })
    }
}

/// A pipe borrowed from its core's pool. On drop, it returns to the pool if empty and is closed
/// otherwise.
#[derive(Debug)]
pub(crate) struct Pipe {
    ends: Option<Ends>,
    held: usize,
}

impl Pipe {
    /// Borrows a pipe from this core's pool. Returns `None` if too many are in use or the OS
    /// provides none.
    pub(crate) fn borrow() -> Option<Self> {
        POOL.with_borrow_mut(|pool| {
            if pool.in_use >= pool.max_in_use {
                return None;
            }
            let Some(ends) = pool.idle.pop().or_else(Ends::new) else {
                pool.max_in_use = pool.in_use;
                return None;
            };
            pool.in_use += 1;
            Some(Self { ends: Some(ends), held: 0 })
        })
    }

    /// The number of bytes in the pipe.
    pub(super) fn held(&self) -> usize {
        self.held
    }

    /// Splices up to `count` bytes of `file`, starting at `position`, into the pipe, which must be
    /// empty.
    pub(super) fn fill(
        &mut self,
        file: impl AsFd,
        mut position: u64,
        count: usize,
    ) -> io::Result<usize> {
        let Some(ends) = &self.ends else { return Ok(0) };
        let write = &ends.write;
        let flags = SpliceFlags::MOVE | SpliceFlags::NONBLOCK;
        let count = count.min(CAPACITY);
        let taken = rustix::pipe::splice(file, Some(&mut position), write, None, count, flags)?;
        self.held += taken;
        Ok(taken)
    }

    /// Sends the pipe's contents. `more` signals that further bytes follow immediately.
    pub(super) fn drain(&mut self, socket: impl AsFd, more: bool) -> io::Result<usize> {
        let Some(ends) = &self.ends else { return Ok(0) };
        let mut flags = SpliceFlags::MOVE | SpliceFlags::NONBLOCK;
        flags.set(SpliceFlags::MORE, more);
        let sent = rustix::pipe::splice(&ends.read, None, socket, None, self.held, flags)?;
        self.held = self.held.saturating_sub(sent);
        Ok(sent)
    }
}

/// Closes this core's idle pipes.
pub(crate) fn close_idle_pipes() {
    // The thread-local may already be destroyed if the thread is exiting.
    _ = POOL.try_with(|pool| {
        let mut pool = pool.borrow_mut();
        pool.idle.clear();
        pool.max_in_use = PER_CORE;
    });
}

impl Drop for Pipe {
    fn drop(&mut self) {
        let Some(ends) = self.ends.take() else { return };
        // The thread-local may already be destroyed if the thread is exiting.
        _ = POOL.try_with(|pool| {
            let mut pool = pool.borrow_mut();
            pool.in_use = pool.in_use.saturating_sub(1);
            if self.held == 0 && pool.idle.len() < MAX_IDLE {
                pool.idle.push(ends);
            }
        });
    }
}

#[cfg(test)]
#[path = "pipe_tests.rs"]
mod tests;
