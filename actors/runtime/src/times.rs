//! A lock-free histogram of durations, for request latencies and the poll times of actors.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A histogram of durations.
#[derive(Debug, Default)]
pub struct Histogram {
    micros: AtomicU64,
    /// One count for each of [`BOUNDS`], not cumulative, then one for all longer durations.
    buckets: [AtomicU64; BOUNDS.len() + 1],
}

/// The upper bounds of the buckets, in microseconds.
pub const BOUNDS: [u64; 7] = [100, 1_000, 5_000, 25_000, 100_000, 500_000, 2_500_000];

/// The sum of several [`Histogram`] histograms.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct HistogramTotals {
    /// The sum of all durations.
    pub seconds: f64,
    /// The count of each bucket, not cumulative.
    pub buckets: [u64; BOUNDS.len() + 1],
}

impl Histogram {
    /// Records one duration.
    pub fn observe(&self, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let at = BOUNDS.iter().position(|bound| micros <= *bound).unwrap_or(BOUNDS.len());
        if let Some(bucket) = self.buckets.get(at) {
            bucket.fetch_add(1, Ordering::Relaxed);
        }
        self.micros.fetch_add(micros, Ordering::Relaxed);
    }

    /// Adds this histogram to `totals`.
    pub fn add_to(&self, totals: &mut HistogramTotals) {
        totals.seconds += self.micros.load(Ordering::Relaxed) as f64 / 1e6;
        for (total, bucket) in totals.buckets.iter_mut().zip(&self.buckets) {
            *total += bucket.load(Ordering::Relaxed);
        }
    }
}

impl HistogramTotals {
    /// The number of recorded durations.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }
}
