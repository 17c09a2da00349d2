//! Rebuilds topic metadata from the partition logs on disk, when the metadata log has lost those
//! topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_wire::base::{BrokerId, LeaderEpoch, ProducerId, TopicId, TopicName, TopicPartition};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::image::{MetadataImage, ResourceType, TopicImage};
use super::loss::LossReport;
use super::placement::RandomSource;
use super::record::{ConfigRecord, MetadataRecord, PartitionRecord, TopicRecord};
use super::scram::{ScramChange, replace_scram};

/// A topic whose partition logs were found on disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedTopic {
    /// The topic name.
    pub name: TopicName,
    /// The topic id, if a log records it; otherwise a new id is generated.
    pub id: Option<TopicId>,
    /// The last leader epoch of each partition found. Missing partitions in between are recreated.
    pub partitions: BTreeMap<i32, LeaderEpoch>,
    /// The topic's settings, if they are known.
    pub configs: Option<BTreeMap<String, String>>,
}

/// The metadata to import.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MetadataImport {
    /// The topics to import.
    pub topics: Vec<ImportedTopic>,
    /// Non-topic records from the lost metadata log: ACLs, quotas and the settings of other
    /// resources.
    #[serde(with = "as_in_the_log")]
    pub others: Vec<MetadataRecord>,
    /// The SCRAM credentials of the lost metadata log; `None` if it never had any.
    pub scram_users: Option<Vec<ScramChange>>,
    /// The first producer id that is certain to be unused.
    pub producer_id: ProducerId,
    /// Whether the logs may have pending batches, which must be merged before they lead.
    pub may_have_pending: bool,
}

impl MetadataImport {
    /// Collects what `broker` can reuse from an abandoned metadata log: the topics it has replicas
    /// of, and the records that depend neither on other brokers nor on features.
    #[must_use]
    pub fn from_image(image: &MetadataImage, broker: BrokerId) -> Self {
        let hosted = |topic: &&Arc<TopicImage>| {
            topic.partitions.iter().any(|partition| partition.replicas.contains(&broker))
        };
        let topics = image.topics().filter(hosted).map(|topic| ImportedTopic {
            name: topic.name.clone(),
            id: Some(topic.id),
            partitions: (0..).zip(topic.partitions.iter().map(|p| p.leader_epoch)).collect(),
            configs: Some((*image.topic_config(&topic.name)).clone()),
        });
        let others = image.to_records().into_iter().filter(|record| match record {
            MetadataRecord::Config(config) => config.resource_type != ResourceType::Topic.code(),
            MetadataRecord::Acl { .. } => true,
            MetadataRecord::ClientQuota(_) => true,
            _ => false,
        });
        let producer_id = image.next_producer_id();
        let scram_users = image.has_had_scram_users().then(|| image.scram_credentials().collect());
        let (topics, others) = (topics.collect(), others.collect());
        Self { topics, others, scram_users, producer_id, may_have_pending: false }
    }

    /// Whether `image` continues the lost log, because other nodes had a copy of it or it has been
    /// imported before. Its own ACLs, users and settings are then newer, and may have revoked
    /// these.
    fn has_survived_in(&self, image: &MetadataImage) -> bool {
        let is_kept = |record: &MetadataRecord| match record {
            MetadataRecord::Acl { id, .. } => image.acls().contains(*id),
            _ => false,
        };
        let mut ids = self.topics.iter().filter_map(|topic| topic.id);
        ids.any(|id| image.topic_by_id(id).is_some()) || self.others.iter().any(is_kept)
    }

    /// Adds a partition whose log was found.
    pub fn add(&mut self, name: &TopicName, id: Option<TopicId>, index: i32, epoch: LeaderEpoch) {
        let at = self.topics.iter().position(|topic| topic.name == *name);
        let at = at.unwrap_or_else(|| {
            let (name, partitions) = (name.clone(), BTreeMap::new());
            self.topics.push(ImportedTopic { name, id: None, partitions, configs: None });
            self.topics.len() - 1
        });
        if let Some(topic) = self.topics.get_mut(at) {
            topic.id = topic.id.or(id);
            let known = topic.partitions.entry(index).or_insert(epoch);
            *known = epoch.max(*known);
        }
    }
}

/// Serializes records in the encoding of the metadata log.
mod as_in_the_log {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::{MetadataRecord, decode_records, encode_records};

