//! Plans, starts and follows reassignments, which also change a replication factor.

use ottla_placement::{Goal, Obstacle, Reason};
use ottla_wire::base::TopicPartition;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Viewer, all_accepted};
use crate::hidden::Hidden;
use crate::state::{ClusterState, Partition};
use crate::{Error, counted};

/// What a topic's replicas should look like.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PlanRequest {
    topic: String,
    /// By default it stays, and the replicas are spread evenly instead.
    replication_factor: Option<usize>,
    /// Brokers that are to keep no replica of the topic.
    #[serde(default)]
    exclude: Vec<i32>,
}

/// Reassignments to start or cancel.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Moves {
    moves: Vec<Move>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Move {
    topic: String,
    partition: i32,
    /// The new replicas, preferred leader first. Null cancels a running reassignment.
    #[serde(deserialize_with = "Option::deserialize")]
    replicas: Option<Vec<i32>>,
    /// The replicas at the time of the plan. A request with outdated ones is refused.
    #[serde(default)]
    current: Vec<i32>,
}

impl Move {
    fn is_planned(&self) -> bool {
        self.replicas.is_some() && !self.current.is_empty()
    }
}

/// A reassignment in progress.
#[derive(Debug, Serialize, ToSchema)]
pub struct RunningMove {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    adding: Vec<i32>,
    removing: Vec<i32>,
    /// The size of the largest replica.
    bytes: Option<i64>,
    /// The size of the smallest new replica.
    copied_bytes: Option<i64>,
}

impl Viewer {
    /// Lists the reassignments in progress.
    pub async fn reassignments(&self) -> Result<Vec<RunningMove>, Error> {
        let running = self.admin.all_reassignments().await?;
        if running.is_empty() {
            return Ok(Vec::new());
        }
        let sizes = self.sizes(&self.live_brokers().await?).await;
        let hidden = Hidden::of(&self.admin).await;
        let each = running.into_iter().map(|it| RunningMove {
            bytes: it.replicas.iter().filter_map(|id| sizes.of(*id, &it.partition)).max(),
            copied_bytes: it.adding.iter().map(|id| sizes.of(*id, &it.partition)).min().flatten(),
            topic: hidden.topic_name(&it.partition.topic).to_owned(),
            partition: it.partition.partition,
            replicas: it.replicas,
            adding: it.adding,
            removing: it.removing,
        });
        Ok(each.collect())
    }

    /// Plans the moves for one topic. Changes nothing.
    pub async fn plan_moves(&self, request: &PlanRequest) -> Result<Moves, Error> {
        self.metadata(&request.topic).await?;
        plan(&ClusterState::fetch_for_planning(&self.admin, drop).await?, request)
    }

    /// Starts or cancels reassignments.
    pub async fn reassign(&self, Moves { moves }: Moves) -> Result<(), Error> {
        if moves.iter().any(Move::is_planned) {
            check_current(&ClusterState::fetch(&self.admin).await?, &moves)?;
        }
        let each = moves.into_iter();
        let targets = each.map(|it| (TopicPartition::new(&*it.topic, it.partition), it.replicas));
        all_accepted(self.admin.reassign(&targets.collect(), false).await?)
    }
}

/// Fails if somebody else, such as the balancer, has moved a partition since the plan.
fn check_current(state: &ClusterState, moves: &[Move]) -> Result<(), Error> {
    for planned in moves.iter().filter(|it| it.is_planned()) {
        let at = TopicPartition::new(&*planned.topic, planned.partition);
        let target = state.partitions.get(&at).map(Partition::target);
        // A confirmation may be repeated.
        if target.as_ref().is_some_and(|it| *it != planned.current) && target != planned.replicas {
            return Err(Error::outdated(format!("the replicas of {at} have changed")));
        }
    }
    Ok(())
}

