//! The queues of the share groups that this broker coordinates, whether or not they have members.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use ottla_coordinator::group::{GroupType, GroupView};
use ottla_coordinator::share_partition::{Exits, QueueStatistics};
use ottla_runtime::now;
use ottla_wire::messages::share_offset_tags::STATISTICS;

use crate::node::Node;
use crate::requests::describe_share_group;

/// The number of groups that are described at once.
const CONCURRENCY: usize = 64;

/// One share group's totals over the partitions of a topic.
#[derive(Debug, Default)]
pub(super) struct QueueView {
    pub(super) group: Arc<str>,
    pub(super) topic: String,
    pub(super) depth: i64,
    pub(super) in_flight: i64,
    pub(super) delayed: i64,
    pub(super) oldest_seconds: i64,
    pub(super) dead_letters: i64,
    pub(super) dead_letters_pending: i64,
    pub(super) exits: Exits,
    pub(super) dropped_at_ms: i64,
}

/// Adds the queues as their leaders answer, so that a timeout loses only the slow ones.
pub(super) async fn gather(node: &Node, groups: &[GroupView], views: &mut Vec<QueueView>) {
    let groups = groups.iter().filter(|it| it.group_type == GroupType::Share);
    let calls: Vec<_> = groups.map(|it| describe_share_group(node, &it.id)).collect();
    let mut described = stream::iter(calls).buffer_unordered(CONCURRENCY);
    while let Some(group) = described.next().await {
        let id: Arc<str> = group.group_id.as_str().into();
        views.extend(group.topics.iter().filter_map(|topic| {
            let (group, name) = (Arc::clone(&id), topic.topic_name.to_string());
            let mut view = QueueView { group, topic: name, ..QueueView::default() };
            // A sum without some partitions would look like a queue that has drained.
            for it in
                topic.partitions.iter().filter(|it| it.start_offset >= 0 || it.error_code != 0)
            {
                view.add(&QueueStatistics::decode(&STATISTICS.get(&it.unknown_tagged_fields))?);
            }
            Some(view)
        }));
    }
}

impl QueueView {
    fn add(&mut self, partition: &QueueStatistics) {
        let age_ms = partition.oldest_ms.map_or(0, |since_ms| now().wall_ms - since_ms);
        self.oldest_seconds = self.oldest_seconds.max(age_ms / 1_000);
        self.exits += partition.exits;
        self.dropped_at_ms = self.dropped_at_ms.max(partition.dropped_at_ms);
        self.depth += partition.depth;
        self.in_flight += partition.in_flight;
        self.delayed += partition.delayed;
        self.dead_letters += partition.dead_letters;
        self.dead_letters_pending += partition.dead_letters_pending;
    }
}
