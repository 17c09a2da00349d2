//! The one comparison of both clusters: if the source died now, what would be lost or repeated?
//!
//! The status, the metric, a promotion and a failover all show its result.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::mirror::{Attention, Difference, DifferenceKind as Kind, Effect};
use ottla_wire::base::{Bug, TopicPartition};

use super::Offsets;
use super::ends::LocalOffsets;
use super::offsets::{CopiedOffsets, Group, LocalGroup, Position, Snapshot, Targets};
use super::queues;
use super::stalls::{STALL_MS, Stalls};
use super::writes::Writes;
use crate::abbreviate;

/// A transaction that is open for longer gets a warning.
const LONG_TRANSACTION_MS: u64 = 300_000;

/// What is known about both clusters.
pub(crate) struct Comparer<'a> {
    /// The partitions to compare, sorted.
    pub(crate) copies: &'a [TopicPartition],
    pub(crate) source: &'a Snapshot,
    pub(crate) local: &'a LocalOffsets,
    pub(crate) local_groups: &'a BTreeMap<String, LocalGroup>,
    pub(crate) writes: &'a Writes,
    pub(crate) stalls: &'a Stalls,
}

fn names<'a>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> String {
    abbreviate(&Vec::from_iter(partitions.into_iter().map(ToString::to_string)))
}

pub(crate) fn topics_of<'a>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> Vec<String> {
    let topics: BTreeSet<&str> = partitions.into_iter().map(|at| &*at.topic).collect();
    topics.into_iter().map(str::to_owned).collect()
}

/// The groups whose late commits in promoted topics are not copied, only because another promoted
/// topic has diverged. `targets` include the topics that take no offsets for that reason.
pub(crate) fn withheld_offsets(
    source: &Snapshot,
    targets: &Targets,
    local_groups: &BTreeMap<String, LocalGroup>,
    copied: &CopiedOffsets,
) -> Vec<Difference> {
    let diverged = targets.diverged(&source.ends);
    let Some(cause) = diverged.first() else { return Vec::new() };
    let differences = source.groups.iter().filter_map(|group| {
        let local = local_groups.get(&group.id)?;
        let withheld = group.positions.iter().filter_map(|(at, Position { offset, .. })| {
            let here = *local.offsets.get(at)?;
            let is_withheld = targets.0.contains_key(&at.topic)
                && !targets.is_copy(at)
                && !diverged.contains(&*at.topic)
                && here < *offset
                && copied.is_untouched(&group.id, at, here);
            is_withheld.then(|| (at, format!("{at} ({offset} there, {here} here)")))
        });
        let (partitions, described): (Vec<_>, Vec<_>) = withheld.unzip();
        let what = format!(
            "would repeat records: {}. Its last commits are not copied, because their output may \
             be among the records of {cause} that only the source has",
            abbreviate(&described)
        );
        let advice = format!(
            "unless it writes to such a topic, set its offsets with `ottla consumer-groups \
             --reset-offsets --group {} --topic TOPIC:PARTITION --to-offset OFFSET --execute`",
            group.id
        );
        let topics = Some(topics_of(partitions)).filter(|it| !it.is_empty())?;
        let found = Difference::of_group(Kind::Offsets, &group.id, topics, what);
        Some(found.attention(Attention::Warning).advice(advice))
    });
    differences.collect()
}

