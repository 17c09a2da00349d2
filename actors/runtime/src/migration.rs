//! Moves a running actor, with its mailbox and timers, to the thread that now runs its core.
#![expect(unsafe_code, reason = "actix's context is not Send; argued at the impl")]

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};

use actix::{Actor, Context};

use super::Cores;
use super::named::Named;
use super::scheduler::Scheduler;

/// The task of an actor that follows its core from thread to thread.
struct Migrating<A: Actor<Context = Context<A>>> {
    /// `None` once it has been handed to another thread.
    actor: Option<Named<A>>,
    core: usize,
    scheduler: Arc<Scheduler>,
}

// SAFETY: `Named<A>` has two parts that are not `Send`. Its name is in an `Rc`, whose only other
// owner is a thread-local during a poll, and the task moves between polls. Its context boxes the
// futures that were spawned into it, which the caller of `Child::migrating` promises to be `Send`.
// The actor, its mailbox and all messages are `Send`.
unsafe impl<A: Actor<Context = Context<A>> + Send> Send for Migrating<A> {}

/// Runs `actor` on this thread for as long as this thread runs `core`.
///
/// # Safety
/// As for [`Child::migrating`](super::Child::migrating).
pub(super) unsafe fn spawn<A: Actor<Context = Context<A>> + Send>(
    actor: Named<A>,
    core: usize,
    scheduler: Arc<Scheduler>,
) {
    actix_rt::spawn(Migrating { actor: Some(actor), core, scheduler });
}

impl<A: Actor<Context = Context<A>> + Send> Future for Migrating<A> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<()> {
        let Self { actor, core, scheduler } = self.get_mut();
        let thread = scheduler.thread_of(*core);
        if Cores::here() != Some(thread) {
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
