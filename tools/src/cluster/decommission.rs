//! `cluster decommission` and `cluster unregister`: remove a broker from the cluster.
//!
//! Decommissioning keeps no state of its own. Each round reads the cluster and derives the next
//! [`Step`], so the command can be interrupted and repeated, and it also moves replicas of topics
//! that are created while it runs.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use ottla_client::admin::{ConfigChange, ResourceKind};
use ottla_client::{Admin, ClientError, Route};
use ottla_inspect::hidden::{Hidden, some_partitions};
use ottla_inspect::planning::unless_fenced;
use ottla_inspect::state::{ClusterState, Partition, some_of};
use ottla_metadata::CORDONED_LOG_DIRS;
use ottla_placement::{Goal, Obstacle, Placement, Plan};
use ottla_wire::base::TopicPartition;
use serde_json::json;
use uuid::Uuid;

use super::load::{Load, report_wait};
use super::moves::{self, Waiter};
use crate::kit::{Out, ParsedArgs, Spec, Stop, counted};
use crate::reassignment::command_rate::CommandRate;
use crate::reassignment::throttles::Reassignment;

/// Adds the options of `decommission` to the connection options.
pub(super) fn spec(connection: Spec) -> Spec {
    let spec = connection
        .examples(&["4", "4 --throttle 50000000"])
        .argument("ID")
        .flag("dry-run", "Only check that the broker can be removed, and show the moves.")
        .ottla_only()
        .flag("no-wait", "Do not wait for a drained broker to be stopped.")
        .ottla_only();
    moves::with_options(spec)
}

/// What to do next in order to remove a node.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Start these reassignments.
    Reassign(Plan),
    /// Wait for the reassignments that take the last replicas away.
    AwaitMoves,
    /// Remove the node from the voters, before its stop can cost the quorum its majority.
    RemoveVoter,
    /// Wait for the operator to stop the node, which would otherwise register again.
    AwaitStop,
    Unregister,
}

/// Decides the next step, or explains why node `id` cannot be removed. All conditions are checked
/// before the first step, so that a refusal changes nothing.
fn next_step(state: &ClusterState, id: i32) -> Result<Step, String> {
    check_quorum(state, id)?;
    check_hidden(state, id)?;
    check_leaders(state, id)?;
    let plan = plan(state, id)?;
    check_racks(state, id, &plan.targets)?;
    let is_running = match state.brokers.get(&id) {
        Some(broker) => !broker.is_fenced,
        None => state.observers.get(&id) == Some(&true),
    };
    Ok(if !plan.targets.is_empty() {
        Step::Reassign(plan)
    } else if state.partitions.values().any(|it| it.replicas.contains(&id)) {
        Step::AwaitMoves
    } else if state.voters.contains_key(&id) {
        Step::RemoveVoter
    } else if is_running {
        Step::AwaitStop
    } else {
        Step::Unregister
    })
}

/// Fails if the other voters would have no majority.
fn check_quorum(state: &ClusterState, id: i32) -> Result<(), String> {
    if !state.voters.contains_key(&id) {
        return Ok(());
    }
    let others = state.voters.len() - 1;
    let down = state.voters.iter().filter(|(other, is_running)| **other != id && !**is_running);
    let down: Vec<String> = down.map(|(other, _)| other.to_string()).collect();
    if others == 0 {
        Err("it is the only voter of the metadata quorum: first add a node with the controller \
             role"
            .to_owned())
    } else if down.len() * 2 >= others {
        let down = down.join(", ");
        Err(format!("the other voters would have no majority (down: {down}): start those first"))
    } else {
        Ok(())
    }
}

/// Fails if the broker has, or may have, replicas that the plan cannot include.
fn check_hidden(state: &ClusterState, id: i32) -> Result<(), String> {
    if state.hidden.silent_brokers.contains(&id) {
        return Err("it does not list its logs: wait until it responds or is fenced".to_owned());
    }
    match state.describe_hidden(|it| it.replicas.contains(&id)) {
        None => Ok(()),
        Some(hidden) => Err(format!(
            "it has replicas of {hidden}: repeat this command as a user with Describe on all \
             topics, including the internal ones"
        )),
    }
}

