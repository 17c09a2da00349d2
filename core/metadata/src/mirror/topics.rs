//! Creates the copy of a topic, and keeps its partitions, settings and epochs up with the source.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::base::{LeaderEpoch, TopicId, TopicName};
use serde::{Deserialize, Serialize};

use super::changes::{invalid, stay_above, with_headroom};
use super::{
    Mirror, MirrorOutcome, MirroredTopic, PlannedTopic, SkippedTopic, SourceEpoch, TopicState,
};
use crate::alter_configs::check_values;
use crate::assignment::new_partition;
use crate::create_topics::check_new_name;
use crate::decision::Draft;
use crate::placement::Placer;
use crate::{
    ApiError, ConfigRecord, ConfigResource, Decision, DecisionContext, MAX_PARTITIONS_PER_REQUEST,
    MetadataImage, MetadataRecord, PartitionRecord, ResourceType, TopicRecord, too_many_partitions,
};

/// The settings without which a copy could delete records that its source keeps.
const RETENTION: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];

/// A topic as its source describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceTopic {
    /// Its name.
    pub name: TopicName,
    /// Its id; nil before Kafka 2.8.
    pub id: TopicId,
    /// The leader epoch of each partition; -1 if the source does not tell it.
    pub epochs: Vec<LeaderEpoch>,
    /// Its replication factor.
    pub replication_factor: usize,
    /// The settings that a copy should have.
    pub settings: BTreeMap<String, String>,
}

impl SourceTopic {
    /// Whether `image` has a copy that needs no change.
    #[must_use]
    pub fn is_synced(&self, image: &MetadataImage) -> bool {
        let Some(local) = image.topic(&self.name) else { return false };
        image.mirrored_topic(local.id).is_some_and(|it| it.source_settings == self.settings)
            && self.has_synced_partitions(image)
    }

    /// Whether `image` has a copy that needs no new partitions or leader epochs.
    #[must_use]
    pub fn has_synced_partitions(&self, image: &MetadataImage) -> bool {
        let Some(local) = image.topic(&self.name) else { return false };
        local.partitions.len() >= self.epochs.len()
            && local.partitions.iter().zip(&self.epochs).all(|(it, epoch)| it.leader_epoch > *epoch)
    }
}

pub(super) fn sync_topics(
    context: &mut DecisionContext<'_>,
    mirror: &Mirror,
    topics: &[SourceTopic],
    wall_ms: i64,
) -> Decision<MirrorOutcome> {
    let mut draft = Draft::new(context.image);
    let mut outcome = MirrorOutcome::default();
    for source in topics {
        let mut current = DecisionContext {
            image: &draft.image,
            broker: context.broker,
            rules: context.rules,
            defaults: context.defaults,
            rng: &mut *context.rng,
        };
        match sync_topic(&mut current, mirror, source, wall_ms) {
            Ok(Decision { records, response }) => {
                records.into_iter().for_each(|record| draft.push(record));
                outcome.topics.push(response);
            }
            Err(error) => outcome.skipped.push(SkippedTopic {
                name: source.name.to_string(),
                reason: error.to_string(),
                is_error: true,
            }),
        }
    }
    Decision { records: draft.records, response: outcome }
}

