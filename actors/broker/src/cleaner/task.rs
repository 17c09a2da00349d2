//! Runs one pass: its steps on worker threads, its replacements through the storage actor.

use std::sync::Arc;
use std::time::Duration;

use ottla_log::compaction::{Candidate, CleanError, Outcome, Pass, PassStats, Step};
use ottla_log::storage::{CleanerState, StorageError};
use ottla_runtime::{BlockingError, ReplyPort, blocking, monotonic_ms, sleep, tell};
use rustix::time::{ClockId, clock_gettime};

use super::survey::LogLocation;
use super::view::Claim;
use super::{CleanerHandles, MAX_SLEEP_MS};
use crate::storage::{PlanCleaning, RepairLog, RepairStep, ReplaceSegments};

/// The most steps in one job for a worker thread.
const STEPS_PER_JOB: usize = 16;
/// A throttled job moves at most the bytes of this many seconds, so that the I/O is spread evenly.
const THROTTLED_JOB_SECONDS: f64 = 0.1;

/// Why a pass did not complete.
enum Interruption {
    Abandoned,
    Failed(CleanError),
    Panicked(BlockingError),
}

impl From<CleanError> for Interruption {
    fn from(error: CleanError) -> Self {
        if matches!(error, CleanError::Stale) { Self::Abandoned } else { Self::Failed(error) }
    }
}

/// A pass and its claim on the log. The fields drop in this order, so the next pass over the log
/// cannot begin before this one has removed its files, even if the actor was restarted meanwhile.
struct Work {
    pass: Pass,
    claim: Arc<Claim>,
}

/// The result of one job.
struct Progress {
    work: Work,
    step: Result<Step, CleanError>,
    io_bytes: u64,
}

impl Work {
    /// Runs steps until about `max_bytes` have been read and written.
    fn run(mut self, max_bytes: f64) -> Progress {
        let (before, cpu_before) = (self.pass.stats(), thread_cpu_time());
        let io = |stats: PassStats| stats.bytes_read + stats.bytes_written;
        let mut step = self.pass.step();
        for _ in 1..STEPS_PER_JOB {
            let is_spent = (io(self.pass.stats()) - io(before)) as f64 >= max_bytes;
            if is_spent || !matches!(step, Ok(Step::Continue)) {
                break;
            }
            // A core that waits for this CPU then waits for one step, not for a whole time slice.
            std::thread::yield_now();
            step = self.pass.step();
        }
        let after = self.pass.stats();
        self.claim.record(&before, &after, thread_cpu_time().saturating_sub(cpu_before));
        Progress { work: self, step, io_bytes: io(after) - io(before) }
    }
}

#[expect(clippy::disallowed_methods, reason = "only a statistic, on which no decision depends")]
fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// Compacts one log.
pub(super) async fn clean(handles: Arc<CleanerHandles>, log: Candidate<LogLocation>) -> Outcome {
    match run_pass(&handles, &log).await {
        Ok(()) => Outcome::Cleaned,
        Err(Interruption::Abandoned) => Outcome::Abandoned,
        Err(Interruption::Failed(error)) => {
            let (reason, is_transient) = (error.to_string(), error.is_transient());
            if let CleanError::Storage(error) = error {
                let is_routine = matches!(error, StorageError::Unverified { .. });
                let (partition, step) = (log.partition, RepairStep::Scan(error));
                tell(&log.location.storage, RepairLog { partition, step });
                if is_routine {
                    // Nothing is known to be wrong. A later survey finds the segment checked.
                    return Outcome::Abandoned;
                }
            }
            Outcome::Failed { reason, is_transient }
        }
        Err(Interruption::Panicked(error)) => {
            Outcome::Failed { reason: error.to_string(), is_transient: false }
        }
    }
}

async fn run_pass(
    handles: &CleanerHandles,
    log: &Candidate<LogLocation>,
) -> Result<(), Interruption> {
    let Candidate { partition, location, .. } = log;
    let claim = Arc::new(handles.shared.claim(partition).ok_or(Interruption::Abandoned)?);
    let (synced, is_synced) = ReplyPort::oneshot();
    let (reply, planned) = ReplyPort::oneshot();
    tell(&location.storage, PlanCleaning { log: location.id, reply, synced });
    let plan = planned.await.ok_or(Interruption::Abandoned)?.map_err(CleanError::from)?;
    is_synced.await.ok_or(Interruption::Abandoned)?;
    let (snapshot, started_ms) = (plan.snapshot().clone(), monotonic_ms());
    let mut work = Work { pass: Pass::new(plan, handles.limits(partition)), claim };
    let (ended, stats) = loop {
        let rate = handles.settings.load().log_cleaner_io_max_bytes_per_second;
        let max_bytes = if rate > 0.0 { rate * THROTTLED_JOB_SECONDS } else { f64::INFINITY };
        let progress =
            blocking(move || work.run(max_bytes)).await.map_err(Interruption::Panicked)?;
        work = progress.work;
        let mut next = follow_up(progress.step, location, &work.claim).await;
        let mut wait_ms = handles.shared.throttle(partition, progress.io_bytes, rate);
        while wait_ms > 0 && matches!(next, Ok(None)) && snapshot.is_current() {
            if handles.pause_reason().is_some() {
                break;
            }
            sleep(Duration::from_millis(wait_ms.min(MAX_SLEEP_MS))).await;
            let rate = handles.settings.load().log_cleaner_io_max_bytes_per_second;
            wait_ms = handles.shared.throttle(partition, 0, rate);
        }
        if matches!(next, Ok(None)) && handles.pause_reason().is_some() {
            next = Err(Interruption::Abandoned);
        }
        if let Some(ended) = next.transpose() {
            break (ended, work.pass.stats());
        }
    };
    blocking(move || drop(work)).await.map_err(Interruption::Panicked)?;
    let state = ended?;
    if !location.dir.log_dir().set_cleaner_state(&snapshot, state) {
        return Err(Interruption::Abandoned);
    }
    let duration_ms = monotonic_ms() - started_ms;
    handles.shared.record_pass(Duration::from_millis(duration_ms), stats.map_utilization);
    tracing::info!(
        %partition,
        bytes_before = stats.bytes_cleaned,
        bytes_after = stats.bytes_retained,
        first_dirty_offset = state.first_dirty.map(|offset| offset.0),
        duration_ms,
        "log compacted"
    );
    Ok(())
}

/// Does what the last step of a job asks for. Returns the log's new state if the pass is complete.
async fn follow_up(
    step: Result<Step, CleanError>,
    location: &LogLocation,
    claim: &Arc<Claim>,
) -> Result<Option<CleanerState>, Interruption> {
    match step? {
        Step::Continue => Ok(None),
        Step::Done(state) => Ok(Some(state)),
        Step::Replace(replacement) => {
            location.dir.damaged().wait_out_source_pause(replacement.partition()).await;
            let (reply, replaced) = ReplyPort::oneshot();
            // The storage actor now has the files, so the claim must last until it is done.
            let claim = Arc::clone(claim);
            let reply = ReplyPort::new(move |result| {
                drop(claim);
                reply.send(result);
            });
            tell(&location.storage, ReplaceSegments { replacement, reply });
            replaced.await.map_err(CleanError::from)?;
            Ok(None)
        }
    }
}
