//! Tasks, and the lists in which messages and records carry them.

use std::sync::Arc;

use kafka_protocol::messages::streams_group_heartbeat_request as request;

use crate::group::coordinator::wire_string;
use crate::group::layouts::{Assignment, TaskIds};

/// What a member does with a task. Kafka 4.4 never assigns the third role, warm-up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    /// It processes the input.
    Active,
    /// It follows the changelogs.
    Standby,
}

/// One partition of a subtopology, in one role.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Task {
    pub(super) role: Role,
    pub(super) subtopology: Arc<str>,
    pub(super) partition: i32,
}

impl Role {
    /// These partitions of a subtopology, as tasks in this role.
    pub(super) fn tasks(self, subtopology: &str, partitions: &[i32]) -> impl Iterator<Item = Task> {
        let id = Arc::from(subtopology);
        partitions.iter().map(move |it| Task {
            role: self,
            subtopology: Arc::clone(&id),
            partition: *it,
        })
    }
}

pub(super) fn from_lists<'a>(
    active: &'a [request::TaskIds],
    standby: &'a [request::TaskIds],
) -> impl Iterator<Item = Task> {
    [(Role::Active, active), (Role::Standby, standby)].into_iter().flat_map(|(role, list)| {
        list.iter().flat_map(move |ids| role.tasks(&ids.subtopology_id, &ids.partitions))
    })
}

/// Groups sorted tasks by role and subtopology.
pub(super) fn to_lists<'a>(tasks: impl IntoIterator<Item = &'a Task>) -> Assignment {
    let mut lists = Assignment::default();
    for Task { role, subtopology, partition } in tasks {
        let list = match role {
            Role::Active => &mut lists.active_tasks,
            Role::Standby => &mut lists.standby_tasks,
        };
        match list.last_mut() {
            Some(last) if *last.subtopology_id == **subtopology => last.partitions.push(*partition),
            _ => list.push(TaskIds {
                subtopology_id: wire_string(subtopology),
                partitions: vec![*partition],
            }),
        }
    }
    lists
}
