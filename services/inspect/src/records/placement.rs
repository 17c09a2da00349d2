//! Writes a key where it already lies.
//!
//! Compaction works within a partition, and clients differ in how they hash a key. So a record for
//! a compacted topic follows the partitioner that a sample of the topic shows. If that is unclear,
//! its key is looked up, and it goes to every partition that has a value for it, so that none stays
//! behind. A tombstone is always looked up, because a sample can miss another client's keys.
//! Anything else is left to the producer, which uses murmur2.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_client::{NewRecord, Route};
use ottla_streams_core::partitioners::{Partitioner, Recognition, crc32, fnv1a, key_hash};
use ottla_wire::base::{TopicId, TopicPartition};
use ottla_wire::codec::text;
use tokio::time::{Instant, sleep};

use super::key_cache::{KeyCache, MAX_AGE, SharedIndex};
use super::key_index::{Sample, Search};
use super::retention::TargetSettings;
use crate::{Error, Reader};

/// How long a topic that is being created may take to show its partitions.
const CREATION_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The most records that one call adds for keys in several partitions.
const MAX_REPEATS: usize = 200_000;
/// The version of Metadata that first tells a client its rights, and the bits of two of those.
const WITH_RIGHTS: i16 = 8;
const READ: i32 = 1 << 3;
const DESCRIBE_CONFIGS: i32 = 1 << 10;

/// Chooses partitions for the records of one command or request.
pub struct Placer {
    reader: Reader,
    cache: KeyCache,
    named: Option<Named>,
    /// Whether the producer would create a missing topic. A named partitioner needs that earlier.
    pub creates_topics: bool,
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
    /// `None` until the first lookup.
    index: Option<SharedIndex>,
    /// The partitions of the keys that were last looked up, by their hashes.
    found: BTreeMap<u64, Vec<i32>>,
}

enum Rule {
    Producer,
    Named(Partitioner),
    Sampled {
        keys: Recognition,
        /// False if the caller may not know. Then only a tombstone is worth reading the topic.
        is_compacted: bool,
    },
}

/// The sample of a topic, for the review of its records.
pub(super) struct Sampled {
    pub(super) sample: Arc<Sample>,
    pub(super) may_be_compacted: bool,
}

impl Placer {
    /// A placer that reads with the rights of `reader`, unless `cache` saves it that.
    #[must_use]
    pub fn new(reader: Reader, cache: KeyCache) -> Self {
        Self { reader, cache, named: None, creates_topics: false, topics: BTreeMap::new() }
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
        let wanted: BTreeMap<_, _> =
            wanted.filter_map(|it| it.key.as_deref()).map(|it| (key_hash(it), it)).collect();
        let Rule::Sampled { keys, .. } = &mut layout.rule else { return Ok(()) };
        if wanted.is_empty() {
            return Ok(());
        }
        let search = Search {
            topic,
            partitions: layout.partitions,
            wanted,
            home: keys.partitioner().filter(|_| keys.is_conclusive()),
            max_entries: self.cache.max_keys,
            has_written: layout.index.is_some(),
        };
        let mut index =
            layout.index.get_or_insert_with(|| self.cache.index(layout.id)).lock().await;
        layout.found = index.search(&self.reader, &search).await?;
        if !keys.is_conclusive() {
            *keys = index.keys;
        }
        drop(index);
        self.cache.trim();
        Ok(())
    }

    /// Returns `None` if the topic is missing or denied. The producer creates it, or says why not.
    async fn describe(&self, topic: &str, old: Option<Layout>) -> Result<Option<Layout>, Error> {
        let creates = self.creates_topics && self.named.is_some();
        let started = Instant::now();
        let found = loop {
            match self.metadata(topic, creates).await? {
                Some(found) => break found,
                None if creates && started.elapsed() < CREATION_TIMEOUT => {
                    sleep(RETRY_INTERVAL).await;
                }
                None if self.named.is_none() => return Ok(None),
                None => {
                    let why = "create it, so that keys can be hashed";
                    return Err(Error::NotFound(format!("there is no topic {topic}: {why}")));
                }
            }
        };
        let (id, partitions) = (found.topic_id, found.partitions.len() as i32);
        let rule = match self.named {
            Some(Named::Other(partitioner)) => Rule::Named(partitioner),
            _ if partitions == 1 || !may(&found, READ) => Rule::Producer,
            _ => match self.is_compacted(topic, &found).await {
                Some(false) => Rule::Producer,
                known => {
                    let keys = self.sample(topic, &found).await?.keys;
                    Rule::Sampled { keys, is_compacted: known.is_some() }
                }
            },
        };
        let index = old.filter(|it| it.id == id).and_then(|it| it.index);
        let described_at = Instant::now();
        Ok(Some(Layout { id, partitions, described_at, rule, index, found: BTreeMap::new() }))
    }

