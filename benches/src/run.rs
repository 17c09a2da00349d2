//! Drives one benchmark run: connects the load-generating actors, opens the measurement window,
//! starts the load and measures it.

use std::sync::Arc;

use actix::Addr;
use tokio::sync::Notify;

use crate::clock::Window;
use crate::error::BenchError;
use crate::fleet::{Counts, Fleet, LoadActor, connect_all, start_all};
use crate::histogram::Latencies;
use crate::live::{self, Unit};
use crate::report::Report;
use crate::stop::Stop;
use crate::usage::{Meter, Usage};

/// The outcome of a run.
pub(crate) struct Run {
    pub(crate) observed: Observed,
    /// The request latencies, and the delays between scheduled and actual send times when sending
    /// at a fixed rate.
    pub(crate) latencies: (Latencies, Latencies),
}

/// The measurements common to every kind of load.
pub(crate) struct Observed {
    /// The resource usage inside the measurement window; `None` if the run ended during the
    /// warm-up.
    pub(crate) used: Option<Usage>,
    /// The counts inside the measurement window.
    pub(crate) in_window: Counts,
    /// The counts of the whole run.
    pub(crate) total: Counts,
    /// The error that ended the run, if any.
    pub(crate) failed: Option<BenchError>,
}

impl Observed {
    /// Adds the errors, and whether the run was interrupted, to the report.
    pub(crate) fn write(&self, report: &mut Report, stop: &Stop) {
        report.set("errors", self.total.errors);
        if self.total.errors > 0 {
            report.set("first_error", self.total.first_error);
        }
        if let Some(failed) = &self.failed {
            report.set("failed", failed.to_string());
        }
        if stop.is_requested() {
            report.set("interrupted", true);
        }
    }
}

/// Connects and starts the load actors, and measures until they finish.
pub(crate) async fn run_fleet<A: LoadActor>(
    fleet: Fleet,
    actors: Vec<Addr<A>>,
    window: &Arc<Window>,
    pid: Option<u32>,
    stop: &Stop,
    unit: Unit,
) -> Result<Run, BenchError> {
    let outcome = match connect_all(&actors).await {
        Ok(()) => {
            window.open();
            let work = start_all(actors, Arc::clone(window));
            Ok(observe(&fleet, window, pid, stop, unit, work).await)
        }
        Err(error) => Err(error),
    };
    let run = outcome.map(|observed| Run { observed, latencies: fleet.latencies() });
    fleet.stop();
    run
}

/// Samples resource usage and counters over the measurement window while `work` generates the load,
/// then waits for `work` to finish.
pub(crate) async fn observe(
    fleet: &Fleet,
    window: &Window,
    pid: Option<u32>,
    stop: &Stop,
    unit: Unit,
    work: impl Future<Output = Result<(), BenchError>>,
) -> Observed {
    let ended = Notify::new();
    let until = async |at| {
        tokio::select! {
            // after the whole machine was paused, all branches may be ready at once; check the
            // timer first, so that reaching `at` is not mistaken for an early end
            biased;
            () = crate::clock::sleep_until(at) => true,
            () = stop.wait() => false,
            () = ended.notified() => false,
        }
    };
    let metered = async {
        let warm = until(window.warmup_end()).await;
        let begun = warm.then(|| (Meter::start(pid), fleet.counts()));
        if warm {
            until(window.end()).await;
        }
        window.end_now();
        begun.map(|(meter, counts)| (meter.stop(), fleet.counts().since(&counts)))
    };
    let work = async {
        let outcome = work.await;
        ended.notify_one();
        outcome.err()
    };
    tokio::select! {
        (used, failed) = async { tokio::join!(metered, work) } => {
            live::clear();
            let (used, inside) = used.unzip();
            Observed { used, in_window: inside.unwrap_or_default(), total: fleet.counts(), failed }
        }
        never = live::watch(fleet, window, unit) => match never {},
    }
}