/// Fails if a partition of the broker has no leader from which a new replica could be copied.
fn check_leaders(state: &ClusterState, id: i32) -> Result<(), String> {
    let is_offline = |it: &Partition| it.leader.is_none() && it.replicas.contains(&id);
    if let Some(lost) = state.describe(|it| is_offline(it) && it.original() == [id]) {
        return Err(format!(
            "it is down and has the only copy of {lost}: start it and repeat this command. If its \
             data is lost, delete those topics, or start a node with node.id={id} and empty log \
             directories, which recreates the partitions empty"
        ));
    }
    match state.describe(is_offline) {
        None => Ok(()),
        Some(offline) => Err(format!(
            "there is no leader to copy from for {offline}: start the brokers that are down. If \
             broker {id} is lost, `ottla cluster unregister --id {id} --force` and `ottla \
             leader-election --election-type unclean --all-topic-partitions` elect other \
             replicas, which may lack records; then repeat this command"
        )),
    }
}

/// The racks of these brokers.
fn racks<'a>(state: &'a ClusterState, brokers: &[i32]) -> BTreeSet<&'a str> {
    brokers.iter().filter_map(|id| state.brokers.get(id)?.rack.as_deref()).collect()
}

/// The partitions that `targets` would leave in fewer racks.
fn losing_a_rack<'a>(
    state: &'a ClusterState,
    targets: &'a Placement,
) -> impl Iterator<Item = (&'a TopicPartition, &'a Vec<i32>)> {
    targets.iter().filter(|(at, replicas)| {
        let before = state.partitions.get(*at).map(Partition::target).unwrap_or_default();
        racks(state, replicas).len() < racks(state, &before).len()
    })
}

/// Fails if a partition would lose a rack only because a broker is down.
fn check_racks(state: &ClusterState, id: i32, targets: &Placement) -> Result<(), String> {
    for (at, replicas) in losing_a_rack(state, targets) {
        let used = racks(state, replicas);
        for (other, broker) in state.brokers.iter().filter(|it| *it.0 != id && it.1.is_fenced) {
            if let Some(rack) = broker.rack.as_deref().filter(|rack| !used.contains(rack)) {
                return Err(format!(
                    "{at} would span fewer racks, because broker {other} in rack {rack} is down: \
                     start it or, if it is gone for good, run `ottla cluster unregister --id \
                     {other}`"
                ));
            }
        }
    }
    Ok(())
}

/// Keeps new partitions off a running broker. Unregistering it removes the setting.
async fn cordon(admin: &Admin, id: i32, out: &mut Out) -> Result<(), Stop> {
    let change = [ConfigChange::Set(CORDONED_LOG_DIRS.into(), "*".into())];
    let name = id.to_string();
    let request = admin.alter_configs(ResourceKind::Broker, &name, &change);
    let Some(result) = unless_fenced(admin, id, report_wait, request).await? else { return Ok(()) };
    result?;
    out.line(format!(
        "Cordoned broker {id}. To keep it after all, run `ottla configs --alter --broker {id} \
         --delete-config {CORDONED_LOG_DIRS}`"
    ))
}

/// The reassignments that have yet to be started in order to drain the broker.
fn plan(state: &ClusterState, id: i32) -> Result<Plan, String> {
    let before = state.targets();
    let mut planner = state.planner(&[id]);
    planner.weights = Load::of(state).weights();
    let unaffected = before.iter().filter(|(_, replicas)| !replicas.contains(&id));
    planner.pinned = unaffected.map(|(at, _)| at.clone()).collect();
    let plan = planner.plan(&before, Goal::Replace);
    let stranded = || {
        plan.obstacles.iter().filter_map(|it| match it {
            Obstacle::NoBroker { partition, .. } => Some(partition),
            _ => None,
        })
    };
    let Some(partitions) = some_of(stranded()) else {
        return moves::check_room(&plan, |_| true).map(|()| plan);
    };
    Err(format!(
        "too few brokers would remain: {} running, but up to {} needed for {partitions}. First \
         add or start a broker, or lower the replication factor with `ottla reassign-partitions`",
        planner.brokers.len(),
        stranded().map(|at| before[at].len()).max().unwrap_or(0),
    ))
}

