//! `cluster balance`: plans, explains and runs the reassignments and elections that even out the
//! brokers' load.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use ottla_client::Admin;
use ottla_client::admin::ResourceKind;
use ottla_inspect::spread::{self, Placement, Planner};
use ottla_inspect::state::{ClusterState, Partition};
use ottla_metadata::InternalTopic;
use ottla_wire::base::TopicPartition;

use super::load::{Amounts, Load, megabytes};
use super::moves::{self, Waiter};
use crate::kit::{Kind, Out, ParsedArgs, Spec, Stop, counted, left, widest};
use crate::reassignment::log_dir_moves::Dirs;
use crate::reassignment::placement_file::{PlacementFile, print_plan};
use crate::reassignment::temporary_throttle::TemporaryThrottle;
use crate::reassignment::throttles;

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
            "Add replicas to partitions that have fewer than this many.",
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
    let state = ClusterState::fetch_for_planning(admin).await?;
    let excluded = excluded(given, &state)?;
    let mut planner = state.planner(&excluded);
    check_brokers(&planner, &state)?;
    let mut throttle = TemporaryThrottle::new(admin);
    planner.replicas = replication_factors(admin, given, &planner, &state).await?;
    let window = if state.brokers.len() > 1 { window } else { Duration::ZERO };
    let load = Load::measure(admin, &state, window).await?;
    planner.weights = load.weights();
    let targets = plan(&state, planner, &excluded).map_err(Stop::error)?;
    warn_of_skipped(&state, &targets);

    let mut before = state.targets();
    before.retain(|at, _| targets.contains_key(at));
    let [current, proposed] =
        [before, targets].map(|brokers| PlacementFile { brokers, dirs: Dirs::new() });
    let (before, targets) = (&current.brokers, &proposed.brokers);
    let is_displaced = |it: &Partition| {
        let preferred = it.replicas.first().filter(|id| it.isr.contains(id));
        !it.is_moving() && preferred.is_some_and(|id| it.leader.is_some_and(|now| now != *id))
    };
    let displaced = state.describe(is_displaced);
    let is_resuming = given.has("execute") && state.partitions.values().any(Partition::is_moving);
    let is_balanced = targets.is_empty() && displaced.is_none() && !is_resuming;
    if is_balanced || !given.has("execute") {
        print_plan(given, [&current, &proposed], false, out)?;
    }
    if is_balanced {
        if given.has("execute") {
            throttle.undo(&state.moving_topics(), out).await?;
        }
        let is_complete = state.partitions.values().all(|it| !is_skipped(&state, it));
        return out.line(match is_complete {
            true => "Replicas and leaders are spread evenly: no reassignment is needed.",
            false => "No further reassignment is possible now.",
        });
    }
    print_brokers(&state, &load, targets, out)?;
    print_moves(before, targets, &load.sizes, out)?;
    if let Some(displaced) = displaced {
        out.line(format!("The preferred leader does not lead {displaced}"))?;
    }
    if !given.has("execute") {
        return out.line("\nNothing was moved: add --execute");
    }
    out.flush()?;
    let what = format!("Reassign {} and elect leaders", counted(targets.len(), "partition"));
    given.confirm_change(admin, &what).await?;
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
    let begun = moves::start(admin, &state, targets, out).await;
    print_plan(given, [&current, &proposed], begun.is_ok(), out)?;
    if given.has("no-wait") {
        out.line("`ottla reassign-partitions --list` shows the reassignments in progress")?;
    } else {
        // Wait even if `begun` is an error: some reassignments may have started.
        let mut state = waiter.fetch(admin, out).await?;
        while state.partitions.values().any(Partition::is_moving) {
            waiter.pause_for_moves(admin, &state, Partition::is_moving, out).await?;
            state = waiter.fetch(admin, out).await?;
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

/// The new replicas of the partitions that are to change.
fn plan(state: &ClusterState, mut planner: Planner, excluded: &[i32]) -> Result<Placement, String> {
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
    let before = state.targets();
    let mut targets = planner.spread(&before);
    // The controller rejects a target that still has an unregistered broker.
    targets.retain(|at, ids| {
        before.get(at) != Some(ids) && ids.iter().all(|id| state.brokers.contains_key(id))
    });
    Ok(targets)
}

/// Whether a partition that the plan leaves alone is not in a settled, healthy state.
fn is_skipped(state: &ClusterState, partition: &Partition) -> bool {
    let is_unregistered = |id: &i32| !state.brokers.contains_key(id);
    partition.is_moving()
        || partition.leader.is_none()
        || partition.replicas.iter().any(is_unregistered)
}

fn warn_of_skipped(state: &ClusterState, targets: &Placement) {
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

fn print_moves(
    before: &Placement,
    targets: &Placement,
    sizes: &Amounts,
    out: &mut Out,
) -> Result<(), Stop> {
    out.line("")?;
    if targets.len() > moves::MAX_LISTED {
        return moves::print_by_topic(targets, sizes, out);
    }
    for (at, replicas) in targets {
        let size = megabytes(sizes.get(at).copied().unwrap_or(0));
        let moved = spread::moves(before.get(at).map_or(&[][..], Vec::as_slice), replicas);
        if moved.is_empty() {
            out.line(format!("{at}: broker {} leads", replicas.first().copied().unwrap_or(-1)))?;
        }
        for (from, to) in moved {
            let how = from.map_or_else(
                || "one more replica, on".to_owned(),
                |id| format!("from broker {id} to"),
            );
            out.line(format!("{at}: {how} broker {to}, {size}"))?;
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
        let text = format!("{replicas} replicas, {}, leads {leaders}", megabytes(size));
        if rate == 0 { text } else { format!("{text} at {} kB/s", rate.div_ceil(1_000)) }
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
        plan(state, state.planner(excluded), excluded).map(|it| it.into_values().collect())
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
