//! One timer per actor, however many deadlines its state machine has.
//!
//! actix polls every spawned future of an actor on each wake, so a timer per deadline would slow
//! down every message. Instead, the actor's state machine keeps its deadlines in a timer wheel, and
//! `DeadlineDriver` arms one timer for the earliest, or none if there are no deadlines.
//!
//! If the machine or this thread stalls, deadlines expire while the heartbeats that would have met
//! them sit unread in the sockets. Where deadlines decide whether peers are alive, a timer that
//! fires late therefore waits again, for as long as the stall lasted but at most [`MAX_GRACE`]. In
//! this grace period, the heartbeats of live peers are read.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use actix::{Actor, AsyncContext, Context, SpawnHandle};
use tokio::time::{Instant, Sleep};

use super::clock::{Clock, monotonic_ms};
use super::timers::run_later;

/// A timer that fires more than this long after its deadline indicates that the machine or the
/// thread stalled.
const STALL_THRESHOLD: Duration = Duration::from_millis(250);

/// The longest grace period, the extra wait after a stall in which peers' heartbeats can arrive.
/// Kafka's consumers send a heartbeat every three seconds.
const MAX_GRACE: Duration = Duration::from_secs(3);

/// The maximum number of consecutive grace periods (extra waits after a stall), so that deadlines
/// still expire on a machine that keeps stalling.
const MAX_GRACE_PERIODS: u32 = 4;

/// Wakes its actor when the earliest deadline is due.
#[derive(Debug, Default)]
pub struct DeadlineDriver {
    armed: Option<(u64, SpawnHandle)>,
    /// How many times a timer that fired late may wait again before its deadline counts as expired.
    graces: u32,
}

impl DeadlineDriver {
    /// A driver with nothing armed.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// A driver for deadlines that decide whether peers are alive. If the thread stalled past a
    /// deadline, the driver waits a grace period before it fires, so that unread heartbeats are
    /// handled first.
    #[must_use]
    pub fn with_grace() -> Self {
        Self { armed: None, graces: MAX_GRACE_PERIODS }
    }

    /// Makes sure `fire` runs no later than `next` (monotonic milliseconds, see
    /// [`now`](super::now)). `fire` must first call [`fired`](Self::fired), then handle the
    /// deadlines that are due, and call `arm` again.
    ///
    /// A timer that is already armed for an earlier time is kept: a spurious wake is less work than
    /// re-arming whenever a deadline is cancelled.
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

/// Returns how much longer to wait after a timer that fired late because of a stall; `None` if the
/// timer was on time.
fn grace(started_at: Instant, delay: Duration) -> Option<Duration> {
    let late = started_at.elapsed().saturating_sub(delay);
    (late > STALL_THRESHOLD).then(|| late.min(MAX_GRACE))
}

/// Awaits an external response for at most `limit`. If the thread stalled past the limit, waits
/// somewhat longer, since the response may have arrived unread.
pub async fn timeout_with_grace<F: Future>(limit: Duration, response: F) -> Option<F::Output> {
    let mut response = pin!(response);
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

/// One timer for a series of responses. Postponing a timer costs much less than registering one.
pub struct ResponseTimer(Pin<Box<Sleep>>);

impl Default for ResponseTimer {
    fn default() -> Self {
        Self(Box::pin(tokio::time::sleep(Duration::ZERO)))
    }
}

impl ResponseTimer {
    /// Like [`timeout_with_grace`].
    pub async fn timeout<F: Future>(
        &mut self,
        limit: Duration,
        mut response: Pin<&mut F>,
    ) -> Option<F::Output> {
        let started_at = Instant::now();
        self.0.as_mut().reset(started_at + limit);
        let in_time = poll_fn(|cx| match response.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => self.0.as_mut().poll(cx).map(|()| None),
        });
        match in_time.await {
            None => Box::pin(timeout_with_grace(grace(started_at, limit)?, response)).await,
            output => output,
        }
    }
}

/// Calls `fire` after `delay`. If the timer fires late because the thread stalled, first waits an
/// extra grace period, up to `graces` times.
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
