//! `cluster cancel-moves`: cancels all reassignments, and all moves between log directories.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use ottla_client::Admin;
use ottla_inspect::state::ClusterState;
use ottla_wire::base::TopicPartition;
use serde_json::json;

use super::load::report_wait;
use crate::kit::{Out, ParsedArgs, Stop, counted, exception};
use crate::reassignment::command_rate::CommandRate;

/// Cancels what it can, and then fails if a move remains.
pub(super) async fn run(admin: &Admin, given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let mut cancelled = Vec::new();
    let mut failures = Vec::new();
    // Reassignments come first, because cancelling them does not wait for any broker.
    let moving = admin.all_reassignments().await?.into_iter().map(|it| (it.partition, None));
    for (at, result) in admin.reassign(&moving.collect(), false).await? {
        match result {
            Ok(()) => cancelled.push(at),
            Err(refusal) if refusal.error == ResponseError::NoReassignmentInProgress => {}
            Err(refusal) => failures.push(format!("{at}: {}", exception::refused(&refusal))),
        }
    }
    let state = ClusterState::fetch_for_planning(admin, report_wait).await?;
    for (broker, dir) in state.dirs().filter(|(_, dir)| !dir.future_replicas.is_empty()) {
        // Asking for the directory that a replica is in cancels its move.
        let stay =
            |at: &TopicPartition| Some((at.clone(), state.replica(broker, at)?.0.path.clone()));
        let current: BTreeMap<_, _> = dir.future_replicas.keys().filter_map(stay).collect();
        for (at, result) in admin.alter_replica_log_dirs(broker, &current).await? {
            match result {
                Ok(()) => cancelled.push(at),
                Err(ResponseError::ReplicaNotAvailable) => {}
                Err(error) => failures.push(format!("{at}: {}", exception::explained(error))),
            }
        }
    }
    CommandRate::new(admin).undo(&state.moving_topics(), out).await?;
    let text = match cancelled.len() {
        0 if failures.is_empty() => "No replica is moving.".to_owned(),
        count => format!(
            "Cancelled {}. A running `decommission` starts its moves again, and so does the \
             balancer after a pause, unless ottla.balancer.mode is off.",
            counted(count, "move")
        ),
    };
    let rows = cancelled
        .iter()
        .map(|at| json!({"topic": state.hidden.topic_name(&at.topic), "partition": at.partition}));
    failures.iter_mut().for_each(|failure| state.hidden.mask([failure]));
    given.report(&json!({"cancelled": rows.collect::<Vec<_>>()}), &text, out)?;
    match failures.is_empty() {
        true => Ok(()),
        false => Err(Stop::error(format!("these moves continue:\n{}", failures.join("\n")))),
    }
}
