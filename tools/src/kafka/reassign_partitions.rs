//! `kafka-reassign-partitions`: moves partitions between brokers, and replicas between log
//! directories.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_client::Admin;
use ottla_client::admin::{Reassignment, TopicDescription};
use ottla_placement::{Goal, Placement, Planner};
use ottla_wire::base::TopicPartition;
use serde_json::json;

use crate::kit::{Action, Kind, Out, Output, ParsedArgs, Spec, Stop, Tool, block_on, exception};
use crate::reassignment::log_dir_moves::{self, Dirs, Progress};
use crate::reassignment::placement_file::{PlacementFile, print_plan, topics_to_move};
use crate::reassignment::throttles;

/// The definition of `ottla reassign-partitions`, also run as `kafka-reassign-partitions`.
pub const TOOL: Tool = Tool {
    name: "reassign-partitions",
    about: "Reassign partitions to other brokers or log directories",
    actions: &[
        Action::reads("--list"),
        Action::reads("--generate"),
        Action::routine("--verify"),
        Action::changes("--execute", "Reassign the partitions in {reassignment-json-file}"),
        Action::changes("--cancel", "Cancel the moves in {reassignment-json-file}"),
    ],
    spec,
    run,
};

/// The maximum number of partitions described per response.
const PAGE: i32 = 2_000;

/// The actions. Exactly one must be given.
const ACTIONS: [&str; 5] = ["execute", "verify", "generate", "cancel", "list"];

fn spec() -> Spec {
    Spec::joptsimple()
        .example("--execute --reassignment-json-file moves.json")
        .verbs(&ACTIONS, "reassignment-json-file")
        .bootstrap()
        .zookeeper_beside_bootstrap()
        .bootstrap_controller()
        .flag(
            "generate",
            "Print the current assignment and a proposed one, without changing anything.",
        )
        .flag("execute", "Start the reassignment in --reassignment-json-file.")
        .flag("verify", "Show the progress of the reassignment.")
        .flag("cancel", "Cancel the reassignment and keep the original replicas.")
        .flag("list", "List the reassignments in progress.")
        .value(
            "reassignment-json-file",
            Kind::File,
            "file",
            "The target replicas of each partition, preferred leader first:\n\
             {\"version\": 1, \"partitions\": [{\"topic\": \"orders\", \"partition\": 0, \
             \"replicas\": [1, 2, 3]}]}\n\
             Add \"log_dirs\": [\"/data2\", \"any\", \"any\"] to choose a directory for each \
             replica.",
        )
        .value(
            "topics-to-move-json-file",
            Kind::File,
            "file",
            "For --generate: {\"version\": 1, \"topics\": [{\"topic\": \"orders\"}]}",
        )
        .value("broker-list", Kind::Text, "1,2,3", "For --generate: the brokers to use.")
        .flag("disable-rack-aware", "For --generate: ignore racks.")
        .flag("additional", "Start even if other reassignments are in progress. Ottla always does.")
        .flag("disallow-replication-factor-change", "Reject changes of the replication factor.")
        .value(
            "throttle",
            Kind::Long,
            "bytes/s",
            "Limit replication traffic from and to each broker. --verify removes the throttle \
             once all reassignments are complete.",
        )
        .value(
            "replica-alter-log-dirs-throttle",
            Kind::Long,
            "bytes/s",
            "Limit the copy rate between the log directories of each broker.",
        )
        .flag("preserve-throttles", "Do not remove the throttles.")
        .value("timeout", Kind::Long, "ms", "How long to wait for log directory moves to start.")
        .command_config()
        .output()
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let requested: Vec<&str> = ACTIONS.into_iter().filter(|name| given.has(name)).collect();
    let [action] = requested.as_slice() else {
        let all = ACTIONS.map(|name| format!("--{name}")).join(", ");
        return Err(given.usage(&format!("specify exactly one action: {all}")));
    };
    given
        .exclude("bootstrap-controller", &["bootstrap-server", "execute", "verify", "generate"])?;
    if !given.uses_controllers() {
        given.require(&["bootstrap-server"])?;
    }
    match *action {
        "generate" => given.require(&["topics-to-move-json-file", "broker-list"])?,
        "list" => {}
        _ => given.require(&["reassignment-json-file"])?,
    }
    block_on(async {
        let admin = given.admin()?;
        match *action {
            "generate" => generate(&admin, given, out).await,
            "execute" => execute(&admin, given, out).await,
            "verify" => verify(&admin, given, out).await,
            "cancel" => cancel(&admin, given, out).await,
            _ => list(&admin, given, out).await,
        }
    })
}

