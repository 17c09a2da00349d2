//! Distributes tasks among the members of the workers' consumer group, which read no partitions.
//! Tasks keep running during a rebalance, and move only to even out the load.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_client::{MemberAssignment, MemberSubscription, PartitionAssignor, PartitionCounts};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::watch;

use super::tables::{Stored, Tables, TaskId};
use crate::convert::is_class;

/// What a member tells the leader.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) worker: String,
    pub(super) classes: Vec<String>,
    pub(super) owned: BTreeSet<TaskId>,
}

impl Member {
    pub(super) fn can_run(&self, connector: &Stored) -> bool {
        ["", &self.worker].contains(&connector.get("ottla.worker"))
            && self
                .classes
                .iter()
                .any(|it| is_class(it, "Connector", connector.get("connector.class")))
    }
}

/// What the leader tells a member.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Plan {
    /// All members by their ids, with their new tasks.
    pub(super) members: BTreeMap<String, Member>,
    pub(super) member_id: String,
    /// How far the leader had read the config topic.
    pub(super) position: i64,
    #[serde(skip)]
    pub(super) generation: i32,
}

impl Plan {
    pub(super) fn new(tables: &Tables, mut members: BTreeMap<String, Member>) -> Self {
        let tasks = BTreeMap::from_iter(tables.tasks());
        let mut all = Vec::from_iter(members.values_mut());
        let mut kept = BTreeSet::new();
        for member in &mut all {
            let mut owned = std::mem::take(&mut member.owned);
            owned.retain(|id| {
                tasks.get(id).is_some_and(|it| member.can_run(it)) && kept.insert(id.clone())
            });
            member.owned = owned;
        }
        let idlest = |all: &[&mut Member], id: &TaskId| {
            let able = (0..all.len()).filter(|at| all[*at].can_run(tasks[id]));
            able.min_by_key(|at| all[*at].owned.len())
        };
        for id in tasks.keys().filter(|id| !kept.contains(id)) {
            if let Some(to) = idlest(&all, id) {
                all[to].owned.insert(id.clone());
            }
        }
        // Each move narrows the spread of the loads, so this ends.
        loop {
            all.sort_by_key(|member| std::cmp::Reverse(member.owned.len()));
            let next = all.iter().enumerate().find_map(|(from, member)| {
                let mut moves = member.owned.iter().filter_map(|id| Some((id, idlest(&all, id)?)));
                let (id, to) =
                    moves.find(|(_, to)| all[*to].owned.len() + 1 < member.owned.len())?;
                Some((id.clone(), from, to))
            });
            let Some((id, from, to)) = next else { break };
            all[from].owned.remove(&id);
            all[to].owned.insert(id);
        }
        Self { members, position: tables.position.unwrap_or(0), ..Self::default() }
    }

    pub(super) fn own_tasks(&self) -> BTreeSet<TaskId> {
        self.members.get(&self.member_id).map(|it| it.owned.clone()).unwrap_or_default()
    }

    /// The id of the worker that runs a task.
    pub(super) fn owner(&self, task: &TaskId) -> Option<&str> {
        self.members.values().find(|it| it.owned.contains(task)).map(|it| it.worker.as_str())
    }
}

pub(super) struct Assignor {
    pub(super) member: Member,
    pub(super) tables: watch::Receiver<Tables>,
    pub(super) plan: watch::Sender<Plan>,
}

impl PartitionAssignor for Assignor {
    fn name(&self) -> &str {
        "ottla-connect"
    }

    fn user_data(&self) -> Option<Bytes> {
        let member = Member { owned: self.plan.borrow().own_tasks(), ..self.member.clone() };
        Some(json!(member).to_string().into())
    }

    fn assign(
        &self,
        _: &PartitionCounts,
        members: &[MemberSubscription],
    ) -> BTreeMap<String, MemberAssignment> {
        let read = |it: &MemberSubscription| {
            Some((it.id.clone(), serde_json::from_slice(it.user_data.as_ref()?).ok()?))
        };
        let mut plan = Plan::new(&self.tables.borrow(), members.iter().filter_map(read).collect());
        let assignment = |member: &MemberSubscription| {
            plan.member_id.clone_from(&member.id);
            let mut assignment = MemberAssignment::default();
            assignment.user_data = Some(json!(plan).to_string().into());
            (member.id.clone(), assignment)
        };
        members.iter().map(assignment).collect()
    }

    fn on_assignment(&self, assignment: &MemberAssignment, generation: i32) {
        let plan = serde_json::from_slice(assignment.user_data.as_deref().unwrap_or_default());
        self.plan.send_replace(Plan { generation, ..plan.unwrap_or_default() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_spread_evenly_and_move_only_to_a_new_worker_that_can_run_them() {
        let mut tables = Tables::default();
        for (name, class, tasks, worker) in
            [("a", "X", "10", ""), ("b", "X", "2", "0"), ("c", "Y", "1", "")]
        {
            let properties =
                json!({"connector.class": class, "tasks.max": tasks, "ottla.worker": worker});
            let record = json!({"properties": properties, "is_sink": true}).to_string();
            tables.apply_config(&format!("connector-{name}"), Some(record.as_bytes()), 0);
        }
        let mut old = Plan::default();
        for worker in ["0", "1", "2", "3"].map(str::to_owned) {
            let member =
                Member { worker: worker.clone(), classes: vec!["X".into()], owned: [].into() };
            old.members.insert(worker.clone(), member);
            let new = Plan::new(&tables, old.members.clone());
            assert!(new.members.values().all(|it| it.owned.len() == 12 / new.members.len()));
            for (id, _) in tables.tasks() {
                match &*id.connector {
                    "a" => assert!(new.owner(&id).is_some()),
                    "b" => assert_eq!(new.owner(&id), Some("0")),
                    _ => assert_eq!(new.owner(&id), None),
                }
                assert!(
                    [old.owner(&id), Some(&worker)].contains(&new.owner(&id)),
                    "{id} has moved"
                );
            }
            old = new;
        }
    }
}
