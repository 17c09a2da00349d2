//! Finds out when all input of a snapshot has passed through the repartition topics to a task.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_wire::base::Offset;

use super::Snapshot;
use crate::plan::Plan;

/// The sources that records pass through. The first stage has those of the task itself, and each
/// further one the inputs of the writers of the stage before it.
#[derive(Clone, Debug)]
pub(super) struct Stages(pub(super) Vec<BTreeSet<usize>>);

/// The way of one snapshot's input through the stages.
#[derive(Clone, Debug)]
pub(super) struct Delivery {
    pub(super) began: Arc<Snapshot>,
    stage: usize,
    /// Has the ends that this stage must commit.
    goal: Arc<Snapshot>,
}

impl Stages {
    pub(super) fn leading_to(plan: &Plan, mut stage: BTreeSet<usize>) -> Self {
        let mut stages = Vec::new();
        // A sub-topology may read its own repartition topic, but no record passes a topic twice.
        while !stage.is_empty() && stages.len() < plan.sources.len() {
            let writers = stage.iter().filter_map(|it| plan.nodes[plan.sources[*it].node].remote);
            let writers = writers
                .filter_map(|node| plan.subtopologies.iter().find(|it| it.nodes.contains(&node)));
            let next = BTreeSet::from_iter(writers.flat_map(|it| it.sources.iter().copied()));
            stages.push(std::mem::replace(&mut stage, next));
        }
        Self(stages)
    }

    pub(super) fn contains(&self, source: usize) -> bool {
        self.0.iter().any(|stage| stage.contains(&source))
    }

    pub(super) fn begin(&self, now: &Arc<Snapshot>) -> Delivery {
        Delivery { began: now.clone(), stage: self.0.len() - 1, goal: now.clone() }
    }

    /// Returns whether the task has committed all of the delivery.
    pub(super) fn advance(&self, delivery: &mut Delivery, now: &Arc<Snapshot>, task: i32) -> bool {
        while delivery.stage > 0 && self.is_committed(delivery, now, task) {
            delivery.stage -= 1;
            delivery.goal = now.clone();
        }
        self.is_committed(delivery, now, task)
    }

    fn is_committed(&self, delivery: &Delivery, now: &Snapshot, task: i32) -> bool {
        self.0[delivery.stage].iter().all(|source| {
            (0..).zip(&now.partitions[*source]).all(|(partition, progress)| {
                let committed = progress.committed.unwrap_or(Offset::ZERO);
                delivery.stage == 0 && partition != task
                    || Some(committed) >= delivery.goal.end(*source, partition)
            })
        })
    }
}
