//! Writes a key where it already lies.
//!
//! Compaction works within a partition, and clients differ in how they hash a key. So a record for
//! a compacted topic follows the partitioner that a sample of the topic shows. If that is unclear,
//! its key is looked up, and it goes to every partition that has a value for it, so that none stays
//! behind. Anything else is left to the producer, which uses murmur2.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_client::machine::partition_for_key;
use ottla_client::{Admin, NewRecord, Route};
use ottla_streams_core::partitioners::{Partitioner, Recognition, crc32, fnv1a, key_hash};
use ottla_wire::base::{TopicId, TopicPartition};
use ottla_wire::codec::text;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::key_index::{KeyIndex, sample};
use super::retention::TargetSettings;
use crate::Error;

/// How long a sample, and what is known of its topic, stays valid.
const MAX_AGE: Duration = Duration::from_secs(60);
/// The most records that one call adds for keys in several partitions.
const MAX_REPEATS: usize = 200_000;
/// The version of Metadata that first tells a client its rights, and the bits of two of those.
const WITH_RIGHTS: i16 = 8;
const READ: i32 = 1 << 3;
const DESCRIBE_CONFIGS: i32 = 1 << 10;

/// The conclusive samples that several placers share.
#[derive(Clone, Default)]
pub struct SampleCache(Arc<Mutex<BTreeMap<TopicId, Sample>>>);

#[derive(Clone, Copy)]
struct Sample {
    keys: Recognition,
    partitions: i32,
    taken_at: Instant,
}

/// Chooses partitions for the records of one command or request.
pub struct Placer {
    admin: Admin,
    named: Option<Named>,
    /// Saves the sample of a topic that an earlier request has written to.
    pub cache: SampleCache,
    /// How many keys a lookup keeps for later records, at about 40 bytes each.
    pub max_keys: usize,
    topics: BTreeMap<String, Layout>,
}

/// A partitioner that the user has named.
#[derive(Clone, Copy)]
enum Named {
    /// The producer's own, which needs to know nothing of the topic.
    Murmur2,
    Other(Partitioner),
}

/// The records to send.
#[derive(Default)]
pub struct Placed {
    /// They are in their order.
    pub records: Vec<NewRecord>,
    /// The indexes of those that repeat their predecessor in another partition.
    pub repeats: BTreeSet<usize>,
}

/// What is known of the keys of a topic.
struct Layout {
    id: TopicId,
    partitions: i32,
    described_at: Instant,
    rule: Rule,
}

enum Rule {
    Producer,
    Follow(Partitioner),
    /// The sample is not conclusive.
    LookUp {
        keys: Recognition,
        index: KeyIndex,
        /// False if the caller may not know. Then only a tombstone is worth reading the topic.
        is_compacted: bool,
    },
}

impl Placer {
    /// A placer that reads with the rights of `admin`.
    #[must_use]
    pub fn new(admin: Admin) -> Self {
        let (cache, topics) = Default::default();
        Self { admin, named: None, cache, max_keys: 0, topics }
    }

    /// Uses a partitioner in any topic, by our name for it or by librdkafka's.
    ///
    /// # Errors
    /// There is none of that name.
    pub fn use_partitioner(&mut self, name: &str) -> Result<(), Error> {
        self.named = Some(match name.strip_suffix("_random").unwrap_or(name) {
            "murmur2" => Named::Murmur2,
            "crc32" | "consistent" => Named::Other(crc32),
            "fnv1a" => Named::Other(fnv1a),
            _ => {
                return Err(Error::Invalid(format!(
                    "unknown partitioner '{name:.40}': use murmur2 as in Java, crc32 as in \
                     librdkafka, or fnv1a as in Sarama"
                )));
            }
        });
        Ok(())
    }

    /// Places those of `records` that have a key and no partition.
    ///
    /// # Errors
    /// A topic cannot be read now, so that a key might be misplaced.
    pub async fn place(&mut self, records: Vec<NewRecord>) -> Result<Placed, Error> {
        let open = records.iter().filter(|it| it.key.is_some() && it.partition.is_none());
        let open = open.filter(|_| !matches!(self.named, Some(Named::Murmur2)));
        let mut by_topic = BTreeMap::<_, Vec<_>>::new();
        open.for_each(|it| by_topic.entry(it.topic.as_str()).or_default().push(it));
        for (topic, records) in by_topic {
            self.learn(topic, &records).await.map_err(|error| match error {
                Error::NotFound(_) => error,
                _ => Error::Unavailable(format!(
                    "cannot find out where the keys of {topic} lie: {error}; try again, or name a \
                     partitioner"
                )),
            })?;
        }
        let mut placed = Placed::default();
        for mut record in records {
            let layout = self.topics.get(&record.topic).filter(|_| record.partition.is_none());
            if let (Some(layout), Some(key)) = (layout, &record.key) {
                let mut partitions = layout.looked_up(&record);
                record.partition = partitions.pop().or_else(|| layout.hashed(key));
                for partition in partitions {
                    placed.records.push(NewRecord { partition: Some(partition), ..record.clone() });
                    placed.repeats.insert(placed.records.len());
                }
            }
            placed.records.push(record);
            if placed.repeats.len() > MAX_REPEATS {
                let why = "too many of these keys lie in several partitions: send fewer at a time";
                return Err(Error::Invalid(why.to_owned()));
            }
        }
        Ok(placed)
    }

