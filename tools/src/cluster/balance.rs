//! `cluster balance`: plans, explains and runs the reassignments and elections that even out the
//! brokers' load.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::Duration;

use ottla_client::Admin;
use ottla_client::admin::{ConfigChange, ConfigSource, ResourceKind};
use ottla_config::spelling::size_text;
use ottla_inspect::state::{ClusterState, Partition, some_of};
use ottla_metadata::{InternalTopic, SAFE_REPLICAS};
use ottla_placement::{
    Amounts, Goal, LOW_DISK_PERCENT, Move, Obstacle, Placement, Plan, Planner, Reason,
};
use ottla_wire::base::TopicPartition;

use super::load::{Load, report_wait};
use super::moves::{self, Waiter};
use crate::kit::{Kind, Out, ParsedArgs, Spec, Stop, counted, left, widest};
use crate::reassignment::command_rate::CommandRate;
use crate::reassignment::log_dir_moves::Dirs;
use crate::reassignment::placement_file::{PlacementFile, print_plan};
use crate::reassignment::throttles;

/// How often the state is read again before a move counts as failed, because the broker that
/// responds may not know yet that it has started.
const RECHECKS: u32 = 6;

/// Adds the options of `balance` to the connection options.
pub(super) fn spec(connection: Spec) -> Spec {
    let spec = connection
        .examples(&["--replication-factor 3", "--execute --throttle 50000000"])
        .flag(
            "execute",
            "Move the replicas, wait for them and elect the preferred leaders. Without this \
             option, only the plan is shown.",
        )
        .ottla_only()
        .value(
            "replication-factor",
            Kind::Text,
            "count",
            "Add replicas to partitions that have fewer than this many. Topics with three or more \
             get min.insync.replicas=2, unless it is set.",
        )
        .ottla_only()
        .value("exclude", Kind::Text, "4,5", "Leave no replicas on these brokers.")
        .separated_by(',')
        .ottla_only()
        .value("sample", Kind::Integer, "seconds", "How long to measure traffic; 0 ignores it.")
        .default("2")
        .ottla_only()
        .flag("no-wait", "With --execute: return as soon as the reassignments have started.")
        .ottla_only();
    moves::with_options(spec)
}