/// Runs `decommission`.
pub(super) async fn run(admin: &Admin, given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let id = given.positional().first().and_then(|word| word.parse::<i32>().ok());
    let id = id.ok_or_else(|| given.usage("give the id of the broker to decommission"))?;
    let (mut rate, mut waiter) = (moves::throttle(given)?, Waiter::new(given)?);
    let mut state = ClusterState::fetch_for_planning(admin, report_wait).await?;
    let refusal = |why| Stop::error(format!("cannot decommission broker {id}: {why}"));
    let mut step = next_step(&state, id).map_err(refusal)?;
    if let Some(doubt) = &state.hidden.doubt {
        eprintln!("WARN {doubt}");
    }
    if state.voters.contains_key(&id) && state.voters.len() <= 3 {
        let voters = counted(state.voters.len() - 1, "voter");
        eprintln!("WARN {voters} will remain, so any failure stops the quorum: add a controller");
    }
    if let Step::Reassign(Plan { targets, .. }) = &step
        && let Some(partitions) = some_of(losing_a_rack(&state, targets).map(|(at, _)| at))
    {
        eprintln!("WARN {partitions} will span fewer racks: no other rack has a broker with room");
    }
    if given.has("dry-run") {
        return print_dry_run(given, id, &step, &Load::of(&state), out);
    }
    if state.brokers.get(&id).is_some_and(|it| !it.is_fenced && !it.is_cordoned) {
        cordon(admin, id, out).await?;
    }
    if rate.is_some() {
        take_over_moves(admin, id).await?;
    }
    let mut throttle = CommandRate::new(admin);
    let (requested_rate, mut is_drained) = (rate, false);
    loop {
        if matches!(step, Step::Reassign(_) | Step::AwaitMoves) {
            is_drained = false;
        } else if !std::mem::replace(&mut is_drained, true) {
            throttle.undo(&state.moving_topics(), out).await?;
        }
        match step {
            Step::Reassign(plan) => {
                rate = None;
                set_throttles(&mut throttle, &state, id, &plan.targets, requested_rate, out)
                    .await?;
                moves::start(admin, &state, &plan, out).await?;
                waiter.pause(format!("Draining broker {id}"), out).await?;
            }
            Step::AwaitMoves => {
                // A repeated command may bring a new rate for the reassignments in progress.
                set_throttles(&mut throttle, &state, id, &Placement::new(), rate.take(), out)
                    .await?;
                waiter.pause_for_moves(admin, &state, |it| it.replicas.contains(&id), out).await?;
            }
            Step::RemoveVoter => {
                match admin.remove_voter(id, Uuid::nil()).await? {
                    Err(refusal) if refusal.error == ResponseError::VoterNotFound => {}
                    removed => removed?,
                }
                waiter.pause(format!("Removed node {id} from the quorum's voters"), out).await?;
            }
            Step::AwaitStop if given.has("no-wait") => {
                let text = format!(
                    "Broker {id} has no replicas. Stop it, and repeat this command to \
                     unregister it."
                );
                return given.report(&json!({"broker": id, "unregistered": false}), &text, out);
            }
            Step::AwaitStop => {
                let text = format!("Broker {id} has no replicas. Stop it now; waiting for that");
                waiter.pause(text, out).await?;
            }
            Step::Unregister => {
                let text = match admin.unregister_broker(id).await? {
                    Err(refusal) if refusal.error == ResponseError::BrokerIdNotRegistered => {
                        format!("Broker {id} is not registered and has no replicas.")
                    }
                    done => done.map(|()| format!("Broker {id} is decommissioned."))?,
                };
                return given.report(&json!({"broker": id, "unregistered": true}), &text, out);
            }
        }
        // From here on an obstacle may be brief, such as a leader election, so wait it out.
        step = loop {
            let needs_plan = |state: &ClusterState| {
                state.partitions.values().any(|it| it.target().contains(&id))
            };
            state = waiter.fetch(admin, needs_plan, out).await?;
            match next_step(&state, id) {
                Ok(step) => break step,
                Err(why) => waiter.pause(format!("Broker {id} must wait: {why}"), out).await?,
            }
        };
    }
}

fn print_dry_run(
    given: &ParsedArgs,
    id: i32,
    step: &Step,
    load: &Load,
    out: &mut Out,
) -> Result<(), Stop> {
    let mut rows = Vec::new();
    if let Step::Reassign(Plan { targets, .. }) = step {
        let is_summarised = targets.len() > moves::MAX_LISTED;
        if is_summarised {
            moves::print_by_topic(targets, &load.sizes, out)?;
        }
        for (at, replicas) in targets {
            if !is_summarised {
                out.line(format!("{at}: to brokers {replicas:?}"))?;
            }
            rows.push(
                json!({"topic": &*at.topic, "partition": at.partition, "replicas": replicas}),
            );
        }
    }
    let proposed = json!({"version": 1, "partitions": rows});
    let text = format!("Broker {id} can be decommissioned. Nothing was changed.");
    given.report(&json!({"broker": id, "unregistered": false, "proposed": proposed}), &text, out)
}

