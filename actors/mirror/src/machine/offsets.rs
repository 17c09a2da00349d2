//! Decides when the source's group offsets apply here, and which of them.
//!
//! The offsets are read first, and then the source's high watermarks. Once every copy is stable up
//! to those, no offset is ahead of the group's inputs or outputs. So a failover may repeat work,
//! but skips none. The exception is a partition that is [stuck](super::stalls).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_metadata::MetadataImage;
use ottla_metadata::mirror::{Difference, TopicState};
use ottla_wire::base::{BrokerId, TopicId, TopicName, TopicPartition};

use super::Offsets;
use super::queues::QueueState;

/// A committed offset, or the start offset of a share group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) offset: i64,
    /// Kafka Streams keeps its stream time here.
    pub(crate) metadata: String,
    pub(crate) queue: QueueState,
}

pub(crate) type Positions = BTreeMap<TopicPartition, Position>;

/// A group of the source.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Group {
    pub(crate) id: String,
    pub(crate) is_share: bool,
    /// Its state; empty if the source is too old to list it.
    pub(crate) state: String,
    /// The broker that has listed it.
    pub(crate) coordinator: Option<BrokerId>,
    pub(crate) positions: Positions,
}

impl Group {
    /// Whether it is known to have members.
    pub(crate) fn is_active(&self) -> bool {
        !["", "Empty", "Dead"].iter().any(|idle| self.state.eq_ignore_ascii_case(idle))
    }

    /// This group without a position beyond an incomplete copy, where it would skip new records.
    pub(crate) fn within(&self, targets: &Targets, source: &Offsets, local: &Offsets) -> Self {
        let mut group = self.clone();
        group.positions.retain(|at, position| {
            if !targets.is_copy(at) {
                return source.contains_key(at);
            }
            let Some(&end) = local.get(at) else { return false };
            if source.get(at).is_none_or(|source_end| end < *source_end) {
                position.truncate(end);
            }
            true
        });
        group
    }
}

/// A group in this cluster, after the last attempt to copy its offsets.
#[derive(Debug, Default)]
pub(crate) struct LocalGroup {
    pub(crate) offsets: Offsets,
    /// The positions of a share group whose ranges are known.
    pub(crate) queue: Positions,
    /// Why some were not copied.
    pub(crate) failure: Option<String>,
}

impl LocalGroup {
    pub(crate) fn with(positions: &Positions) -> Self {
        let offsets = positions.iter().map(|(at, it)| (at.clone(), it.offset)).collect();
        let known = positions.iter().filter(|(_, it)| it.queue.progress.is_some());
        let queue = known.map(|(at, it)| (at.clone(), it.clone())).collect();
        Self { offsets, queue, failure: None }
    }
}

/// The source at one time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) read_at_ms: u64,
    /// The partitions that were asked for, sorted.
    pub(crate) partitions: Vec<TopicPartition>,
    /// The ids that the mirror's topics then had in this cluster.
    pub(crate) topic_ids: BTreeMap<TopicName, TopicId>,
    /// The groups with positions in `partitions`.
    pub(crate) groups: Vec<Group>,
    /// Says which groups could not be read.
    pub(crate) unreadable: Vec<Difference>,
    /// The known groups that the source no longer has.
    pub(crate) absent: BTreeSet<String>,
    /// The source's high watermarks, read after the groups.
    pub(crate) ends: Offsets,
    /// The offsets that the source has before the start of the copy.
    pub(crate) expired: BTreeMap<TopicPartition, Range<i64>>,
}

impl Snapshot {
    /// Forgets the topics that have been deleted here since. A new copy with the same name may
    /// have other records, so it must neither take these positions nor wait for these ends.
    pub(crate) fn forget_deleted(&mut self, image: &MetadataImage) {
        let is_current = |at: &TopicPartition| {
            self.topic_ids.get(&at.topic).is_some_and(|id| image.topic_by_id(*id).is_some())
        };
        self.partitions.retain(is_current);
        for group in &mut self.groups {
            group.positions.retain(|at, _| is_current(at));
        }
    }
}

/// How a topic takes the source's offsets.
#[derive(Clone, Debug)]
pub(crate) enum Target {
    Copy,
    /// It was promoted at these offsets.
    Promoted(Vec<i64>),
}

/// The topics that take offsets.
#[derive(Debug, Default)]
pub(crate) struct Targets(pub(super) BTreeMap<TopicName, Target>);