/// Prints the reassignment plan, and runs it if `--execute` is given.
pub(super) async fn run(admin: &Admin, given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    // Only a command that waits can remove its throttle.
    given.exclude("no-wait", &["throttle"])?;
    let (rate, mut waiter) = (moves::throttle(given)?, Waiter::new(given)?);
    let window = Duration::from_secs(given.number::<u32>("sample")?.unwrap_or(0).into());
    let mut state = ClusterState::fetch_for_planning(admin, report_wait).await?;
    let excluded = excluded(given, &state)?;
    let window = if state.brokers.len() > 1 { window } else { Duration::ZERO };
    let load = Load::measure(admin, &mut state, window).await?;
    let is_excluded = |it: &Partition| it.target().iter().any(|id| excluded.contains(id));
    if let Some(hidden) = state.describe_hidden(is_excluded) {
        return Err(Stop::error(format!(
            "--exclude cannot move {hidden}: run this as a user with Describe on all topics"
        )));
    }
    let mut planner = state.planner(&excluded);
    check_brokers(&planner, &state)?;
    let mut throttle = CommandRate::new(admin);
    planner.replicas = replication_factors(admin, given, &planner, &state).await?;
    planner.weights = load.weights();
    let plan = plan(&state, planner, &excluded).map_err(Stop::error)?;
    // What the options ask for must fit. Other repairs go as far as there is room.
    let is_required = |reason| match reason {
        Reason::Drain | Reason::DeadBroker => !excluded.is_empty(),
        Reason::MissingReplica => given.has("replication-factor"),
        Reason::SharedRack | Reason::FullDisk | Reason::Spread => false,
    };
    moves::check_room(&plan, is_required).map_err(Stop::error)?;
    warn_of_skipped(&state, &plan);
    if given.has("replication-factor") {
        reset_min_isr(admin, &state, given.has("execute"), out).await?;
    }

    let [current, proposed] = placement_files(&state, &plan);
    let targets = &plan.targets;
    let is_displaced = |it: &Partition| {
        let preferred = it.replicas.first().filter(|id| it.isr.contains(id));
        !it.is_moving() && preferred.is_some_and(|id| it.leader.is_some_and(|now| now != *id))
    };
    let displaced = state.describe(is_displaced);
    let is_resuming = given.has("execute") && has_moves(&state);
    let is_balanced = proposed.brokers.is_empty() && displaced.is_none() && !is_resuming;
    if is_balanced || !given.has("execute") {
        print_plan(given, [&current, &proposed], false, out)?;
    }
    if is_balanced {
        if given.has("execute") {
            throttle.undo(&state.moving_topics(), out).await?;
        }
        return out.line(match is_complete(&state, &plan) {
            true if state.hidden.omission().is_some() => {
                "The topics that this user may describe are spread evenly."
            }
            true => "Replicas and leaders are spread evenly: no reassignment is needed.",
            false => "No further reassignment is possible now.",
        });
    }
    print_brokers(&state, &load, targets, out)?;
    print_moves(&plan, &proposed.brokers, &load.sizes, out)?;
    if let Some(displaced) = displaced {
        out.line(format!("The preferred leader does not lead {displaced}"))?;
    }
    if !given.has("execute") {
        return out.line("\nNothing was moved: add --execute");
    }
    out.flush()?;
    out.line("")?;
    if let Some(rate) = rate {
        // Set the throttle before the first record is replicated. It also covers the reassignments
        // in progress, whose entries in a topic's throttled replicas it would otherwise replace.
        let before = state.partitions.iter().map(|(at, it)| (at.clone(), it.original())).collect();
        let moving = state.partitions.iter().filter(|(_, it)| it.is_moving());
        let after = moving.map(|(at, it)| (at.clone(), it.target())).chain(targets.clone());
        let reassignment = throttles::Reassignment { before: &before, after: &after.collect() };
        throttle.set(reassignment, rate, out).await?;
    }
    let mut begun = moves::start(admin, &state, &plan, out).await;
    print_plan(given, [&current, &proposed], begun.is_ok(), out)?;
    if given.has("no-wait") {
        out.line("`ottla reassign-partitions --list` shows the reassignments in progress")?;
    } else {
        // Wait even if `begun` is an error: some reassignments may have started.
        let (state, outcome) = await_moves(admin, &plan, &mut waiter, out).await?;
        begun = begun.and(outcome);
        if begun.is_ok() && !plan.moves.is_empty() {
            out.line(format!("Moved {}", counted(plan.moves.len(), "replica")))?;
        }
        throttle.undo(&state.moving_topics(), out).await?;
    }
    moves::elect_preferred_leaders(admin, out).await?;
    begun
}

/// The ids in `--exclude`.
fn excluded(given: &ParsedArgs, state: &ClusterState) -> Result<Vec<i32>, Stop> {
    let is_known = |id: &i32| {
        state.brokers.contains_key(id)
            || state.partitions.values().any(|it| it.replicas.contains(id))
    };
    let ids = given.values("exclude").into_iter().map(|text| {
        let id = text.trim().parse().ok().filter(is_known);
        id.ok_or_else(|| Stop::error(format!("--exclude: there is no broker '{text}'")))
    });
    ids.collect()
}

/// Fails unless all brokers that are to keep replicas are running.
fn check_brokers(planner: &Planner, state: &ClusterState) -> Result<(), Stop> {
    match planner.unavailable.keys().find(|id| !state.is_live_broker(**id)) {
        Some(id) => Err(Stop::error(format!(
            "broker {id} is fenced: start it or, if it is gone for good, remove it with \
             `ottla cluster decommission {id}`"
        ))),
        None if planner.brokers.is_empty() => {
            Err(Stop::error("every broker is excluded or cordoned"))
        }
        None => Ok(()),
    }
}

/// The moves that the controller will accept.
fn plan(state: &ClusterState, mut planner: Planner, excluded: &[i32]) -> Result<Plan, String> {
    // A new replica is copied from the leader, so a partition without one cannot move.
    let fixed = state.partitions.iter().filter(|(_, it)| it.is_moving() || it.leader.is_none());
    planner.pinned = fixed.map(|(at, _)| at.clone()).collect();
    let brokers = planner.brokers.len();
    let is_stuck = |it: &Partition| {
        it.target().len() > brokers && it.target().iter().any(|id| excluded.contains(id))
    };
    if let Some(stuck) = state.describe(is_stuck) {
        let brokers = counted(brokers, "broker");
        return Err(format!("--exclude leaves {brokers}, too few for the replicas of {stuck}"));
    }
    let mut plan = planner.plan(&state.targets(), Goal::Balance);
    // The controller rejects a target that still has an unregistered broker.
    plan.targets.retain(|_, ids| ids.iter().all(|id| state.brokers.contains_key(id)));
    plan.moves.retain(|it| it.is_within_broker() || plan.targets.contains_key(&it.partition));
    // A small cluster has fewer replicas of the internal topics than their settings ask for, and
    // `warn_of_skipped` reports the unregistered brokers.
    plan.obstacles.retain(|it| !matches!(it, Obstacle::NoBroker { .. }));
    Ok(plan)
}

