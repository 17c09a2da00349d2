//! The watermarks of one task: how they advance, what is published, and which inputs must pause.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_wire::base::{Offset, TopicPartition};

use super::graph::Upstream;
use super::idle::Idleness;
use super::snapshot::Report;
use super::{Lineage, NO_TIME, Snapshot, Target};
use crate::plan::Plan;
use crate::store::{Register, Store};
use crate::task::Input;

/// The most watermarks that wait for the records before them. A further one replaces the last.
const MAX_PENDING: usize = 16;

/// The number of parts in which an input uses up its lead, and regains it.
const LEAD_PARTS: usize = 4;

/// An estimate of the state that a record causes besides its own bytes.
const STATE_BYTES_PER_RECORD: usize = 512;

/// How far event time has advanced in a task. With several steps, it is that of the slowest.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Watermark {
    /// In milliseconds since the Unix epoch; `None` until each partition has a record or is idle.
    pub time: Option<i64>,
    /// The input partition that is furthest behind. Another task may be reading it.
    pub held_back_by: TopicPartition,
}

/// A watermark that holds once the input has been processed up to `end`.
struct Pending {
    end: Offset,
    watermark: i64,
}

struct ChannelState {
    /// The index into the task's inputs.
    input: usize,
    watermark: i64,
    /// The watermark when no step last had due work.
    finished: i64,
    highest: i64,
    committed: Option<Report>,
    pending: VecDeque<Pending>,
    idleness: Idleness,
    /// The watermark after each used part of the lead.
    lead: VecDeque<i64>,
}

struct Undo {
    channel: usize,
    watermark: i64,
    highest: i64,
}

pub(crate) struct Watermarks {
    plan: Arc<Plan>,
    partition: i32,
    /// By the plan's index; `None` for those of other tasks.
    channels: Vec<Option<ChannelState>>,
    undo: Vec<Undo>,
    snapshot: Option<Arc<Snapshot>>,
    /// Whether `advance` may have something to do.
    pub(crate) may_advance: bool,
}

impl Watermarks {
    /// Continues from the metadata of the inputs. Without it, a step continues from its store.
    pub(crate) fn new(
        plan: &Arc<Plan>,
        partition: i32,
        wall_ms: i64,
        inputs: &[Input],
        stores: &[Store],
    ) -> Self {
        let channels = plan.time.channels.iter().map(|channel| {
            let input = inputs.iter().position(|it| it.source == channel.source)?;
            let committed = Report::parse(&inputs[input].metadata, channel.id);
            let stored = match plan.time.gates[channel.gate].target {
                Target::Store(store) => stores[store].register(Register::TIME),
                Target::Sink(_) => NO_TIME,
            };
            let watermark = committed.map_or(stored, |it| it.watermark);
            Some(ChannelState {
                input,
                watermark,
                finished: watermark,
                highest: committed.map_or(stored, |it| it.highest),
                committed,
                pending: VecDeque::new(),
                idleness: Idleness::new(wall_ms, watermark),
                lead: VecDeque::new(),
            })
        });
        Self {
            plan: plan.clone(),
            partition,
            channels: channels.collect(),
            undo: Vec::new(),
            snapshot: None,
            may_advance: true,
        }
    }

    fn own(&self) -> impl Iterator<Item = (usize, &ChannelState)> + Clone {
        self.channels.iter().enumerate().filter_map(|(index, it)| Some((index, it.as_ref()?)))
    }

    /// Passes a record through a gate, and returns its partition time. `timestamp` is `NO_TIME` if
    /// it is not to be trusted.
    #[inline]
    pub(crate) fn observe(
        &mut self,
        gate: usize,
        lineage: Lineage,
        timestamp: i64,
        wall_ms: i64,
        stores: &mut [Store],
    ) -> i64 {
        let graph = &self.plan.time;
        let mut channels = graph.gates[gate].channels.clone();
        let Some(channel) = channels.find(|it| graph.channels[*it].route == lineage.route) else {
            debug_assert!(graph.gates[gate].channels.is_empty(), "a record took an unknown route");
            return NO_TIME;
        };
        let state = self.channels[channel].as_mut().expect("the task has the record's input");
        let upstream = graph.channels[channel].upstream;
        if let Upstream::Repartition(_) = upstream {
            // The writer may be of a release that publishes nothing.
            state.highest = state.highest.max(timestamp);
        }
        if upstream != Upstream::Records {
            return lineage.partition_time.max(timestamp);
        }
        if timestamp == NO_TIME {
            return state.highest;
        }
        // The partition is not idle, so its own records decide its watermark again.
        state.idleness.active_ms = wall_ms;
        state.pending.clear();
        let highest = state.highest.max(timestamp);
        if highest != state.highest || highest != state.watermark {
            self.undo.push(Undo { channel, watermark: state.watermark, highest: state.highest });
            state.highest = highest;
            state.watermark = highest;
            self.update_step(gate, stores);
        }
        highest
    }

