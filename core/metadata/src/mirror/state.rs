//! What the metadata holds about mirrors, and how their records change it.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;

use ottla_wire::base::{Offset, TopicId, TopicName};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Adoption, BackupSource, QueueSettings};
use crate::{ImageDelta, MetadataImage, MetadataRecord};

/// How many ids of deleted topics the metadata remembers.
pub(super) const MAX_DELETED_IDS: usize = 10_000;

/// The TLS and SASL settings for a source, with the contents of the files that they name.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientSettings(pub BTreeMap<String, String>);

impl fmt::Debug for ClientSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The values include passwords and private keys.
        f.debug_list().entries(self.0.keys()).finish()
    }
}

/// Selects names by regular expressions, each of which must match a whole name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NameFilter {
    /// The names to select; all if it is empty.
    pub include: Vec<String>,
    /// The names to leave out even so.
    pub exclude: Vec<String>,
}

/// What a mirror copies, and from where. It holds no secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorOptions {
    /// The bootstrap servers of the source, separated by commas.
    pub from: String,
    /// The topics to copy.
    pub topics: NameFilter,
    /// The groups whose offsets are copied.
    pub groups: NameFilter,
    /// Whether ACLs are copied.
    pub acls: bool,
    /// The most bytes per second that the whole cluster fetches.
    pub throttle: Option<u64>,
    /// The replication factor of the copies. By default it is the source's, as far as there are
    /// brokers, and at least `default.replication.factor`.
    pub replication_factor: Option<i16>,
}

/// The state of a whole mirror.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorState {
    /// It copies, and looks for new topics.
    #[default]
    Running,
    /// It copies nothing until it is resumed.
    Paused,
    /// It was promoted or failed over as a whole, and takes no new topics.
    Promoted,
}

/// A mirror of another cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    /// Its name.
    pub name: String,
    /// Tells it from an earlier mirror of that name.
    pub id: Uuid,
    /// The cluster id of the source. Nothing is copied from a cluster with another id.
    pub source_cluster_id: String,
    /// What it copies.
    pub options: MirrorOptions,
    /// How it connects.
    pub client_settings: ClientSettings,
    /// Its state.
    pub state: MirrorState,
}

/// The state of one topic of a mirror.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TopicState {
    /// Its only writer is the fetcher.
    #[default]
    Mirroring,
    /// Nothing writes it, because the source no longer continues its log.
    Stopped,
    /// It has leader epochs of its own, and accepts only the markers that abort open transactions.
    Promoting,
    /// It is an ordinary topic.
    Promoted,
}

impl TopicState {
    /// Whether the log holds nothing but the source's batches and leader epochs.
    #[must_use]
    pub fn is_copy(self) -> bool {
        matches!(self, Self::Mirroring | Self::Stopped)
    }
}

/// A transaction of the source that was open in a partition when copying ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbortedTransaction {
    /// The partition's index.
    pub partition: i32,
    /// The id of its producer.
    pub producer_id: i64,
    /// The offset of its first record.
    pub first_offset: i64,
}

/// Where the copy of a topic ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutOver {
    /// For each partition, the offset below which both clusters have the same records.
    pub end_offsets: Vec<i64>,
    /// The transactions that were aborted here.
    pub aborted: Vec<AbortedTransaction>,
}

/// A topic that a mirror, or a recovery from the backup, has created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirroredTopic {
    /// Its id in this cluster: the source's, unless that is nil or has been used here before.
    pub id: TopicId,
    /// Its name in both clusters.
    pub name: TopicName,
    /// The name of its mirror; empty once that is deleted, and for a recovered topic.
    pub mirror: String,
    /// Its id in the source; nil before Kafka 2.8.
    pub source_id: TopicId,
    /// Its state.
    pub state: TopicState,
    /// When it was created, last resumed by name, or recovered, in milliseconds since the Unix
    /// epoch.
    pub since_ms: i64,
    /// Why it is stopped; or while it is copied, the first records that it has missed.
    pub reason: Option<String>,
    /// The source's settings as last seen. Only their changes are applied, so local ones last.
    pub source_settings: BTreeMap<String, String>,
    /// Set during the promotion, before any transaction is aborted.
    pub cut_over: Option<CutOver>,
    /// The source of a recovered topic, whose `cut_over` is known from the start.
    pub backup: Option<BackupSource>,
    /// Set while a local topic is being turned into a copy. It is stopped until then.
    pub adoption: Option<Adoption>,
}

