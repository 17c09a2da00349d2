//! One timer per actor, however many deadlines its state machine has.
//!
//! actix polls every spawned future of an actor on each wake, so a timer per waiter would make
//! every message more expensive. The state machine keeps its deadlines in a timer wheel; the driver
//! arms one timer for the earliest, and none if there are no deadlines.
//!
//! If the host or this thread stalls, deadlines expire while the heartbeats that would have met
//! them sit unread in the sockets. Where deadlines decide whether peers are alive, a late timer is
//! therefore followed by a grace period as long as the stall, at most [`MAX_GRACE`], so that live
//! peers are heard first.

use std::future::Future;
use std::time::Duration;

use actix::{Actor, AsyncContext, Context, SpawnHandle};
use tokio::time::Instant;

use super::clock::{Clock, monotonic_ms};
use super::timers::run_later;

/// A timer that fires later than this indicates a stall.
const STALL_THRESHOLD: Duration = Duration::from_millis(250);

/// The longest grace period: Kafka's consumers send a heartbeat every three seconds.
const MAX_GRACE: Duration = Duration::from_secs(3);

/// The maximum number of consecutive grace periods, for a host that keeps stalling.
const MAX_GRACE_PERIODS: u32 = 4;

/// Wakes its actor when the earliest deadline is due.
#[derive(Debug, Default)]
pub struct DeadlineDriver {
    armed: Option<(u64, SpawnHandle)>,
    /// The number of grace periods allowed after a late timer.
    graces: u32,
}

impl DeadlineDriver {
    /// A driver with nothing armed.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// A driver with grace periods after stalls, for deadlines that decide whether peers are alive.
    #[must_use]
    pub fn with_grace() -> Self {
        Self { armed: None, graces: MAX_GRACE_PERIODS }
    }

    /// Makes sure `fire` runs no later than `next` (monotonic milliseconds, see
    /// [`now`](super::now)); `fire` calls [`fired`](Self::fired) first, advances its wheel and
    /// arms again.
    ///
    /// An earlier timer that is already armed is kept: a spurious wake costs less than re-arming
    /// whenever a deadline is cancelled.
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
        self.armed = Some((next, run_later_with_grace(ctx, delay, self.graces, fire)));
    }

    /// Records that the armed timer has fired.
    pub fn fired(&mut self) {
        self.armed = None;
    }
}

/// Returns the grace period for a timer that fired late; `None` if it was on time.
fn grace(started_at: Instant, delay: Duration) -> Option<Duration> {
    let late = started_at.elapsed().saturating_sub(delay);
    (late > STALL_THRESHOLD).then(|| late.min(MAX_GRACE))
}

/// Awaits an external response for at most `limit`, extended after a stall, since the response may
/// have arrived unread.
pub async fn timeout_with_grace<F: Future>(limit: Duration, response: F) -> Option<F::Output> {
    let mut response = std::pin::pin!(response);
    let mut delay = limit;
    for _ in 0..=MAX_GRACE_PERIODS {
        let started_at = Instant::now();
        if let Ok(output) = tokio::time::timeout(delay, &mut response).await {
            return Some(output);
        }
        delay = grace(started_at, delay)?;
    }
    None
}

/// Calls `fire` after `delay`, plus a grace period if the timer fired late.
fn run_later_with_grace<A>(
    ctx: &mut Context<A>,
    delay: Duration,
    graces: u32,
    fire: fn(&mut A, &mut Context<A>),
) -> SpawnHandle
where
    A: Actor<Context = Context<A>>,
{
    let started_at = Instant::now();
    // A test clock jumps on purpose; that is not a stall.
    let allows_grace = graces > 0 && !Clock::here().can_advance();
    run_later(ctx, delay, move |actor, ctx| {
        match grace(started_at, delay).filter(|_| allows_grace) {
            Some(grace) => {
                run_later_with_grace(ctx, grace, graces - 1, fire);
            }
            None => fire(actor, ctx),
        }
    })
}

#[cfg(test)]
#[path = "deadline_tests.rs"]
mod tests;