impl Targets {
    /// The topics of a mirror that can take offsets which were read before the source's `ends`.
    pub(crate) fn of(image: &MetadataImage, mirror: &str, ends: &Offsets) -> Self {
        Self::all(image, mirror).without_diverged(ends)
    }

    /// The topics of a mirror that take offsets unless one has diverged.
    pub(crate) fn all(image: &MetadataImage, mirror: &str) -> Self {
        let topics = image.topics_of_mirror(mirror).filter(|it| image.topic_by_id(it.id).is_some());
        let targets = topics.filter_map(|topic| {
            let target = match (topic.state, &topic.cut_over) {
                (TopicState::Mirroring, _) => Target::Copy,
                (TopicState::Promoted, Some(it)) => Target::Promoted(it.end_offsets.clone()),
                _ => return None,
            };
            Some((topic.name.clone(), target))
        });
        Self(targets.collect())
    }

    /// The promoted topics of which the source, with these `ends`, has further records.
    pub(super) fn diverged<'a>(&self, ends: &'a Offsets) -> BTreeSet<&'a str> {
        let diverged = ends.iter().filter(|(at, end)| match self.0.get(&at.topic) {
            Some(Target::Promoted(offsets)) => {
                *end > offsets.get(at.partition as usize).unwrap_or(&0)
            }
            _ => false,
        });
        diverged.map(|(at, _)| &*at.topic).collect()
    }

    /// Records that only the source has may be the output of any late commit, so then none counts.
    pub(super) fn without_diverged(mut self, ends: &Offsets) -> Self {
        let has_diverged = !self.diverged(ends).is_empty();
        self.0.retain(|_, target| !has_diverged || matches!(target, Target::Copy));
        self
    }

    /// The positions that `group` has here too, and that must be committed again so that they do
    /// not expire while the source keeps them. `copied` are those that a mirror has set.
    pub(crate) fn to_renew(
        &self,
        group: &Group,
        local: &Positions,
        copied: &Positions,
    ) -> Positions {
        let mut positions = group.positions.clone();
        positions.retain(|at, position| {
            let is_due = match self.0.get(&at.topic) {
                Some(Target::Copy) => true,
                Some(Target::Promoted(_)) => group.is_active() && copied.contains_key(at),
                None => false,
            };
            is_due && local.get(at) == Some(position)
        });
        positions
    }

    pub(crate) fn is_copy(&self, partition: &TopicPartition) -> bool {
        matches!(self.0.get(&partition.topic), Some(Target::Copy))
    }
}

/// Remembers the offsets on which both clusters last agreed. A local offset that differs from it
/// was committed here.
#[derive(Debug, Default)]
pub(crate) struct CopiedOffsets(BTreeMap<String, Offsets>);

impl CopiedOffsets {
    /// Returns the positions of `group` to write, given its `local` ones.
    pub(crate) fn on_local(
        &mut self,
        group: &Group,
        local: &Positions,
        targets: &Targets,
    ) -> Positions {
        let copied = self.0.entry(group.id.clone()).or_default();
        let mut writes = Positions::new();
        for (partition, source) in &group.positions {
            if local.get(partition) == Some(source) {
                copied.insert(partition.clone(), source.offset);
                continue;
            }
            let here = local.get(partition).map(|it| it.offset);
            let is_untouched = here.is_some() && here == copied.get(partition).copied();
            let is_behind = here < Some(source.offset);
            let is_due = match targets.0.get(&partition.topic) {
                Some(Target::Copy) => is_behind || is_untouched,
                // Consumers may move after the producers, and commit as they leave the source.
                Some(Target::Promoted(_)) => is_behind && is_untouched,
                None => false,
            };
            if is_due {
                writes.insert(partition.clone(), source.clone());
            }
        }
        writes
    }

    /// Whether `here` is still the offset of `group` on which both clusters last agreed.
    pub(super) fn is_untouched(&self, group: &str, partition: &TopicPartition, here: i64) -> bool {
        self.0.get(group).and_then(|it| it.get(partition)) == Some(&here)
    }

    pub(crate) fn on_written(&mut self, group: &Group, written: Positions) {
        let offsets = written.into_iter().map(|(partition, it)| (partition, it.offset));
        self.0.entry(group.id.clone()).or_default().extend(offsets);
    }

    pub(crate) fn retain_groups(&mut self, exists: impl Fn(&String) -> bool) {
        self.0.retain(|id, _| exists(id));
    }
}
