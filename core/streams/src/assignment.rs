//! Assigns tasks in a classic group: a task that changes its owner is first assigned to nobody
//! (KIP-429).

pub use ottla_wire::tasks::{Candidate, Share, TaskGroup, TaskId};
use ottla_wire::tasks::{balance, owner};

/// Returns the share of each member.
#[must_use]
pub fn assign(groups: &[TaskGroup], members: &[Candidate]) -> Vec<Share> {
    let mut shares = balance(groups, members);
    for (member, share) in shares.iter_mut().enumerate() {
        let is_moving = |task: &TaskId| owner(members, *task).is_some_and(|it| it != member);
        // The next owner restores the state while the last one gives the task up.
        share.standby.extend(share.active.extract_if(.., is_moving));
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rebalance(groups: &[TaskGroup], members: &mut [Candidate]) -> Vec<Share> {
        let shares = assign(groups, members);
        for (index, share) in shares.iter().enumerate() {
            let mut owners = share.active.iter().filter_map(|task| owner(members, *task));
            assert!(owners.all(|it| it == index), "a task has two owners");
        }
        for (member, share) in members.iter_mut().zip(&shares) {
            member.owned = share.active.clone();
            member.warm = &share.active | &share.standby;
        }
        shares
    }

    fn member(instance: usize) -> Candidate {
        Candidate { instance: instance.to_string(), ..Candidate::default() }
    }

    #[test]
    fn assignments_settle_balanced_with_standbys_on_other_instances() {
        for seed in 0..100 {
            let mut random = fastrand::Rng::with_seed(seed);
            let groups = [(); 3].map(|()| TaskGroup { partitions: random.i32(1..9), standbys: 1 });
            let mut members = vec![member(0)];
            for _ in 0..8 {
                if members.len() > 1 && random.u8(..3) == 0 {
                    members.remove(random.usize(..members.len()));
                } else {
                    members.push(member(random.usize(..4)));
                }
                let [.., settled, again] = [(); 5].map(|()| rebalance(&groups, &mut members));
                assert_eq!(settled, again, "seed {seed}");
                let loads = || settled.iter().map(|share| share.active.len());
                let tasks: i32 = groups.iter().map(|group| group.partitions).sum();
                assert_eq!(loads().sum::<usize>(), tasks as usize);
                assert!(loads().max().unwrap() - loads().min().unwrap() <= 1);
                for (member, share) in members.iter().zip(&settled) {
                    let mut owners = share.standby.iter().map(|it| owner(&members, *it).unwrap());
                    assert!(owners.all(|it| members[it].instance != member.instance));
                }
            }
        }
    }

    #[test]
    fn the_task_of_a_failed_member_goes_to_its_standby() {
        let groups = [TaskGroup { partitions: 1, standbys: 1 }];
        let mut members = [member(0), member(1), member(2)];
        members[1].warm.insert(TaskId::new(0, 0));
        assert_eq!(rebalance(&groups, &mut members)[1].active.len(), 1);
    }
}
