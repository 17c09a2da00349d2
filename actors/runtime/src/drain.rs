//! Keeps an actor whose last address is gone alive until it has handled all its messages.
//!
//! actix handles 256 messages at a time. It then wakes its own task, and stops the actor if neither
//! an address nor a spawned future is left, whatever the mailbox still holds. It does not show the
//! length of a mailbox either. So each actor gets a future that ends only in a poll without an
//! address in which nothing has woken the task.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context as TaskContext, Poll, Wake, Waker};

use actix::{Actor, ActorFuture, AsyncContext, Context};

/// Watches the polls of an actor that has no address.
pub(super) struct Drain {
    /// Set from the start of such a poll until the task is woken or the poll ends.
    quiet: Arc<AtomicBool>,
}

impl Drain {
    /// Spawns the future that keeps the actor alive. That future is `Send`.
    pub(super) fn install<A: Actor<Context = Context<A>>>(context: &mut Context<A>) -> Self {
        let quiet = Arc::new(AtomicBool::new(false));
        context.spawn(KeepAlive { quiet: Arc::clone(&quiet) });
        Self { quiet }
    }

    /// Calls `poll` with a waker that records its use, and then wakes `task`.
    pub(super) fn watch(
        &self,
        task: &Waker,
        poll: impl FnOnce(&mut TaskContext<'_>) -> Poll<()>,
    ) -> Poll<()> {
        let recorder = WakeRecorder { quiet: Arc::clone(&self.quiet), task: task.clone() };
        self.quiet.store(true, Ordering::SeqCst);
        let polled = poll(&mut TaskContext::from_waker(&Arc::new(recorder).into()));
        self.quiet.store(false, Ordering::SeqCst);
        polled
    }
}

struct WakeRecorder {
    quiet: Arc<AtomicBool>,
    task: Waker,
}

impl Wake for WakeRecorder {
    fn wake(self: Arc<Self>) {
        self.quiet.store(false, Ordering::SeqCst);
        self.task.wake_by_ref();
    }
}

/// actix polls this right after the mailbox.
struct KeepAlive {
    quiet: Arc<AtomicBool>,
}

impl<A: Actor<Context = Context<A>>> ActorFuture<A> for KeepAlive {
    type Output = ();

    fn poll(
        self: Pin<&mut Self>,
        _: &mut A,
        context: &mut Context<A>,
        task: &mut TaskContext<'_>,
    ) -> Poll<()> {
        // A handler that makes the actor wait ends the batch too, and wakes nothing.
        if context.connected() || context.waiting() {
            return Poll::Pending;
        }
        if self.quiet.load(Ordering::SeqCst) {
            return Poll::Ready(());
        }
        task.waker().wake_by_ref();
        Poll::Pending
    }
}

#[cfg(test)]
#[path = "drain_tests.rs"]
mod tests;