    /// Samples a topic if the caller may read it, and if it may be compacted or `takes_any`.
    pub(super) async fn sampled(
        &self,
        topic: &str,
        takes_any: bool,
    ) -> Result<Option<Sampled>, Error> {
        let found = self.metadata(topic, false).await?;
        let Some(found) = found.filter(|it| may(it, READ)) else { return Ok(None) };
        let may_be_compacted = self.is_compacted(topic, &found).await != Some(false);
        if !may_be_compacted && !takes_any {
            return Ok(None);
        }
        Ok(Some(Sampled { sample: self.sample(topic, &found).await?, may_be_compacted }))
    }

    async fn metadata(
        &self,
        topic: &str,
        creates: bool,
    ) -> Result<Option<MetadataResponseTopic>, Error> {
        let asked = vec![MetadataRequestTopic::default().with_name(Some(text(topic).into()))];
        let request = MetadataRequest::default().with_topics(Some(asked));
        let request = request.with_allow_auto_topic_creation(creates);
        let build = move |version| {
            request.clone().with_include_topic_authorized_operations(version >= WITH_RIGHTS)
        };
        let mut found = self.reader.admin.request_with(Route::Any, i16::MAX, build, |_| 0).await?;
        Ok(found.topics.pop().filter(|it| !it.partitions.is_empty()))
    }

    /// Returns `None` if the caller may not know.
    async fn is_compacted(&self, topic: &str, found: &MetadataResponseTopic) -> Option<bool> {
        match may(found, DESCRIBE_CONFIGS) {
            true => TargetSettings::find(&self.reader.admin, topic).await.is_compacted(),
            false => None,
        }
    }

    async fn sample(
        &self,
        topic: &str,
        found: &MetadataResponseTopic,
    ) -> Result<Arc<Sample>, Error> {
        let partitions = found.partitions.len() as i32;
        if let Some(sample) = self.cache.sample(found.topic_id, partitions) {
            return Ok(sample);
        }
        let online = found.partitions.iter().filter(|it| it.leader_id.0 >= 0);
        let online: Vec<_> =
            online.map(|it| TopicPartition::new(topic, it.partition_index)).collect();
        let sample = Arc::new(Sample::take(&self.reader, &online, partitions).await?);
        self.cache.keep(found.topic_id, &sample);
        Ok(sample)
    }
}

/// Trying without the right would log a denial. A negative number means "not told".
fn may(topic: &MetadataResponseTopic, operation: i32) -> bool {
    let rights = topic.topic_authorized_operations;
    rights < 0 || rights & operation != 0
}

impl Layout {
    fn needs_lookup(&self, record: &NewRecord) -> bool {
        matches!(&self.rule, Rule::Sampled { keys, is_compacted }
            if record.value.is_none() || *is_compacted && !keys.is_conclusive())
    }

    /// The partitions in which the lookup has found the key of `record`.
    fn looked_up(&self, record: &NewRecord) -> Vec<i32> {
        let key = record.key.as_deref().filter(|_| self.needs_lookup(record));
        key.and_then(|it| self.found.get(&key_hash(it))).cloned().unwrap_or_default()
    }

    /// The partition for `key` by the topic's partitioner, if it has one.
    fn hashed(&self, key: &[u8]) -> Option<i32> {
        let partitioner = match &self.rule {
            Rule::Producer => None,
            Rule::Named(partitioner) => Some(*partitioner),
            Rule::Sampled { keys, .. } => keys.partitioner(),
        };
        partitioner.map(|place| place(key, self.partitions))
    }
}
