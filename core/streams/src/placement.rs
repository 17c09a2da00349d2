//! Checks that all records of a key reach the same task, wherever state is kept by key.
//!
//! Any partitioner will do, as long as it is the only one. While all keys follow one of the common
//! partitioners, none can be in two partitions, so nothing needs to be remembered. Otherwise the
//! partition of each recent key is kept, together with a sample of the keys that have state.
//! An outlier, which does not follow the partitioner of the other keys, is compared with all state.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::record::RecordCursor;

use crate::partitioners::{
    ALL, DistinctKeys, JAVA, Partitioner, Partitioners, Recognition, key_hash, known,
};
use crate::plan::Plan;

/// The size of the cache of keys, at 8 bytes each. It must exceed any partition count.
pub const CACHED_KEYS: usize = 1 << 18;
/// The cache entries that a key may take. This many rarely run out before the cache is half full.
const PROBES: usize = 32;
/// The most outliers that are compared with all state. Each may cost a read of the changelogs.
const MAX_OUTLIERS: usize = 16;
/// The offsets per partition that show which partitioner a topic has.
const SMALL_SAMPLE: i64 = 200;

/// Topics that must have each key in the same partition (Kafka Streams' co-partition group).
#[derive(Clone, Debug, Default)]
pub struct CopartitionGroup {
    /// Indexes into the plan's sources.
    pub sources: BTreeSet<usize>,
    /// Indexes into the plan's stores that are kept by the keys of these sources. It is empty if
    /// only processors read them.
    pub stores: BTreeSet<usize>,
    /// The sources whose records a join keeps for its other side.
    joined: BTreeSet<usize>,
}

impl CopartitionGroup {
    /// The group of a global table, which has only its own topic.
    #[must_use]
    pub fn of_global(store: usize) -> Self {
        Self { stores: BTreeSet::from([store]), ..Self::default() }
    }

    /// The groups of a sub-topology. A stateful step after a key change reads a repartition topic,
    /// so each one sees the keys of all sources before it in its task.
    #[must_use]
    pub fn all(plan: &Plan, subtopology: usize) -> Vec<Self> {
        let mut groups: Vec<Self> = Vec::new();
        for &node in &plan.subtopologies[subtopology].nodes {
            let store = plan.stores.iter().position(|store| store.node == node);
            let has_join = plan.nodes[node].is_join;
            let sources = sources_before(plan, node);
            if sources.is_empty() || store.is_none() && !has_join {
                continue;
            }
            let stores =
                BTreeSet::from_iter(store.filter(|it| plan.stores[*it].is_keyed_by_input()));
            let joined = match plan.nodes[node].parents[..] {
                _ if !has_join => BTreeSet::new(),
                [_stream, table] if store.is_none() => sources_before(plan, table),
                _ => sources.clone(),
            };
            let mut group = Self { sources: sources.clone(), stores, joined };
            for other in groups.extract_if(.., |other| !other.sources.is_disjoint(&sources)) {
                group.sources.extend(other.sources);
                group.stores.extend(other.stores);
                group.joined.extend(other.joined);
            }
            groups.push(group);
        }
        groups
    }
}

fn sources_before(plan: &Plan, node: usize) -> BTreeSet<usize> {
    let mut reached = BTreeSet::new();
    let mut pending = vec![node];
    while let Some(node) = pending.pop() {
        pending.extend(plan.nodes[node].parents.iter().filter(|parent| reached.insert(**parent)));
    }
    (0..plan.sources.len()).filter(|it| reached.contains(&plan.sources[*it].node)).collect()
}

/// What the keys of an input or a changelog have shown.
struct Evidence {
    topic: String,
    is_input: bool,
    /// Whether a join keeps its records. The instance with the other side may never see an outlier.
    is_joined: bool,
    keys: Recognition,
}

/// Why the keys of a group are not, or may not be, where their state is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// Results would be wrong.
    Conflict(String),
    /// Results are right only if the producers write different keys.
    Doubt(String),
}

/// What a monitor needs to be shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// The number of offsets in each partition.
    pub size: i64,
    /// Whether the changelogs must be read whole.
    pub has_all_state: bool,
    outliers: usize,
}

