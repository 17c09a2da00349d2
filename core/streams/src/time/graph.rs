//! The gates and channels of a topology.

use std::collections::BTreeSet;
use std::ops::Range;

use ottla_wire::record::crc32c;

use super::barrier::sources_of;
use super::{NO_TIME, TableBarrier, TableHistory};
use crate::plan::Plan;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Source(usize),
    /// The step behind this gate.
    Step(usize),
}

/// Where within its task a record has come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Route {
    origin: Origin,
    /// Whether the watermark of its origin says nothing about its timestamp.
    has_own_time: bool,
}

impl Route {
    #[inline]
    pub(crate) fn from_source(source: usize) -> Self {
        Self { origin: Origin::Source(source), has_own_time: false }
    }

    #[inline]
    pub(crate) fn from_step(gate: usize) -> Self {
        Self { origin: Origin::Step(gate), has_own_time: false }
    }

    #[inline]
    pub(crate) fn with_own_time(self) -> Self {
        Self { has_own_time: true, ..self }
    }

    /// The repartition topic from which the records come with their timestamps, if they do.
    pub(super) fn repartition_source(self, plan: &Plan) -> Option<usize> {
        let Origin::Source(source) = self.origin else { return None };
        (!self.has_own_time && plan.sources[source].repartition.is_some()).then_some(source)
    }
}

/// What a gate must know about the current record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lineage {
    pub(crate) route: Route,
    /// Its partition time. It may be `NO_TIME` unless the record is out of order.
    pub(crate) partition_time: i64,
}

impl Lineage {
    /// A result of a window, a join or a timer, which is never out of order.
    #[inline]
    pub(crate) fn result_of(gate: usize) -> Self {
        Self { route: Route::from_step(gate), partition_time: NO_TIME }
    }

    #[inline]
    pub(crate) fn with_own_time(self) -> Self {
        Self { route: self.route.with_own_time(), partition_time: NO_TIME }
    }
}

/// How far the results of a step may be behind its watermark, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lag {
    pub(crate) behind: i64,
    /// The watermark of the results is rounded down to a multiple of this.
    pub(crate) multiple: i64,
    /// For how much event time the step keeps state; at least the whole lag.
    pub(crate) span: i64,
}

impl Lag {
    pub(crate) const NONE: Self = Self { behind: 0, multiple: 1, span: 0 };

    pub(super) fn output_at(self, watermark: i64) -> i64 {
        ((watermark - self.behind).div_euclid(self.multiple) * self.multiple).max(NO_TIME)
    }

    fn input_for(self, output: i64) -> i64 {
        let rounded = output.saturating_add(self.multiple - 1) / self.multiple * self.multiple;
        rounded.saturating_add(self.behind)
    }
}

/// What is behind a gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// The window, join, processor or versioned table with this store.
    Store(usize),
    /// The repartition topic that is this sink.
    Sink(usize),
}

#[derive(Clone, Debug)]
pub(crate) struct Gate {
    pub(crate) target: Target,
    routes: Vec<Route>,
    /// Empty for a repartition topic after which no step depends on time.
    pub(super) channels: Range<usize>,
    pub(super) lag: Lag,
    /// Whether it is a window of one partition that meets others only downstream. While that is
    /// idle, the step closes the windows that it has, but no later ones: its input may be delayed.
    pub(super) advances_lazily: bool,
}

/// Where the watermark of a channel comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Upstream {
    /// The timestamps of its records.
    Records,
    /// This gate in all tasks that write the repartition topic.
    Repartition(usize),
    /// This gate in the same task.
    Step(usize),
}

#[derive(Clone, Debug)]
pub(super) struct Channel {
    /// Names it in committed offsets, whatever else changes in the topology.
    pub(super) id: u32,
    pub(super) gate: usize,
    pub(super) route: Route,
    pub(super) upstream: Upstream,
    /// The input with whose offset it is committed.
    pub(super) source: usize,
    pub(super) group: Group,
}

impl Channel {
    /// Whether its records come from an input topic, through no other gate.
    pub(super) fn is_at_input(&self, plan: &Plan) -> bool {
        self.route.origin == Origin::Source(self.source)
            && plan.sources[self.source].repartition.is_none()
    }
}

/// Channels whose watermarks meet, at once or further downstream.
#[derive(Clone, Debug, Default)]
pub(super) struct Group {
    pub(super) channels: Vec<usize>,
    /// Whether they meet those of other tasks.
    pub(super) spans_tasks: bool,
    /// How far a channel may always be ahead of the lowest. It covers the lags of all steps, so the
    /// slowest input never waits.
    pub(super) drift: i64,
}