/// Returns `--timeout`: how long a move between log directories waits for a replica that does not
/// exist on its broker yet.
fn timeout(given: &ParsedArgs) -> Result<Duration, Stop> {
    let timeout = given.number::<i64>("timeout")?.unwrap_or(10_000);
    Ok(Duration::from_millis(u64::try_from(timeout).unwrap_or(0)))
}

/// Describes the current partitions of these topics.
async fn describe(admin: &Admin, topics: &BTreeSet<String>) -> Result<Vec<TopicDescription>, Stop> {
    let names: Vec<String> = topics.iter().cloned().collect();
    let described = admin.describe_topics(&names, PAGE).await?;
    let described = described.into_iter().zip(&names).map(|(topic, name)| {
        topic.map_err(|refusal| Stop::error(format!("{name}: {}", exception::refused(&refusal))))
    });
    described.collect()
}

fn placement_of(topics: &[TopicDescription]) -> Placement {
    let all = topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|it| (TopicPartition::new(topic.name.as_str(), it.partition), it.replicas.clone()))
    });
    all.collect()
}

/// The replicas of these topics, without those that a reassignment is still adding. Counting those
/// would raise the replication factor of a proposed plan or a rollback.
async fn settled_placement(admin: &Admin, topics: &BTreeSet<String>) -> Result<Placement, Stop> {
    let mut placement = placement_of(&describe(admin, topics).await?);
    for Reassignment { partition, replicas, adding, .. } in admin.all_reassignments().await? {
        if let Some(settled) = placement.get_mut(&partition) {
            *settled = replicas.into_iter().filter(|id| !adding.contains(id)).collect();
        }
    }
    Ok(placement)
}

fn topics_of(placement: &Placement) -> BTreeSet<String> {
    placement.keys().map(|at| at.topic.to_string()).collect()
}

async fn generate(admin: &Admin, given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let topics = topics_to_move(given)?;
    let listed = given.value("broker-list")?.unwrap_or_default();
    let ids = listed.split(',').map(|id| {
        let wrong = || Stop::error(format!("--broker-list: '{id}' is not a broker id"));
        id.trim().parse::<i32>().map_err(|_| wrong())
    });
    let ids: BTreeSet<i32> = ids.collect::<Result<_, _>>()?;
    let known = admin.describe_cluster().await?.brokers;
    let mut planner = Planner::default();
    for broker in known.iter().filter(|broker| ids.contains(&broker.broker_id.0)) {
        let rack = broker.rack.as_ref().map(|rack| rack.as_str().to_owned());
        let rack = rack.filter(|_| !given.has("disable-rack-aware"));
        planner.brokers.insert(broker.broker_id.0, rack);
    }
    if let Some(unknown) = ids.iter().find(|id| !planner.brokers.contains_key(id)) {
        return Err(Stop::error(format!("--broker-list: no live broker has the id {unknown}")));
    }
    let before = settled_placement(admin, &topics).await?;
    if let Some((at, replicas)) = before.iter().find(|(_, all)| all.len() > ids.len()) {
        let (count, brokers) = (replicas.len(), ids.len());
        return Err(Stop::error(format!(
            "{at} has {count} replicas, but only {brokers} brokers are listed"
        )));
    }
    let mut then = PlacementFile { brokers: before.clone(), dirs: Dirs::new() };
    then.brokers.extend(planner.plan(&before, Goal::Balance).targets);
    let now = with_dirs(admin, before).await?;
    if print_plan(given, [&now, &then], false, out)? {
        return Ok(());
    }
    out.line(format!("Current partition replica assignment\n{now}"))?;
    out.line(format!("\nProposed partition reassignment configuration\n{then}"))
}

/// Adds each replica's current log directory to an assignment.
async fn with_dirs(admin: &Admin, placement: Placement) -> Result<PlacementFile, Stop> {
    let running = admin.describe_cluster().await?.brokers;
    let running: BTreeSet<i32> = running.iter().map(|broker| broker.broker_id.0).collect();
    let all = placement.iter().flat_map(|(at, ids)| ids.iter().map(|id| (*id, at.clone())));
    let all: Vec<_> = all.filter(|(id, _)| running.contains(id)).collect();
    Ok(PlacementFile { brokers: placement, dirs: log_dir_moves::current(admin, all.iter()).await? })
}

