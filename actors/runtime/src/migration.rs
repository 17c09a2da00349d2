//! Moves a running actor, with its mailbox and timers, to the thread that now runs its core.
#![expect(unsafe_code, reason = "actix's context is not Send; argued at the impl")]

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};

use super::Cores;
use super::named::Named;
use super::scheduler::Scheduler;

/// The task of an actor that follows its core from thread to thread.
struct Migrating {
    /// `None` once it has been handed to another thread.
    actor: Option<Named>,
    core: usize,
    scheduler: Arc<Scheduler>,
}

// SAFETY: `Named` has two parts that are not `Send`. Its name is in an `Rc`, whose only other
// owner is a thread-local during a poll, and the task moves between polls. Its context boxes the
// futures that were spawned into it, which `poll` checks before each move, and those that it waits
// for, which the caller of `Child::migrating` promises to be `Send`.
// Its mailbox and all messages are `Send`, and the caller of `spawn` promises that the actor is.
unsafe impl Send for Migrating {}

/// Runs `actor` on this thread for as long as this thread runs `core`.
///
/// # Safety
/// The actor must be `Send`, and keep the promise of [`Child::migrating`](super::Child::migrating).
pub(super) unsafe fn spawn(actor: Named, core: usize, scheduler: Arc<Scheduler>) {
    actix_rt::spawn(Migrating { actor: Some(actor), core, scheduler });
}

impl Future for Migrating {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<()> {
        let Self { actor, core, scheduler } = self.get_mut();
        let thread = scheduler.thread_of(*core);
        if Cores::here() != Some(thread) {
            if actor.as_mut().is_some_and(|it| !it.has_only_send_futures()) {
                // The actor ends on this thread, and its supervisor restarts it on the new one.
                let _turn = scheduler.turn(*core);
                let _ending = actor.take();
                panic!("a migrating actor has spawned a future that may not be Send");
            }
            // The first poll of the new task registers its waker with the mailbox and the timers.
            let moved = Self { actor: actor.take(), core: *core, scheduler: Arc::clone(scheduler) };
            scheduler.run_on(thread, move || drop(actix_rt::spawn(moved)));
            return Poll::Ready(());
        }
        scheduler.sample(thread);
        let _turn = scheduler.turn(*core);
        // Dropping an actor handles the rest of its mailbox. As a local, it is dropped within the
        // turn, also after a panic.
        let mut running = actor.take().filter(|_| !scheduler.is_stopped());
        let polled = running.as_mut().map_or(Poll::Ready(()), |it| Pin::new(it).poll(cx));
        *actor = running.filter(|_| polled.is_pending());
        polled
    }
}

#[cfg(test)]
#[path = "migration_tests.rs"]
mod tests;
