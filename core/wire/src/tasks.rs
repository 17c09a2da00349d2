//! Assigns tasks and their standby copies to the members of an application's group.
//!
//! Each sub-topology is spread evenly, because their tasks differ in cost. Within that balance a
//! task stays with its owner, or else goes to a member that has its state. Both the leader of
//! an `ottla::streams` application and the coordinator of a streams group assign this way.

use std::collections::BTreeSet;
use std::fmt;

/// A task: one partition of all inputs of a sub-topology.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct TaskId {
    /// The number of the sub-topology in the topology's description.
    pub subtopology: usize,
    /// The partition.
    pub partition: i32,
}

impl TaskId {
    /// The task that reads this partition for this sub-topology.
    #[must_use]
    pub fn new(subtopology: usize, partition: i32) -> Self {
        Self { subtopology, partition }
    }
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}", self.subtopology, self.partition)
    }
}

/// The tasks of one sub-topology.
#[derive(Clone, Copy, Debug)]
pub struct TaskGroup {
    /// The number of tasks.
    pub partitions: i32,
    /// The number of standby copies of each.
    pub standbys: usize,
}

/// A member of the group: one thread of an instance.
#[derive(Clone, Debug, Default)]
pub struct Candidate {
    /// The instance, whose threads share their local state.
    pub instance: String,
    /// The tasks that it runs.
    pub owned: BTreeSet<TaskId>,
    /// The generation in which it got them. Of two claims, the later one counts.
    pub generation: i32,
    /// The tasks of which it has state.
    pub warm: BTreeSet<TaskId>,
    /// The sub-topologies that it cannot run, because it has another version of the topology.
    pub excluded: BTreeSet<usize>,
}

/// The tasks of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Share {
    /// The tasks to run.
    pub active: BTreeSet<TaskId>,
    /// The tasks whose changelogs it follows.
    pub standby: BTreeSet<TaskId>,
}

/// Returns the share of each member.
#[must_use]
pub fn balance(groups: &[TaskGroup], members: &[Candidate]) -> Vec<Share> {
    let mut shares = vec![Share::default(); members.len()];
    for (subtopology, group) in groups.iter().enumerate() {
        let tasks = (0..group.partitions).map(|partition| TaskId::new(subtopology, partition));
        let able = (0..members.len()).filter(|it| !members[*it].excluded.contains(&subtopology));
        let able: Vec<usize> = able.collect();
        spread(tasks.clone().collect(), &able, members, &mut shares);
        for task in tasks {
            let active = able.iter().filter(|it| shares[**it].active.contains(&task));
            let mut holders: Vec<_> = active.map(|it| &members[*it].instance).collect();
            for _ in 0..group.standbys {
                let free = able.iter().filter(|it| !holders.contains(&&members[**it].instance));
                let cost =
                    |it: usize| (!members[it].warm.contains(&task), shares[it].standby.len());
                let Some(&member) = free.min_by_key(|it| cost(**it)) else { break };
                shares[member].standby.insert(task);
                holders.push(&members[member].instance);
            }
        }
    }
    shares
}

/// The index of the member with the latest claim to `task`.
#[must_use]
pub fn owner(members: &[Candidate], task: TaskId) -> Option<usize> {
    let claims = members.iter().enumerate().filter(|(_, member)| member.owned.contains(&task));
    claims.max_by_key(|(_, member)| member.generation).map(|(index, _)| index)
}

/// Gives each able member the same number of tasks, and the remainder to the least loaded.
fn spread(mut tasks: Vec<TaskId>, able: &[usize], members: &[Candidate], shares: &mut [Share]) {
    let count = |set: &BTreeSet<TaskId>| tasks.iter().filter(|task| set.contains(task)).count();
    let Some(even) = tasks.len().checked_div(able.len()) else { return };
    let mut order = able.to_vec();
    order.sort_by_cached_key(|it| {
        let member = &members[*it];
        (shares[*it].active.len(), count(&member.owned) <= even, count(&member.warm) <= even)
    });
    let mut room = vec![0; members.len()];
    for (rank, member) in order.iter().enumerate() {
        room[*member] = even + usize::from(rank < tasks.len() % able.len());
    }
    let preferences: [&dyn Fn(usize, TaskId) -> bool; 3] = [
        &|it, task| members[it].owned.contains(&task) && owner(members, task) == Some(it),
        &|it, task| members[it].warm.contains(&task),
        &|_, _| true,
    ];
    for prefers in preferences {
        tasks.retain(|task| {
            let found = order.iter().find(|it| room[**it] > 0 && prefers(**it, *task));
            let Some(&member) = found else { return true };
            room[member] -= 1;
            shares[member].active.insert(*task);
            false
        });
    }
}
