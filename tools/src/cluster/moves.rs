//! Runs reassignments for `balance` and `decommission`: starts them, reports their progress, and
//! elects preferred leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::{Duration, Instant};

use kafka_protocol::error::ResponseError;
use ottla_client::Admin;
use ottla_config::spelling::size_text;
use ottla_inspect::hidden::Hidden;
use ottla_inspect::planning::unless_fenced;
use ottla_inspect::state::{ClusterState, Partition, some_of};
use ottla_metadata::is_internal_topic;
use ottla_placement::{Amounts, Obstacle, Placement, Plan, Reason};

use super::load::report_wait;
use crate::kafka::reassign_partitions::start_reassignments;
use crate::kit::{Kind, Out, ParsedArgs, Spec, Stop, counted, exception};

/// How often to read the cluster's state while waiting.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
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
            size_text(size)
        ))?;
    }
    Ok(())
}

/// Fails if a replica that has to move for a reason that `is_required` has found no room.
pub(super) fn check_room(plan: &Plan, is_required: impl Fn(Reason) -> bool) -> Result<(), String> {
    let unplaced = || {
        plan.obstacles.iter().filter_map(|it| match it {
            Obstacle::NoRoom { partition, bytes, reason } if is_required(*reason) => {
                Some((partition, *bytes))
            }
            _ => None,
        })
    };
    let Some(partitions) = some_of(unplaced().map(|(at, _)| at)) else { return Ok(()) };
    Err(format!(
        "the plan does not fit: no broker has enough disk space for {} of {partitions}. First add \
         a broker or a disk, or free some space",
        size_text(unplaced().map(|(_, bytes)| bytes).sum())
    ))
}

/// Starts the moves between log directories, and tells the brokers where to put new replicas.
async fn assign_dirs(admin: &Admin, plan: &Plan) -> Result<(), Stop> {
    let mut by_broker = BTreeMap::<i32, BTreeMap<_, _>>::new();
    for planned in &plan.moves {
        if let Some(dir) = &planned.dir {
            by_broker.entry(planned.to).or_default().insert(planned.partition.clone(), dir.clone());
        }
    }
    for (id, dirs) in by_broker {
        let request = admin.alter_replica_log_dirs(id, &dirs);
        let results = unless_fenced(admin, id, report_wait, request).await?;
        let fenced = || Stop::error(format!("broker {id} was fenced: repeat the command"));
        for (at, result) in results.ok_or_else(fenced)? {
            match result {
                // A broker remembers the directory of a replica that it does not have yet.
                Ok(()) | Err(ResponseError::ReplicaNotAvailable) => {}
                Err(error) => {
                    let why = exception::explained(error);
                    return Err(Stop::error(format!("broker {id} cannot move {at}: {why}")));
                }
            }
        }
    }
    Ok(())
}

/// Starts the moves of a plan.
pub(super) async fn start(
    admin: &Admin,
    state: &ClusterState,
    plan: &Plan,
    out: &mut Out,
) -> Result<(), Stop> {
    assign_dirs(admin, plan).await?;
    // Where the replication factor is meant to stay, let the controller enforce that: `state` may
    // be out of date.
    let (same, resized): (Placement, Placement) =
        plan.targets.clone().into_iter().partition(|(at, ids)| {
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
        let failed = Hidden::of(admin).await.masked(failed);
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
                 resume, if need be with a longer --timeout, or stop them with `ottla cluster \
                 cancel-moves`.",
                self.timeout.as_secs(),
                self.status
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }

    /// Like [`pause`](Self::pause), with the progress of the reassignments that `test` selects,
    /// and of the moves between log directories in `state`.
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
        let measured =
            ClusterState::fetch_for_planning(admin, report_wait).await.unwrap_or_default();
        let selected = state.partitions.iter().filter(|(_, it)| test(it)).map(|(at, _)| at);
        let between_dirs = state.dirs().flat_map(|(_, dir)| dir.future_replicas.keys());
        let moving: BTreeSet<_> = selected.chain(between_dirs).collect();
        let mut copies = measured.copies();
        copies.retain(|it| moving.contains(it.partition));
        let copied: u64 = copies.iter().map(|it| it.copied).sum();
        let mut status = format!("Moving {}", some_of(moving.iter().copied()).unwrap_or_default());
        if !copies.is_empty() {
            let total = size_text(copies.iter().map(|it| it.total).sum());
            status += &format!(": {} of {total} copied", size_text(copied));
        }
        if let Some(copy) = copies.iter().find(|it| it.lacks_room()) {
            status += &format!("; broker {} has no room for {}", copy.broker, copy.partition);
        }
        let is_copied = |it: &Partition| it.adding.iter().all(|id| it.isr.contains(id));
        if let Some(held) = state.describe(|it| test(it) && is_copied(it)) {
            status += &format!("; a replica of {held} must first catch up or be repaired");
        }
        let is_stuck = |it: &Partition| {
            it.leader.is_none() || it.adding.iter().any(|id| !state.is_live_broker(*id))
        };
        if let Some(stuck) = state.describe(|it| test(it) && is_stuck(it)) {
            status += &format!("; a broker is down for {stuck}");
        }
        // The status is no measure of progress: it also changes while producers grow the leaders.
        let moving = moving.len();
        if moving != self.furthest.0 || copied > self.furthest.1 {
            (self.furthest, self.changed) = ((moving, copied), Instant::now());
        }
        // The log directories also list the moves of hidden topics.
        self.report_and_sleep(state.hidden.masked(status), out).await
    }

    /// Reads the cluster's state, waiting out errors such as a controller failover. The brokers
    /// are asked for their cordons and disks only if `needs_disks` says so of the state without.
    pub(super) async fn fetch(
        &mut self,
        admin: &Admin,
        needs_disks: impl Fn(&ClusterState) -> bool,
        out: &mut Out,
    ) -> Result<ClusterState, Stop> {
        loop {
            let mut fetched = ClusterState::fetch(admin).await;
            if fetched.as_ref().is_ok_and(&needs_disks) {
                fetched = ClusterState::fetch_for_planning(admin, report_wait).await;
            }
            match fetched {
                Ok(state) => return Ok(state),
                Err(error) => {
                    self.pause(format!("Waiting for the cluster: {error}"), out).await?;
                }
            }
        }
    }
}
