//! One armed sleep for each actor, however many deadlines its machine holds.
//!
//! actix polls every spawned item of an actor at each wake, so a timer for each waiter would make
//! every message dearer. The machine keeps its deadlines in a timer wheel; the driver arms one
//! sleep for the earliest and none when there is nothing to wait for.
//!
//! When the machine, or this thread, stood still for a while, deadlines passed that nobody could
//! keep: what would have kept them lies in the sockets, unread. Where others are judged by their
//! deadlines, a sleep that ends late is therefore followed by another, as long as the delay was,
//! but no longer than [`LONGEST_GRACE`]. Whoever is alive is heard first.

use std::future::Future;
use std::time::Duration;

use actix::{Actor, AsyncContext, Context, SpawnHandle};
use tokio::time::Instant;

use super::clock::{Clock, monotonic_ms};
use super::timers::run_later;

/// A sleep that ends later than this shows that nothing ran.
const STOOD_STILL: Duration = Duration::from_millis(250);

/// How long those are waited for who could not be heard: they say something every three seconds, as
/// Kafka's consumers do.
const LONGEST_GRACE: Duration = Duration::from_secs(3);

/// How often a machine that stands still again and again is waited for.
const MOST_GRACES: u32 = 4;

/// Wakes its actor when the earliest deadline is due.
#[derive(Debug, Default)]
pub struct DeadlineDriver {
    armed: Option<(u64, SpawnHandle)>,
    /// How often a sleep that ended late is followed by another.
    graces: u32,
}

impl DeadlineDriver {
    /// A driver with nothing armed.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// A driver of deadlines by which others are judged.
    #[must_use]
    pub fn patient() -> Self {
        Self { armed: None, graces: MOST_GRACES }
    }

    /// Makes sure `fire` runs no later than `next` (monotonic milliseconds, see
    /// [`now`](super::now)); `fire` calls [`fired`](Self::fired) first, advances its wheel and
    /// arms again.
    ///
    /// An earlier sleep that is already armed stays: a wake that finds nothing due costs less
    /// than arming anew whenever a deadline is taken back.
    pub fn arm<A>(
        &mut self,
        ctx: &mut Context<A>,
        next: Option<u64>,
        fire: fn(&mut A, &mut Context<A>),
    ) where
        A: Actor<Context = Context<A>>,
    {
        let Some(next) = next else { return };
        if let Some((armed, handle)) = self.armed {
            if armed <= next {
                return;
            }
            ctx.cancel_future(handle);
        }
        let delay = Duration::from_millis(next.saturating_sub(monotonic_ms()));
        self.armed = Some((next, sleep_through(ctx, delay, self.graces, fire)));
    }

    /// Notes that the armed sleep has run out.
    pub fn fired(&mut self) {
        self.armed = None;
    }
}

/// How long those are waited for who could not be heard while a sleep took longer than it should;
/// not at all if it did not.
fn grace(begun: Instant, delay: Duration) -> Option<Duration> {
    let late = begun.elapsed().saturating_sub(delay);
    (late > STOOD_STILL).then(|| late.min(LONGEST_GRACE))
}

/// Waits for an answer from outside until `limit` has passed; longer if nothing ran meanwhile, as
/// the answer may have come and not been read.
pub async fn heard_within<F: Future>(limit: Duration, answer: F) -> Option<F::Output> {
    let mut answer = std::pin::pin!(answer);
    let mut delay = limit;
    for _ in 0..=MOST_GRACES {
        let begun = Instant::now();
        if let Ok(output) = tokio::time::timeout(delay, &mut answer).await {
            return Some(output);
        }
        delay = grace(begun, delay)?;
    }
    None
}

/// Calls `fire` after `delay`, and after a while of grace if the sleep was longer than that.
fn sleep_through<A>(
    ctx: &mut Context<A>,
    delay: Duration,
    graces: u32,
    fire: fn(&mut A, &mut Context<A>),
) -> SpawnHandle
where
    A: Actor<Context = Context<A>>,
{
    let begun = Instant::now();
    // the clock of a test leaps, and means it
    let judged = graces > 0 && !Clock::here().is_held();
    run_later(ctx, delay, move |actor, ctx| match grace(begun, delay).filter(|_| judged) {
        Some(grace) => {
            sleep_through(ctx, grace, graces - 1, fire);
        }
        None => fire(actor, ctx),
    })
}

#[cfg(test)]
#[path = "deadline_tests.rs"]
mod tests;
