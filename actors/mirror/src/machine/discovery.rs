//! Compares the source's topics with the local ones: which to copy, to leave out and to stop.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_client::admin::{ConfigEntry, ConfigSource};
use ottla_metadata::acl::Operation;
use ottla_metadata::mirror::{
    Attention, Difference, DifferenceKind, MirrorChange, MirroredTopic, SkippedTopic, SourceTopic,
    TopicState,
};
use ottla_metadata::{MetadataImage, SCHEMAS, SERVICE_TOPICS, is_internal_topic};
use ottla_wire::base::{LeaderEpoch, TopicId, TopicPartition};
use ottla_wire::codec::reason;

use super::Offsets;
use super::filter::Filter;

/// For how long the source must deny that it has a topic. A broker that has just started, or that
/// lags behind its controller, does so for a moment.
pub(super) const DELETION_DELAY_MS: u64 = 5_000;

/// The settings that decide which records a topic keeps and accepts. They are copied even at their
/// defaults, because this cluster's defaults may differ.
const ALWAYS_COPIED: [&str; 10] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

/// The prefixes of the settings that depend on a cluster's own brokers and storage.
const NEVER_COPIED: [&str; 6] = [
    "follower.replication.",
    "leader.replication.",
    "local.retention.",
    "min.insync.replicas",
    "remote.",
    "unclean.leader.election.enable",
];

pub(crate) fn is_local_setting(name: &str) -> bool {
    NEVER_COPIED.iter().any(|prefix| name.starts_with(prefix))
}

/// The settings that a copy gets, given all effective settings of its source.
pub(crate) fn settings_to_copy(mut entries: Vec<ConfigEntry>) -> BTreeMap<String, String> {
    split_timestamp_limit(&mut entries);
    let is_copied = |entry: &ConfigEntry| {
        ALWAYS_COPIED.contains(&entry.name.as_str())
            || entry.source != ConfigSource::DEFAULT && !is_local_setting(&entry.name)
    };
    let inherits_retention =
        entries.iter().any(|it| it.name == "retention.ms" && it.source != ConfigSource::TOPIC);
    let copied = entries.into_iter().filter(is_copied).filter_map(|it| Some((it.name, it.value?)));
    let mut settings = BTreeMap::from_iter(copied);
    if inherits_retention {
        ottla_config::keep_retention_waiting(&mut settings);
    }
    settings
}

/// Before Kafka 4.0, one setting limits timestamps in each direction that has no limit of its own.
/// By default it allows any, whereas this cluster rejects those more than an hour ahead.
fn split_timestamp_limit(entries: &mut Vec<ConfigEntry>) {
    let found = entries.iter().position(|it| it.name == "message.timestamp.difference.max.ms");
    let Some(both) = found.map(|at| entries.remove(at)) else { return };
    let unlimited = Some(i64::MAX.to_string());
    for name in ["message.timestamp.after.max.ms", "message.timestamp.before.max.ms"] {
        entries.retain(|it| it.name != name || it.value != unlimited);
        if entries.iter().all(|it| it.name != name) {
            entries.push(ConfigEntry { name: name.to_owned(), ..both.clone() });
        }
    }
}

/// What to do about the source's topics.
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    /// The topics to copy, still without their settings.
    pub(crate) topics: Vec<SourceTopic>,
    pub(crate) skipped: Vec<SkippedTopic>,
    pub(crate) stops: Vec<MirrorChange>,
    /// The partitions of promoted topics that the source still has.
    pub(crate) promoted: Vec<TopicPartition>,
    /// The promoted topics whose source has a higher leader epoch, as after an adoption there.
    pub(crate) overtaken: BTreeSet<String>,
    /// The selected promoted topics that both clusters have, and whether the source's is a new one.
    pub(crate) in_both: BTreeMap<String, bool>,
    /// The selected topics that were promoted and then deleted here.
    pub(crate) deleted: Vec<Deleted>,
    /// The topics of which the source keeps a part in remote storage.
    pub(crate) tiered: BTreeSet<String>,
}

/// A promoted topic that only the source still has.
#[derive(Debug)]
pub(crate) struct Deleted {
    pub(crate) entry: Arc<MirroredTopic>,
    pub(crate) partitions: Vec<TopicPartition>,
    is_recreated: bool,
}

impl Deleted {
    /// Whether its application has returned to the source, which has these `ends`. Otherwise it
    /// may be about to create the topic again here, and a read-only copy would be in its way.
    pub(crate) fn is_rolled_back(&self, ends: &Offsets) -> bool {
        let cut_over = self.entry.cut_over.as_ref().map_or(&[][..], |it| &it.end_offsets);
        let has_grown =
            |at: &TopicPartition| ends.get(at) > cut_over.get(at.partition as usize).or(Some(&0));
        self.is_recreated || self.partitions.iter().any(has_grown)
    }

    pub(crate) fn difference(&self) -> Difference {
        let MirroredTopic { name, mirror, .. } = &*self.entry;
        let what = "was promoted and then deleted here, so only the source has it";
        Difference::of_topic(DifferenceKind::MissingTopics, name, what)
            .attention(Attention::Warning)
            .advice(format!(
                "copy it again with `ottla mirror resume {mirror} --topic {name}`, or leave it out \
                 with `ottla mirror update {mirror} --exclude-topic`"
            ))
    }
}

