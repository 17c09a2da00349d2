//! Retires producer ids when the transaction log may have lost committed records.
//!
//! A coordinator whose log has lost its tail would hand out epochs that partitions have already
//! seen, and they would drop new batches as duplicates. So the entry that lets such a log lead also
//! retires all producer ids allocated so far, and each transactional id gets a new one in place of
//! its next epoch. Being metadata, this outlasts the coordinator that first loads the log.

use super::image::MetadataImage;
use super::names::TRANSACTION_STATE;
use super::record::{MetadataRecord, PartitionChangeRecord};

/// Returns the record that must accompany `records` if they elect a replica of the transaction log
/// that is not known to have all committed records.
#[must_use]
pub fn retire_ids_after_election(
    image: &MetadataImage,
    records: &[MetadataRecord],
) -> Option<MetadataRecord> {
    let topic = image.topic(TRANSACTION_STATE)?;
    let may_lose_records = |change: &PartitionChangeRecord| {
        let leader = change.leader.filter(|id| id.0 >= 0 && change.topic_id == topic.id)?;
        let before = image.partition_ref(topic.id, change.partition_id)?;
        // A reassignment may elect a replica as it joins the ISR.
        let is_handover = before.has_leader() && !before.unclean_election_enabled();
        Some(!is_handover && !before.complete_replicas().any(|id| id == leader))
    };
    let is_due = records.iter().any(|record| {
        matches!(record, MetadataRecord::PartitionChange(it) if may_lose_records(it) == Some(true))
    });
    retire_ids(image).filter(|_| is_due)
}

/// Returns the record that retires all allocated producer ids, unless they are retired already.
pub(super) fn retire_ids(image: &MetadataImage) -> Option<MetadataRecord> {
    let below = image.next_producer_id();
    let is_due = image.supports_transactions() && below > image.min_producer_id();
    is_due.then_some(MetadataRecord::RetireProducerIds { below })
}

#[cfg(test)]
mod tests {
    use ottla_wire::base::{BrokerId, ProducerId};
    use uuid::Uuid;

    use super::super::testing::{cluster, ids, placed, restart_with};
    use super::super::*;

    const TOPIC: Uuid = Uuid::from_u128(1);

    /// A cluster with one block of producer ids, and one partition of `topic` on `replicas`.
    fn image(topic: &str, replicas: &[i32]) -> MetadataImage {
        let (name, level) = (METADATA_LEVEL_FEATURE.to_owned(), MetadataLevel::LATEST.0);
        let records = vec![
            MetadataRecord::FeatureLevel { name, level },
            MetadataRecord::Topic(TopicRecord { name: topic.into(), topic_id: TOPIC }),
            MetadataRecord::Partition(placed(TOPIC, 0, replicas)),
            allocate_producer_ids(&cluster(2), BrokerId(1)).1,
        ];
        decide(&cluster(2), records)
    }

    /// Applies `records` as the controller does, and checks that a snapshot keeps the result.
    fn decide(image: &MetadataImage, mut records: Vec<MetadataRecord>) -> MetadataImage {
        records.extend(retire_ids_after_election(image, &records));
        let (image, _) = image.apply(&decode_records(&encode_records(&records)).unwrap()).unwrap();
        let snapshot = decode_records(&encode_records(&image.to_records())).unwrap();
        assert_eq!(MetadataImage::default().apply(&snapshot).unwrap().0, image);
        image
    }

    fn restart(image: &MetadataImage, id: i32, condition: LogCondition) -> MetadataImage {
        decide(image, restart_with(image, id, condition))
    }

    #[test]
    fn a_loss_on_the_only_replica_of_the_transaction_log_retires_all_ids() {
        let before = image(TRANSACTION_STATE, &[1]);
        let unaffected = [
            restart(&before, 1, LogCondition::Crashed),
            restart(&before, 2, LogCondition::Lost),
            restart(&image("t", &[1]), 1, LogCondition::Lost),
        ];
        assert_eq!(unaffected.map(|it| it.min_producer_id()), [ProducerId(0); 3]);

        let after = restart(&before, 1, LogCondition::Incomplete);
        let (first, record) = allocate_producer_ids(&after, BrokerId(1));
        assert_eq!(first, PRODUCER_ID_BLOCK);
        assert_eq!(decide(&after, vec![record]).min_producer_id(), ProducerId(first));
    }

    #[test]
    fn a_loss_under_kafka_retires_all_ids_once_if_no_other_replica_is_complete() {
        let restart = |image: &MetadataImage| {
            let mut record = RegisterBrokerRecord { broker_id: BrokerId(1), ..Default::default() };
            record.add_legacy_loss();
            let losses = LossReport::uniform(LogCondition::Incomplete);
            decide(image, register_with_losses(image, record, &losses, 1))
        };
        assert_eq!(restart(&image("t", &[1, 2])).min_producer_id(), ProducerId(0));
        let once = restart(&image("t", &[1]));
        let later = decide(&once, vec![allocate_producer_ids(&once, BrokerId(1)).1]);
        assert_eq!(restart(&later).min_producer_id(), ProducerId(PRODUCER_ID_BLOCK));
    }

    #[test]
    fn ids_are_retired_when_a_replica_that_may_be_behind_is_elected() {
        for (topic, retired) in [(TRANSACTION_STATE, PRODUCER_ID_BLOCK), ("t", 0)] {
            // Broker 1 stops cleanly and misses what broker 2 commits and then loses.
            let mut image = image(topic, &[1, 2]);
            image = decide(&image, fence_brokers(&image, &ids(&[1])));
            image = restart(&image, 1, LogCondition::Intact);
            image = restart(&image, 2, LogCondition::Incomplete);
            assert_eq!(image.min_producer_id(), ProducerId(0));
            for broker in ids(&[1, 2]) {
                let [request] = image.report_requests(broker).try_into().unwrap();
                let reports = [LogReport { request, log: Some(LogExtent::default()) }];
                image = decide(&image, recover_replicas(&image, broker, Uuid::nil(), &reports));
            }
            assert!(image.partition(topic, 0).unwrap().has_leader());
            assert_eq!(image.min_producer_id(), ProducerId(retired));
        }
    }
}
