//! The benchmark clock, and a timer precise enough to send requests on a fixed schedule (an open
//! loop).

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

pub(crate) use crate::os::Pacer;

/// Nanoseconds in a second.
pub(crate) const SECOND: u64 = 1_000_000_000;

/// Returns the monotonic clock in nanoseconds.
pub(crate) fn now() -> u64 {
    let time = clock_gettime(ClockId::Monotonic);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    seconds * SECOND + u64::try_from(time.tv_nsec).unwrap_or(0)
}

/// Converts seconds to nanoseconds. Returns 0 for an invalid duration.
pub(crate) fn nanoseconds(seconds: f64) -> u64 {
    Duration::try_from_secs_f64(seconds)
        .map_or(0, |span| u64::try_from(span.as_nanos()).unwrap_or(u64::MAX))
}

/// Sleeps until `at`, with millisecond precision.
pub(crate) async fn sleep_until(at: u64) {
    tokio::time::sleep(Duration::from_nanos(at.saturating_sub(now()))).await;
}

/// The measurement window: when load is sent, and when responses count towards the result.
///
/// The measurement window is opened after all load-generating actors have connected, so that
/// setting up thousands of connections is not measured.
#[derive(Debug)]
pub(crate) struct Window {
    warmup: u64,
    length: u64,
    /// The time at which the first request is due.
    start: AtomicU64,
    /// The time at which sending stops.
    end: AtomicU64,
}

impl Window {
    /// Creates a measurement window of `warmup` seconds followed by `seconds` measured seconds. The
    /// time does not run until `open` is called.
    pub(crate) fn new(warmup: f64, seconds: f64) -> Self {
        let (warmup, length) = (nanoseconds(warmup), nanoseconds(seconds));
        Self { warmup, length, start: AtomicU64::new(u64::MAX), end: AtomicU64::new(u64::MAX) }
    }

    /// Schedules the measurement window, beginning with its warm-up, to start 50 ms from now.
    pub(crate) fn open(&self) {
        self.start.store(now() + 50_000_000, Ordering::Relaxed);
        self.end.store(self.warmup_end().saturating_add(self.length), Ordering::Relaxed);
    }

    /// Returns the time at which the first request is due, or `u64::MAX` before `open` is called.
    pub(crate) fn start(&self) -> u64 {
        self.start.load(Ordering::Relaxed)
    }

    /// Returns the time at which the warm-up ends.
    pub(crate) fn warmup_end(&self) -> u64 {
        self.start().saturating_add(self.warmup)
    }

    /// Returns the time at which the measurement window ends.
    pub(crate) fn end(&self) -> u64 {
        self.end.load(Ordering::Relaxed)
    }

    /// Ends the measurement window now, unless it has already ended.
    pub(crate) fn end_now(&self) {
        self.end.fetch_min(now(), Ordering::Relaxed);
    }

    /// Whether `at` is after the warm-up and before the end of the measurement window.
    pub(crate) fn contains(&self, at: u64) -> bool {
        at >= self.warmup_end() && at < self.end()
    }

    /// Returns the length of the measurement window in seconds, excluding the warm-up.
    pub(crate) fn seconds(&self) -> f64 {
        seconds(self.end().saturating_sub(self.warmup_end()))
    }
}

/// Converts nanoseconds to seconds.
pub(crate) fn seconds(nanoseconds: u64) -> f64 {
    Duration::from_nanos(nanoseconds).as_secs_f64()
}

impl Pacer {
    /// Waits until the clock reaches `at`.
    pub(crate) async fn until(&mut self, at: u64) -> io::Result<()> {
        std::future::poll_fn(|cx| self.poll_until(cx, at)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_counts_between_its_ends_only() {
        let window = Window::new(1.0, 2.0);
        assert!(!window.contains(now() + 2 * SECOND), "the window is not open");
        window.open();
        let from = window.warmup_end();
        assert_eq!(from - window.start(), SECOND);
        assert!(!window.contains(from - 1));
        assert!(window.contains(from));
        assert!(!window.contains(from + 2 * SECOND));
        assert!((window.seconds() - 2.0).abs() < 1e-9);
        window.end_now();
        assert!(!window.contains(from), "the window ended during its warm-up");
        assert!(window.seconds() < 1e-9);
    }

    #[test]
    fn odd_durations_do_not_overflow() {
        assert_eq!(nanoseconds(-1.0), 0);
        assert_eq!(nanoseconds(f64::NAN), 0);
        assert_eq!(nanoseconds(0.5), SECOND / 2);
    }

    #[test]
    fn the_pacer_is_never_early() {
        let runtime = actix_rt::Runtime::new().unwrap();
        runtime.block_on(async {
            let mut pacer = Pacer::new().unwrap();
            for _ in 0..5 {
                let at = now() + 300_000;
                pacer.until(at).await.unwrap();
                assert!(now() >= at);
            }
        });
    }
}
