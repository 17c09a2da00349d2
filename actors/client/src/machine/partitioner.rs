//! Chooses the partition for a record.
//!
//! An explicit partition is used as is. A key is hashed as in Kafka's Java client. Records with
//! neither stick to one partition for about one batch, then switch to a random partition.
//! Partitions with more queued batches are less likely to be picked (KIP-480 and KIP-794).

use ottla_wire::base::{HashMap, TopicName};

use super::{Random, murmur2};

/// How records without a key are spread (`partitioner.class`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Strategy {
    /// Fills one batch per partition at a time, which gives large batches and an even spread in the
    /// long run (Kafka's default).
    #[default]
    Sticky,
    /// Cycles through the partitions and ignores keys, like Kafka's `RoundRobinPartitioner`.
    RoundRobin,
}

/// The partition for a key among `partitions` partitions; 0 if that count is 0.
#[must_use]
pub fn partition_for_key(key: &[u8], partitions: i32) -> i32 {
    let positive = (murmur2(key) & 0x7fff_ffff).cast_signed();
    positive.checked_rem(partitions).unwrap_or(0)
}

/// The sticky partition and round-robin position of one topic.
#[derive(Clone, Debug, Default)]
struct TopicState {
    partition: Option<i32>,
    produced: usize,
    turn: i32,
}

/// Picks partitions, topic by topic.
#[derive(Clone, Debug)]
pub(crate) struct Partitioner {
    strategy: Strategy,
    sticky_bytes: usize,
    ignore_keys: bool,
    topics: HashMap<TopicName, TopicState>,
    random: Random,
}

impl Partitioner {
    /// Creates a partitioner that switches partitions after `sticky_bytes` (`batch.size`). With
    /// `ignore_keys`, keys are not hashed (`partitioner.ignore.keys`).
    #[must_use]
    pub(crate) fn new(
        strategy: Strategy,
        sticky_bytes: usize,
        ignore_keys: bool,
        seed: u64,
    ) -> Self {
        let sticky_bytes = sticky_bytes.max(1);
        let random = Random::new(seed);
        Self { strategy, sticky_bytes, ignore_keys, topics: HashMap::default(), random }
    }

    /// Picks the partition for a record in a topic of `count` partitions. Returns `None` if the
    /// topic has no partitions.
    ///
    /// `waiting` returns the number of batches queued for a partition, or `None` if it has no
    /// leader.
    pub(crate) fn pick(
        &mut self,
        topic: &TopicName,
        key: Option<&[u8]>,
        count: i32,
        waiting: impl Fn(i32) -> Option<usize>,
    ) -> Option<i32> {
        if count <= 0 {
            return None;
        }
        if self.strategy == Strategy::RoundRobin {
            return Some(self.next_round_robin(topic, count, waiting));
        }
        if let Some(key) = key.filter(|_| !self.ignore_keys) {
            return Some(partition_for_key(key, count));
        }
        let state = self.topics.entry(TopicName::clone(topic)).or_default();
        if let Some(partition) = state.partition
            && partition < count
            && waiting(partition).is_some()
        {
            return Some(partition);
        }
        let partition = pick_weighted(&mut self.random, count, waiting);
        *state = TopicState { partition: Some(partition), ..TopicState::default() };
        Some(partition)
    }

    /// Counts the bytes sent to the topic's sticky partition, and releases that partition once it
    /// has received enough, so that the next record picks anew. `batch_is_full` means that
    /// switching now would not leave a small batch behind.
    pub(crate) fn produced(
        &mut self,
        topic: &TopicName,
        partition: i32,
        bytes: usize,
        batch_is_full: bool,
    ) {
        let Some(state) = self.topics.get_mut(topic) else { return };
        if state.partition != Some(partition) {
            return;
        }
        state.produced = state.produced.saturating_add(bytes);
        let enough = state.produced >= self.sticky_bytes && batch_is_full;
        if enough || state.produced >= self.sticky_bytes.saturating_mul(2) {
            state.partition = None;
        }
    }

    fn next_round_robin(
        &mut self,
        topic: &TopicName,
        count: i32,
        waiting: impl Fn(i32) -> Option<usize>,
    ) -> i32 {
        let state = self.topics.entry(TopicName::clone(topic)).or_default();
        for _ in 0..count {
            let partition = state.turn % count;
            state.turn = (partition + 1) % count;
            if waiting(partition).is_some() {
                return partition;
            }
        }
        // No partition has a leader, so pick any partition; the record waits there until a leader
        // is known.
        state.turn % count
    }
}

/// Picks a random partition. The more batches are queued for a partition, the less likely it is to
/// be picked.
fn pick_weighted(random: &mut Random, count: i32, waiting: impl Fn(i32) -> Option<usize>) -> i32 {
    let longest = (0..count).filter_map(&waiting).max();
    let Some(longest) = longest else {
        let any = random.below(u64::from(count.unsigned_abs()));
        return i32::try_from(any).unwrap_or(0);
    };
    let weight = |partition| waiting(partition).map_or(0, |queued| (longest + 1 - queued) as u64);
    let mut left = random.below((0..count).map(weight).sum());
    for partition in 0..count {
        match left.checked_sub(weight(partition)) {
            Some(rest) => left = rest,
            None => return partition,
        }
    }
    0
}

#[cfg(test)]
#[path = "partitioner_tests.rs"]
mod tests;
