//! A worker's membership in the application's consumer group: the data that members exchange, and
//! the callbacks of the consumer, which run on the client's thread.
//!
//! Between members a task is named by its first input partition, because the numbers of
//! sub-topologies change with the topology.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, ready};
use ottla_client::consumer::{Rebalance, RebalanceListener};
use ottla_client::{
    Identity, MemberAssignment, MemberSubscription, PartitionAssignor, PartitionCounts, Partitions,
    TopicPartition,
};
use ottla_runtime::random;
use ottla_streams_core::assignment::{Candidate, TaskGroup, assign};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::instance::Instance;
use crate::setup::Setup;
use crate::{Owner, TaskId};

/// Partitions by topic.
type TaskNames = BTreeMap<String, BTreeSet<i32>>;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct MemberData {
    instance: String,
    endpoint: Option<String>,
    /// Differs in every join, so that the coordinator never skips a requested rebalance.
    nonce: u64,
    /// In a subscription, the tasks of which it has state; in an assignment, those that it runs.
    tasks: TaskNames,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct AssignmentData {
    /// The nonce of the subscription that this answers.
    nonce: u64,
    standby: TaskNames,
    members: Vec<MemberData>,
}

fn decode<T: DeserializeOwned + Default>(data: Option<&Bytes>) -> T {
    data.and_then(|data| serde_json::from_slice(data).ok()).unwrap_or_default()
}

fn encode(data: &impl Serialize) -> Option<Bytes> {
    serde_json::to_vec(data).ok().map(Bytes::from)
}

#[derive(Clone, Default)]
pub(crate) struct Assignment {
    pub(crate) active: BTreeSet<TaskId>,
    pub(crate) standby: BTreeSet<TaskId>,
    pub(crate) owners: BTreeMap<TaskId, Owner>,
    /// Set if it was made for an earlier process with this static id, whose topology or endpoint
    /// may have differed, or which died in the middle of a cooperative rebalance.
    pub(crate) is_inherited: bool,
}

/// What has happened since the worker last looked.
#[derive(Default)]
pub(crate) struct Changes {
    /// Tasks that were taken away, even if they have come back.
    pub(crate) revoked: BTreeSet<TaskId>,
    pub(crate) assigned: Option<(Identity, Assignment)>,
}

#[derive(Default)]
pub(crate) struct MemberState {
    pub(crate) changes: Changes,
    pub(crate) warm: BTreeSet<TaskId>,
    /// The assignment that the consumer is about to apply.
    received: Assignment,
    nonce: u64,
}

pub(crate) struct Member {
    instance: Arc<Instance>,
    groups: Vec<TaskGroup>,
    inputs: BTreeMap<TaskId, Vec<TopicPartition>>,
    pub(crate) state: Mutex<MemberState>,
}

impl Member {
    pub(crate) fn new(instance: Arc<Instance>, setup: &Setup) -> Self {
        let plan = &instance.plan;
        let groups = plan.subtopologies.iter().zip(&setup.tasks).map(|(part, &partitions)| {
            let standbys = if part.stores.is_empty() { 0 } else { instance.config.standbys };
            TaskGroup { partitions, standbys }
        });
        let inputs = |task| (task, setup.inputs(plan, task).into_iter().map(|it| it.1).collect());
        let (groups, inputs) = (groups.collect(), setup.all_tasks().map(inputs).collect());
        Self { instance, groups, inputs, state: Mutex::default() }
    }

    fn names(&self, tasks: &BTreeSet<TaskId>) -> TaskNames {
        let mut names = TaskNames::new();
        for first in tasks.iter().filter_map(|task| self.inputs[task].first()) {
            names.entry(first.topic.to_string()).or_default().insert(first.partition);
        }
        names
    }

    /// The tasks that have a matching input.
    fn tasks(&self, matches: impl Fn(&TopicPartition) -> bool) -> BTreeSet<TaskId> {
        self.inputs.iter().filter(|it| it.1.iter().any(&matches)).map(|it| *it.0).collect()
    }

    fn named(&self, names: &TaskNames) -> BTreeSet<TaskId> {
        self.tasks(|input| names.get(&*input.topic).is_some_and(|it| it.contains(&input.partition)))
    }
}

impl PartitionAssignor for Member {
    fn name(&self) -> &str {
        "ottla-streams"
    }

    fn is_cooperative(&self) -> bool {
        true
    }

    fn user_data(&self) -> Option<Bytes> {
        let (Instance { id, config, .. }, mut state) = (&*self.instance, self.state.lock());
        state.nonce = random();
        let (nonce, tasks) = (state.nonce, self.names(&state.warm));
        encode(&MemberData {
            instance: id.clone(),
            endpoint: config.endpoint.clone(),
            nonce,
            tasks,
        })
    }

    fn assign(
        &self,
        _: &PartitionCounts,
        members: &[MemberSubscription],
    ) -> BTreeMap<String, MemberAssignment> {
        let mut members = Vec::from_iter(members);
        members.sort_by_key(|member| &member.id);
        let mut data: Vec<MemberData> =
            members.iter().map(|it| decode(it.user_data.as_ref())).collect();
        let candidates = members.iter().zip(&data).map(|(member, data)| {
            let unsubscribed = self.tasks(|input| !member.topics.contains(&input.topic));
            Candidate {
                instance: data.instance.clone(),
                owned: self.tasks(|input| member.owned.contains(input)),
                generation: member.generation,
                warm: self.named(&data.tasks),
                excluded: unsubscribed.iter().map(|task| task.subtopology).collect(),
            }
        });
        let shares = assign(&self.groups, &candidates.collect::<Vec<_>>());
        data.iter_mut().zip(&shares).for_each(|(data, it)| data.tasks = self.names(&it.active));
        let assignments = members.iter().zip(&shares).zip(&data).map(|((member, share), own)| {
            let partitions = share.active.iter().flat_map(|task| self.inputs[task].clone());
            let mut assignment = MemberAssignment::new(partitions.collect());
            let (nonce, standby) = (own.nonce, self.names(&share.standby));
            assignment.user_data =
                encode(&AssignmentData { nonce, standby, members: data.clone() });
            (member.id.clone(), assignment)
        });
        assignments.collect()
    }

    fn on_assignment(&self, assignment: &MemberAssignment, _: i32) {
        let data: AssignmentData = decode(assignment.user_data.as_ref());
        let mut owners = BTreeMap::new();
        for MemberData { instance, endpoint, tasks, .. } in data.members {
            let owner = Owner { is_local: instance == self.instance.id, instance, endpoint };
            owners.extend(self.named(&tasks).into_iter().map(|task| (task, owner.clone())));
        }
        // A leader with another version of the topology may assign only some inputs of a task.
        let incomplete = self.tasks(|input| !assignment.partitions.contains(input));
        let (active, standby) = (&self.tasks(|_| true) - &incomplete, self.named(&data.standby));
        let mut state = self.state.lock();
        state.received =
            Assignment { active, standby, owners, is_inherited: data.nonce != state.nonce };
    }
}

/// Holds up no rebalance: a revoked task has written nothing since its last commit, and the
/// generation fences a commit that is under way.
pub(crate) struct Listener(pub(crate) Arc<Member>);

impl RebalanceListener for Listener {
    fn assigned<'a>(
        &'a mut self,
        rebalance: &'a Rebalance,
        _: &'a Partitions,
    ) -> LocalBoxFuture<'a, ()> {
        let mut state = self.0.state.lock();
        state.changes.assigned = Some((rebalance.identity().clone(), state.received.clone()));
        Box::pin(ready(()))
    }

    fn revoked<'a>(
        &'a mut self,
        _: &'a Rebalance,
        partitions: &'a Partitions,
    ) -> LocalBoxFuture<'a, ()> {
        let changes = &mut self.0.state.lock().changes;
        changes.revoked.extend(self.0.tasks(|input| partitions.contains(input)));
        changes.assigned = None;
        Box::pin(ready(()))
    }
}
