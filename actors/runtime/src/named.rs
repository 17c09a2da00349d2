//! Starts an actor on the current core and tracks which actor is being polled, so that a panic can
//! name it.

use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, Waker};

use actix::dev::channel::{AddressReceiver, channel};
use actix::{Actor, Addr, Context};

/// The mailbox capacity of an actor started with `start_here`.
pub(super) const HERE_MAILBOX: usize = 16;

use super::Activity;
use super::actor_stats::Stopwatch;
use super::fault::{self, Moment};

/// An actor's name in log lines.
pub type ActorName = Arc<str>;

thread_local! {
    /// In an `Rc`, so that setting it for each poll takes no atomic operation.
    static CURRENT: Cell<Option<Rc<ActorName>>> = const { Cell::new(None) };
}

/// Returns the actor that is currently running on this thread.
#[must_use]
pub(crate) fn current_actor() -> Option<ActorName> {
    let name = CURRENT.try_with(Cell::take).ok().flatten()?;
    CURRENT.set(Some(Rc::clone(&name)));
    Some(Arc::clone(&*name))
}

/// Creates a mailbox and its address before the actor exists.
pub(super) fn mailbox<A: Actor>(capacity: usize) -> (Addr<A>, AddressReceiver<A>) {
    // actix treats a capacity of 0 as unbounded, so use at least 1.
    let (sender, receiver) = channel(capacity.max(1));
    (Addr::new(sender), receiver)
}

/// Builds the actor behind `receiver`, and returns the future that runs it.
pub(super) fn build<A: Actor<Context = Context<A>>>(
    name: ActorName,
    stopwatch: Option<Stopwatch>,
    receiver: AddressReceiver<A>,
    factory: impl FnOnce(&mut Context<A>) -> A,
) -> Named {
    let name = Rc::new(name);
    let mut context = Context::with_receiver(receiver);
    let actor = {
        let _turn = CurrentActorGuard::of(&name);
        factory(&mut context)
    };
    Named {
        name,
        stopwatch,
        activity: None,
        waker: None,
        future: Box::pin(context.into_future(actor)),
    }
}

/// Starts an unsupervised actor on this thread's arbiter.
pub fn start_here<A: Actor<Context = Context<A>>>(name: impl Into<ActorName>, actor: A) -> Addr<A> {
    let (addr, receiver) = mailbox(HERE_MAILBOX);
    build(name.into(), None, receiver, |_| actor).spawn();
    addr
}

/// An actor's future, which sets the current actor while it is polled.
pub(super) struct Named {
    name: Rc<ActorName>,
    stopwatch: Option<Stopwatch>,
    /// Set for a supervised actor.
    pub(super) activity: Option<Arc<Activity>>,
    /// The waker that `activity` has, so that only a migration takes its lock.
    waker: Option<Waker>,
    future: Pin<Box<dyn Future<Output = ()>>>,
}

impl Named {
    /// Runs the actor on this thread.
    pub(super) fn spawn(self) {
        actix_rt::spawn(self);
    }
}

impl Future for Named {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<()> {
        let this = &mut *self;
        let _turn = CurrentActorGuard::of(&this.name);
        if fault::trigger(&this.name, Moment::Before) {
            return Poll::Ready(());
        }
        if let Some(activity) = &this.activity
            && !this.waker.as_ref().is_some_and(|it| it.will_wake(cx.waker()))
        {
            this.waker = Some(cx.waker().clone());
            activity.set_waker(this.waker.clone());
        }
        let begun = this.stopwatch.as_mut().and_then(Stopwatch::begin);
        let polled = this.future.as_mut().poll(cx);
        if let Some(stopwatch) = &this.stopwatch {
            stopwatch.end(begun);
        }
        if let Some(activity) = &this.activity {
            activity.polled();
        }
        if polled.is_pending() {
            fault::trigger(&this.name, Moment::After);
        }
        polled
    }
}

/// Marks the current actor until dropped.
struct CurrentActorGuard(Option<Rc<ActorName>>);

impl CurrentActorGuard {
    #[inline]
    fn of(name: &Rc<ActorName>) -> Self {
        Self(CURRENT.with(|current| current.replace(Some(Rc::clone(name)))))
    }
}

impl Drop for CurrentActorGuard {
    #[inline]
    fn drop(&mut self) {
        let outer = self.0.take();
        // `try_with`, because the thread-local may already be destroyed if the thread is exiting.
        drop(CURRENT.try_with(|current| current.replace(outer)));
    }
}
