//! Which instance has the state of which partition, for interactive queries.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};

use kafka_protocol::messages::streams_group_heartbeat_response::{
    EndpointToPartitions, TopicPartition,
};
use kafka_protocol::protocol::Encodable;

use super::layout::Layout;
use super::records::recast;
use super::tasks::{self, Task};
use crate::group::coordinator::wire_string;
use crate::group::layouts::{Endpoint, TaskIds};

/// The partitions of each endpoint (`application.server`).
#[derive(Debug)]
pub(super) struct Endpoints {
    /// A hash of the table, or 0 if that is empty. Members only send it back, and a counter could
    /// repeat under the next coordinator.
    pub(super) epoch: i32,
    pub(super) table: Vec<EndpointToPartitions>,
}

impl Endpoints {
    /// The threads of an instance share one entry, because clients keep only an endpoint's last.
    pub(super) fn of<'a>(
        members: impl Iterator<Item = (&'a Endpoint, &'a BTreeMap<Task, i32>)>,
        layout: &Layout,
    ) -> Self {
        let mut by_address = BTreeMap::new();
        for (endpoint, assigned) in members {
            let new = || EndpointToPartitions::default().with_user_endpoint(recast(endpoint));
            let entry =
                by_address.entry((endpoint.host.as_str(), endpoint.port)).or_insert_with(new);
            let lists = tasks::to_lists(assigned.keys());
            add_inputs(&lists.active_tasks, layout, &mut entry.active_partitions);
            add_inputs(&lists.standby_tasks, layout, &mut entry.standby_partitions);
        }
        let table: Vec<_> = by_address.into_values().collect();
        let (mut hasher, mut encoded) = (DefaultHasher::new(), Vec::new());
        for entry in &table {
            entry.encode(&mut encoded, 0).expect("version 0 has all the fields");
        }
        hasher.write(&encoded);
        let epoch = if table.is_empty() { 0 } else { ((hasher.finish() >> 33) as i32).max(1) };
        Self { epoch, table }
    }
}

fn add_inputs(list: &[TaskIds], layout: &Layout, out: &mut Vec<TopicPartition>) {
    for ids in list {
        let Some(tasks) = layout.tasks.get(ids.subtopology_id.as_str()) else { continue };
        out.extend(tasks.inputs.iter().map(|topic| {
            let partitions = ids.partitions.iter().copied().filter(|it| *it < topic.partitions);
            TopicPartition::default()
                .with_topic(wire_string(&topic.name).into())
                .with_partitions(partitions.collect())
        }));
    }
}
