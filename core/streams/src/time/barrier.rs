//! Makes a stream wait for the rows of a table that are still on their way through repartition
//! topics. Watermarks would not do: most tables are idle most of the time.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Snapshot;
use super::delivery::{Delivery, Stages};
use crate::plan::{Plan, Subtopology};
use crate::task::Input;

/// Lets the streams of a task pass up to their ends in a snapshot, once all input of its tables in
/// that snapshot has reached the task.
#[derive(Clone, Debug)]
pub(crate) struct TableBarrier {
    streams: BTreeSet<usize>,
    /// The way of the rows.
    stages: Stages,
    delivery: Option<Delivery>,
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
        let stages = Stages::leading_to(plan, stage);
        let is_needed = !stages.0.is_empty() && !streams.is_empty();
        let is_circular = streams.iter().any(|source| stages.contains(*source));
        (is_needed && !is_circular).then_some(Self { streams, stages, delivery: None })
    }

    pub(super) fn awaits(&self, source: usize) -> bool {
        self.stages.contains(source)
    }

    pub(crate) fn start(&self, inputs: &mut [Input]) {
        for input in inputs {
            input.is_awaited = self.awaits(input.source);
            input.limit = self.streams.contains(&input.source).then(|| input.position());
        }
    }

    pub(crate) fn on_snapshot(&mut self, now: &Arc<Snapshot>, task: i32, inputs: &mut [Input]) {
        for mut delivery in self.delivery.take().into_iter().chain([self.stages.begin(now)]) {
            if !self.stages.advance(&mut delivery, now, task) {
                self.delivery = Some(delivery);
                return;
            }
            for input in inputs.iter_mut().filter(|input| input.limit.is_some()) {
                input.limit = input.limit.max(delivery.began.end(input.source, task));
            }
        }
    }
}
