//! A paged scan of all groups, for monitoring.

use std::ops::Bound;
use std::sync::Arc;

use ottla_wire::base::{Offset, TopicName};

use super::{GroupCoordinator, GroupId, GroupState};

/// A summary of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupView {
    /// The group id.
    pub id: GroupId,
    /// The group state.
    pub state: GroupState,
    /// The number of members.
    pub members: usize,
    /// The committed offsets: topic, partition and the next offset to read.
    pub offsets: Vec<(TopicName, i32, Offset)>,
}

impl GroupCoordinator {
    /// Returns the groups after `after` in id order, until `limit` groups and offsets are
    /// collected. Empty if there are no more groups.
    #[must_use]
    pub fn scan_groups(&self, after: Option<&GroupId>, limit: usize) -> Vec<GroupView> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut seen = 0;
        let groups = self.groups.range::<GroupId, _>((from, Bound::Unbounded));
        let groups = groups.map_while(|(id, group)| {
            if seen >= limit {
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
