//! When to try a call again.
//!
//! All times here are real time: they wait for the network, which a test's clock does not advance.

use std::time::Duration;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::Backoff;
use tokio::time::Instant;

/// The first backoff is short, because a new leader usually applies the metadata change within
/// milliseconds of this node.
const BACKOFF: Backoff = Backoff::from_millis(5, 100);

/// Longer timeouts are cut to this, so that adding one to an `Instant` cannot overflow.
const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3_600);

/// Whether an error means that the leader has changed, is about to, or cannot be reached. A
/// partition that is in this node's metadata is unknown only to a broker whose metadata is behind.
pub(super) fn is_leader_error(code: ResponseError) -> bool {
    use ResponseError as E;
    matches!(
        code,
        E::NotLeaderOrFollower
            | E::LeaderNotAvailable
            | E::FencedLeaderEpoch
            | E::UnknownLeaderEpoch
            | E::OffsetNotAvailable
            | E::UnknownTopicOrPartition
            | E::UnknownTopicId
            | E::NetworkException
    )
}

/// The exponential backoff after `failures` earlier failures in a row.
pub(super) fn backoff(failures: u32) -> Duration {
    BACKOFF.delay(failures.saturating_add(1))
}

/// The time at which `timeout` ends.
pub(in crate::engine) fn deadline_after(timeout: Duration) -> Instant {
    Instant::now() + timeout.min(MAX_TIMEOUT)
}

/// The deadline and backoff of one call.
pub(in crate::engine) struct Retry {
    deadline: Instant,
    failures: u32,
}

impl Retry {
    pub(in crate::engine) fn new(timeout: Duration) -> Self {
        Self { deadline: deadline_after(timeout), failures: 0 }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Waits before the next attempt. Returns false at once if no time is left for one.
    pub(in crate::engine) async fn back_off(&mut self) -> bool {
        let next = Instant::now() + backoff(self.failures);
        if next >= self.deadline {
            return false;
        }
        self.failures = self.failures.saturating_add(1);
        tokio::time::sleep_until(next).await;
        true
    }
}
