//! Latency histograms.

use hdrhistogram::Histogram;
use serde_json::{Value, json};

/// A histogram of latencies in microseconds, with three significant digits.
#[derive(Clone, Debug)]
pub(crate) struct Latencies(Histogram<u64>);

impl Default for Latencies {
    fn default() -> Self {
        Self::new()
    }
}

/// The highest trackable latency in microseconds: two minutes, longer than any benchmark waits for
/// a response.
const HIGHEST: u64 = 120_000_000;

impl Latencies {
    /// Creates an empty histogram.
    pub(crate) fn new() -> Self {
        match Histogram::new_with_bounds(1, HIGHEST, 3) {
            Ok(histogram) => Self(histogram),
            // cannot fail: the bounds are valid constants
            Err(error) => unreachable!("{error:?}"),
        }
    }

    /// Records the latency from `begun` to `ended`, both in nanoseconds. In an open loop `begun` is
    /// the scheduled rather than the actual send time, so that queueing behind a slow response
    /// counts.
    pub(crate) fn record(&mut self, begun: u64, ended: u64) {
        self.0.saturating_record(ended.saturating_sub(begun) / 1000);
    }

    /// Merges `other` into this histogram.
    pub(crate) fn add(&mut self, other: &Self) {
        // cannot fail: both histograms have the same bounds
        _ = self.0.add(&other.0);
    }

    /// Returns the number of samples.
    #[cfg(test)]
    pub(crate) fn count(&self) -> u64 {
        self.0.len()
    }

    /// Returns the latency at `quantile` (0 to 1), in microseconds.
    pub(crate) fn quantile(&self, quantile: f64) -> u64 {
        self.0.value_at_quantile(quantile)
    }

    /// Returns the percentiles, maximum, mean and sample count as JSON, or null if there are no
    /// samples.
    pub(crate) fn to_json(&self) -> Value {
        if self.0.is_empty() {
            return Value::Null;
        }
        json!({
            "p50": self.quantile(0.5),
            "p90": self.quantile(0.9),
            "p99": self.quantile(0.99),
            "p99_9": self.quantile(0.999),
            "max": self.0.max(),
            "mean": crate::report::rounded(self.0.mean()),
            "n": self.0.len(),
        })
    }
}

/// Converts a count to `f64`.
pub(crate) fn as_f64(count: u64) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_in_microseconds() {
        let mut latencies = Latencies::new();
        for microseconds in 1..=1000_u64 {
            latencies.record(5_000, 5_000 + microseconds * 1000);
        }
        let json = latencies.to_json();
        assert_eq!(json["p50"], 500);
        assert_eq!(json["p99"], 990);
        assert_eq!(json["max"], 1000);
        assert_eq!(json["n"], 1000);
    }

    #[test]
    fn latency_counts_from_the_scheduled_time() {
        let mut latencies = Latencies::new();
        // due at 1 ms, sent at 4 ms because the broker was slow, answered at 5 ms
        latencies.record(1_000_000, 5_000_000);
        assert!((4000..=4001).contains(&latencies.quantile(0.5)));
    }

    #[test]
    fn empty_is_null_and_large_values_are_clamped() {
        let mut latencies = Latencies::new();
        assert!(latencies.to_json().is_null());
        latencies.record(0, u64::MAX);
        assert!(latencies.quantile(1.0) >= HIGHEST);
        latencies.record(10, 5);
        assert_eq!(latencies.count(), 2);
    }

    #[test]
    fn two_are_added() {
        let (mut a, mut b) = (Latencies::new(), Latencies::new());
        a.record(0, 1_000_000);
        b.record(0, 3_000_000);
        a.add(&b);
        assert_eq!(a.count(), 2);
        assert!(a.quantile(1.0) >= 3000);
    }
}