/// Watches the keys of one group.
pub struct Monitor {
    partitioners: [Partitioner; 3],
    partitions: i32,
    is_join: bool,
    /// A repartition topic of the group, which has Java's partitioner.
    repartition: Option<String>,
    topics: Vec<Evidence>,
    /// The partitioners that all topics have followed.
    common: Partitioners,
    /// A hash table, allocated once `common` is empty. The low bits of a key's hash are the first
    /// index to probe, and the entry has the partition in their place.
    cache: Vec<u64>,
    /// Whether there were more keys than the cache holds.
    pub has_overflowed: bool,
    /// The partition of each outlier by its hash, up to one more than `MAX_OUTLIERS`.
    outliers: BTreeMap<u64, i32>,
    /// How many of them have been compared with all state.
    compared_outliers: usize,
    split_key: Option<String>,
    /// The records of tasks that were checked against the cache.
    checked: u64,
    /// `common` and `checked` at the last sample.
    sampled: Option<(Partitioners, u64)>,
}

impl Monitor {
    /// Starts without evidence.
    #[must_use]
    pub fn new(plan: &Plan, group: &CopartitionGroup, partitions: i32, java: Partitioner) -> Self {
        let sources = group.sources.iter().map(|source| &plan.sources[*source]);
        let (inputs, internal): (Vec<_>, Vec<_>) = sources.partition(|it| it.repartition.is_none());
        let inputs = inputs.into_iter().map(|source| (source.topic.clone(), true));
        let changelogs = group.stores.iter().map(|it| (plan.stores[*it].topic.clone(), false));
        let topics = inputs.chain(changelogs).map(|(topic, is_input)| Evidence {
            is_joined: group.joined.iter().any(|it| plan.sources[*it].topic == topic),
            topic,
            is_input,
            keys: Recognition::new(partitions, java),
        });
        Self {
            partitioners: known(java),
            partitions,
            is_join: !group.joined.is_empty() && group.sources.len() > 1,
            repartition: internal.first().map(|source| source.topic.clone()),
            topics: topics.collect(),
            common: if internal.is_empty() { ALL } else { JAVA },
            cache: Vec::new(),
            has_overflowed: false,
            outliers: BTreeMap::new(),
            compared_outliers: 0,
            split_key: None,
            checked: 0,
            sampled: None,
        }
    }

    /// Notes the keys of a batch that a task is given. A batch has one producer, so it is read only
    /// until it has shown the common partitioner.
    pub fn on_batch(&mut self, topic: &str, partition: i32, mut batch: RecordCursor) {
        let Some(topic) = self.topics.iter().position(|it| it.topic == topic) else { return };
        let mut keys = DistinctKeys::default();
        // The task reports a malformed record.
        while !batch.is_empty()
            && let Ok(record) = batch.peek()
        {
            let hash = self.note(topic, partition, record.key.unwrap_or_default());
            if self.common == 0 {
                self.checked += 1;
            } else if hash.is_some_and(|hash| keys.add(hash)) {
                break;
            }
            batch.advance(record.size);
        }
    }

    /// Notes a key of a sample.
    pub fn on_key(&mut self, topic: &str, partition: i32, key: &[u8]) {
        if let Some(topic) = self.topics.iter().position(|it| it.topic == topic) {
            self.note(topic, partition, key);
        }
    }

    /// Returns the key's hash, unless the key is ignored.
    #[inline]
    fn note(&mut self, topic: usize, partition: i32, key: &[u8]) -> Option<u64> {
        let keys = &mut self.topics[topic].keys;
        let hash = keys.note(partition, key)?;
        self.common &= keys.followed;
        if self.common == 0 {
            self.remember(topic, partition, hash);
            if self.outliers.len() <= MAX_OUTLIERS
                && self.expected_partition(key).is_some_and(|it| it != partition)
            {
                self.outliers.insert(hash, partition);
            }
        }
        Some(hash)
    }

    fn remember(&mut self, topic: usize, partition: i32, hash: u64) {
        if let Some(other) = self.cached_partition(hash).filter(|other| *other != partition) {
            let topic = &self.topics[topic].topic;
            self.split_key.get_or_insert_with(|| {
                format!(
                    "a key of {topic}-{partition} also has records or state in partition {other}"
                )
            });
        }
        self.cache.resize(CACHED_KEYS + PROBES, 0);
        let first = hash % CACHED_KEYS as u64;
        let index = self.probe(hash);
        self.has_overflowed |= index.is_none();
        self.cache[index.unwrap_or(first as usize)] = (hash - first) | partition as u64;
    }

