//! Detects machine stalls: a thread on each core sleeps 2 ms at a time and records how late it
//! wakes.
//!
//! At real-time priority, neither the broker nor the bench actors can delay these threads. They see
//! only kernel work on their core, and pauses of the whole virtual machine by its host, which stall
//! all cores at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use rustix::thread::nanosleep;
use rustix::time::Timespec;

use crate::clock::{now, seconds};
use crate::floors::thread_cpu;
use crate::histogram::{Latencies, as_f64};
use crate::os;
use crate::report::Report;

/// The sleep interval in nanoseconds. Waking an idle core costs a virtual machine about 20 µs, and
/// the stalls of interest are long enough to be detected at this interval.
const SLEEP_NS: u64 = 2_000_000;
/// A wake-up that is late by more than this many nanoseconds is recorded as a stall of the core (a
/// "gap").
const GAP: u64 = 4_000_000;
/// The maximum number of stalls recorded per core.
const MAX_GAPS: usize = 10_000;
/// The default period of a cgroup's CPU quota, in nanoseconds. A machine that has used up its quota
/// is paused until the next period begins.
const QUOTA_PERIOD: u64 = 100_000_000;
/// How far from that beginning a throttled thread may wake. One random gap in 100 is that close.
const QUOTA_TOLERANCE: u64 = 500_000;

/// The running stall detection threads.
pub(crate) struct StallMeter {
    ended: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Core>>,
}

/// The measurements of one core's thread.
#[derive(Debug, Default)]
struct Core {
    late: Latencies,
    /// The scheduled and the actual time of each wake-up that was more than `GAP` late.
    gaps: Vec<(u64, u64)>,
    real_time: bool,
    /// The fraction of the core that the measuring thread itself used.
    cpu: f64,
}

impl Core {
    /// Counts the gaps that end a whole number of quota periods after the previous one.
    fn periodic_gaps(&self) -> usize {
        let pairs = self.gaps.iter().zip(self.gaps.iter().skip(1));
        let distances = pairs.map(|((_, earlier), (_, later))| later - earlier);
        distances.filter(|it| (it + QUOTA_TOLERANCE) % QUOTA_PERIOD < 2 * QUOTA_TOLERANCE).count()
    }
}

impl StallMeter {
    /// Starts a thread on each core that this process may use.
    pub(crate) fn start() -> Self {
        let ended = Arc::new(AtomicBool::new(false));
        let threads = os::allowed_cores()
            .into_iter()
            .map(|core| {
                let ended = Arc::clone(&ended);
                std::thread::spawn(move || watch(core, &ended))
            })
            .collect();
        Self { ended, threads }
    }

    /// Stops the threads. A thread that panicked contributes no measurements.
    pub(crate) fn stop(self) -> Stalls {
        self.ended.store(true, Ordering::Relaxed);
        Stalls(self.threads.into_iter().map(|thread| thread.join().unwrap_or_default()).collect())
    }
}

fn watch(core: usize, ended: &AtomicBool) -> Core {
    let mut seen = Core { real_time: os::claim_core(core), ..Core::default() };
    let (begun, cpu) = (now(), thread_cpu());
    let nap = Timespec { tv_sec: 0, tv_nsec: SLEEP_NS.cast_signed() };
    loop {
        let due = now() + SLEEP_NS;
        // a signal can wake the thread early, which does not count as late
        _ = nanosleep(&nap);
        let woke = now();
        seen.late.record(due, woke);
        if woke > due + GAP && seen.gaps.len() < MAX_GAPS {
            seen.gaps.push((due, woke));
        }
        if ended.load(Ordering::Relaxed) {
            break;
        }
    }
    let used = thread_cpu().saturating_sub(cpu).as_secs_f64();
    seen.cpu = used / seconds(now() - begun).max(1e-9);
    seen
}

/// The stall measurements of all cores.
pub(crate) struct Stalls(Vec<Core>);

impl Stalls {
    /// Adds the stall statistics to a result.
    pub(crate) fn write(&self, report: &mut Report) {
        let mut late = Latencies::new();
        self.0.iter().for_each(|core| late.add(&core.late));
        let gaps = || self.0.iter().flat_map(|core| &core.gaps);
        let lengths = || gaps().map(|(from, to)| to - from);
        let ms = |nanoseconds: u64| as_f64(nanoseconds) / 1e6;
        report.set("stall_gaps", gaps().count());
        report.set("stall_periodic_gaps", self.0.iter().map(Core::periodic_gaps).sum::<usize>());
        report.number("stall_sum_ms", ms(lengths().sum()));
        report.number("stall_max_ms", as_f64(late.quantile(1.0)) / 1e3);
        report.number("stall_p99_9_ms", as_f64(late.quantile(0.999)) / 1e3);
        report.number("stall_all_cores_ms", ms(self.all_at_once()));
        report.set("stall_real_time", self.0.iter().all(|core| core.real_time));
        let cpu: f64 = self.0.iter().map(|core| core.cpu * 100.0).sum();
        report.number("stall_meter_cpu_pct", cpu);
    }

    /// Returns the total time for which all cores were stalled at once.
    fn all_at_once(&self) -> u64 {
        let mut cores = self.0.iter().map(|core| core.gaps.clone());
        let first = cores.next().unwrap_or_default();
        let all = cores.fold(first, |held, gaps| {
            let both = held.iter().flat_map(|a| gaps.iter().map(|b| (a.0.max(b.0), a.1.min(b.1))));
            both.filter(|(from, to)| from < to).collect()
        });
        all.iter().map(|(from, to)| to - from).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(all(target_os = "linux", not(ottla_posix)))]
    fn every_core_is_watched_and_little_is_used() {
        let meter = StallMeter::start();
        let begun = now();
        while now() - begun < 50_000_000 {
            std::thread::yield_now();
        }
        let stalls = meter.stop();
        let most = (now() - begun) / SLEEP_NS + 1;
        assert_eq!(
            stalls.0.len(),
            rustix::thread::sched_getaffinity(None).unwrap().count() as usize
        );
        for core in &stalls.0 {
            let naps = core.late.count();
            assert!((1..=most).contains(&naps), "sleeps must not end early: {naps}");
            assert!(core.gaps.len() <= MAX_GAPS && core.cpu < 1.0);
        }
        let mut report = Report::new("x");
        stalls.write(&mut report);
        assert!(report.json()["stall_max_ms"].as_f64() >= Some(0.0));
    }

    #[test]
    fn throttling_is_recognised_by_when_the_gaps_end() {
        let periodic = |ends_us: [u64; 4]| {
            let gaps = ends_us.map(|end| (end * 1_000 - GAP, end * 1_000)).to_vec();
            Core { gaps, ..Core::default() }.periodic_gaps()
        };
        assert_eq!(periodic([9_700, 109_500, 209_600, 509_600]), 3);
        assert_eq!(periodic([9_700, 108_000, 150_000, 251_000]), 0);
    }

    #[test]
    fn global_stalls_are_distinguished_from_single_core_stalls() {
        let core = |gaps: &[(u64, u64)]| Core { gaps: gaps.to_vec(), ..Core::default() };
        let one = core(&[(0, 10), (20, 30), (50, 60)]);
        let two = core(&[(5, 12), (28, 55)]);
        assert_eq!(Stalls(vec![one, two]).all_at_once(), 5 + 2 + 5);
        assert_eq!(Stalls(vec![core(&[(0, 10)]), core(&[])]).all_at_once(), 0);
        assert_eq!(Stalls(Vec::new()).all_at_once(), 0);
    }
}