/// The current and the proposed placement of the partitions that a plan changes.
fn placement_files(state: &ClusterState, plan: &Plan) -> [PlacementFile; 2] {
    let changed = plan.targets.keys().chain(plan.moves.iter().map(|it| &it.partition));
    let brokers = changed.map(|at| (at.clone(), state.partitions[at].target())).collect();
    let mut current = PlacementFile { brokers, dirs: Dirs::new() };
    let mut proposed = PlacementFile { brokers: current.brokers.clone(), dirs: Dirs::new() };
    proposed.brokers.extend(plan.targets.clone());
    for Move { partition, to, dir, .. } in &plan.moves {
        let entry = |path: &String| ((*to, partition.clone()), path.clone());
        current.dirs.extend(state.replica(*to, partition).map(|(dir, _)| entry(&dir.path)));
        proposed.dirs.extend(dir.as_ref().map(entry));
    }
    [current, proposed]
}

/// Whether a replica is moving to another broker or log directory.
fn has_moves(state: &ClusterState) -> bool {
    state.partitions.values().any(Partition::is_moving)
        || state.dirs().any(|(_, dir)| !dir.future_replicas.is_empty())
}

/// Waits until nothing moves. Returns the state then, and an error if a move of `plan` has failed.
async fn await_moves(
    admin: &Admin,
    plan: &Plan,
    waiter: &mut Waiter,
    out: &mut Out,
) -> Result<(ClusterState, Result<(), Stop>), Stop> {
    let needs_disks = |state: &ClusterState| !has_moves(state);
    let mut rechecks = RECHECKS;
    loop {
        let state = waiter.fetch(admin, needs_disks, out).await?;
        if has_moves(&state) {
            waiter.pause_for_moves(admin, &state, Partition::is_moving, out).await?;
            continue;
        }
        let has_failed = |it: &&Move| match state.partitions.get(&it.partition) {
            None => false,
            Some(_) if it.is_within_broker() => {
                state.replica(it.to, &it.partition).map(|(dir, _)| &dir.path) != it.dir.as_ref()
            }
            Some(partition) => !partition.replicas.contains(&it.to),
        };
        let failed: BTreeSet<_> =
            plan.moves.iter().filter(has_failed).map(|it| &it.partition).collect();
        let Some(failed) = some_of(failed.into_iter()) else { return Ok((state, Ok(()))) };
        if rechecks == 0 {
            let text =
                format!("the move of {failed} was cancelled or has failed: see `ottla logs`");
            return Ok((state, Err(Stop::error(text))));
        }
        rechecks -= 1;
        tokio::time::sleep(moves::POLL_INTERVAL).await;
    }
}

/// Whether an empty plan means that nothing is left to do.
fn is_complete(state: &ClusterState, plan: &Plan) -> bool {
    // Disks that are all nearly full are no sign of an uneven spread.
    let has_emptier_disk = state.dirs().any(|(_, dir)| dir.used_percent() < LOW_DISK_PERCENT);
    let is_harmless = |it: &Obstacle| matches!(it, Obstacle::FullDisk { .. }) && !has_emptier_disk;
    !has_moves(state)
        && plan.obstacles.iter().all(is_harmless)
        && state.partitions.values().all(|it| !is_skipped(state, it))
}

/// Whether a partition that the plan leaves alone is not in a settled, healthy state.
fn is_skipped(state: &ClusterState, partition: &Partition) -> bool {
    let is_unregistered = |id: &i32| !state.brokers.contains_key(id);
    partition.is_moving()
        || partition.leader.is_none()
        || partition.replicas.iter().any(is_unregistered)
}