fn plan(state: &ClusterState, request: &PlanRequest) -> Result<Moves, Error> {
    if request.replication_factor == Some(0) {
        return Err(Error::Invalid("the replication factor must be at least 1".to_owned()));
    }
    let (mut planner, mut before) = (state.planner(&request.exclude), state.targets());
    for (at, partition) in &state.partitions {
        if *at.topic != *request.topic {
            planner.pinned.insert(at.clone());
        } else if partition.is_moving() {
            return Err(Error::Invalid(format!("{at} is being reassigned: wait, or cancel that")));
        } else {
            let count = request.replication_factor.unwrap_or(partition.replicas.len());
            planner.replicas.insert(at.clone(), count);
            before.insert(at.clone(), shrink(state, partition, count, &request.exclude));
        }
    }
    let goal = if request.replication_factor.is_some() { Goal::Replace } else { Goal::Balance };
    let plan = planner.plan(&before, goal);
    let is_refusal = |it: &&Obstacle| match it {
        Obstacle::NoRoom { reason, .. } => *reason != Reason::SharedRack,
        _ => false,
    };
    if let Some(obstacle) = plan.obstacles.iter().find(is_refusal) {
        return Err(Error::Invalid(obstacle.to_string()));
    }
    let mut after = before;
    after.extend(plan.targets);
    let mut moves = Vec::new();
    for (at, count) in planner.replicas {
        let replicas = after.remove(&at).unwrap_or_default();
        if replicas.len() < count || replicas.iter().any(|id| request.exclude.contains(id)) {
            let (wanted, brokers) =
                (counted(count, "replica"), counted(planner.brokers.len(), "broker"));
            return Err(Error::Invalid(format!("{at} needs {wanted}, and {brokers} can take one")));
        }
        let current = state.partitions.get(&at).map(Partition::target).unwrap_or_default();
        if replicas != current {
            let (topic, partition) = (at.topic.to_string(), at.partition);
            moves.push(Move { topic, partition, replicas: Some(replicas), current });
        }
    }
    Ok(Moves { moves })
}

/// Drops replicas down to `count`: first the excluded ones, then those that are out of sync, then
/// those that share a rack, and the preferred leader last.
fn shrink(state: &ClusterState, partition: &Partition, count: usize, excluded: &[i32]) -> Vec<i32> {
    let rack = |id: &i32| state.brokers.get(id).and_then(|broker| broker.rack.as_ref());
    let mut replicas = partition.replicas.clone();
    while replicas.len() > count {
        let worst = replicas.iter().copied().max_by_key(|id| {
            let in_rack = replicas.iter().filter(|other| rack(other) == rack(id)).count();
            (excluded.contains(id), !partition.isr.contains(id), in_rack)
        });
        replicas.retain(|id| Some(*id) != worst);
    }
    replicas
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(state: &ClusterState, count: usize, exclude: &[i32]) -> Option<Vec<Vec<i32>>> {
        let request = PlanRequest {
            topic: "t".to_owned(),
            replication_factor: Some(count),
            exclude: exclude.to_vec(),
        };
        Some(plan(state, &request).ok()?.moves.into_iter().filter_map(|it| it.replicas).collect())
    }

    #[test]
    fn a_new_replication_factor_keeps_the_in_sync_replicas() {
        let mut state = ClusterState::example(3, &[&[1, 2], &[2, 3]]);
        assert_eq!(planned(&state, 3, &[]).unwrap(), [[1, 2, 3], [2, 3, 1]]);
        assert_eq!(planned(&state, 1, &[]).unwrap(), [[1], [2]]);
        assert_eq!(planned(&state, 2, &[3]).unwrap(), [[2, 1]]);
        state.kill(2);
        assert_eq!(planned(&state, 1, &[]).unwrap(), [[1], [3]]);
    }

    #[test]
    fn a_plan_applies_only_to_the_replicas_that_it_was_made_for() {
        let state = |replicas: &[i32]| ClusterState::example(3, &[replicas]);
        let request =
            PlanRequest { topic: "t".to_owned(), replication_factor: Some(1), exclude: Vec::new() };
        let moves = plan(&state(&[1, 2]), &request).unwrap().moves;
        let holds =
            [&[1, 2][..], &[1], &[2, 3]].map(|it| check_current(&state(it), &moves).is_ok());
        assert_eq!(holds, [true, true, false]);
    }

    #[test]
    fn a_plan_that_lacks_brokers_is_rejected() {
        let state = ClusterState::example(2, &[&[1, 2]]);
        for (count, exclude) in [(0, &[][..]), (3, &[]), (usize::MAX, &[]), (2, &[1])] {
            assert_eq!(planned(&state, count, exclude), None);
        }
    }
}