    fn update_step(&self, gate: usize, stores: &mut [Store]) {
        let gate = &self.plan.time.gates[gate];
        let channels = self.channels[gate.channels.clone()].iter().flatten();
        let times = channels.map(|it| if gate.advances_lazily { it.highest } else { it.watermark });
        if let Target::Store(store) = gate.target
            && let Some(lowest) = times.min()
            && lowest > stores[store].register(Register::TIME)
        {
            stores[store].set_register(Register::TIME, lowest);
        }
    }

    #[inline]
    pub(crate) fn savepoint(&mut self) {
        self.undo.clear();
    }

    /// Forgets the records since the last savepoint.
    pub(crate) fn undo(&mut self) {
        while let Some(Undo { channel, watermark, highest }) = self.undo.pop() {
            let state = self.channels[channel].as_mut().expect("the channel had a record");
            state.watermark = watermark;
            state.highest = highest;
        }
    }

    pub(crate) fn on_snapshot(
        &mut self,
        snapshot: Arc<Snapshot>,
        inputs: &[Input],
        wall_ms: i64,
        idle_timeout_ms: Option<i64>,
    ) {
        for (channel, state) in self.plan.time.channels.iter().zip(&mut self.channels) {
            let Some(state) = state else { continue };
            let Some(end) = snapshot.end(channel.source, self.partition) else { continue };
            let current = state.pending.back().map_or(state.watermark, |it| it.watermark);
            let watermark = match channel.upstream {
                Upstream::Step(_) => continue,
                Upstream::Repartition(writer) => snapshot.watermark(&self.plan.time, writer),
                Upstream::Records => {
                    // The task may have read further while the snapshot was on its way.
                    let known_end = end.max(inputs[state.input].position());
                    if channel.is_at_input(&self.plan) {
                        state.idleness.on_end(known_end, wall_ms.max(snapshot.wall_ms));
                    }
                    let group = snapshot.group(&channel.group, self.partition);
                    state.idleness.on_snapshot(snapshot.wall_ms, group, current, idle_timeout_ms)
                }
            };
            if watermark > current {
                state.pending.truncate(MAX_PENDING - 1);
                state.pending.push_back(Pending { end, watermark });
                self.may_advance = true;
            }
        }
        self.snapshot = Some(snapshot);
    }

    /// Raises one watermark, if any can rise. No step may have due work or an async call in flight,
    /// or the watermark would overtake their results.
    pub(crate) fn advance(&mut self, inputs: &[Input], stores: &mut [Store]) -> bool {
        let graph = &self.plan.time;
        let mut may_advance = false;
        for (index, channel) in graph.channels.iter().enumerate() {
            if self.channels[index].is_some()
                && let Upstream::Step(gate) = channel.upstream
                && let Target::Store(store) = graph.gates[gate].target
            {
                may_advance = true;
                let gate = &graph.gates[gate];
                let mut time = stores[store].register(Register::TIME);
                if gate.advances_lazily
                    && let Some(input) = &self.channels[gate.channels.start]
                    && input.watermark > time
                    && let Some(step) = &self.plan.stores[store].timed
                {
                    time = input.watermark;
                    let due = step.next_due(&stores[store]);
                    if due <= time {
                        stores[store].set_register(Register::TIME, due);
                        return true;
                    }
                }
                let output = gate.lag.output_at(time);
                if let Some(state) = &mut self.channels[index]
                    && output > state.watermark
                {
                    state.watermark = output;
                    self.update_step(channel.gate, stores);
                    return true;
                }
            }
        }
        self.channels.iter_mut().flatten().for_each(|state| state.finished = state.watermark);
        for (channel, state) in graph.channels.iter().zip(&mut self.channels) {
            let Some(state) = state else { continue };
            let Some(next) = state.pending.front() else { continue };
            may_advance = true;
            if inputs[state.input].position() >= next.end {
                state.watermark = next.watermark;
                state.pending.pop_front();
                self.update_step(channel.gate, stores);
                return true;
            }
        }
        self.may_advance = may_advance;
        false
    }

