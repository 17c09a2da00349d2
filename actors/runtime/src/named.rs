//! Starts an actor on the current core and tracks which actor is being polled, so that a panic can
//! name it.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};

use actix::dev::ContextFut;
use actix::dev::channel::{AddressReceiver, channel};
use actix::{Actor, Addr, Context};

/// The mailbox capacity of an actor started with `start_here`.
const HERE_MAILBOX: usize = 16;

use super::actor_stats::Stopwatch;
use super::fault::{self, Moment};

/// An actor's name in log lines.
pub type ActorName = Arc<str>;

thread_local! {
    static CURRENT: RefCell<Option<ActorName>> = const { RefCell::new(None) };
}

/// Returns the actor that is currently running on this thread.
#[must_use]
pub(crate) fn current_actor() -> Option<ActorName> {
    CURRENT.try_with(|current| current.try_borrow().ok()?.clone()).ok().flatten()
}

/// Creates a mailbox and its address before the actor exists.
pub(super) fn mailbox<A: Actor>(capacity: usize) -> (Addr<A>, AddressReceiver<A>) {
    // actix treats a capacity of 0 as unbounded, so use at least 1.
    let (sender, receiver) = channel(capacity.max(1));
    (Addr::new(sender), receiver)
}

/// Runs the actor behind `receiver` on this thread's arbiter.
pub(super) fn run<A: Actor<Context = Context<A>>>(
    name: ActorName,
    stopwatch: Option<Stopwatch>,
    receiver: AddressReceiver<A>,
    factory: impl FnOnce(&mut Context<A>) -> A,
) {
    let mut context = Context::with_receiver(receiver);
    let actor = {
        let _turn = CurrentActorGuard::of(&name);
        factory(&mut context)
    };
    actix_rt::spawn(Named { name, stopwatch, future: Box::pin(context.into_future(actor)) });
}

/// Starts an unsupervised actor on this thread's arbiter.
pub fn start_here<A: Actor<Context = Context<A>>>(name: impl Into<ActorName>, actor: A) -> Addr<A> {
    let (addr, receiver) = mailbox(HERE_MAILBOX);
    run(name.into(), None, receiver, |_| actor);
    addr
}

/// An actor's future, which sets the current actor while it is polled.
struct Named<A: Actor<Context = Context<A>>> {
    name: ActorName,
    stopwatch: Option<Stopwatch>,
    future: Pin<Box<ContextFut<A, Context<A>>>>,
}

impl<A: Actor<Context = Context<A>>> Future for Named<A> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<()> {
        let this = &mut *self;
        let _turn = CurrentActorGuard::of(&this.name);
        if fault::trigger(&this.name, Moment::Before) {
            return Poll::Ready(());
        }
        let begun = this.stopwatch.as_mut().and_then(Stopwatch::begin);
        let polled = this.future.as_mut().poll(cx);
        if let Some(stopwatch) = &this.stopwatch {
            stopwatch.end(begun);
        }
        if polled.is_pending() {
            fault::trigger(&this.name, Moment::After);
        }
        polled
    }
}

/// Marks the current actor until dropped.
struct CurrentActorGuard(Option<ActorName>);

impl CurrentActorGuard {
    fn of(name: &ActorName) -> Self {
        Self(CURRENT.with(|current| current.replace(Some(Arc::clone(name)))))
    }
}

impl Drop for CurrentActorGuard {
    fn drop(&mut self) {
        let outer = self.0.take();
        // `try_with`, because the thread-local may already be destroyed if the thread is exiting.
        drop(CURRENT.try_with(|current| current.replace(outer)));
    }
}