/// Requests the running moves off the broker again. Those of the balancer then count as the
/// command's, so that the cluster does not remove the command's rate as unused.
async fn take_over_moves(admin: &Admin, id: i32) -> Result<(), Stop> {
    let state = ClusterState::fetch(admin).await?;
    let leaving = state.partitions.iter().filter(|(_, it)| it.removing.contains(&id));
    let targets: BTreeMap<_, _> = leaving.map(|(at, it)| (at.clone(), Some(it.target()))).collect();
    if !targets.is_empty() {
        // A move whose repetition is refused goes on as it was.
        admin.reassign(&targets, true).await?;
    }
    Ok(())
}

/// Throttles the moves off the broker: those in progress, and the `new` ones.
async fn set_throttles(
    throttle: &mut CommandRate<'_>,
    state: &ClusterState,
    id: i32,
    new: &Placement,
    rate: Option<i64>,
    out: &mut Out,
) -> Result<(), Stop> {
    let Some(rate) = rate else { return Ok(()) };
    let own = || state.partitions.iter().filter(|(_, it)| it.replicas.contains(&id));
    let before = own().map(|(at, it)| (at.clone(), it.original())).collect();
    let mut after: Placement = own().map(|(at, it)| (at.clone(), it.target())).collect();
    after.extend(new.clone());
    throttle.set(Reassignment { before: &before, after: &after }, rate, out).await
}

/// Runs `unregister`. Under Kafka's script name it does not check for replicas, like Kafka's tool.
pub(super) async fn unregister(
    admin: &Admin,
    given: &ParsedArgs,
    out: &mut Out,
) -> Result<(), Stop> {
    let id = given.number("id")?.unwrap_or_default();
    if given.is_native() && !given.uses_controllers() {
        check_replicas(admin, id, given.has("force")).await?;
    } else if given.is_native() && !given.has("force") {
        return Err(Stop::error(format!(
            "the controllers do not tell whether broker {id} still has replicas: use \
             --bootstrap-server, or add --force"
        )));
    }
    match admin.unregister_broker(id).await {
        Err(ClientError::Unsupported { .. }) => {
            out.error("The brokers are too old to support unregistering a broker.")
        }
        done => {
            done??;
            let done = format!("Broker {id} is no longer registered.");
            given.report(&json!({"unregistered": id}), &done, out)
        }
    }
}

