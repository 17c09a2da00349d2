//! A token bucket that can go into debt, so that a request larger than the bucket is not free.

/// The longest throttle time. A larger debt throttles the next request again.
const MAX_THROTTLE_MS: f64 = 300_000.0;

/// How fast a bucket fills, and how much it holds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rate {
    /// The units per second; above 0.
    pub per_second: f64,
    /// The seconds' worth that an idle client may use at once.
    pub burst_seconds: f64,
}

/// The usage of the clients that share one quota.
#[derive(Clone, Copy, Debug, Default)]
pub struct Bucket {
    /// The units that are missing from a full bucket.
    used: f64,
    at_ms: u64,
    /// When the bucket is full again, at the last rate.
    full_at_ms: u64,
}

impl Bucket {
    /// Takes `amount` units, or gives them back if it is negative. Returns the milliseconds until
    /// the bucket is out of debt.
    pub fn on_use(&mut self, now_ms: u64, rate: Rate, amount: f64) -> u32 {
        let per_ms = rate.per_second / 1_000.0;
        // Threads read the clock before they lock the bucket, so time may step back.
        let elapsed_ms = now_ms.saturating_sub(self.at_ms);
        self.at_ms += elapsed_ms;
        self.used = ((self.used - elapsed_ms as f64 * per_ms).max(0.0) + amount).max(0.0);
        let refill_ms = self.used / per_ms;
        self.full_at_ms = self.at_ms.saturating_add(refill_ms as u64);
        (refill_ms - rate.burst_seconds * 1_000.0).clamp(0.0, MAX_THROTTLE_MS).round() as u32
    }

    /// Whether the bucket is as good as a new one.
    #[must_use]
    pub fn is_full(&self, now_ms: u64) -> bool {
        self.full_at_ms <= now_ms
    }
}
