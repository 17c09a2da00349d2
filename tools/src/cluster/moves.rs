//! Runs reassignments for `balance` and `decommission`: starts them, reports their progress, and
//! elects preferred leaders.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::{Duration, Instant};

use ottla_client::Admin;
use ottla_inspect::spread::Placement;
use ottla_inspect::state::{ClusterState, Partition, some_of};
use ottla_metadata::is_internal_topic;

use super::load::{Amounts, megabytes, replica_sizes};
use crate::kafka::reassign_partitions::start_reassignments;
use crate::kit::{Kind, Out, ParsedArgs, Spec, Stop, counted};

/// How often to read the cluster's state while waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The minimum time between two reports of copy progress. Each asks every broker for its sizes.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// A plan for more partitions than this is summarised by topic.
pub(super) const MAX_LISTED: usize = 10;

/// Adds the options of a command that moves replicas and waits for them.
pub(super) fn with_options(spec: Spec) -> Spec {
    spec.value(
        "throttle",
        Kind::Long,
        "bytes/s",
        "Limit reassignment traffic from and to each broker until the replicas have moved.",
    )
    .ottla_only()
    .value("timeout", Kind::Integer, "seconds", "Stop waiting after this long without progress.")
    .default("600")
    .ottla_only()
    .yes()
}

/// The value of `--throttle`.
pub(super) fn throttle(given: &ParsedArgs) -> Result<Option<i64>, Stop> {
    match given.number::<i64>("throttle")? {
        Some(..1) => Err(Stop::error("--throttle must be at least 1 byte per second")),
        rate => Ok(rate),
    }
}

/// Prints how many partitions of each topic change, internal topics last.
pub(super) fn print_by_topic(
    targets: &Placement,
    sizes: &Amounts,
    out: &mut Out,
) -> Result<(), Stop> {
    let mut topics = BTreeMap::<_, (usize, u64)>::new();
    for at in targets.keys() {
        let (count, size) = topics.entry((is_internal_topic(&at.topic), &at.topic)).or_default();
        *count += 1;
        *size += sizes.get(at).copied().unwrap_or(0);
    }
    for ((_, topic), (count, size)) in topics {
        out.line(format!(
            "{topic}: {} to reassign, {}",
            counted(count, "partition"),
            megabytes(size)
        ))?;
    }
    Ok(())
}

/// Starts reassignments to `targets`.
pub(super) async fn start(
    admin: &Admin,
    state: &ClusterState,
    targets: &Placement,
    out: &mut Out,
) -> Result<(), Stop> {
    // Where the replication factor is meant to stay, let the controller enforce that: `state` may
    // be out of date.
    let (same, resized): (Placement, Placement) =
        targets.clone().into_iter().partition(|(at, ids)| {
            state.partitions.get(at).is_some_and(|it| it.original().len() == ids.len())
        });
    let mut result = Ok(());
    for (targets, keeps_count) in [(same, true), (resized, false)] {
        if !targets.is_empty() {
            result = result.and(start_reassignments(admin, &targets, keeps_count, out).await);
        }
    }
    result
}

/// Moves leadership to the preferred replicas, and reports the outcome.
pub(super) async fn elect_preferred_leaders(admin: &Admin, out: &mut Out) -> Result<(), Stop> {
    let results = admin.elect_leaders(None, false).await?;
    let elected = results.iter().filter(|(_, result)| result.is_ok()).count();
    if elected > 0 {
        out.line(format!("Elected the preferred leader of {}", counted(elected, "partition")))?;
    }
    let failed = results.iter().filter(|(_, result)| result.is_err()).map(|(at, _)| at);
    if let Some(failed) = some_of(failed) {
        eprintln!("WARN the preferred leader of {failed} is down or not in the ISR yet");
    }
    Ok(())
}

/// Paces a wait, prints its status when that changes, and ends it when that stops changing.
pub(super) struct Waiter {
    timeout: Duration,
    status: String,
    changed: Instant,
    /// When copy progress was last measured.
    measured: Option<Instant>,
    /// The number of moving partitions at that time, and the most bytes that they have had copied.
    furthest: (usize, u64),
}

impl Waiter {
    pub(super) fn new(given: &ParsedArgs) -> Result<Self, Stop> {
        let timeout = Duration::from_secs(given.number::<u32>("timeout")?.unwrap_or(0).into());
        Ok(Self {
            timeout,
            status: String::new(),
            changed: Instant::now(),
            measured: None,
            furthest: (0, 0),
        })
    }

    /// Reports `status`, and sleeps until the next poll.
    pub(super) async fn pause(&mut self, status: String, out: &mut Out) -> Result<(), Stop> {
        if status != self.status {
            self.changed = Instant::now();
        }
        self.report_and_sleep(status, out).await
    }

    async fn report_and_sleep(&mut self, status: String, out: &mut Out) -> Result<(), Stop> {
        if status != self.status {
            out.line(&status)?;
            self.status = status;
        }
        out.flush()?;
        if self.changed.elapsed() >= self.timeout {
            return Err(Stop::error(format!(
                "no progress for {} s: {}\nReassignments that have started continue, with their \
                 throttle; under a low one they advance in bursts. Run the command again to \
                 resume, if need be with a longer --timeout.",
                self.timeout.as_secs(),
                self.status
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }

    /// Like [`pause`](Self::pause), with the progress of the reassignments that `test` selects.
    pub(super) async fn pause_for_moves(
        &mut self,
        admin: &Admin,
        state: &ClusterState,
        test: impl Fn(&Partition) -> bool,
        out: &mut Out,
    ) -> Result<(), Stop> {
        if self.measured.is_some_and(|at| at.elapsed() < REPORT_INTERVAL.min(self.timeout / 2)) {
            return self.pause(self.status.clone(), out).await;
        }
        self.measured = Some(Instant::now());
        // Sizes only illustrate the progress, so a broker that does not report them is no error.
        let sizes = replica_sizes(admin, state).await.unwrap_or_default();
        let (mut copied, mut total) = (0, 0);
        for (at, partition) in state.partitions.iter().filter(|(_, it)| test(it)) {
            let size = |id: &i32| sizes.get(id).and_then(|it| it.get(at)).copied().unwrap_or(0);
            let whole = partition.leader.as_ref().map_or(0, size);
            for id in &partition.adding {
                copied += size(id).min(whole);
                total += whole;
            }
        }
        let mut status = format!(
            "Moving {}: {} kB of {} copied",
            state.describe(&test).unwrap_or_default(),
            copied / 1_000,
            megabytes(total)
        );
        let is_stuck = |it: &Partition| {
            it.leader.is_none() || it.adding.iter().any(|id| !state.is_live_broker(*id))
        };
        if let Some(stuck) = state.describe(|it| test(it) && is_stuck(it)) {
            status += &format!("; a broker is down for {stuck}");
        }
        // The status is no measure of progress: it also changes while producers grow the leaders.
        let moving = state.partitions.values().filter(|it| test(it)).count();
        if moving != self.furthest.0 || copied > self.furthest.1 {
            (self.furthest, self.changed) = ((moving, copied), Instant::now());
        }
        self.report_and_sleep(status, out).await
    }

    /// Reads the cluster's state, waiting out errors such as a controller failover.
    pub(super) async fn fetch(
        &mut self,
        admin: &Admin,
        out: &mut Out,
    ) -> Result<ClusterState, Stop> {
        loop {
            match ClusterState::fetch(admin).await {
                Ok(state) => return Ok(state),
                Err(error) => {
                    self.pause(format!("Waiting for the cluster: {error}"), out).await?;
                }
            }
        }
    }
}
