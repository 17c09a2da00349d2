//! The committed progress of all tasks, and its format in the metadata of their offsets.

use ottla_wire::base::{Offset, TopicPartition};

use super::NO_TIME;
use super::graph::{Group, Target, TimeGraph, Upstream};
use crate::plan::Plan;

/// What a task publishes about a channel. It is one word of the metadata of an offset:
/// `w{channel id}={watermark},{highest},{due}`. Unknown words and further numbers are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) watermark: i64,
    /// The highest timestamp of its records.
    pub(super) highest: i64,
    /// The input time at which its step next has work.
    pub(super) due: i64,
}

impl Report {
    /// A task that has published nothing holds the watermark back.
    const UNKNOWN: Self = Self { watermark: NO_TIME, highest: NO_TIME, due: i64::MAX };

    pub(super) fn format(self, id: u32) -> String {
        let Self { watermark, highest, due } = self;
        let due = if due == i64::MAX { String::new() } else { due.to_string() };
        format!("w{id:x}={watermark},{highest},{due}")
    }

    pub(super) fn parse(metadata: &str, id: u32) -> Option<Self> {
        let name = format!("w{id:x}=");
        let word = metadata.split(' ').find_map(|word| word.strip_prefix(&name))?;
        let mut numbers = word.split(',').map(|number| number.parse::<i64>().ok());
        let mut time = || numbers.next()?.filter(|it| (NO_TIME..=8 * crate::MAX_TIME).contains(it));
        Some(Self { watermark: time()?, highest: time()?, due: time().unwrap_or(i64::MAX) })
    }

    fn combine(reports: impl Iterator<Item = Self>) -> Self {
        let combined = reports.reduce(|a, b| Self {
            watermark: a.watermark.min(b.watermark),
            highest: a.highest.max(b.highest),
            due: a.due.min(b.due),
        });
        combined.unwrap_or(Self::UNKNOWN)
    }
}

/// What the cluster has for one input partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionProgress {
    /// The committed offset.
    pub committed: Option<Offset>,
    /// The metadata of that offset.
    pub metadata: String,
    /// The high watermark, if it was asked for.
    pub end: Option<Offset>,
}

/// The committed offsets of an application, and the ends of its inputs. The ends must be read after
/// the offsets: they then cover every record that precedes a published watermark.
#[derive(Debug)]
pub struct Snapshot {
    /// The wall clock before anything was read.
    pub(super) wall_ms: i64,
    /// By source and partition.
    pub partitions: Vec<Vec<PartitionProgress>>,
    /// By channel and partition.
    reports: Vec<Vec<Report>>,
    /// By channel, over all partitions.
    combined: Vec<Report>,
}

impl Snapshot {
    /// Parses the progress of all partitions of each source.
    #[must_use]
    pub fn new(plan: &Plan, wall_ms: i64, partitions: Vec<Vec<PartitionProgress>>) -> Self {
        let reports = Vec::from_iter(plan.time.channels.iter().map(|channel| {
            let texts = partitions[channel.source].iter().map(|it| &it.metadata);
            Vec::from_iter(texts.map(|it| Report::parse(it, channel.id).unwrap_or(Report::UNKNOWN)))
        }));
        let combined = reports.iter().map(|it| Report::combine(it.iter().copied())).collect();
        Self { wall_ms, partitions, reports, combined }
    }

    /// Whether the readers of all repartition topics have committed the results of the watermarks
    /// that their writers had published in `earlier`, and no join goes back before its rows.
    #[must_use]
    pub fn has_delivered(&self, plan: &Plan, earlier: &Self) -> bool {
        if !plan.time.histories.iter().all(|it| it.has_caught_up(self, earlier)) {
            return false;
        }
        plan.time.channels.iter().zip(&self.combined).all(|(channel, report)| {
            let Upstream::Repartition(writer) = channel.upstream else { return true };
            // A writer takes its watermark back when an idle partition resumes.
            [earlier, self].iter().any(|it| report.watermark >= it.watermark(&plan.time, writer))
        })
    }

    /// Whether results of the input in `earlier` wait for a partition to become idle. One that has
    /// had records since then may never do so, and does not count.
    #[must_use]
    pub fn awaits_idle_partition(&self, plan: &Plan, earlier: &Self) -> bool {
        let emits = |channel: &usize| {
            let target = plan.time.gates[plan.time.channels[*channel].gate].target;
            let Target::Store(store) = target else { return false };
            plan.stores[store].timed.as_ref().is_some_and(|step| step.emits_on_watermark())
        };
        plan.time.channels.iter().zip(&self.reports).any(|(channel, reports)| {
            let holds_back = |(partition, report): (i32, &Report)| {
                let offset =
                    |it: &Self| it.partitions[channel.source][partition as usize].committed;
                let highest = earlier.group(&channel.group, partition).highest;
                report.watermark < highest
                    && self.group(&channel.group, partition).due <= highest
                    && (offset(earlier) == offset(self) || report.highest == NO_TIME)
            };
            channel.upstream == Upstream::Records
                && channel.group.channels.iter().any(emits)
                && (0..).zip(reports).any(holds_back)
        })
    }

    pub(super) fn end(&self, source: usize, partition: i32) -> Option<Offset> {
        self.partitions[source].get(partition as usize)?.end
    }

    /// The lowest watermark of a gate in any task.
    pub(super) fn watermark(&self, graph: &TimeGraph, gate: usize) -> i64 {
        Report::combine(graph.gates[gate].channels.clone().map(|it| self.combined[it])).watermark
    }

    /// Combines the channels that meet those of the task with this partition.
    pub(super) fn group(&self, group: &Group, partition: i32) -> Report {
        Report::combine(group.channels.iter().filter_map(|channel| {
            if group.spans_tasks {
                Some(self.combined[*channel])
            } else {
                self.reports[*channel].get(partition as usize).copied()
            }
        }))
    }

    /// Follows the lowest watermarks upstream from a channel of one task, to an input partition.
    pub(super) fn slowest_input(&self, plan: &Plan, channel: usize, task: i32) -> TopicPartition {
        let channel = &plan.time.channels[channel];
        let own = || TopicPartition::new(plan.sources[channel.source].topic.as_str(), task);
        let (gate, is_local) = match channel.upstream {
            Upstream::Records => return own(),
            Upstream::Repartition(gate) => (gate, false),
            Upstream::Step(gate) => (gate, true),
        };
        let candidates = plan.time.gates[gate].channels.clone().flat_map(|channel| {
            let reports = (0..).zip(&self.reports[channel]);
            reports.map(move |(partition, report)| (report.watermark, channel, partition))
        });
        let lowest = candidates.filter(|(_, _, partition)| !is_local || *partition == task).min();
        lowest.map_or_else(own, |(_, channel, task)| self.slowest_input(plan, channel, task))
    }
}