/// Formats partitions as `t-0,t-1`.
fn names<'a>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> String {
    partitions.into_iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

async fn execute(admin: &Admin, given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let then = PlacementFile::read(given)?;
    let PlacementFile { brokers: targets, dirs } = &then;
    let mut before = settled_placement(admin, &topics_of(targets)).await?;
    before.retain(|at, _| targets.contains_key(at));
    if let Some(at) = targets.keys().find(|at| !before.contains_key(at)) {
        return Err(Stop::error(format!("there is no partition {at}")));
    }
    let now = with_dirs(admin, before).await?;
    if given.output()? == Output::Table {
        out.line(format!("Current partition replica assignment\n\n{now}\n"))?;
        out.line("Save this to use as the --reassignment-json-file option during rollback")?;
    }
    if let Some(rate) = given.number::<i64>("throttle")?.filter(|rate| *rate >= 0) {
        // Set the throttle before the first record is replicated.
        let reassignment = throttles::Reassignment { before: &now.brokers, after: targets };
        throttles::set(admin, reassignment, rate, &throttles::Throttles::new(), out).await?;
        out.line("Run --verify until all moves are done: it takes the throttle away then.")?;
    }
    let rate = given.number::<i64>("replica-alter-log-dirs-throttle")?;
    if let Some(rate) = rate.filter(|rate| *rate >= 0) {
        let brokers = dirs.keys().map(|(broker, _)| *broker).collect();
        throttles::set_for_dirs(admin, &brokers, rate, out).await?;
    }
    let keeps_count = given.has("disallow-replication-factor-change");
    let mut begun = start_reassignments(admin, targets, keeps_count, out).await;
    if begun.is_ok() && !dirs.is_empty() {
        begun = log_dir_moves::begin(admin, dirs.clone(), timeout(given)?, out).await;
    }
    // Some reassignments may have started even if others were rejected, so always print the
    // rollback plan.
    print_plan(given, [&now, &then], begun.is_ok(), out)?;
    begun
}

/// Starts reassignments and prints those that were accepted.
pub(crate) async fn start_reassignments(
    admin: &Admin,
    targets: &Placement,
    keeps_count: bool,
    out: &mut Out,
) -> Result<(), Stop> {
    let requested = targets.iter().map(|(at, replicas)| (at.clone(), Some(replicas.clone())));
    let results = admin.reassign(&requested.collect(), keeps_count).await?;
    let (done, failed): (Vec<_>, Vec<_>) = results.into_iter().partition(|(_, it)| it.is_ok());
    if !done.is_empty() {
        let s = if done.len() == 1 { "" } else { "s" };
        let done = names(done.iter().map(|(at, _)| at).collect::<BTreeSet<_>>());
        out.line(format!("Successfully started partition reassignment{s} for {done}"))?;
    }
    if failed.is_empty() {
        return Ok(());
    }
    let why = failed.iter().filter_map(|(at, result)| {
        let refusal = result.as_ref().err()?;
        Some(format!("{at}: {}", exception::refused(refusal)))
    });
    let why = why.collect::<Vec<_>>().join("\n");
    Err(Stop::error(format!("Error reassigning partition(s):\n{why}")))
}