fn warn_of_skipped(state: &ClusterState, plan: &Plan) {
    let Plan { targets, obstacles, .. } = plan;
    if let Some(omission) = state.hidden.omission() {
        eprintln!("WARN {omission}");
    }
    for obstacle in obstacles.iter().take(moves::MAX_LISTED) {
        eprintln!("WARN {obstacle}");
    }
    if let more @ 1.. = obstacles.len().saturating_sub(moves::MAX_LISTED) {
        eprintln!("WARN and {more} more like these");
    }
    if let Some(offline) = state.describe(|it| it.leader.is_none()) {
        eprintln!("WARN skipping {offline} without a leader to copy from");
    }
    if let Some(moving) = state.describe(Partition::is_moving) {
        eprintln!("WARN skipping {moving} with a reassignment in progress");
    }
    let stranded = state.partitions.iter().filter(|(at, it)| {
        it.leader.is_some() && !it.is_moving() && is_skipped(state, it) && !targets.contains_key(at)
    });
    let stranded = stranded.count();
    if stranded > 0 {
        eprintln!(
            "WARN no broker is available to replace an unregistered broker in {}: add a broker",
            counted(stranded, "partition")
        );
    }
}

/// Returns the target replication factor per partition. It covers internal topics (for when a
/// single broker has grown into a cluster) and, with `--replication-factor`, all other topics too.
async fn replication_factors(
    admin: &Admin,
    given: &ParsedArgs,
    planner: &Planner,
    state: &ClusterState,
) -> Result<BTreeMap<TopicPartition, usize>, Stop> {
    let names: Vec<String> = planner.brokers.keys().take(1).map(i32::to_string).collect();
    let settings = admin.describe_configs(ResourceKind::Broker, &names, false).await?;
    let settings = settings.into_iter().flatten().flatten().collect::<Vec<_>>();
    let of = |name: &str| settings.iter().find(|it| it.name == name)?.value.as_deref();
    let others = given.number::<usize>("replication-factor")?;
    let brokers = planner.brokers.len();
    if let Some(count) = others.filter(|count| *count > brokers) {
        let there = counted(brokers, "broker");
        return Err(Stop::error(format!("--replication-factor {count}: the cluster has {there}")));
    }
    let wanted = |at: &TopicPartition| {
        let key = InternalTopic::find(&at.topic).map(|it| it.setting("replication.factor"));
        key.and_then(|key| of(&key)?.parse::<usize>().ok()).max(others)
    };
    Ok(state.partitions.keys().filter_map(|at| Some((at.clone(), wanted(at)?))).collect())
}

/// Gives the default `min.insync.replicas` to the topics that got their three replicas under an
/// earlier release. The controller gives it to the others when they get their third.
async fn reset_min_isr(
    admin: &Admin,
    state: &ClusterState,
    executes: bool,
    out: &mut Out,
) -> Result<(), Stop> {
    const KEY: &str = "min.insync.replicas";
    let replicated = state.partitions.iter().filter(|(_, it)| it.original().len() >= SAFE_REPLICAS);
    let mut names: Vec<_> = replicated.map(|(at, _)| at.topic.to_string()).collect();
    names.dedup();
    let described = admin.describe_config_keys(ResourceKind::Topic, &names, &[KEY], false).await?;
    let lenient = names.iter().zip(&described).filter(|(_, entries)| {
        let entry = entries.iter().flatten().find(|it| it.name == KEY);
        entry.is_some_and(|it| it.source != ConfigSource::TOPIC && it.value.as_deref() == Some("1"))
    });
    let lenient: Vec<_> = lenient.map(|(name, _)| name).collect();
    if lenient.is_empty() {
        return Ok(());
    }
    for name in lenient.iter().filter(|_| executes) {
        let reset = [ConfigChange::Delete(KEY.to_owned())];
        if let Err(refusal) = admin.alter_configs(ResourceKind::Topic, name, &reset).await? {
            return Err(Stop::error(format!("cannot change {KEY} of {name}: {refusal}")));
        }
    }
    let (verb, topics) =
        (if executes { "Gave" } else { "--execute gives" }, counted(lenient.len(), "topic"));
    out.line(format!("{verb} {topics} the default {KEY}: 2, unless 1 is set for the cluster"))
}

