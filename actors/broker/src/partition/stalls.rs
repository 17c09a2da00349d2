//! The tasks of backup and tiered storage that do not advance. Each is noted in one place, so that
//! the log and `ottla doctor` say the same.

use std::collections::BTreeMap;

use ottla_metadata::reports::ReportedStall;
use ottla_runtime::monotonic_ms;
use ottla_wire::base::LogLimit;
use parking_lot::Mutex;

/// How often the warning about a lasting stall is repeated.
const WARNING_INTERVAL_MS: u64 = 600_000;

/// Work on the bucket, besides the rounds of uploads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum BucketTask {
    /// Replacing lost objects.
    Repair,
    /// Checkpoints, merging, repacking and deletion.
    Maintenance,
    /// Letting the restore points of a backup that has ended expire.
    Expiry,
    /// Repacking in time.
    Erasure,
    /// Dating restore points and checkpoints.
    Clock,
    /// Letting the segments of tiered logs leave the disks.
    Offload,
}

impl BucketTask {
    fn advice(self) -> &'static str {
        match self {
            Self::Repair => {
                "the brokers upload again what they have; for the rest, put the objects back or \
                 give the records up with `ottla trim`"
            }
            Self::Maintenance => {
                "check the store, and that the brokers may get, put, list and delete objects"
            }
            Self::Expiry => {
                "on every broker, set ottla.backup.enable to true, or to false to let all restore \
                 points expire"
            }
            Self::Erasure => "check the bandwidth to the store, or raise ottla.backup.interval.ms",
            Self::Clock => {
                "check the brokers' clocks; objects with wrong dates expire by themselves"
            }
            Self::Offload => "remove the cause; the local logs grow until then",
        }
    }
}

struct Stall {
    what: String,
    warnings: LogLimit<WARNING_INTERVAL_MS>,
}

/// The stalled tasks of one broker.
#[derive(Default)]
pub(crate) struct Stalls(Mutex<BTreeMap<BucketTask, Stall>>);

impl Stalls {
    /// Notes what is wrong with a task, or that nothing is.
    pub(crate) fn set(&self, task: BucketTask, what: Option<String>) {
        let mut stalls = self.0.lock();
        let earlier = stalls.remove(&task);
        let Some(what) = what else {
            if earlier.is_some() {
                tracing::info!(?task, "a task of the bucket is no longer stalled");
            }
            return;
        };
        let warnings = earlier.map(|it| it.warnings).unwrap_or_default();
        if warnings.allows(monotonic_ms()) {
            tracing::warn!(?task, advice = task.advice(), "{what}");
        }
        stalls.insert(task, Stall { what, warnings });
    }

    /// Forgets the tasks that only the coordinator of the rounds has.
    pub(crate) fn on_resigned(&self) {
        self.0.lock().retain(|task, _| *task == BucketTask::Offload);
    }

    pub(crate) fn report(&self) -> Vec<ReportedStall> {
        let reported = |(task, stall): (&BucketTask, &Stall)| ReportedStall {
            what: stall.what.clone(),
            advice: task.advice().to_owned(),
            is_unreadable: *task == BucketTask::Repair,
        };
        self.0.lock().iter().map(reported).collect()
    }
}
