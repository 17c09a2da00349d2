//! The engine's clock, which tests can advance.

use std::sync::Arc;
use std::time::Duration;

use super::EngineError;
use super::shared::Shared;

/// How many times `advance` waits for every core after moving the clock. Once is not enough,
/// because work that a timer triggers passes through other actors.
const ROUNDS: usize = 3;

/// The clock that an engine uses.
///
/// An engine from [`Engine::ephemeral`](super::Engine::ephemeral), or one built with
/// [`EngineBuilder::held_clock`](super::EngineBuilder::held_clock), has its own clock, which a test
/// can advance. It drives retention, segment rolling, group timeouts, the expiry of offsets and
/// producer ids, waiting requests, and the timestamps of [`Batch::push`](super::Batch::push). All
/// other engines use the system clocks.
///
/// ```
/// # use ottla::{Batch, Engine, NewTopic, Offset};
/// # use std::time::Duration;
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// let engine = Engine::ephemeral().without_listener().start().await?;
/// let topic = NewTopic::new("log").config("retention.ms", 3 * 24 * 3_600_000);
/// engine.admin().create_topic(topic).await?;
/// let log = engine.topic("log").partition(0);
/// log.append(Batch::value("old news")).await?;
///
/// engine.clock().advance(Duration::from_secs(7 * 24 * 3_600)).await?;
/// assert_eq!(log.earliest().await?, Offset(1));
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone)]
pub struct Clock(Arc<Shared>);

impl Clock {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self(shared)
    }

    /// The engine's current time, in milliseconds since 1970.
    #[must_use]
    pub fn now_ms(&self) -> i64 {
        self.0.clock().now().wall_ms
    }

    /// Advances the clock, in whole milliseconds, and returns once the work that became due is
    /// done, so later calls see its effects. Obsolete files may remain on disk a little longer.
    ///
    /// Time jumps in one step, as if the machine had been suspended. Periodic work that was due
    /// several times runs once, and a group member that had no chance to send a heartbeat is
    /// removed. To keep members, advance repeatedly by less than the session timeout.
    ///
    /// # Errors
    /// Fails if the engine uses the system clocks or has been stopped.
    pub async fn advance(&self, duration: Duration) -> Result<(), EngineError> {
        let node = self.0.node()?;
        let clock = node.cores.clock();
        if !clock.can_advance() {
            return Err(EngineError::ClockNotHeld);
        }
        clock.advance(duration).await;
        let wait_for_cores = async || {
            for core in (0..ROUNDS).flat_map(|_| 0..node.cores.count()) {
                // The result is ignored: the call fails only on a stopped core, which has no work
                // left to wait for.
                _ = node.cores.call_on(core, || ()).await;
            }
        };
        wait_for_cores().await;
        node.resume_retention().await;
        wait_for_cores().await;
        Ok(())
    }
}

#[cfg(test)]
#[path = "clock_tests.rs"]
mod tests;
