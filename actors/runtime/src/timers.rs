//! Timers on the broker's clock. Every timeout that is part of Kafka's behaviour is armed here, so
//! that a test can advance past it.
//!
//! Their callbacks are `Send`, so that a migrating actor can take its timers to another thread.
//!
//! Internal timers that clients cannot observe use the system clock: retry backoffs, the drain
//! timeout at shutdown, and the controllers' Raft timers.

use std::future::Future;
use std::time::Duration;

use actix::fut::{ActorFutureExt, ActorStreamExt, wrap_future, wrap_stream};
use actix::{Actor, AsyncContext, Context, SpawnHandle};
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::clock::Clock;
use super::named::count_send_future;

/// Waits until `duration` has passed on this thread's clock.
pub async fn sleep(duration: Duration) {
    Clock::here().sleep(duration).await;
}

/// Awaits `future`; returns `None` if `duration` passes first on this thread's clock.
pub async fn timeout<F: Future>(duration: Duration, future: F) -> Option<F::Output> {
    Clock::here().timeout(duration, future).await
}

/// Calls `f` once `delay` has passed, unless the handle is cancelled before.
pub fn run_later<A: Actor<Context = Context<A>>>(
    ctx: &mut Context<A>,
    delay: Duration,
    f: impl FnOnce(&mut A, &mut Context<A>) + Send + 'static,
) -> SpawnHandle {
    count_send_future();
    let clock = Clock::here();
    if !clock.can_advance() {
        return ctx.run_later(delay, f);
    }
    let over = async move { clock.sleep(delay).await };
    ctx.spawn(wrap_future::<_, A>(over).map(|(), actor, ctx| f(actor, ctx)))
}

/// Suspends the actor's messages and timers until `event`, and then calls `f` before any of them.
#[expect(clippy::disallowed_methods, reason = "the future is Send")]
pub fn pause_until<A: Actor<Context = Context<A>>>(
    ctx: &mut Context<A>,
    event: impl Future<Output = ()> + Send + 'static,
    f: impl FnOnce(&mut A, &mut Context<A>) + Send + 'static,
) {
    ctx.wait(wrap_future::<_, A>(event).map(|(), actor, ctx| f(actor, ctx)));
}

/// Calls `f` at every interval; only once if a pause or a clock advance skips several intervals.
///
/// On the system clock the calls are aligned to multiples of the interval, so that the timers of
/// all actors on a thread share their wake-ups. The first call may therefore come early.
pub fn run_interval<A: Actor<Context = Context<A>>>(
    ctx: &mut Context<A>,
    every: Duration,
    mut f: impl FnMut(&mut A, &mut Context<A>) + Send + 'static,
) -> SpawnHandle {
    count_send_future();
    let clock = Clock::here();
    if let Some(delay) = clock.until_multiple_of(every) {
        let mut timer = interval_at(Instant::now() + delay, every);
        timer.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let ticks = futures_util::stream::poll_fn(move |task| timer.poll_tick(task).map(Some));
        return ctx
            .spawn(wrap_stream::<_, A>(ticks).map(move |_, actor, ctx| f(actor, ctx)).finish());
    }
    if !clock.can_advance() {
        return ctx.run_interval(every, f);
    }
    let ticks = futures_util::stream::unfold(clock, move |clock| async move {
        clock.sleep(every).await;
        Some(((), clock))
    });
    ctx.spawn(wrap_stream::<_, A>(ticks).map(move |(), actor, ctx| f(actor, ctx)).finish())
}