    /// The index of a key's entry in the cache, or else of a free one.
    fn probe(&self, hash: u64) -> Option<usize> {
        let size = CACHED_KEYS as u64;
        let first = (hash % size) as usize;
        let mut entries = self.cache.get(first..first + PROBES)?.iter();
        Some(first + entries.position(|entry| *entry == 0 || entry / size == hash / size)?)
    }

    fn cached_partition(&self, hash: u64) -> Option<i32> {
        self.outliers.get(&hash).copied().or_else(|| {
            let entry = self.cache[self.probe(hash)?];
            (entry != 0).then_some((entry % CACHED_KEYS as u64) as i32)
        })
    }

    /// Whether a sample must have this key, however large the state is.
    #[must_use]
    pub fn is_outlier(&self, key: &[u8]) -> bool {
        self.outliers.contains_key(&key_hash(key))
    }

    /// Whether a changelog has keys that no single known partitioner has placed.
    #[must_use]
    pub fn has_irregular_state(&self) -> bool {
        self.topics.iter().any(|it| !it.is_input && it.keys.followed == 0)
    }

    /// Whether to sample the topics, which shows the keys of earlier runs and of other instances.
    /// That is due at a new outlier, when a partitioner is ruled out, and then ever more rarely.
    #[must_use]
    pub fn needs_sample(&self) -> bool {
        let is_outdated =
            |(common, checked): (_, u64)| common != self.common || self.checked > checked * 8;
        !matches!(self.finding(), Some(Finding::Conflict(_)))
            && (self.sampled.is_none_or(is_outdated) || self.next_sample().has_all_state)
    }

    /// What to sample.
    #[must_use]
    pub fn next_sample(&self) -> Sample {
        let share = CACHED_KEYS as i64 / 2 / i64::from(self.partitions);
        Sample {
            size: if self.common == 0 { SMALL_SAMPLE + share } else { SMALL_SAMPLE },
            has_all_state: self.outliers.len() > self.compared_outliers,
            outliers: self.outliers.len(),
        }
    }

    /// Notes that a sample is complete. It may have shown that a larger one is needed.
    pub fn on_sampled(&mut self, sample: Sample) {
        if sample == self.next_sample() {
            self.compared_outliers = sample.outliers;
            self.sampled = Some((self.common, self.checked));
        }
    }

    /// What the keys so far have shown.
    #[must_use]
    pub fn finding(&self) -> Option<Finding> {
        if let Some(internal) = &self.repartition {
            let topic = &self.topics.iter().find(|it| it.keys.followed & JAVA == 0)?.topic;
            return Some(Finding::Conflict(format!(
                "the keys of {topic} are not placed by Java's partitioner, unlike those of \
                 {internal}"
            )));
        }
        if let Some(split) = &self.split_key {
            return Some(Finding::Conflict(split.clone()));
        }
        let has_many_outliers = self.outliers.len() > MAX_OUTLIERS;
        let mut doubt = None;
        for known in self.topics.iter().filter(|it| it.keys.established != 0) {
            let others =
                self.topics.iter().filter(|it| it.keys.followed & known.keys.established == 0);
            let others = others.filter(|it| it.is_input || has_many_outliers);
            let Some(input) = others.max_by_key(|it| (it.is_joined, it.is_input)) else {
                continue;
            };
            let reason = format!(
                "a key of {} does not follow the partitioner of {}",
                input.topic, known.topic
            );
            if self.is_join && known.keys.followed != 0 && (input.is_joined || has_many_outliers) {
                return Some(Finding::Conflict(reason));
            }
            if has_many_outliers && self.has_overflowed {
                return Some(Finding::Conflict(reason + ", and there are too many to compare"));
            }
            doubt = Some(Finding::Doubt(reason));
        }
        doubt
    }

    /// Whether the keys so far fit several partitioners.
    #[must_use]
    pub fn is_ambiguous(&self) -> bool {
        self.common.count_ones() > 1
    }

    /// The partition of a key; `None` if the partitioner is unknown and the key is not cached.
    #[must_use]
    pub fn partition_of(&self, key: &[u8]) -> Option<i32> {
        self.cached_partition(key_hash(key)).or_else(|| self.expected_partition(key))
    }

    fn expected_partition(&self, key: &[u8]) -> Option<i32> {
        let established = self.topics.iter().map(|it| it.keys.established);
        let known = [self.common].into_iter().chain(established).find(|it| *it != 0)?;
        Some(self.partitioners[known.trailing_zeros() as usize](key, self.partitions))
    }
}

#[cfg(test)]
#[path = "placement_tests.rs"]
mod tests;
