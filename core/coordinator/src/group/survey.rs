//! A look at all groups, for those who watch the broker: a few at a time.

use std::ops::Bound;
use std::sync::Arc;

use ottla_wire::base::{Offset, TopicName};

use super::{GroupCoordinator, GroupId, GroupState};

/// A group as one sees it from outside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupView {
    /// Its name.
    pub id: GroupId,
    /// Its state.
    pub state: GroupState,
    /// How many members it has.
    pub members: usize,
    /// What it has committed: topic, partition, and the next offset it will read.
    pub offsets: Vec<(TopicName, i32, Offset)>,
}

impl GroupCoordinator {
    /// The groups behind `after` in the order of their names, until there are `most` groups and
    /// offsets; none if there are no more, or the log has not been read yet.
    #[must_use]
    pub fn survey(&self, after: Option<&GroupId>, most: usize) -> Vec<GroupView> {
        if !self.is_loaded() {
            return Vec::new();
        }
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut seen = 0;
        let groups = self.groups.range::<GroupId, _>((from, Bound::Unbounded));
        let groups = groups.map_while(|(id, group)| {
            if seen >= most {
                return None;
            }
            let topics = self.offsets.of_group(id).into_iter().flatten();
            let offsets = topics.flat_map(|(topic, partitions)| {
                let each = partitions.iter();
                each.map(|(index, at)| (Arc::clone(topic), *index, Offset(at.offset)))
            });
            let offsets: Vec<_> = offsets.collect();
            seen += 1 + offsets.len();
            let (id, state) = (Arc::clone(id), group.state);
            Some(GroupView { id, state, members: group.members.len(), offsets })
        });
        groups.collect()
    }
}
