//! Converts an image to the records of a metadata snapshot.

use ottla_wire::base::{BrokerId, ProducerId, TopicId};

use super::image::{BrokerImage, MetadataImage, PartitionImage, TopicImage};
use super::record::{
    ClientQuotaRecord, ConfigRecord, MetadataRecord, PartitionRecord, RegisterBrokerRecord,
    TopicRecord,
};

impl MetadataImage {
    /// Returns the records that rebuild this image from scratch. Features come first, as KRaft
    /// requires of a snapshot; equal images give the same order.
    #[must_use]
    pub fn to_records(&self) -> Vec<MetadataRecord> {
        let mut out = Vec::new();
        for (name, level) in self.features() {
            out.push(MetadataRecord::FeatureLevel { name: name.clone(), level: *level });
        }
        out.extend(
            self.brokers().map(|broker| MetadataRecord::RegisterBroker(broker.registration())),
        );
        out.extend(self.scram_records());
        let mut topics: Vec<_> = self.topics().collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        for topic in topics {
            self.topic_records(topic, &mut out);
        }
        for (resource, settings) in self.configs() {
            out.extend(settings.iter().map(|(name, value)| {
                MetadataRecord::Config(ConfigRecord {
                    resource_type: resource.kind.code(),
                    resource_name: resource.name.clone(),
                    name: name.clone(),
                    value: Some(value.clone()),
                })
            }));
        }
        out.extend(self.damage_records());
        out.extend(self.move_mark_records());
        out.extend(self.tiered_records());
        out.extend(self.mirror_records());
        out.extend(self.receipts.values().cloned().map(MetadataRecord::Receipt));
        let acls = self.acls().sorted().into_iter();
        out.extend(acls.map(|(id, acl)| MetadataRecord::Acl { id, acl: acl.clone() }));
        for (entity, keys) in self.quotas().iter() {
            out.extend(keys.iter().map(|(key, value)| {
                MetadataRecord::ClientQuota(ClientQuotaRecord {
                    entity: entity.clone(),
                    key: key.clone(),
                    value: *value,
                    remove: false,
                })
            }));
        }
        if self.min_producer_id() != ProducerId(0) {
            out.push(MetadataRecord::RetireProducerIds { below: self.min_producer_id() });
        }
        if self.min_unrotated_producer_id() != self.min_producer_id() {
            out.push(MetadataRecord::RotateProducerIds { below: self.min_unrotated_producer_id() });
        }
        if *self.bucket_writer != super::BucketWriter::default() {
            out.push(MetadataRecord::BucketWriter(self.bucket_writer.clone()));
        }
        if self.timeline != super::Timeline::default() {
            out.push(MetadataRecord::Timeline(self.timeline));
        }
        if self.next_producer_id() != ProducerId(0) {
            out.push(MetadataRecord::ProducerIds {
                broker_id: BrokerId(-1),
                broker_epoch: -1,
                next_producer_id: self.next_producer_id(),
            });
        }
        out
    }
}

impl BrokerImage {
    /// Returns the registration record that reproduces this broker.
    #[must_use]
    pub fn registration(&self) -> RegisterBrokerRecord {
        RegisterBrokerRecord {
            broker_id: self.id,
            incarnation_id: self.incarnation_id,
            broker_epoch: self.epoch,
            endpoints: self.endpoints.clone(),
            features: self.features.clone(),
            rack: self.rack.clone(),
            fenced: self.fenced,
            in_controlled_shutdown: self.in_controlled_shutdown,
            log_dirs: self.log_dirs.clone(),
        }
    }
}

impl MetadataImage {
    fn topic_records(&self, topic: &TopicImage, out: &mut Vec<MetadataRecord>) {
        out.push(MetadataRecord::Topic(TopicRecord {
            name: topic.name.clone(),
            topic_id: topic.id,
        }));
        for (partition, index) in topic.partitions.iter().zip(0..) {
            out.push(MetadataRecord::Partition(self.partition_record(topic.id, index, partition)));
        }
    }

    /// Returns the record that reproduces a partition.
    pub(super) fn partition_record(
        &self,
        topic_id: TopicId,
        index: i32,
        partition: &PartitionImage,
    ) -> PartitionRecord {
        PartitionRecord {
            partition_id: index,
            topic_id,
            replicas: partition.replicas.clone(),
            isr: partition.isr.clone(),
            elr: self.elr(topic_id, index).to_vec(),
            recovery: self.recovery(topic_id, index).cloned(),
            isr_exits: partition.isr_exits.clone(),
            log_bounds: partition.log_bounds.clone(),
            removing_replicas: partition.removing_replicas.clone(),
            adding_replicas: partition.adding_replicas.clone(),
            leader: partition.leader,
            leader_recovery_state: partition.leader_recovery_state,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            directories: partition.directories.clone(),
        }
    }
}