/// Prints the changes to the partitions in `targets`, with their reasons.
fn print_moves(
    plan: &Plan,
    targets: &Placement,
    sizes: &Amounts,
    out: &mut Out,
) -> Result<(), Stop> {
    out.line("")?;
    if targets.len() > moves::MAX_LISTED {
        moves::print_by_topic(targets, sizes, out)?;
        for group in plan.moves.chunk_by(|one, other| one.reason == other.reason) {
            let size = size_text(group.iter().map(|it| it.bytes).sum());
            let replicas = counted(group.len(), "replica");
            out.line(format!("{replicas} to copy, {size} ({})", group[0].reason))?;
        }
        return Ok(());
    }
    for (at, replicas) in targets {
        let moved: Vec<_> = plan.moves.iter().filter(|it| it.partition == *at).collect();
        if moved.is_empty() {
            out.line(format!("{at}: broker {} leads", replicas.first().copied().unwrap_or(-1)))?;
        }
        for Move { from, to, dir, bytes, reason, .. } in moved {
            let how = match (from, dir) {
                (Some(from), Some(dir)) if from == to => format!("to {dir} on"),
                (Some(from), _) => format!("from broker {from} to"),
                (None, _) => "one more replica, on".to_owned(),
            };
            out.line(format!("{at}: {how} broker {to}, {} ({reason})", size_text(*bytes)))?;
        }
    }
    Ok(())
}

/// The totals of one broker.
#[derive(Default)]
struct Totals {
    replicas: usize,
    size: u64,
    leaders: usize,
    /// The traffic of the partitions that it leads, in bytes per second.
    rate: u64,
}

/// Prints each broker's load: now, with the actual leaders, and after the plan has been executed.
fn print_brokers(
    state: &ClusterState,
    load: &Load,
    targets: &Placement,
    out: &mut Out,
) -> Result<(), Stop> {
    let cell = |id: i32, is_planned: bool| {
        let mut totals = Totals::default();
        for (at, partition) in &state.partitions {
            let (replicas, leader) = if is_planned {
                let replicas = targets.get(at).cloned().unwrap_or_else(|| partition.target());
                let leader = partition.leader.and(replicas.first().copied());
                (replicas, leader)
            } else {
                (partition.original(), partition.leader)
            };
            if replicas.contains(&id) {
                totals.replicas += 1;
                totals.size += load.sizes.get(at).copied().unwrap_or(0);
            }
            if leader == Some(id) {
                totals.leaders += 1;
                totals.rate += load.rates.get(at).copied().unwrap_or(0);
            }
        }
        let Totals { replicas, size, leaders, rate } = totals;
        let text = format!("{replicas} replicas, {}, leads {leaders}", size_text(size));
        if rate == 0 { text } else { format!("{text} at {}/s", size_text(rate)) }
    };
    let row = |id: &i32| [id.to_string(), cell(*id, false), cell(*id, true)];
    let mut rows = vec![["BROKER", "NOW", "THEN"].map(str::to_owned)];
    rows.extend(state.brokers.keys().map(row));
    let width =
        |at: usize| widest(rows.iter().filter_map(|row| row.get(at)).map(|it| &**it), 0) + 2;
    let widths = [width(0), width(1)];
    rows.iter().try_for_each(|[id, now, then]| {
        out.line(format!("{}{}{then}", left(id, widths[0]), left(now, widths[1])))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(state: &ClusterState, excluded: &[i32]) -> Result<Vec<Vec<i32>>, String> {
        plan(state, state.planner(excluded), excluded).map(|it| it.targets.into_values().collect())
    }

    #[test]
    fn nothing_is_copied_from_a_broker_that_is_gone() {
        let mut state = ClusterState::example(4, &[&[4], &[4, 1, 2]]);
        state.kill(4);
        state.brokers.remove(&4);
        assert_eq!(planned(&state, &[]), Ok(vec![vec![3, 1, 2]]));
    }

    #[test]
    fn a_partition_in_transit_is_left_alone() {
        let mut state = ClusterState::example(4, &[&[1, 2, 3]]);
        for partition in state.partitions.values_mut() {
            (partition.adding, partition.removing) = (vec![1], vec![3]);
        }
        assert_eq!(planned(&state, &[2]), Ok(Vec::new()));
    }

    #[test]
    fn excluded_brokers_are_drained_if_enough_remain() {
        let state = ClusterState::example(4, &[&[1, 2, 4]]);
        assert_eq!(planned(&state, &[4]), Ok(vec![vec![1, 2, 3]]));
        assert!(planned(&state, &[3, 4]).expect_err("refused").contains("too few"));
    }
}