async fn verify(admin: &Admin, given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let PlacementFile { brokers: targets, dirs } = PlacementFile::read(given)?;
    let moving: BTreeMap<_, _> =
        admin.all_reassignments().await?.into_iter().map(|it| (it.partition.clone(), it)).collect();
    let mut found = Placement::new();
    for topic in topics_of(&targets) {
        // `flatten` drops the error for a topic that does not exist, so its partitions are treated
        // as having no replicas.
        let described = admin.describe_topics(&[topic], PAGE).await?.into_iter().flatten();
        found.extend(placement_of(&described.collect::<Vec<_>>()));
    }
    out.line("Status of partition reassignment:")?;
    for (at, wanted) in &targets {
        let replicas = found.get(at).cloned().unwrap_or_default();
        let state = match moving.get(at) {
            Some(it) if target_of(it) == *wanted => "is still in progress.".to_owned(),
            Some(it) => {
                let (wanted, other) = (listed(wanted), listed(&target_of(it)));
                format!("has another target: {other} rather than {wanted}.")
            }
            None if replicas == *wanted => "is completed.".to_owned(),
            None => {
                let (wanted, replicas) = (listed(wanted), listed(&replicas));
                let text = "There is no active reassignment of partition";
                let text =
                    format!("{text} {at}, but replica set is {replicas} rather than {wanted}.");
                out.line(text)?;
                continue;
            }
        };
        out.line(format!("Reassignment of partition {at} {state}"))?;
    }
    let Progress { is_copying, misplaced } = log_dir_moves::verify(admin, &dirs, out).await?;
    let rows = targets.iter().map(|(at, wanted)| {
        let (topic, replicas) = (&*at.topic, found.get(at));
        let done = replicas == Some(wanted) && !moving.contains_key(at) && !misplaced.contains(at);
        json!({"topic": topic, "partition": at.partition, "replicas": replicas, "done": done})
    });
    given.output()?.print(&rows.collect(), out)?;
    if moving.is_empty() && !is_copying && !given.has("preserve-throttles") {
        throttles::clear(admin, &topics_of(&targets), out).await?;
    }
    Ok(())
}

/// Returns the target replicas of a reassignment.
fn target_of(it: &Reassignment) -> Vec<i32> {
    it.replicas.iter().copied().filter(|id| !it.removing.contains(id)).collect()
}

fn listed(ids: &[i32]) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

async fn cancel(admin: &Admin, given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let PlacementFile { brokers: targets, dirs } = PlacementFile::read(given)?;
    if given.uses_controllers() && !dirs.is_empty() {
        return Err(Stop::error("moves between log directories need --bootstrap-server"));
    }
    let mut moving = admin.all_reassignments().await?;
    moving.retain(|it| targets.contains_key(&it.partition));
    let ends: BTreeMap<_, _> = moving.iter().map(|it| (it.partition.clone(), None)).collect();
    for (at, result) in admin.reassign(&ends, false).await? {
        result.map_err(|it| Stop::error(format!("{at}: {}", exception::refused(&it))))?;
    }
    if !ends.is_empty() {
        let s = if ends.len() == 1 { "" } else { "s" };
        let ended = names(ends.keys());
        out.line(format!("Successfully cancelled partition reassignment{s} for: {ended}"))?;
    }
    let stays = log_dir_moves::cancel(admin, &dirs, timeout(given)?, out).await?;
    let rows = ends.keys().map(|at| json!({"topic": &*at.topic, "partition": at.partition}));
    let result = json!({"cancelled": rows.collect::<Vec<_>>(), "logDirMovesCancelled": stays});
    given.output()?.print(&result, out)?;
    if ends.is_empty() && !stays {
        out.line("Nothing to cancel: these partitions are not on the move.")?;
    }
    match given.has("preserve-throttles") {
        true => Ok(()),
        // Controllers do not list the brokers, so take those that the moves involve.
        false if given.uses_controllers() => {
            let replicas = targets.values().chain(moving.iter().map(|it| &it.replicas));
            let brokers = replicas.flatten().copied().collect();
            throttles::clear_on(admin, &brokers, &topics_of(&targets), out).await
        }
        false => throttles::clear(admin, &topics_of(&targets), out).await,
    }
}

async fn list(admin: &Admin, given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let mut moving = admin.all_reassignments().await?;
    moving.sort_by(|a, b| a.partition.cmp(&b.partition));
    let rows = moving.iter().map(|it| {
        json!({
            "topic": &*it.partition.topic,
            "partition": it.partition.partition,
            "replicas": it.replicas,
            "adding": it.adding,
            "removing": it.removing,
        })
    });
    if given.output()?.print(&rows.collect(), out)? {
        return Ok(());
    }
    if moving.is_empty() {
        return out.line("No partition reassignments found.");
    }
    out.line("Current partition reassignments:")?;
    moving.iter().try_for_each(|it| {
        let mut line = format!("{}: replicas: {}.", it.partition, listed(&it.replicas));
        for (what, ids) in [("adding", &it.adding), ("removing", &it.removing)] {
            if !ids.is_empty() {
                line.push_str(&format!(" {what}: {}.", listed(ids)));
            }
        }
        out.line(line)
    })
}
