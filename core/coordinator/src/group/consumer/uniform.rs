//! The uniform assignor.
//!
//! Members keep what they have, and each free partition goes to its least loaded subscriber. Then
//! the most loaded member hands over partitions while some subscriber has at least two fewer. With
//! equal subscriptions, one pass gives an even result with the fewest possible moves.

use std::collections::{BTreeSet, BinaryHeap};

use ottla_wire::base::{HashMap, HashSet};

use super::assignor::Subscriber;
use crate::group::Topic;
use crate::group::modern::Partition;

/// Limits the time spent on overlapping subscriptions, where one move can enable another.
const MAX_PASSES: usize = 16;

/// A partition. The order makes a member hand over some of each topic, not whole topics.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Item {
    index: i32,
    topic: usize,
}

/// An assignment in progress. Members, topics and subscriptions are indexes.
struct Plan<'a> {
    members: &'a [Subscriber<'a>],
    /// For each topic, the subscriptions that include it.
    audiences: Vec<Vec<usize>>,
    /// For each subscription, its members with their loads first.
    ranks: Vec<BTreeSet<(usize, usize)>>,
    owned: Vec<Vec<Item>>,
}

pub(super) fn assign(
    topics: &[&Topic],
    subscriptions: &[BTreeSet<usize>],
    members: &[Subscriber<'_>],
) -> Vec<BTreeSet<Partition>> {
    let mut plan = Plan::keeping_previous(topics, subscriptions, members);
    plan.assign_free(topics);
    for _ in 0..MAX_PASSES {
        if !plan.balance() {
            break;
        }
    }
    let partition = |item: &Item| (topics[item.topic].id, item.index);
    plan.owned.iter().map(|items| items.iter().map(partition).collect()).collect()
}

impl<'a> Plan<'a> {
    fn keeping_previous(
        topics: &[&Topic],
        subscriptions: &[BTreeSet<usize>],
        members: &'a [Subscriber<'a>],
    ) -> Self {
        let mut audiences = vec![Vec::new(); topics.len()];
        for (subscription, included) in subscriptions.iter().enumerate() {
            included.iter().for_each(|topic| audiences[*topic].push(subscription));
        }
        let positions: HashMap<_, usize> = topics.iter().map(|topic| topic.id).zip(0..).collect();
        let (mut ranks, mut owned) = (vec![BTreeSet::new(); subscriptions.len()], Vec::new());
        // The leader of a classic group may have assigned a partition twice.
        let mut taken = HashSet::default();
        for (member, Subscriber { subscription, previous }) in members.iter().enumerate() {
            let kept = previous.iter().filter_map(|&(id, index)| {
                let item = Item { index, topic: *positions.get(&id)? };
                let is_valid = subscriptions[*subscription].contains(&item.topic)
                    && (0..topics[item.topic].partitions).contains(&index);
                (is_valid && taken.insert(item)).then_some(item)
            });
            let mut kept: Vec<Item> = kept.collect();
            kept.sort_unstable();
            ranks[*subscription].insert((kept.len(), member));
            owned.push(kept);
        }
        Self { members, audiences, ranks, owned }
    }

    fn assign_free(&mut self, topics: &[&Topic]) {
        let taken: HashSet<Item> = self.owned.iter().flatten().copied().collect();
        // The topics with the least choice go first.
        let mut order: Vec<usize> = (0..topics.len()).collect();
        order.sort_by_key(|topic| self.audiences[*topic].len());
        for topic in order {
            let items = (0..topics[topic].partitions).map(|index| Item { index, topic });
            for item in items.filter(|item| !taken.contains(item)) {
                if let Some((_, member)) = self.least_loaded(topic) {
                    self.change(member, |items| items.push(item));
                }
            }
        }
    }

    /// Offers each partition once to a less loaded member. Returns whether any has moved.
    fn balance(&mut self) -> bool {
        let mut unseen: Vec<usize> = self.owned.iter().map(Vec::len).collect();
        let mut donors: BinaryHeap<(usize, usize)> = unseen.iter().copied().zip(0..).collect();
        let mut has_moved = false;
        while let Some((_, donor)) = donors.pop() {
            let Some(at) = unseen[donor].checked_sub(1) else { continue };
            unseen[donor] = at;
            if let Some((load, taker)) = self.least_loaded(self.owned[donor][at].topic)
                && load + 1 < self.owned[donor].len()
            {
                let item = self.change(donor, |items| items.swap_remove(at));
                self.change(taker, |items| items.push(item));
                has_moved = true;
            }
            donors.push((self.owned[donor].len(), donor));
        }
        has_moved
    }

    /// The lowest load among the topic's subscribers, and the member that has it.
    fn least_loaded(&self, topic: usize) -> Option<(usize, usize)> {
        self.audiences[topic].iter().filter_map(|it| self.ranks[*it].first()).min().copied()
    }

    fn change<T>(&mut self, member: usize, edit: impl FnOnce(&mut Vec<Item>) -> T) -> T {
        let rank = &mut self.ranks[self.members[member].subscription];
        rank.remove(&(self.owned[member].len(), member));
        let result = edit(&mut self.owned[member]);
        rank.insert((self.owned[member].len(), member));
        result
    }
}
