//! Starts an actor on the current core and tracks which actor is being polled, so that a panic can
//! name it.

use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, Waker};

use actix::dev::ContextFut;
use actix::dev::channel::{AddressReceiver, channel};
use actix::{Actor, Addr, AsyncContext, Context};

use super::Activity;
use super::actor_stats::Stopwatch;
use super::drain::Drain;
use super::fault::{self, Moment};

/// The mailbox capacity of an actor started with `start_here`.
pub(super) const HERE_MAILBOX: usize = 16;

/// An actor's name in log lines.
pub type ActorName = Arc<str>;

/// What code can find out about the actor in which it runs.
struct Identity {
    name: ActorName,
    /// How many of the futures ever spawned into the actor's context are known to be `Send`.
    send_futures: Cell<usize>,
}

thread_local! {
    /// In an `Rc`, so that setting it for each poll takes no atomic operation.
    static CURRENT: Cell<Option<Rc<Identity>>> = const { Cell::new(None) };
}

/// Returns the actor that is currently running on this thread.
#[must_use]
pub(crate) fn current_actor() -> Option<ActorName> {
    let identity = CURRENT.try_with(Cell::take).ok().flatten()?;
    CURRENT.set(Some(Rc::clone(&identity)));
    Some(Arc::clone(&identity.name))
}

/// Records that the current actor spawns a future that is `Send` into its context.
pub(super) fn count_send_future() {
    if let Some(identity) = CURRENT.try_with(Cell::take).ok().flatten() {
        identity.send_futures.update(|count| count + 1);
        CURRENT.set(Some(identity));
    }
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
    let mut context = Context::with_receiver(receiver);
    let drain = Drain::install(&mut context);
    // The first future in the context is that of `drain`.
    let identity = Rc::new(Identity { name, send_futures: Cell::new(1) });
    let actor = {
        let _turn = CurrentActorGuard::of(&identity);
        factory(&mut context)
    };
    Named {
        identity,
        stopwatch,
        activity: None,
        waker: None,
        drain,
        future: Box::pin(context.into_future(actor)),
    }
}

/// Starts an unsupervised actor on this thread's arbiter.
pub fn start_here<A: Actor<Context = Context<A>>>(name: impl Into<ActorName>, actor: A) -> Addr<A> {
    let (addr, receiver) = mailbox(HERE_MAILBOX);
    build(name.into(), None, receiver, |_| actor).spawn();
    addr
}

/// An actor with its context.
trait ActorTask: Future<Output = ()> {
    /// Spawns a future that does nothing, and returns how many the context has had, with this one.
    fn spawn_probe(self: Pin<&mut Self>) -> usize;

    /// Whether anybody can still send to the actor.
    fn has_address(self: Pin<&mut Self>) -> bool;
}

impl<A: Actor<Context = Context<A>>> ActorTask for ContextFut<A, Context<A>> {
    fn spawn_probe(self: Pin<&mut Self>) -> usize {
        // actix numbers the futures of a context from 1.
        self.get_mut().ctx().spawn(actix::fut::ready(())).into_usize()
    }

    fn has_address(self: Pin<&mut Self>) -> bool {
        self.get_mut().ctx().connected()
    }
}

/// An actor's future, which sets the current actor while it is polled.
pub(super) struct Named {
    identity: Rc<Identity>,
    stopwatch: Option<Stopwatch>,
    /// Set for a supervised actor.
    pub(super) activity: Option<Arc<Activity>>,
    /// The waker that `activity` has, so that only a migration takes its lock.
    waker: Option<Waker>,
    drain: Drain,
    future: Pin<Box<dyn ActorTask>>,
}

impl Named {
    /// Runs the actor on this thread.
    pub(super) fn spawn(self) {
        actix_rt::spawn(self);
    }

    /// Whether the actor has spawned nothing into its context but this crate's futures.
    pub(super) fn has_only_send_futures(&mut self) -> bool {
        let known = &self.identity.send_futures;
        known.update(|count| count + 1);
        self.future.as_mut().spawn_probe() == known.get()
    }
}

impl Future for Named {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<()> {
        let this = &mut *self;
        let _turn = CurrentActorGuard::of(&this.identity);
        if fault::trigger(&this.identity.name, Moment::Before) {
            return Poll::Ready(());
        }
        if let Some(activity) = &this.activity
            && !this.waker.as_ref().is_some_and(|it| it.will_wake(cx.waker()))
        {
            this.waker = Some(cx.waker().clone());
            activity.set_waker(this.waker.clone());
        }
        let begun = this.stopwatch.as_mut().and_then(Stopwatch::begin);
        let polled = if this.future.as_mut().has_address() {
            this.future.as_mut().poll(cx)
        } else {
            this.drain.watch(cx.waker(), |cx| this.future.as_mut().poll(cx))
        };
        if let Some(stopwatch) = &this.stopwatch {
            stopwatch.end(begun);
        }
        if let Some(activity) = &this.activity {
            activity.polled();
        }
        if polled.is_pending() {
            fault::trigger(&this.identity.name, Moment::After);
        }
        polled
    }
}

/// Marks the current actor until dropped.
struct CurrentActorGuard(Option<Rc<Identity>>);

impl CurrentActorGuard {
    #[inline]
    fn of(identity: &Rc<Identity>) -> Self {
        Self(CURRENT.with(|current| current.replace(Some(Rc::clone(identity)))))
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