/// The last steps before a join of a stream with a table.
#[derive(Clone, Debug)]
pub(crate) struct TableLookup {
    pub(crate) stream: usize,
    /// Those of the stream.
    pub(crate) routes: Vec<Route>,
    pub(crate) table: usize,
    /// The table's store, if the join needs earlier versions of its rows.
    pub(crate) versioned_store: Option<usize>,
}

/// What records have passed through, in all tasks.
#[derive(Default)]
pub(super) struct Ancestry {
    /// The application's own input topics, as sources.
    pub(super) inputs: BTreeSet<usize>,
    pub(super) is_repartitioned: bool,
    pub(super) has_own_time: bool,
}

/// How event time flows through a topology.
#[derive(Clone, Debug, Default)]
pub struct TimeGraph {
    /// Each comes after those that it depends on.
    pub(crate) gates: Vec<Gate>,
    pub(crate) lookups: Vec<TableLookup>,
    pub(super) channels: Vec<Channel>,
    /// By sub-topology.
    pub(crate) barriers: Vec<Option<TableBarrier>>,
    pub(crate) histories: Vec<TableHistory>,
    /// For each source, the channels that must all be ahead for it to be paused.
    pub(super) aligned: Vec<Vec<usize>>,
}

impl TimeGraph {
    pub(crate) fn add_gate(&mut self, target: Target, mut routes: Vec<Route>) -> usize {
        routes.sort_unstable();
        routes.dedup();
        self.gates.push(Gate {
            target,
            routes,
            channels: 0..0,
            lag: Lag::NONE,
            advances_lazily: false,
        });
        self.gates.len() - 1
    }

    /// Connects the gates of a valid plan.
    pub(crate) fn of(plan: &Plan) -> Self {
        let mut graph = plan.time.clone();
        TableHistory::add_all(plan, &mut graph);
        let mut is_needed = vec![false; graph.gates.len()];
        for (index, gate) in graph.gates.iter().enumerate().rev() {
            is_needed[index] |= matches!(gate.target, Target::Store(_));
            for route in &gate.routes {
                if let Upstream::Repartition(writer) = graph.upstream(plan, *route) {
                    is_needed[writer] |= is_needed[index];
                }
            }
        }
        for gate in (0..is_needed.len()).filter(|gate| is_needed[*gate]) {
            graph.add_channels(plan, gate);
        }
        graph.form_groups();
        for gate in &mut graph.gates {
            if let Target::Store(store) = gate.target
                && let [channel] = &graph.channels[gate.channels.clone()]
            {
                gate.advances_lazily = channel.upstream == Upstream::Records
                    && channel.group.channels.len() > 1
                    && plan.stores[store].is_keyed_by_input();
            }
        }
        graph.barriers = plan.subtopologies.iter().map(|it| TableBarrier::of(plan, it)).collect();
        graph.aligned = (0..plan.sources.len()).map(|it| graph.aligned_by(plan, it)).collect();
        graph
    }

    /// Whether a task may have to wait for a snapshot, even without an idle timeout.
    #[must_use]
    pub fn needs_snapshots(&self) -> bool {
        self.channels.iter().any(|it| it.group.channels.len() > 1)
            || self.barriers.iter().any(Option::is_some)
            || !self.histories.is_empty()
    }

    /// Whether the records of a source move a watermark, or a join waits for them.
    #[must_use]
    pub fn depends_on(&self, source: usize) -> bool {
        self.channels.iter().any(|channel| channel.source == source) || self.is_awaited(source)
    }

    /// Whether a join waits for the records of this source to reach its table.
    fn is_awaited(&self, source: usize) -> bool {
        self.barriers.iter().flatten().any(|barrier| barrier.awaits(source))
    }

    /// Whether other tasks follow the offsets and the ends of this source.
    #[must_use]
    pub fn is_tracked(&self, source: usize) -> bool {
        self.is_awaited(source) || self.histories.iter().any(|it| it.stages.contains(source))
    }

    /// Whether the table in this store keeps earlier versions of its rows.
    #[inline]
    pub(crate) fn keeps_versions(&self, store: usize) -> bool {
        self.histories.iter().any(|it| it.store == store)
    }

    pub(super) fn ancestry(&self, plan: &Plan, routes: &[Route]) -> Ancestry {
        let mut ancestry = Ancestry::default();
        let mut routes = BTreeSet::from_iter(routes);
        while let Some(route) = routes.pop_last() {
            ancestry.has_own_time |= route.has_own_time;
            match route.origin {
                Origin::Step(gate) => routes.extend(&self.gates[gate].routes),
                Origin::Source(source) => match self.upstream(plan, Route::from_source(source)) {
                    Upstream::Repartition(writer) => {
                        ancestry.is_repartitioned = true;
                        routes.extend(&self.gates[writer].routes);
                    }
                    _ => _ = ancestry.inputs.insert(source),
                },
            }
        }
        ancestry
    }