    /// Raises the channels of the first gate whose watermarks differ to the highest of them.
    /// Returns whether there was one. No record may be on its way to the task.
    pub(crate) fn skip_idle_timeout(&mut self, stores: &mut [Store]) -> bool {
        for (index, gate) in self.plan.time.gates.iter().enumerate() {
            let channels = &mut self.channels[gate.channels.clone()];
            let highest = channels.iter().flatten().map(|it| it.watermark).fold(NO_TIME, i64::max);
            if channels.iter().flatten().any(|it| it.watermark < highest) {
                channels.iter_mut().flatten().for_each(|it| it.watermark = highest);
                self.update_step(index, stores);
                self.may_advance = true;
                return true;
            }
        }
        false
    }

    /// Whether a source pauses when it is ahead of the others.
    pub(crate) fn is_aligned(&self, source: usize) -> bool {
        !self.plan.time.aligned[source].is_empty()
    }

    /// Counts a processed record against the lead of its input, which is `max_bytes` of state.
    pub(crate) fn use_lead(&mut self, input: &mut Input, record_bytes: usize, max_bytes: usize) {
        input.lead_bytes += record_bytes + STATE_BYTES_PER_RECORD;
        if input.lead_bytes < max_bytes / LEAD_PARTS {
            return;
        }
        input.lead_bytes = 0;
        for channel in &self.plan.time.aligned[input.source] {
            let state = self.channels[*channel].as_mut().expect("the task has this input");
            if state.lead.len() == LEAD_PARTS {
                state.lead.pop_front();
            }
            state.lead.push_back(state.highest);
        }
        self.align(input);
    }

    /// Decides whether an input has used up its lead (Flink's watermark alignment). The lowest
    /// watermark includes the readers of repartition topics, so their writers wait for them too.
    pub(crate) fn align(&mut self, input: &mut Input) {
        let channels = &self.plan.time.aligned[input.source];
        input.is_ahead = !channels.is_empty();
        for channel in channels {
            let group = &self.plan.time.channels[*channel].group;
            let lowest = if group.spans_tasks {
                self.snapshot.as_ref().map(|it| it.group(group, self.partition).watermark)
            } else {
                group
                    .channels
                    .iter()
                    .flat_map(|it| &self.channels[*it])
                    .map(|it| it.watermark)
                    .min()
            };
            let allowed = lowest.unwrap_or(NO_TIME).saturating_add(group.drift);
            let state = self.channels[*channel].as_mut().expect("the task has this input");
            state.lead.retain(|time| *time > allowed);
            input.is_ahead &= state.lead.len() == LEAD_PARTS;
        }
    }

    fn report(&self, channel: usize, stores: &[Store]) -> Option<Report> {
        let state = self.channels[channel].as_ref()?;
        let channel = &self.plan.time.channels[channel];
        let mut due = i64::MAX;
        if let Target::Store(store) = self.plan.time.gates[channel.gate].target
            && let Some(step) = &self.plan.stores[store].timed
        {
            due = self.plan.time.input_time_for(channel.gate, step.next_due(&stores[store]));
        }
        let is_remote = matches!(channel.upstream, Upstream::Repartition(_));
        let watermark = if is_remote { state.finished } else { state.watermark };
        Some(Report { watermark, highest: state.highest, due })
    }

    /// Whether there is anything new to publish.
    pub(crate) fn has_changed(&self, stores: &[Store]) -> bool {
        self.own().any(|(channel, state)| self.report(channel, stores) != state.committed)
    }

    /// The words for the metadata of the offset of the input with this index.
    pub(crate) fn reports(&self, input: usize, stores: &[Store]) -> Vec<String> {
        let channels = self.own().filter(|(_, state)| state.input == input);
        let words = channels.filter_map(|(channel, _)| {
            Some(self.report(channel, stores)?.format(self.plan.time.channels[channel].id))
        });
        words.collect()
    }

    pub(crate) fn commit(&mut self, stores: &[Store]) {
        for channel in 0..self.channels.len() {
            let report = self.report(channel, stores);
            if let Some(state) = &mut self.channels[channel] {
                state.committed = report;
            }
        }
    }

    pub(crate) fn status(&self) -> Option<Watermark> {
        let (channel, state) = self.own().min_by_key(|(_, state)| state.watermark)?;
        let topic = &self.plan.sources[self.plan.time.channels[channel].source].topic;
        let held_back_by = match &self.snapshot {
            Some(snapshot) if state.pending.is_empty() => {
                snapshot.slowest_input(&self.plan, channel, self.partition)
            }
            _ => TopicPartition::new(topic.as_str(), self.partition),
        };
        Some(Watermark { time: Some(state.watermark).filter(|it| *it != NO_TIME), held_back_by })
    }
}
