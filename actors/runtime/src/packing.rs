//! Decides how many of the cores' threads are active, from the CPU time that each one uses.
//!
//! Waking a sleeping thread costs more than serving a small request. So the work of all cores is
//! packed onto as few threads as can carry it: core `c` runs on thread `c % active`.

use std::time::Duration;

/// How often a thread that has work measures its load.
pub(super) const SAMPLE_MS: u64 = 50;
/// A thread that uses more of a CPU than this doubles the number of active threads. It is CPU time,
/// not busy time: while a thread waits for a CPU, another thread would wait too.
const SPREAD_ABOVE: f64 = 0.7;
/// Threads are deactivated if the remaining ones would each use less of a CPU than this.
const PACK_BELOW: f64 = 0.5;
/// For how long the load must be that low.
const PACK_AFTER_MS: u64 = 2_000;
/// Threads are also deactivated if other processes leave them no CPUs: together they get less than
/// the first figure per remaining thread, which wake-ups use up, and wait more than the second.
const CONTENDED_CPU: f64 = 1.3;
const CONTENDED_WAIT: f64 = 0.4;
/// How long the threads stay deactivated then, before they are tried again. The first delay is
/// short, because a burst of write-back or of another process may have passed by then.
const RETRY_DELAYS_MS: [u64; 3] = [100, 400, 2_000];
/// A retry has failed if the threads are contended again within this time.
const RETRY_TRIAL_MS: u64 = 300;

/// The times of a thread since it started.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ThreadTimes {
    pub(super) cpu: Duration,
    /// The time that it was runnable without a CPU.
    pub(super) waited: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    sampled_ms: u64,
    times: ThreadTimes,
    /// The fractions of the time since the sample before that the thread ran and waited for a CPU;
    /// `None` if it was idle in between.
    recent: Option<(f64, f64)>,
    /// Its CPU time at the start of the calm period.
    cpu_when_calm: Duration,
}

/// The state machine that chooses the number of active threads.
#[derive(Debug)]
pub(super) struct Packing {
    threads: Vec<Usage>,
    min: usize,
    active: usize,
    /// Since when no thread has been above `PACK_BELOW`.
    calm_since_ms: u64,
    /// The number of consecutive samples at which the threads were contended.
    contended: usize,
    /// When the number of active threads last rose, and when it may rise again.
    spread_at_ms: u64,
    spread_from_ms: u64,
    /// The index of the latest retry's delay.
    retry: usize,
}

impl Packing {
    /// Keeps all of `count` threads active, until [`Self::restart_at`] allows fewer.
    pub(super) fn new(now_ms: u64, count: usize) -> Self {
        let usage = Usage { sampled_ms: now_ms, ..Usage::default() };
        Self {
            threads: vec![usage; count],
            min: count,
            active: count,
            calm_since_ms: now_ms,
            contended: 0,
            spread_at_ms: 0,
            spread_from_ms: 0,
            retry: 0,
        }
    }

    pub(super) fn active(&self) -> usize {
        self.active
    }

    /// Continues with `min` threads, and never uses fewer.
    pub(super) fn restart_at(&mut self, min: usize) {
        self.min = min.clamp(1, self.threads.len());
        self.active = self.min;
    }

    /// The CPU time of all threads, as of their latest samples.
    pub(super) fn cpu_time(&self) -> Duration {
        self.threads.iter().map(|usage| usage.times.cpu).sum()
    }

    /// The percentage of its latest sample in which `thread` ran or waited for a CPU.
    pub(super) fn runnable_percent(&self, thread: usize) -> u64 {
        self.threads[thread].recent.map_or(0, |(ran, waited)| ((ran + waited) * 100.0) as u64)
    }

    /// Records the times of `thread`.
    pub(super) fn on_sample(&mut self, now_ms: u64, thread: usize, times: ThreadTimes) {
        let usage = &mut self.threads[thread];
        // A thread's first sample may come at any time.
        let passed_ms = now_ms.saturating_sub(usage.sampled_ms).max(SAMPLE_MS);
        let ran = load(times.cpu.saturating_sub(usage.times.cpu), passed_ms);
        let waited = load(times.waited.saturating_sub(usage.times.waited), passed_ms);
        (usage.sampled_ms, usage.times) = (now_ms, times);
        usage.recent = (passed_ms <= 2 * SAMPLE_MS).then_some((ran, waited));
        let previous = self.fewer().last().filter(|count| self.is_contended(now_ms, *count));
        self.contended = previous.map_or(0, |_| self.contended + 1);
        let calm_ms = now_ms.saturating_sub(self.calm_since_ms);
        if let Some(count) = previous.filter(|_| self.contended >= self.active) {
            (self.active, self.contended) = (count, 0);
            let has_failed = now_ms < self.spread_at_ms + RETRY_TRIAL_MS;
            self.retry =
                if has_failed { (self.retry + 1).min(RETRY_DELAYS_MS.len() - 1) } else { 0 };
            self.spread_from_ms = now_ms + RETRY_DELAYS_MS[self.retry];
        } else if ran > SPREAD_ABOVE && now_ms >= self.spread_from_ms {
            if self.active < self.threads.len() {
                self.spread_at_ms = now_ms;
            }
            self.active = (self.active * 2).min(self.threads.len());
        } else if ran < PACK_BELOW {
            if calm_ms < PACK_AFTER_MS {
                return;
            }
            let enough = self.fewer().find(|count| self.fits(*count, calm_ms));
            self.active = enough.unwrap_or(self.active);
        }
        self.calm_since_ms = now_ms;
        self.threads.iter_mut().for_each(|usage| usage.cpu_when_calm = usage.times.cpu);
    }