    /// Whether a task orders its inputs by the times in their payloads. Those cannot be compared
    /// with the times at which rows were written: old events would meet an empty table.
    pub(crate) fn orders_by_payload(&self, plan: &Plan, subtopology: usize) -> bool {
        let nodes = &plan.subtopologies[subtopology].nodes;
        let lookups = self.lookups.iter().filter(|it| nodes.contains(&it.stream));
        let mut tables = lookups.flat_map(|it| sources_of(plan, it.table));
        tables.all(|source| plan.sources[source].extractor.is_some())
    }

    /// Whether records with these routes reach a step in an order that depends on scheduling.
    pub(crate) fn interleaves(&self, plan: &Plan, routes: &[Route]) -> bool {
        routes.iter().any(|route| match route.origin {
            origin if origin != routes[0].origin => true,
            Origin::Source(source) => plan.sources[source].repartition.is_some(),
            Origin::Step(gate) => self.interleaves(plan, &self.gates[gate].routes),
        })
    }

    /// The time that the inputs of the topology must reach for a gate to reach `watermark`.
    pub(super) fn input_time_for(&self, gate: usize, watermark: i64) -> i64 {
        let channels = self.channels[self.gates[gate].channels.clone()].iter();
        let times = channels.map(|channel| match channel.upstream {
            Upstream::Records => watermark,
            Upstream::Repartition(gate) | Upstream::Step(gate) => {
                self.input_time_for(gate, self.gates[gate].lag.input_for(watermark))
            }
        });
        times.fold(watermark, i64::max)
    }

    fn topic<'a>(&self, plan: &'a Plan, gate: usize) -> &'a str {
        match self.gates[gate].target {
            Target::Store(store) => &plan.stores[store].topic,
            Target::Sink(sink) => &plan.sinks[sink],
        }
    }

    fn upstream(&self, plan: &Plan, route: Route) -> Upstream {
        match route.origin {
            _ if route.has_own_time => Upstream::Records,
            Origin::Step(gate) => Upstream::Step(gate),
            Origin::Source(source) => {
                let source = &plan.sources[source];
                let writer = (0..self.gates.len()).find(|it| self.topic(plan, *it) == source.topic);
                let writer = writer.filter(|_| source.repartition.is_some());
                writer.map_or(Upstream::Records, Upstream::Repartition)
            }
        }
    }

    fn add_channels(&mut self, plan: &Plan, gate: usize) {
        let first = self.channels.len();
        for route in self.gates[gate].routes.clone() {
            let (source, origin) = match route.origin {
                Origin::Source(source) => (source, plan.sources[source].topic.as_str()),
                Origin::Step(step) => {
                    (self.channels[self.gates[step].channels.start].source, self.topic(plan, step))
                }
            };
            let name = format!("{origin} {} {}", self.topic(plan, gate), route.has_own_time);
            self.channels.push(Channel {
                id: crc32c(name.as_bytes()),
                gate,
                route,
                upstream: self.upstream(plan, route),
                source,
                group: Group::default(),
            });
        }
        self.gates[gate].channels = first..self.channels.len();
        if let Target::Store(store) = self.gates[gate].target
            && let Some(step) = &plan.stores[store].timed
        {
            self.gates[gate].lag = step.lag();
        }
    }

    fn form_groups(&mut self) {
        let mut labels = Vec::from_iter(0..self.gates.len());
        for channel in &self.channels {
            if let Upstream::Repartition(gate) | Upstream::Step(gate) = channel.upstream {
                let merged = labels[gate];
                let kept = labels[channel.gate];
                labels.iter_mut().filter(|it| **it == merged).for_each(|it| *it = kept);
            }
        }
        let mut groups = vec![Group::default(); self.gates.len()];
        for (gate, label) in self.gates.iter().zip(&labels) {
            let group = &mut groups[*label];
            group.channels.extend(gate.channels.clone());
            group.spans_tasks |= matches!(gate.target, Target::Sink(_));
            group.drift = group.drift.saturating_add(gate.lag.span);
        }
        self.channels.iter_mut().for_each(|it| it.group = groups[labels[it.gate]].clone());
    }

    /// Pausing an input must never stop the slowest channel. That could happen if the input feeds a
    /// table for which a join waits, or a channel that measures time further downstream.
    fn aligned_by(&self, plan: &Plan, source: usize) -> Vec<usize> {
        let measuring = self.channels.iter().enumerate().filter(|(_, channel)| {
            channel.upstream == Upstream::Records && channel.group.channels.len() > 1
        });
        if self.is_awaited(source) || !measuring.clone().all(|(_, it)| it.is_at_input(plan)) {
            return Vec::new();
        }
        measuring.filter(|(_, it)| it.source == source).map(|(index, _)| index).collect()
    }
}