/// A record about mirrors, from metadata level 7 on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MirrorRecord {
    /// A mirror was created or changed.
    Mirror(Arc<Mirror>),
    /// The mirror with this name was deleted. Its topics stay.
    Remove(String),
    /// A topic was added to a mirror, or changed.
    Topic(Arc<MirroredTopic>),
    /// The ids of the last deleted topics, oldest first. Only in snapshots.
    DeletedTopicIds(Vec<TopicId>),
    /// The settings of a share group were copied; from metadata level 8 on.
    Queue(Arc<QueueSettings>),
}

/// The part of an image that concerns mirrors.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Mirrors {
    by_name: BTreeMap<String, Arc<Mirror>>,
    pub(super) topics: BTreeMap<TopicId, Arc<MirroredTopic>>,
    pub(super) deleted_ids: VecDeque<TopicId>,
    /// By mirror and group.
    pub(super) queues: BTreeMap<(String, String), Arc<QueueSettings>>,
}

impl MetadataImage {
    /// All mirrors, by name.
    pub fn mirrors(&self) -> impl Iterator<Item = &Arc<Mirror>> {
        self.mirrors.by_name.values()
    }

    /// The mirror named `name`.
    #[must_use]
    pub fn mirror(&self, name: &str) -> Option<&Arc<Mirror>> {
        self.mirrors.by_name.get(name)
    }

    /// The mirror's entry for a topic that clients cannot write yet; `None` once it is promoted.
    #[must_use]
    pub fn mirrored_topic(&self, id: TopicId) -> Option<&Arc<MirroredTopic>> {
        self.mirrors.topics.get(&id).filter(|topic| topic.state != TopicState::Promoted)
    }

    /// Whether a mirror or a recovery has created a topic, also if it is promoted.
    pub(crate) fn was_mirrored(&self, id: TopicId) -> bool {
        self.mirrors.topics.contains_key(&id)
    }

    /// The offset at which a partition was promoted, also after its mirror is deleted.
    #[must_use]
    pub fn mirrored_end(&self, id: TopicId, partition: i32) -> Option<Offset> {
        let topic = self.mirrors.topics.get(&id).filter(|it| it.state == TopicState::Promoted)?;
        let ends = &topic.cut_over.as_ref()?.end_offsets;
        ends.get(usize::try_from(partition).ok()?).copied().map(Offset)
    }

