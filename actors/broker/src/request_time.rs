//! The thread time of requests, for `request_percentage`.
//!
//! A request passes through several actors, whose polls serve many requests at once, and much of
//! its cost is the wake-up of a thread. No timer could attribute that. So every request gets an
//! estimate, and all estimates are scaled until their sum is the CPU time that the cores have used.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_runtime::{Cores, monotonic_ms};
use parking_lot::Mutex;

/// The thread time of a request apart from its handler: the socket, and the actors that it reaches.
const BASE_REQUEST_SECONDS: f64 = 25e-6;
/// The thread time to receive and append a byte, and to send a byte of fetched records.
const RECEIVED_BYTE_SECONDS: f64 = 1e-9;
const FETCHED_BYTE_SECONDS: f64 = 0.2e-9;

/// The length of a calibration window. A longer one was mostly without such requests.
const WINDOW_MS: RangeInclusive<u64> = 100..=5_000;
/// The weight that earlier windows keep with each new one.
const DECAY: f64 = 0.8;
/// The limits of the scale. The upper one protects clients from work that has no estimate, such as
/// TLS handshakes or the calls of an embedding application.
const SCALE: RangeInclusive<f64> = 0.1..=8.0;

/// The estimate for a request or a replicated response of this size, apart from its handler.
pub(crate) fn received_seconds(bytes: usize) -> f64 {
    BASE_REQUEST_SECONDS + RECEIVED_BYTE_SECONDS * bytes as f64
}

/// The estimate for sending so many bytes of records.
pub(crate) fn fetched_seconds(bytes: usize) -> f64 {
    FETCHED_BYTE_SECONDS * bytes as f64
}

/// The sum of one thread's estimates in nanoseconds, and its copy of the scale. It is aligned to
/// avoid false sharing.
#[repr(align(128))]
#[derive(Debug, Default)]
struct Shard {
    estimated_ns: AtomicU64,
    scale: Mutex<CachedScale>,
}

#[derive(Debug, Default)]
struct CachedScale {
    value: f64,
    expires_ms: u64,
}

/// The calibration of one broker's estimates.
#[derive(Debug, Default)]
pub struct RequestTime {
    shards: [Shard; Cores::SHARDS],
    calibration: Mutex<Calibration>,
}

impl RequestTime {
    /// Counts work that the cores do, whether or not a quota applies to it.
    pub(crate) fn record(&self, seconds: f64) {
        let shard = &self.shards[Cores::shard()];
        shard.estimated_ns.fetch_add((seconds * 1e9) as u64, Ordering::Relaxed);
    }

    /// The factor from an estimate to CPU time. It is 1 on a guest core, whose thread also runs
    /// other tasks.
    pub(crate) fn scale(&self, cores: &Cores) -> f64 {
        let now_ms = monotonic_ms();
        let mut cached = self.shards[Cores::shard()].scale.lock();
        if now_ms >= cached.expires_ms {
            cached.value = self.calibrate(now_ms, cores);
            cached.expires_ms = now_ms + WINDOW_MS.start();
        }
        cached.value
    }

    /// Ends the window if that is due, and returns the scale.
    fn calibrate(&self, now_ms: u64, cores: &Cores) -> f64 {
        let mut calibration = self.calibration.lock();
        if now_ms >= calibration.began_ms + WINDOW_MS.start()
            && let Some(cpu) = cores.cpu_time()
        {
            let sums = self.shards.iter().map(|it| it.estimated_ns.swap(0, Ordering::Relaxed));
            let estimated = Duration::from_nanos(sums.sum());
            calibration.on_window_end(now_ms, cpu, estimated);
        }
        calibration.scale()
    }
}

#[derive(Debug, Default)]
struct Calibration {
    began_ms: u64,
    /// The cores' total CPU time when the window began.
    cpu_before: Option<Duration>,
    /// The decaying sums of the windows, in seconds.
    used: f64,
    estimated: f64,
}

impl Calibration {
    fn on_window_end(&mut self, now_ms: u64, cpu: Duration, estimated: Duration) {
        let length_ms = now_ms - std::mem::replace(&mut self.began_ms, now_ms);
        if let Some(before) = self.cpu_before.replace(cpu)
            && WINDOW_MS.contains(&length_ms)
        {
            self.used = self.used * DECAY + cpu.saturating_sub(before).as_secs_f64();
            self.estimated = self.estimated * DECAY + estimated.as_secs_f64();
        }
    }

    fn scale(&self) -> f64 {
        if self.estimated == 0.0 {
            return 1.0;
        }
        (self.used / self.estimated).clamp(*SCALE.start(), *SCALE.end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ends `count` windows of `length_ms`, each with 10 ms of estimates, and returns the scale.
    fn run(calibration: &mut Calibration, count: u32, length_ms: u64, used_ms: u64) -> f64 {
        for _ in 0..count {
            let cpu = calibration.cpu_before.unwrap_or_default() + Duration::from_millis(used_ms);
            let now_ms = calibration.began_ms + length_ms;
            calibration.on_window_end(now_ms, cpu, Duration::from_millis(10));
        }
        (calibration.scale() * 100.0).round() / 100.0
    }

    #[test]
    fn the_scale_follows_the_cpu_time_within_its_limits() {
        let mut calibration = Calibration::default();
        assert_eq!(run(&mut calibration, 1, 100, 9_000), 1.0, "the startup does not count");
        assert_eq!(run(&mut calibration, 1, 100, 30), 3.0);
        assert_eq!(run(&mut calibration, 50, 100, 5), 0.5);
        assert_eq!(run(&mut calibration, 1, 60_000, 9_000), 0.5, "nor does a long pause");
        assert_eq!(run(&mut calibration, 50, 1_000, 900), 8.0);
    }
}