    /// The possible numbers of threads below the current one, in ascending order.
    fn fewer(&self) -> impl Iterator<Item = usize> {
        let counts = std::iter::successors(Some(self.min), |count| Some(count * 2));
        counts.take_while(|count| *count < self.active)
    }

    /// Whether the active threads all have work, but get little more CPU time than `count` could.
    fn is_contended(&self, now_ms: u64, count: usize) -> bool {
        let sums = self.threads[..self.active].iter().try_fold((0.0, 0.0), |sums, usage| {
            let (ran, waited) =
                usage.recent.filter(|_| now_ms <= usage.sampled_ms + 2 * SAMPLE_MS)?;
            Some((sums.0 + ran / count as f64, sums.1 + waited / count as f64))
        });
        sums.is_some_and(|(ran, waited)| ran < CONTENDED_CPU && waited > CONTENDED_WAIT)
    }

    /// Whether `count` threads could have carried the load of the last `calm_ms`.
    fn fits(&self, count: usize, calm_ms: u64) -> bool {
        (0..count).all(|thread| {
            let merged = self.threads.iter().skip(thread).step_by(count);
            let cpu = merged.map(|usage| usage.times.cpu.saturating_sub(usage.cpu_when_calm)).sum();
            load(cpu, calm_ms) < PACK_BELOW
        })
    }
}

/// The fraction of `passed_ms` that `time` is.
fn load(time: Duration, passed_ms: u64) -> f64 {
    time.div_duration_f64(Duration::from_millis(passed_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packing(count: usize, min: usize) -> Packing {
        let mut packing = Packing::new(0, count);
        packing.restart_at(min);
        packing
    }

    /// Lets each thread use its percentage of a CPU for `ms`, and returns the active count.
    fn run(packing: &mut Packing, ms: u64, percents: &[u64]) -> usize {
        run_waiting(packing, ms, percents, 0)
    }

    fn run_waiting(packing: &mut Packing, ms: u64, percents: &[u64], wait_percent: u64) -> usize {
        let share = |percent: u64| Duration::from_micros(percent * SAMPLE_MS * 10);
        for _ in 0..ms / SAMPLE_MS {
            let now_ms = packing.threads[0].sampled_ms + SAMPLE_MS;
            for (thread, percent) in percents.iter().enumerate() {
                let ThreadTimes { cpu, waited } = packing.threads[thread].times;
                let (cpu, waited) = (cpu + share(*percent), waited + share(wait_percent));
                packing.on_sample(now_ms, thread, ThreadTimes { cpu, waited });
            }
        }
        packing.active()
    }

    #[test]
    fn each_overloaded_sample_doubles_the_threads() {
        let mut packing = self::packing(6, 1);
        assert_eq!(run(&mut packing, 10_000, &[65]), 1);
        assert_eq!([(); 4].map(|()| run(&mut packing, SAMPLE_MS, &[90])), [2, 4, 6, 6]);
    }

    #[test]
    fn a_lasting_low_load_gets_the_fewest_threads_that_carry_it() {
        let cases = [([10, 10, 10, 10], 1), ([20, 20, 20, 20], 2), ([30, 5, 30, 5], 4)];
        for (percents, expected) in cases {
            let mut packing = self::packing(4, 1);
            assert_eq!(run(&mut packing, 2 * SAMPLE_MS, &[90]), 4);
            assert_eq!(run(&mut packing, PACK_AFTER_MS - SAMPLE_MS, &percents), 4);
            assert_eq!(run(&mut packing, 2 * SAMPLE_MS, &percents), expected);
        }
    }

    #[test]
    fn recurring_bursts_keep_their_threads() {
        let mut packing = self::packing(2, 1);
        assert_eq!(run(&mut packing, SAMPLE_MS, &[90]), 2);
        for _ in 0..10 {
            assert_eq!(run(&mut packing, 1_000, &[1, 1]), 2);
            assert_eq!(run(&mut packing, SAMPLE_MS, &[60, 60]), 2);
        }
    }

    #[test]
    fn threads_that_only_share_a_cpu_are_packed_and_tried_again_later() {
        let mut packing = self::packing(2, 1);
        assert_eq!(run(&mut packing, SAMPLE_MS, &[98]), 2);
        assert_eq!(run_waiting(&mut packing, 1_000, &[55, 55], 5), 2, "there are CPUs to spare");
        assert_eq!(run_waiting(&mut packing, 1_000, &[69, 69], 30), 2, "they get more than one");
        for delay_ms in [100, 400, 2_000, 2_000] {
            assert_eq!(run_waiting(&mut packing, 2 * SAMPLE_MS, &[50, 50], 40), 1);
            assert_eq!(run(&mut packing, delay_ms - 2 * SAMPLE_MS, &[98]), 1);
            assert_eq!(run(&mut packing, 2 * SAMPLE_MS, &[98]), 2);
            assert_eq!(run(&mut packing, SAMPLE_MS, &[69, 69]), 2);
        }
        assert_eq!(run(&mut packing, RETRY_TRIAL_MS, &[90, 90]), 2);
        assert_eq!(run_waiting(&mut packing, 2 * SAMPLE_MS, &[50, 50], 40), 1);
        assert_eq!(run(&mut packing, 100, &[98]), 2, "a retry that succeeded resets the delay");
    }

    #[test]
    fn the_minimum_is_kept_and_limited_to_the_threads_that_exist() {
        let mut packing = self::packing(8, 3);
        assert_eq!(run(&mut packing, SAMPLE_MS, &[90]), 6);
        assert_eq!(run(&mut packing, 10_000, &[1]), 3);
        assert_eq!(self::packing(2, 99).active(), 2);
    }
}
