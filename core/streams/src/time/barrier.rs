//! Makes a stream wait for the rows of a table that are still on their way through repartition
//! topics. Watermarks would not do: most tables are idle most of the time.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_wire::base::Offset;

use super::Snapshot;
use crate::plan::{Plan, Subtopology};
use crate::task::Input;

/// Lets the streams of a task pass up to their ends in a snapshot, once all input of its tables in
/// that snapshot has reached the task.
#[derive(Clone, Debug)]
pub(crate) struct TableBarrier {
    streams: BTreeSet<usize>,
    /// The sources that rows pass through. The first stage has those of the task itself, and each
    /// further one the inputs of the writers of the stage before it.
    stages: Vec<BTreeSet<usize>>,
    round: Option<Round>,
}

#[derive(Clone, Debug)]
struct Round {
    began: Arc<Snapshot>,
    stage: usize,
    /// Has the ends that this stage must commit.
    goal: Arc<Snapshot>,
}

/// The sources from which records reach a step within its task.
pub(super) fn sources_of(plan: &Plan, node: usize) -> Vec<usize> {
    let mut nodes = BTreeSet::from([node]);
    for index in (0..=node).rev() {
        if nodes.contains(&index) {
            nodes.extend(&plan.nodes[index].parents);
        }
    }
    (0..plan.sources.len()).filter(|it| nodes.contains(&plan.sources[*it].node)).collect()
}

impl TableBarrier {
    /// Returns `None` if no table is repartitioned, or if one depends on the task that would wait.
    pub(super) fn of(plan: &Plan, part: &Subtopology) -> Option<Self> {
        let lookups = plan.time.lookups.iter().filter(|it| part.nodes.contains(&it.stream));
        let tables = BTreeSet::from_iter(lookups.clone().flat_map(|it| sources_of(plan, it.table)));
        let streams = BTreeSet::from_iter(lookups.flat_map(|it| sources_of(plan, it.stream)));
        let streams = &streams - &tables;
        let mut stage = tables;
        stage.retain(|source| plan.sources[*source].repartition.is_some());
        let mut stages = Vec::new();
        while !stage.is_empty() {
            let writers = stage.iter().filter_map(|it| plan.nodes[plan.sources[*it].node].remote);
            let writers = writers
                .filter_map(|node| plan.subtopologies.iter().find(|it| it.nodes.contains(&node)));
            let next = BTreeSet::from_iter(writers.flat_map(|it| it.sources.iter().copied()));
            if !next.is_disjoint(&streams) {
                return None;
            }
            stages.push(std::mem::replace(&mut stage, next));
            // A sub-topology may read its own repartition topic, but no row passes a topic twice.
            if stages.len() == plan.sources.len() {
                break;
            }
        }
        (!stages.is_empty() && !streams.is_empty()).then_some(Self { streams, stages, round: None })
    }

    pub(super) fn awaits(&self, source: usize) -> bool {
        self.stages.iter().any(|stage| stage.contains(&source))
    }

    pub(crate) fn start(&self, inputs: &mut [Input]) {
        for input in inputs {
            input.is_awaited = self.awaits(input.source);
            input.limit = self.streams.contains(&input.source).then(|| input.position());
        }
    }

    pub(crate) fn on_snapshot(&mut self, now: &Arc<Snapshot>, task: i32, inputs: &mut [Input]) {
        let next = Round { began: now.clone(), stage: self.stages.len() - 1, goal: now.clone() };
        for mut round in self.round.take().into_iter().chain([next]) {
            while round.stage > 0 && self.is_committed(&round, now, task) {
                round.stage -= 1;
                round.goal = now.clone();
            }
            if !self.is_committed(&round, now, task) {
                self.round = Some(round);
                return;
            }
            for input in inputs.iter_mut().filter(|input| input.limit.is_some()) {
                input.limit = input.limit.max(round.began.end(input.source, task));
            }
        }
    }

    fn is_committed(&self, round: &Round, now: &Snapshot, task: i32) -> bool {
        self.stages[round.stage].iter().all(|source| {
            (0..).zip(&now.partitions[*source]).all(|(partition, progress)| {
                let committed = progress.committed.unwrap_or(Offset::ZERO);
                round.stage == 0 && partition != task
                    || Some(committed) >= round.goal.end(*source, partition)
            })
        })
    }
}