    /// The topics of a mirror. A promoted one is listed even after its deletion, so that it is not
    /// taken for a new topic of the source.
    pub fn topics_of_mirror<'a>(
        &'a self,
        name: &'a str,
    ) -> impl Iterator<Item = &'a Arc<MirroredTopic>> {
        self.mirrors.topics.values().filter(move |topic| topic.mirror == name)
    }

    /// The mirror that should be fetching this topic now.
    #[must_use]
    pub fn fetching_mirror(&self, id: TopicId) -> Option<&Arc<Mirror>> {
        let topic = self.mirrored_topic(id).filter(|it| it.state == TopicState::Mirroring)?;
        self.mirror(&topic.mirror).filter(|it| it.state == MirrorState::Running && !self.is_drill())
    }

    /// The limit that a topic's log applies for the retention setting `key`, whose value is
    /// `limit`. A copy deletes only what its source has deleted, unless the setting was changed
    /// here: the source may have raised its own while it was out of reach.
    #[must_use]
    pub fn applied_retention(&self, id: TopicId, key: &str, limit: i64) -> i64 {
        let copy = self.mirrored_topic(id).filter(|it| it.state.is_copy() && it.backup.is_none());
        let follows_source = copy
            .is_some_and(|it| self.topic_config(&it.name).get(key) == it.source_settings.get(key));
        if follows_source { -1 } else { limit }
    }

    /// Whether a topic has or had this id. An absent broker or a bucket may still hold the logs of
    /// a deleted topic, and would take them for those of a new topic with its id.
    pub(super) fn has_used_topic_id(&self, id: TopicId) -> bool {
        self.topic_by_id(id).is_some() || self.mirrors.deleted_ids.contains(&id)
    }

    pub(crate) fn apply_mirror(&mut self, record: &MirrorRecord, delta: &mut ImageDelta) {
        let mirrors = Arc::make_mut(&mut self.mirrors);
        let mut changed = Vec::new();
        match record {
            MirrorRecord::Mirror(mirror) => {
                mirrors.by_name.insert(mirror.name.clone(), Arc::clone(mirror));
                changed.extend(self.topics_of_mirror(&mirror.name).map(|topic| topic.id));
            }
            MirrorRecord::Remove(name) => {
                mirrors.by_name.remove(name);
                mirrors.queues.retain(|_, it| it.mirror != *name);
                let mut topics = std::mem::take(&mut mirrors.topics);
                topics.retain(|id, it| it.mirror != *name || self.topic_by_id(*id).is_some());
                for topic in topics.values_mut().filter(|it| it.mirror == *name) {
                    Arc::make_mut(topic).mirror.clear();
                }
                Arc::make_mut(&mut self.mirrors).topics = topics;
            }
            MirrorRecord::Topic(topic) => {
                let before = mirrors.topics.insert(topic.id, Arc::clone(topic));
                if before.is_none_or(|before| before.state != topic.state) {
                    changed.push(topic.id);
                }
            }
            MirrorRecord::Queue(it) => _ = mirrors.queues.insert(it.key(), Arc::clone(it)),
            MirrorRecord::DeletedTopicIds(ids) => mirrors.deleted_ids = ids.clone().into(),
        }
        for topic in changed.into_iter().filter_map(|id| self.topic_by_id(id)) {
            let partitions = delta.changed_partitions.entry(topic.name.clone()).or_default();
            partitions.extend((0..).take(topic.partitions.len()));
        }
    }

    pub(crate) fn record_topic_deletion(&mut self, id: TopicId) {
        if !self.remembers_deletions() {
            return;
        }
        let is_mirrored = self.mirrored_topic(id).is_some();
        let mirrors = Arc::make_mut(&mut self.mirrors);
        if is_mirrored || mirrors.topics.get(&id).is_some_and(|it| it.mirror.is_empty()) {
            mirrors.topics.remove(&id);
        }
        if mirrors.deleted_ids.len() >= MAX_DELETED_IDS {
            mirrors.deleted_ids.pop_front();
        }
        mirrors.deleted_ids.push_back(id);
    }

    /// The records for a snapshot.
    pub(crate) fn mirror_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let Mirrors { by_name, topics, deleted_ids, queues } = &*self.mirrors;
        let deleted = (!deleted_ids.is_empty())
            .then(|| MirrorRecord::DeletedTopicIds(deleted_ids.clone().into()));
        let mirrors = by_name.values().cloned().map(MirrorRecord::Mirror);
        let topics = topics.values().cloned().map(MirrorRecord::Topic);
        let queues = queues.values().cloned().map(MirrorRecord::Queue);
        mirrors.chain(topics).chain(queues).chain(deleted).map(MetadataRecord::Mirror)
    }
}

impl From<Mirror> for MetadataRecord {
    fn from(mirror: Mirror) -> Self {
        Self::Mirror(MirrorRecord::Mirror(Arc::new(mirror)))
    }
}

impl From<MirroredTopic> for MetadataRecord {
    fn from(topic: MirroredTopic) -> Self {
        Self::Mirror(MirrorRecord::Topic(Arc::new(topic)))
    }
}
