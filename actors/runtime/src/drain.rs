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
        if context.connected() {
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
mod tests {
    use actix::{Addr, Handler, Message};
    use tokio::sync::oneshot;

    use super::*;
    use crate::start_here;

    const MESSAGES: usize = 1000;

    struct Counter {
        handled: usize,
        total: Option<oneshot::Sender<usize>>,
    }

    impl Actor for Counter {
        type Context = Context<Self>;

        fn stopped(&mut self, _: &mut Context<Self>) {
            self.total.take().expect("it stops once").send(self.handled).expect("the test waits");
        }
    }

    /// May carry the actor's last address, which is then dropped during a poll.
    #[derive(Message)]
    #[rtype(result = "()")]
    struct Count(Option<Addr<Counter>>);

    impl Handler<Count> for Counter {
        type Result = ();

        fn handle(&mut self, message: Count, _: &mut Context<Self>) {
            drop(message.0);
            self.handled += 1;
        }
    }

    #[test]
    fn an_actor_without_an_address_handles_its_whole_mailbox_and_then_stops() {
        for address_in_message in [None, Some(0), Some(300), Some(MESSAGES - 1)] {
            let handled = actix::System::new().block_on(async {
                let (sender, total) = oneshot::channel();
                let addr = start_here("counter", Counter { handled: 0, total: Some(sender) });
                for index in 0..MESSAGES {
                    addr.do_send(Count((address_in_message == Some(index)).then(|| addr.clone())));
                }
                drop(addr);
                total.await
            });
            assert_eq!(handled, Ok(MESSAGES), "address in message {address_in_message:?}");
        }
    }
}
