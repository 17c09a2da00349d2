//! `cluster balance`: plans and explains replica reassignments after a broker is added or a disk
//! fills up.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use ottla_client::Admin;
use ottla_client::admin::ResourceKind;
use ottla_metadata::is_internal_topic;
use ottla_wire::base::TopicPartition;

use crate::kafka::reassign_partitions::start_reassignments;
use crate::kit::{Out, ParsedArgs, Stop, counted, left, widest};
use crate::reassignment::log_dir_moves::Dirs;
use crate::reassignment::placement_file::{PlacementFile, print_plan};
use crate::reassignment::spread::{Cluster, Placement, moves};
use crate::reassignment::throttles;

/// How often to poll for completion of the reassignments.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Prints the reassignment plan, and starts it if `--execute` is given.
pub(crate) async fn run(admin: &Admin, given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let rate = given.number::<i64>("throttle")?;
    if rate.is_some_and(|rate| rate < 1) {
        return Err(Stop::error("--throttle must be at least 1 byte per second"));
    }
    let mut cluster = Cluster::default();
    for broker in admin.describe_cluster_with(true).await?.brokers {
        if broker.is_fenced {
            let id = broker.broker_id.0;
            return Err(Stop::error(format!(
                "broker {id} is fenced: start it or, if it is gone for good, unregister it with \
                 `ottla cluster unregister --id {id}`"
            )));
        }
        let rack = broker.rack.as_ref().map(|rack| rack.as_str().to_owned());
        cluster.brokers.insert(broker.broker_id.0, rack);
    }
    let mut sizes: BTreeMap<TopicPartition, u64> = BTreeMap::new();
    for broker in cluster.brokers.keys() {
        for dir in admin.describe_log_dirs(*broker).await? {
            for replica in dir.replicas {
                let size = u64::try_from(replica.size).unwrap_or(0);
                let known = sizes.entry(replica.partition).or_default();
                *known = size.max(*known);
            }
        }
    }
    // A partition's weight for balancing is its size plus the mean partition size, because even an
    // empty replica puts load on a broker.
    let mean = sizes.values().sum::<u64>() / sizes.len().max(1) as u64;
    cluster.weights = sizes.iter().map(|(at, size)| (at.clone(), size + mean)).collect();
    let before = placement(admin).await?;
    cluster.replicas = replicas(admin, given, &cluster, &before).await?;
    let after = cluster.spread(&before);
    let targets: Placement =
        after.into_iter().filter(|(at, replicas)| before.get(at) != Some(replicas)).collect();
    let mut whole = before.clone();
    whole.extend(targets.clone());
    let mut current = before.clone();
    current.retain(|at, _| targets.contains_key(at));
    let [current, proposed] =
        [current, targets.clone()].map(|brokers| PlacementFile { brokers, dirs: Dirs::new() });
    if targets.is_empty() || !given.has("execute") {
        print_plan(given, [&current, &proposed], false, out)?;
    }
    let is_unregistered = |id: &i32| !cluster.brokers.contains_key(id);
    let stranded = whole.values().filter(|replicas| replicas.iter().any(is_unregistered)).count();
    if stranded > 0 {
        eprintln!(
            "WARN no broker is available to replace an unregistered broker in {}: add a broker",
            counted(stranded, "partition")
        );
    }
    if targets.is_empty() {
        return out.line("Replicas and leaders are spread evenly: no reassignment is needed.");
    }
    print_brokers(&cluster, &sizes, [&before, &whole], out)?;
    out.line("")?;
    for (at, replicas) in &targets {
        let size = megabytes(sizes.get(at).copied().unwrap_or(0));
        let moved = moves(before.get(at).map_or(&[][..], Vec::as_slice), replicas);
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
    if !given.has("execute") {
        return out.line("\nNothing was moved: add --execute");
    }
    io::Write::flush(out)?;
    given
        .confirm_change(admin, &format!("Reassign {}", counted(targets.len(), "partition")))
        .await?;
    out.line("")?;
    if let Some(rate) = rate {
        // Set the throttle before the first record is replicated.
        let reassignment = throttles::Reassignment { before: &before, after: &targets };
        throttles::set(admin, reassignment, rate, out).await?;
    }
    // Pass `false` so that changes of the replication factor are not forbidden: the plan may add
    // missing replicas.
    let begun = start_reassignments(admin, &targets, false, out).await;
    print_plan(given, [&current, &proposed], begun.is_ok(), out)?;
    if rate.is_none() {
        begun?;
        return out.line("`ottla reassign-partitions --list` shows the reassignments in progress");
    }
    out.line("Waiting for the reassignments to complete before removing the throttle")?;
    // Wait even if `begun` is an error: some reassignments may have started although others were
    // rejected.
    while admin.all_reassignments().await?.iter().any(|it| targets.contains_key(&it.partition)) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let topics = targets.keys().map(|at| at.topic.to_string()).collect();
    throttles::clear(admin, &topics, out).await?;
    begun
}

/// Returns the target replication factor per partition. It covers internal topics (for when a
/// single broker has grown into a cluster) and, with `--replication-factor`, all other topics too.
async fn replicas(
    admin: &Admin,
    given: &ParsedArgs,
    cluster: &Cluster,
    placement: &Placement,
) -> Result<BTreeMap<TopicPartition, usize>, Stop> {
    let names: Vec<String> = cluster.brokers.keys().take(1).map(i32::to_string).collect();
    let settings = admin.describe_configs(ResourceKind::Broker, &names, false).await?;
    let settings = settings.into_iter().flatten().flatten().collect::<Vec<_>>();
    let of = |name: &str| settings.iter().find(|it| it.name == name)?.value.as_deref();
    let offsets = of("offsets.topic.replication.factor").and_then(|text| text.parse().ok());
    let others = given.number::<usize>("replication-factor")?;
    let brokers = cluster.brokers.len();
    if let Some(count) = others.filter(|count| *count > brokers) {
        let there = counted(brokers, "broker");
        return Err(Stop::error(format!("--replication-factor {count}: the cluster has {there}")));
    }
    let wanted = |at: &TopicPartition| match is_internal_topic(&at.topic) {
        true => offsets.max(others),
        false => others,
    };
    Ok(placement.keys().filter_map(|at| Some((at.clone(), wanted(at)?))).collect())
}

/// Returns the current replica assignment of every partition.
async fn placement(admin: &Admin) -> Result<Placement, Stop> {
    let topics = admin.list_topics().await?;
    let all = topics.iter().flat_map(|topic| {
        let name = topic.name.as_ref().map(|name| name.as_str()).unwrap_or_default();
        topic.partitions.iter().map(move |it| {
            let replicas = it.replica_nodes.iter().map(|id| id.0).collect();
            (TopicPartition::new(name, it.partition_index), replicas)
        })
    });
    Ok(all.collect())
}

fn megabytes(bytes: u64) -> String {
    format!("{} MB", bytes.div_ceil(1_000_000))
}

/// Prints each broker's load before and after the reassignment.
fn print_brokers(
    cluster: &Cluster,
    sizes: &BTreeMap<TopicPartition, u64>,
    placements: [&Placement; 2],
    out: &mut Out,
) -> Result<(), Stop> {
    let state = |id: i32, placement: &Placement| {
        let here = placement.iter().filter(|(_, replicas)| replicas.contains(&id));
        let size = here.clone().map(|(at, _)| sizes.get(at).copied().unwrap_or(0)).sum();
        let leads = placement.values().filter(|replicas| replicas.first() == Some(&id)).count();
        format!("{} replicas, {}, leads {leads}", here.count(), megabytes(size))
    };
    let rows: Vec<[String; 3]> = cluster
        .brokers
        .keys()
        .map(|id| {
            let [before, after] = placements.map(|placement| state(*id, placement));
            [id.to_string(), before, after]
        })
        .collect();
    let head = ["BROKER", "NOW", "THEN"].map(str::to_owned);
    let width = |at: usize| {
        let cells = rows.iter().chain([&head]).filter_map(|row| row.get(at));
        widest(cells.map(String::as_str), 0) + 2
    };
    let widths = [width(0), width(1)];
    [&head].into_iter().chain(&rows).try_for_each(|[id, now, then]| {
        out.line(format!("{}{}{then}", left(id, widths[0]), left(now, widths[1])))
    })
}