fn sync_topic(
    context: &mut DecisionContext<'_>,
    mirror: &Mirror,
    source: &SourceTopic,
    wall_ms: i64,
) -> Result<Decision<PlannedTopic>, ApiError> {
    let image = context.image;
    let local = image.topic(&source.name);
    let existing = local.and_then(|it| image.mirrored_topic(it.id));
    let mut records = Vec::new();
    let mut entry = match existing.filter(|it| it.mirror == mirror.name) {
        Some(entry) if entry.state == TopicState::Mirroring => MirroredTopic::clone(entry),
        Some(_) => return Err(invalid("it is no longer copied")),
        None => {
            check_new_name(context, &source.name)?;
            let keeps_id = !source.id.is_nil() && !image.has_used_topic_id(source.id);
            let id = if keeps_id { source.id } else { context.rng.topic_id() };
            let name = source.name.clone();
            records.push(MetadataRecord::Topic(TopicRecord { name: name.clone(), topic_id: id }));
            MirroredTopic {
                id,
                name,
                mirror: mirror.name.clone(),
                source_id: source.id,
                since_ms: wall_ms,
                ..MirroredTopic::default()
            }
        }
    };
    let topic_id = entry.id;
    let skipped_settings = sync_settings(context, &entry, source, &mut records)?;
    entry.source_settings.clone_from(&source.settings);
    records.push(entry.into());

    let partitions = local.map_or(&[][..], |it| &it.partitions[..]);
    if source.epochs.len() > partitions.len() + MAX_PARTITIONS_PER_REQUEST {
        return Err(too_many_partitions());
    }
    let factor = match partitions.first() {
        Some(first) => first.target_replicas().len(),
        None => replication_factor(context, mirror, source)?,
    };
    let mut placer = Placer::new(image, context.rng);
    for (&epoch, partition) in source.epochs.iter().zip(0..) {
        if image.partition(&source.name, partition).is_some() {
            records.extend(stay_above(image, SourceEpoch { topic_id, partition, epoch }));
            continue;
        }
        let placed = new_partition(image, topic_id, partition, placer.place(factor, context.rng)?)?;
        let leader_epoch = with_headroom(epoch);
        records.push(MetadataRecord::Partition(PartitionRecord { leader_epoch, ..placed }));
    }
    let response = PlannedTopic {
        name: source.name.to_string(),
        partitions: source.epochs.len(),
        replication_factor: i16::try_from(factor).unwrap_or(i16::MAX),
        keeps_id: topic_id == source.id,
        bytes: None,
        skipped_settings,
    };
    Ok(Decision { records, response })
}

fn replication_factor(
    context: &DecisionContext<'_>,
    mirror: &Mirror,
    source: &SourceTopic,
) -> Result<usize, ApiError> {
    if let Some(factor) = mirror.options.replication_factor {
        return Ok(factor.unsigned_abs().into());
    }
    let default = usize::from(context.defaults.replicas()?.unsigned_abs());
    Ok(source.replication_factor.min(context.image.placeable_brokers()).max(default))
}

/// Adds the records for the settings that have changed at the source, and returns the names of
/// those that this cluster does not accept.
pub(super) fn sync_settings(
    context: &DecisionContext<'_>,
    entry: &MirroredTopic,
    source: &SourceTopic,
    records: &mut Vec<MetadataRecord>,
) -> Result<Vec<String>, ApiError> {
    let resource = ConfigResource::topic(&source.name);
    let existing = context.image.topic_config(&source.name);
    let check = |keys: &[&String]| {
        let mut settings = BTreeMap::clone(&existing);
        for &key in keys {
            match source.settings.get(key) {
                Some(value) => settings.insert(key.clone(), value.clone()),
                None => settings.remove(key),
            };
        }
        check_values(settings.values().map(String::as_str))?;
        context.rules.validate(&resource, &settings, &existing)?;
        context.rules.check_supported(context.image, &resource, &settings)
    };
    let keys: BTreeSet<_> = entry.source_settings.keys().chain(source.settings.keys()).collect();
    let has_changed = |key: &&String| entry.source_settings.get(*key) != source.settings.get(*key);
    let mut accepted: Vec<&String> = keys.into_iter().filter(has_changed).collect();
    let mut skipped = Vec::new();
    if check(&accepted).is_err() {
        for key in std::mem::take(&mut accepted) {
            accepted.push(key);
            match check(&accepted) {
                Ok(()) => {}
                Err(error) if RETENTION.contains(&key.as_str()) => return Err(error),
                Err(_) => skipped.extend(accepted.pop().cloned()),
            }
        }
    }
    records.extend(accepted.into_iter().map(|key| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceType::Topic.code(),
            resource_name: resource.name.clone(),
            name: key.clone(),
            value: source.settings.get(key).cloned(),
        })
    }));
    Ok(skipped)
}