/// Whether a setting turns on tiered storage, in Kafka or one of its vendors' brokers.
pub(crate) fn enables_tiering(entry: &ConfigEntry) -> bool {
    let names = ["remote.storage.enable", "confluent.tier.enable", "redpanda.remote.write"];
    names.contains(&entry.name.as_str()) && entry.value.as_deref() == Some("true")
}

impl Comparison {
    pub(crate) fn skip(&mut self, name: &str, reason: impl Into<String>, is_error: bool) {
        self.skipped.push(SkippedTopic { name: name.to_owned(), reason: reason.into(), is_error });
    }

    fn stop(&mut self, topic_id: TopicId, reason: &str) {
        self.stops.push(MirrorChange::StopTopic { topic_id, reason: reason.to_owned() });
    }

    fn copy(&mut self, name: &str, topic: &MetadataResponseTopic) {
        // Old brokers do not tell the rights.
        let rights = topic.topic_authorized_operations;
        if let Some(error) = ResponseError::try_from_code(topic.error_code) {
            self.skip(name, format!("the source responds: {}", reason(error)), true);
        } else if rights > 0 && rights & (1 << Operation::Read.code()) == 0 {
            self.skip(name, "the source's user lacks Read on it", true);
        } else if let Some(first) = topic.partitions.first() {
            let mut partitions: Vec<_> = topic.partitions.iter().collect();
            partitions.sort_by_key(|it| it.partition_index);
            self.topics.push(SourceTopic {
                name: name.into(),
                id: topic.topic_id,
                epochs: partitions.iter().map(|it| LeaderEpoch(it.leader_epoch)).collect(),
                replication_factor: first.replica_nodes.len(),
                settings: BTreeMap::new(),
            });
        }
    }
}

/// Remembers since when the source has denied having each copied topic.
#[derive(Debug, Default)]
pub(crate) struct Discovery {
    missing_since_ms: BTreeMap<TopicId, u64>,
}

impl Discovery {
    /// Compares the topics of the mirror named `mirror` with those that its source has `listed`.
    pub(crate) fn on_metadata(
        &mut self,
        now_ms: u64,
        image: &MetadataImage,
        mirror: &str,
        filter: &Filter,
        listed: &[MetadataResponseTopic],
    ) -> Comparison {
        let known: BTreeMap<&str, _> =
            image.topics_of_mirror(mirror).map(|it| (&*it.name, it)).collect();
        let listed: BTreeMap<&str, _> =
            listed.iter().filter_map(|it| Some((it.name.as_ref()?.as_str(), it))).collect();
        let missing_before = std::mem::take(&mut self.missing_since_ms);
        let mut out = Comparison::default();
        for (name, topic) in listed {
            let Some(entry) = known.get(name) else {
                if topic.is_internal || is_reserved(name) {
                    out.skip(name, "it is internal", false);
                } else if !filter.selects(name) {
                    out.skip(name, "the filter leaves it out", false);
                } else if image.topic(name).is_some() {
                    out.skip(name, "it already exists in this cluster", true);
                } else {
                    out.copy(name, topic);
                }
                continue;
            };
            let is_missing = topic.error_code == ResponseError::UnknownTopicOrPartition.code();
            let has_ids = !entry.source_id.is_nil() && !topic.topic_id.is_nil();
            let is_recreated = has_ids && entry.source_id != topic.topic_id;
            match entry.state {
                TopicState::Mirroring if is_recreated => {
                    out.stop(entry.id, "the source topic was deleted and recreated");
                }
                TopicState::Mirroring if is_missing => {
                    let since_ms = missing_before.get(&entry.id).copied().unwrap_or(now_ms);
                    self.missing_since_ms.insert(entry.id, since_ms);
                    if now_ms >= since_ms + DELETION_DELAY_MS {
                        out.stop(entry.id, "the source topic was deleted");
                    }
                }
                TopicState::Mirroring => out.copy(name, topic),
                TopicState::Promoted => {
                    let indexes = topic.partitions.iter().map(|it| it.partition_index);
                    let partitions = indexes.map(|it| TopicPartition::new(entry.name.clone(), it));
                    if !is_recreated {
                        out.promoted.extend(partitions.clone());
                    }
                    let is_overtaken = topic.partitions.iter().any(|theirs| {
                        let ours = image.partition(&entry.name, theirs.partition_index);
                        ours.is_some_and(|it| it.leader_epoch.0 < theirs.leader_epoch)
                    });
                    if is_overtaken {
                        out.overtaken.insert(name.to_owned());
                    }
                    if is_missing || !filter.selects(name) {
                        continue;
                    }
                    if image.topic_by_id(entry.id).is_some() {
                        out.in_both.insert(name.to_owned(), is_recreated);
                    } else {
                        let entry = Arc::clone(entry);
                        out.deleted.push(Deleted {
                            entry,
                            partitions: partitions.collect(),
                            is_recreated,
                        });
                    }
                }
                TopicState::Stopped | TopicState::Promoting => {}
            }
        }
        out
    }
}

/// Whether a topic holds the state of the source's own brokers. Copied connectors would run twice.
pub(crate) fn is_reserved(name: &str) -> bool {
    is_internal_topic(name)
        || name == "__remote_log_metadata"
        || name != SCHEMAS && SERVICE_TOPICS.contains(&name)
}