    /// Finds out what it takes to place `records`.
    async fn learn(&mut self, topic: &str, records: &[&NewRecord]) -> Result<(), Error> {
        if self.topics.get(topic).is_none_or(|it| it.described_at.elapsed() > MAX_AGE) {
            let old = self.topics.remove(topic);
            let new = self.describe(topic, old).await?;
            self.topics.extend(new.map(|layout| (topic.to_owned(), layout)));
        }
        let Some(layout) = self.topics.get_mut(topic) else { return Ok(()) };
        let wanted = records.iter().filter(|it| layout.needs_lookup(it));
        let wanted: BTreeSet<_> = wanted.filter_map(|it| it.key.as_deref().map(key_hash)).collect();
        match &mut layout.rule {
            Rule::LookUp { keys, index, .. } if !wanted.is_empty() => {
                let all = (0..layout.partitions).map(|it| TopicPartition::new(topic, it));
                index.update(&self.admin, &Vec::from_iter(all), &wanted, self.max_keys, keys).await
            }
            _ => Ok(()),
        }
    }

    /// Returns `None` if the topic is missing or denied. The producer creates it, or says why not.
    async fn describe(&self, topic: &str, old: Option<Layout>) -> Result<Option<Layout>, Error> {
        let asked = vec![MetadataRequestTopic::default().with_name(Some(text(topic).into()))];
        let request = MetadataRequest::default().with_topics(Some(asked));
        let request = request.with_allow_auto_topic_creation(false);
        let build = move |version| {
            request.clone().with_include_topic_authorized_operations(version >= WITH_RIGHTS)
        };
        let found = self.admin.request_with(Route::Any, i16::MAX, build, |_| 0).await?.topics.pop();
        let Some(found) = found.filter(|it| !it.partitions.is_empty()) else {
            let why = format!("there is no topic {topic}: create it, so that keys can be hashed");
            return if self.named.is_some() { Err(Error::NotFound(why)) } else { Ok(None) };
        };
        let (id, partitions) = (found.topic_id, found.partitions.len() as i32);
        let old = old.filter(|it| it.id == id && it.partitions == partitions);
        let rule = match (self.named, old.map(|it| it.rule)) {
            (Some(Named::Other(partitioner)), _) => Rule::Follow(partitioner),
            // An index follows its topic, and is costly to build again.
            (_, Some(rule @ Rule::LookUp { is_compacted: true, .. })) => rule,
            _ => self.rule(topic, &found, partitions).await?,
        };
        Ok(Some(Layout { id, partitions, described_at: Instant::now(), rule }))
    }

    async fn rule(
        &self,
        topic: &str,
        found: &MetadataResponseTopic,
        partitions: i32,
    ) -> Result<Rule, Error> {
        // Trying without the right would log a denial. A negative number means "not told".
        let rights = found.topic_authorized_operations;
        let may = |operation| rights < 0 || rights & operation != 0;
        if partitions == 1 || !may(READ) {
            return Ok(Rule::Producer);
        }
        let is_compacted = match may(DESCRIBE_CONFIGS) {
            true => TargetSettings::find(&self.admin, topic).await.is_compacted(),
            false => None,
        };
        if is_compacted == Some(false) {
            return Ok(Rule::Producer);
        }
        let keys = self.sampled(topic, found, partitions).await?;
        let is_compacted = is_compacted.is_some();
        Ok(match keys.partitioner().filter(|_| keys.is_conclusive()) {
            Some(partitioner) => Rule::Follow(partitioner),
            None => Rule::LookUp { keys, index: KeyIndex::default(), is_compacted },
        })
    }

    async fn sampled(
        &self,
        topic: &str,
        found: &MetadataResponseTopic,
        partitions: i32,
    ) -> Result<Recognition, Error> {
        let is_fresh = |sample: &Sample| sample.taken_at.elapsed() <= MAX_AGE;
        let cached = self.cache.0.lock().get(&found.topic_id).copied();
        if let Some(sample) = cached.filter(|it| is_fresh(it) && it.partitions == partitions) {
            return Ok(sample.keys);
        }
        let online = found.partitions.iter().filter(|it| it.leader_id.0 >= 0);
        let online: Vec<_> =
            online.map(|it| TopicPartition::new(topic, it.partition_index)).collect();
        let keys = Recognition::new(partitions, partition_for_key);
        let keys = sample(&self.admin, &online, keys).await?;
        // Old brokers give their topics no ids.
        if keys.is_conclusive() && !found.topic_id.is_nil() {
            let mut cache = self.cache.0.lock();
            cache.retain(|_, sample| is_fresh(sample));
            cache.insert(found.topic_id, Sample { keys, partitions, taken_at: Instant::now() });
        }
        Ok(keys)
    }
}

impl Layout {
    fn needs_lookup(&self, record: &NewRecord) -> bool {
        matches!(&self.rule, Rule::LookUp { keys, is_compacted, .. }
            if !keys.is_conclusive() && (*is_compacted || record.value.is_none()))
    }

    /// The partitions in which the lookup has found the key of `record`.
    fn looked_up(&self, record: &NewRecord) -> Vec<i32> {
        match (&self.rule, &record.key) {
            (Rule::LookUp { index, .. }, Some(key)) if self.needs_lookup(record) => {
                index.partitions_of(key)
            }
            _ => Vec::new(),
        }
    }

    /// The partition for `key` by the topic's partitioner, if it has one.
    fn hashed(&self, key: &[u8]) -> Option<i32> {
        let partitioner = match &self.rule {
            Rule::Producer => None,
            Rule::Follow(partitioner) => Some(*partitioner),
            Rule::LookUp { keys, .. } => keys.partitioner(),
        };
        partitioner.map(|place| place(key, self.partitions))
    }
}
