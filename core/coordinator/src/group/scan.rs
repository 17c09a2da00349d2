//! A paged scan of all groups, for monitoring.

use std::ops::Bound;
use std::sync::Arc;

use ottla_wire::base::{Offset, TopicName};

use super::modern::Slot;
use super::{GroupCoordinator, GroupId, GroupState, GroupType};

/// A summary of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupView {
    /// The group id.
    pub id: GroupId,
    /// The group type.
    pub group_type: GroupType,
    /// The group state.
    pub state: GroupState,
    /// The number of members.
    pub members: usize,
    /// The subscribed topics, as far as they are known.
    pub topics: Vec<TopicName>,
    /// The committed offsets: topic, partition and the next offset to read.
    pub offsets: Vec<(TopicName, i32, Offset)>,
}

impl GroupCoordinator {
    /// Returns the groups after `after` in id order, until `limit` groups and offsets are
    /// collected. Empty if there are no more groups.
    #[must_use]
    pub fn scan_groups(&self, after: Option<&GroupId>, limit: usize) -> Vec<GroupView> {
        let (mut views, mut seen, mut after) = (Vec::new(), 0, after);
        while seen < limit {
            let range = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
            let classic = self.groups.range::<GroupId, _>(range).next().map(|(id, _)| id);
            let modern = self.modern.range::<GroupId, _>(range).next().map(|(id, _)| id);
            after = classic.into_iter().chain(modern).min();
            let Some(view) = after.map(|id| self.view(id)) else { break };
            seen += 1 + view.offsets.len();
            views.push(view);
        }
        views
    }

    fn view(&self, id: &GroupId) -> GroupView {
        let offsets = self.offsets.of_group(id).into_iter().flatten().flat_map(|(topic, all)| {
            all.iter().map(|(index, at)| (Arc::clone(topic), *index, Offset(at.offset)))
        });
        let (group_type, state, members, topics) = match self.modern.get(id) {
            Some(Slot { group, .. }) => {
                (group.group_type(), group.group_state(), group.size(), group.topic_names())
            }
            None => {
                let group = &self.groups[id];
                let topics = group.subscribed_topics.iter().flatten().cloned().collect();
                (GroupType::Classic, group.state, group.members.len(), topics)
            }
        };
        GroupView {
            id: Arc::clone(id),
            group_type,
            state,
            members,
            topics,
            offsets: offsets.collect(),
        }
    }
}