impl Comparer<'_> {
    pub(crate) fn differences(&self) -> Vec<Difference> {
        let mut out = Vec::new();
        for partitions in self.copies.chunk_by(|a, b| a.topic == b.topic) {
            let Some(TopicPartition { topic, .. }) = partitions.first() else { continue };
            out.extend(self.producers(topic, partitions));
            self.ends(topic, partitions, &mut out);
            out.extend(self.starts(topic, partitions));
        }
        out.extend(self.source.unreadable.iter().cloned());
        for group in &self.source.groups {
            self.group(group, &mut out);
        }
        out
    }

    fn producers(&self, topic: &str, partitions: &[TopicPartition]) -> Option<Difference> {
        let activity = self.writes.activity(partitions);
        if activity.written.is_empty() || Bug::EarlyPromotion.is_planted() {
            let seconds = activity.rare_pause_ms? / 1_000;
            let what = format!("its producers pause for up to {seconds} s, so one may still run");
            return Some(Difference::of_topic(Kind::Writes, topic, what));
        }
        let what = format!("producers still write to the source: {}", names(&activity.written));
        let seconds = activity.quiet_ms.unsigned_abs().div_ceil(1_000);
        let advice = format!("they count as stopped after {seconds} s without a record");
        Some(Difference::of_topic(Kind::Writes, topic, what).effect(Effect::Waits).advice(advice))
    }

    fn ends(&self, topic: &str, partitions: &[TopicPartition], out: &mut Vec<Difference>) {
        let mut by_cause: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for at in partitions {
            let source = self.source.ends.get(at);
            let end = self.local.ends.get(at);
            let stable = self.local.stable.get(at);
            let mut add = |kind, cause| by_cause.entry((kind, cause)).or_default().push(at);
            if source.is_none() {
                add(Kind::Unavailable, "partitions are unavailable at the source");
            }
            if end.is_none() || stable.is_none() {
                add(Kind::Unavailable, "partitions are unavailable in this cluster");
                continue;
            }
            if end < source {
                add(Kind::Lag, "copies have not caught up");
            } else if source.is_some() && end > self.writes.last_end(at).max(source) {
                add(Kind::Lag, "copies are longer than the source was when last seen");
            }
            if stable < end {
                add(Kind::Transactions, "transactions are open at the source");
            }
        }
        for ((kind, cause), partitions) in by_cause {
            let stalled_ms = partitions.iter().map(|at| self.stalls.lasted_ms(at)).max();
            let is_failing = partitions.iter().any(|at| self.stalls.failing.contains(*at));
            let attention = match (kind, stalled_ms.unwrap_or(0)) {
                (_, ..STALL_MS) => Attention::None,
                (Kind::Lag, _) if !is_failing => Attention::None,
                (Kind::Transactions, ..LONG_TRANSACTION_MS) => Attention::Note,
                _ => Attention::Warning,
            };
            let advice = match attention {
                Attention::None => "",
                _ => {
                    "group offsets no longer wait for these partitions, so a failover can lose \
                      output there whose input counts as processed"
                }
            };
            let found =
                Difference::of_topic(kind, topic, format!("{cause}: {}", names(partitions)));
            out.push(found.effect(Effect::Waits).attention(attention).advice(advice));
        }
    }

    /// Old records that only the source still has. They are an obstacle if a group needs them.
    fn starts(&self, topic: &str, partitions: &[TopicPartition]) -> Option<Difference> {
        let mut ranges = Vec::new();
        let mut readers = BTreeSet::new();
        for (at, range) in partitions.iter().filter_map(|at| self.source.expired.get_key_value(at))
        {
            ranges.push(format!("{} to {} of {at}", range.start, range.end - 1));
            let needs_them = |group: &&Group| {
                let here = self.local_groups.get(&group.id).and_then(|it| it.offsets.get(at));
                let there = group.positions.get(at).map(|it| &it.offset);
                there.is_some() && there.max(here) < Some(&range.end)
            };
            readers.extend(self.source.groups.iter().filter(needs_them).map(|it| it.id.clone()));
        }
        if ranges.is_empty() {
            return None;
        }
        let what = format!("only the source still has offsets {}", abbreviate(&ranges));
        let mut found = Difference::of_topic(Kind::MissingRecords, topic, what)
            .advice("the copy has had a shorter retention; delete it here to copy it afresh");
        if readers.is_empty() {
            return Some(found.attention(Attention::Note));
        }
        found.what +=
            &format!(", which groups would skip: {}", abbreviate(&Vec::from_iter(readers)));
        Some(found.effect(Effect::Refuses).attention(Attention::Warning))
    }

    fn group(&self, group: &Group, out: &mut Vec<Difference>) {
        let local = self.local_groups.get(&group.id);
        let here = |at: &TopicPartition| local.and_then(|it| it.offsets.get(at));
        let compared =
            group.positions.iter().filter(|(at, _)| self.copies.binary_search(at).is_ok());
        let there: Offsets = compared.map(|(at, it)| (at.clone(), it.offset)).collect();
        if group.is_active() && !there.is_empty() {
            let what = "still has members at the source";
            out.push(Difference::of_group(
                Kind::Consumers,
                &group.id,
                topics_of(there.keys()),
                what,
            ));
        }
        out.extend(queues::untold_jobs(group, local, &there, &self.source.ends));
        let mut by_cause: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (at, offset) in &there {
            let cause = match here(at) {
                None => (Effect::Waits, "has no offsets here, and would skip or repeat records"),
                Some(here) if here < offset => (Effect::Waits, "would repeat records"),
                Some(_) if queues::lacks_progress(group, local, at) => {
                    (Effect::Waits, "would run finished jobs again")
                }
                Some(here) if here > offset => {
                    (Effect::Warns, "continues after what was read here")
                }
                Some(_) => continue,
            };
            by_cause.entry(cause).or_default().push((at, offset));
        }
        for ((effect, cause), offsets) in by_cause {
            let described = offsets.iter().map(|(at, there)| match here(at) {
                Some(here) => format!("{at} ({there} there, {here} here)"),
                None => format!("{at} ({there} there)"),
            });
            let what = format!("{cause}: {}", abbreviate(&Vec::from_iter(described)));
            let topics = topics_of(offsets.iter().map(|(at, _)| *at));
            let found = Difference::of_group(Kind::Offsets, &group.id, topics, what).effect(effect);
            out.push(match local.and_then(|it| it.failure.as_ref()) {
                Some(why) if effect == Effect::Waits => {
                    found.attention(Attention::Warning).advice(why)
                }
                _ => found,
            });
        }
    }
}