    pub(super) fn serialize<S: Serializer>(
        records: &[MetadataRecord],
        out: S,
    ) -> Result<S::Ok, S::Error> {
        encode_records(records).serialize(out)
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(
        input: D,
    ) -> Result<Vec<MetadataRecord>, D::Error> {
        decode_records(&Vec::<u8>::deserialize(input)?).map_err(D::Error::custom)
    }
}

/// Returns the records that create the imported topics, with all partitions on `broker`.
/// `configs_of` supplies the settings of a topic whose own settings are lost.
#[must_use]
pub fn import_metadata(
    image: &MetadataImage,
    broker: BrokerId,
    imported: &MetadataImport,
    configs_of: &dyn Fn(&TopicName) -> Vec<(String, String)>,
    rng: &mut dyn RandomSource,
) -> Vec<MetadataRecord> {
    let is_lost = !imported.has_survived_in(image);
    let mut records = if is_lost { imported.others.clone() } else { Vec::new() };
    records.extend(
        imported
            .scram_users
            .iter()
            .filter(|_| is_lost)
            .flat_map(|users| replace_scram(image, users)),
    );
    let is_fenced = image.broker(broker).is_some_and(|it| it.fenced);
    let mut losses = LossReport::default();
    for topic in &imported.topics {
        let existing = image.topic(&topic.name);
        let topic_id = match existing {
            // The logs belong to another topic of that name, and say nothing about this one.
            Some(existing) if topic.id.is_some_and(|id| id != existing.id) => continue,
            Some(existing) => existing.id,
            None => {
                let topic_id = topic.id.unwrap_or_else(|| rng.topic_id());
                let name = topic.name.clone();
                records.push(MetadataRecord::Topic(TopicRecord { name, topic_id }));
                let known = topic.configs.clone().map(|configs| configs.into_iter().collect());
                let configs: Vec<_> = known.unwrap_or_else(|| configs_of(&topic.name));
                records.extend(configs.into_iter().map(|(name, value)| {
                    MetadataRecord::Config(ConfigRecord {
                        resource_type: ResourceType::Topic.code(),
                        resource_name: topic.name.to_string(),
                        name,
                        value: Some(value),
                    })
                }));
                topic_id
            }
        };
        let known = existing.map_or(0, |topic| topic.partitions.len());
        let known = i32::try_from(known).unwrap_or(i32::MAX);
        let last = topic.partitions.last_key_value().map_or(-1, |(index, _)| *index);
        for partition_id in known..=last {
            losses.pending.insert(TopicPartition::new(topic.name.clone(), partition_id));
            let before = topic.partitions.get(&partition_id).copied().unwrap_or(LeaderEpoch::NONE);
            records.push(MetadataRecord::Partition(PartitionRecord {
                // A broker that was fenced meanwhile is elected when it registers again.
                leader: if is_fenced { BrokerId(-1) } else { broker },
                // Bump the epoch so that new records are not mistaken for an earlier leader's.
                leader_epoch: LeaderEpoch(before.0.saturating_add(1)),
                directories: vec![Uuid::nil()],
                ..PartitionRecord::new(topic_id, partition_id, vec![broker])
            }));
        }
    }
    if imported.producer_id > image.next_producer_id() {
        records.push(MetadataRecord::ProducerIds {
            broker_id: broker,
            broker_epoch: image.broker(broker).map_or(-1, |broker| broker.epoch),
            next_producer_id: imported.producer_id,
        });
    }
    if imported.may_have_pending
        && let Ok((image, _)) = image.apply(&records)
    {
        records.extend(losses.start_merges(&image, broker));
    }
    records
}

#[cfg(test)]
mod tests {
    use super::super::testing::{FixedRng, broker};
    use super::*;

    #[test]
    fn an_imported_topic_keeps_its_id_and_bumps_its_epoch() {
        let image = MetadataImage::default().apply(&[broker(1, None)]).unwrap().0;
        let id = Uuid::from_u128(77);
        let mut imported =
            MetadataImport { producer_id: ProducerId(5_000), ..MetadataImport::default() };
        imported.add(&"t".into(), None, 2, LeaderEpoch(4));
        imported.add(&"t".into(), Some(id), 0, LeaderEpoch(0));
        let configs = |_: &TopicName| vec![("retention.ms".to_owned(), "-1".to_owned())];
        let rng = &mut FixedRng::default();
        let records = import_metadata(&image, BrokerId(1), &imported, &configs, rng);
        let after = image.apply(&records).unwrap().0;
        let topic = after.topic("t").unwrap();
        assert_eq!(topic.id, id);
        let epochs: Vec<i32> = topic.partitions.iter().map(|p| p.leader_epoch.0).collect();
        assert_eq!(epochs, [1, 0, 5]);
        assert_eq!(after.topic_config("t").get("retention.ms").unwrap(), "-1");
        assert_eq!(after.next_producer_id(), ProducerId(5_000));

        // Importing again is a no-op.
        assert!(import_metadata(&after, BrokerId(1), &imported, &configs, rng).is_empty());

        // The logs of another topic with the same name add no partitions.
        let mut namesake = MetadataImport::default();
        namesake.add(&"t".into(), Some(Uuid::from_u128(78)), 9, LeaderEpoch(0));
        assert!(import_metadata(&after, BrokerId(1), &namesake, &configs, rng).is_empty());

        // Importing from a full image restores the same state.
        let again = MetadataImport::from_image(&after, BrokerId(1));
        let records = import_metadata(&image, BrokerId(1), &again, &|_| Vec::new(), rng);
        let restored = image.apply(&records).unwrap().0;
        assert_eq!(restored.topic("t").unwrap().id, id);
        assert_eq!(restored.topic_config("t"), after.topic_config("t"));
        assert_eq!(restored.next_producer_id(), after.next_producer_id());
    }
}