/// Fails if a partition still depends on the broker, unless `force` is set. Otherwise warns about
/// the replicas that it leaves missing.
async fn check_replicas(admin: &Admin, id: i32, force: bool) -> Result<(), Stop> {
    let (mut hosted, mut offline, mut is_needed) = (Vec::new(), Vec::new(), false);
    for topic in admin.list_topics().await? {
        let name = topic.name.as_ref().map(|name| name.as_str()).unwrap_or_default();
        for it in topic.partitions.iter().filter(|it| it.replica_nodes.contains(&id.into())) {
            let at = TopicPartition::new(name, it.partition_index);
            if it.leader_id.0 < 0 {
                offline.push(at.clone());
            }
            is_needed |= it.leader_id.0 < 0 || it.isr_nodes.contains(&id.into());
            hosted.push(at);
        }
    }
    let hidden = match force {
        true => Hidden::of(admin).await,
        false => Hidden::fetch(admin, Route::Any).await?,
    };
    if let Some(doubt) = &hidden.doubt {
        eprintln!("WARN {doubt}");
    }
    let unseen = Vec::from_iter(hidden.partitions().filter(|it| it.replicas.contains(&id)));
    is_needed |= unseen.iter().any(|it| it.leader < 0 || it.isr.contains(&id));
    let hosted = [some_of(hosted.iter()), some_partitions(unseen.len())];
    let hosted = Vec::from_iter(hosted.into_iter().flatten()).join(" and ");
    if hosted.is_empty() {
        return Ok(());
    }
    if is_needed && !force {
        return Err(Stop::error(format!(
            "broker {id} still has replicas of {hosted}: `ottla cluster decommission {id}` moves \
             them and then unregisters it. --force unregisters it and leaves them missing"
        )));
    }
    if let Some(first) = offline.first() {
        eprintln!(
            "WARN broker {id} may have the only complete replica of {}, such as {first}; records \
             that no other replica has are given up",
            counted(offline.len(), "offline partition")
        );
    }
    if let Some(offline) = some_partitions(unseen.iter().filter(|it| it.leader < 0).count()) {
        eprintln!(
            "WARN broker {id} may have the only complete replica of {offline}; records that no \
             other replica has are given up"
        );
    }
    eprintln!("WARN a replica of {hosted} stays missing until `ottla cluster balance --execute`");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(state: &ClusterState, id: i32) -> Result<Step, String> {
        next_step(state, id).map(|step| match step {
            Step::Reassign(plan) => Step::Reassign(Plan { moves: Vec::new(), ..plan }),
            other => other,
        })
    }

    fn first(state: &mut ClusterState) -> &mut Partition {
        state.partitions.values_mut().next().unwrap()
    }

    fn reassign(replicas: &[i32]) -> Step {
        let targets = [(TopicPartition::new("t", 0), replicas.to_vec())].into();
        Step::Reassign(Plan { targets, ..Plan::default() })
    }

    #[test]
    fn a_voter_is_drained_then_demoted_then_stopped_then_unregistered() {
        let mut state = ClusterState::example(4, &[&[3, 1, 2], &[1, 2]]);
        assert_eq!(step(&state, 3), Ok(reassign(&[4, 1, 2])));
        let partition = first(&mut state);
        (partition.replicas, partition.adding) = (vec![4, 1, 2, 3], vec![4]);
        partition.removing = vec![3];
        assert_eq!(step(&state, 3), Ok(Step::AwaitMoves));
        state = ClusterState::example(4, &[&[4, 1, 2], &[1, 2]]);
        assert_eq!(step(&state, 3), Ok(Step::RemoveVoter));
        state.voters.remove(&3);
        assert_eq!(step(&state, 3), Ok(Step::AwaitStop));
        state.kill(3);
        assert_eq!(step(&state, 3), Ok(Step::Unregister));
    }

    #[test]
    fn replicas_keep_their_racks_and_avoid_cordoned_brokers() {
        let mut state = ClusterState::example(5, &[&[1, 3]]);
        for (id, broker) in &mut state.brokers {
            broker.rack = Some(if *id < 3 { "a" } else { "b" }.to_owned());
            broker.is_cordoned = *id == 4;
        }
        assert_eq!(step(&state, 3), Ok(reassign(&[1, 5])));
        state.kill(5);
        assert!(step(&state, 3).expect_err("refused").contains("broker 5 in rack b is down"));
        state.brokers.remove(&5);
        assert_eq!(step(&state, 3), Ok(reassign(&[1, 2])));
    }

    #[test]
    fn a_move_towards_the_broker_gets_a_new_target_of_the_same_size() {
        let mut state = ClusterState::example(5, &[&[4, 2, 1]]);
        let partition = first(&mut state);
        (partition.adding, partition.removing) = (vec![4], vec![1]);
        state.kill(3);
        state.kill(5);
        assert_eq!(step(&state, 4), Ok(reassign(&[1, 2])));
    }

    #[test]
    fn a_hidden_topic_stops_only_the_removal_of_its_own_brokers() {
        let mut state = ClusterState::example(5, &[&[1]]);
        state.hide(&[4], &[4]);
        let refusal = step(&state, 4).expect_err("refused");
        assert!(refusal.contains("1 partition of topics") && !refusal.contains("secret"));
        assert_eq!(step(&state, 5), Ok(Step::AwaitStop));
        state.hidden.silent_brokers.insert(5);
        assert!(step(&state, 5).expect_err("refused").contains("does not list its logs"));
    }

    #[test]
    fn what_would_lose_data_or_the_quorum_is_refused() {
        let refusal = |brokers, replicas: &[i32], dead: &[i32], id| {
            let mut state = ClusterState::example(brokers, &[replicas]);
            dead.iter().for_each(|id| state.kill(*id));
            step(&state, id).expect_err("refused")
        };
        assert!(refusal(3, &[1, 2, 3], &[], 3).contains("too few brokers"));
        assert!(refusal(5, &[1, 2, 3, 4], &[5], 4).contains("too few brokers"));
        assert!(refusal(4, &[4], &[4], 4).contains("the only copy of 1 partition (t-0)"));
        assert!(refusal(5, &[4, 5], &[4, 5], 4).contains("no leader to copy from"));
        assert!(refusal(4, &[1], &[2], 3).contains("no majority (down: 2)"));
        assert!(refusal(1, &[1], &[], 1).contains("the only voter"));
    }
}
