//! Keeps producer ids and their epochs from being handed out twice after a loss.
//!
//! A coordinator whose log has lost its tail would hand out epochs that partitions have already
//! seen, and they would drop new batches as duplicates. So the entry that lets such a log lead also
//! rotates all producer ids allocated so far: each transactional id gets a new one in place of its
//! next epoch. Being metadata, this outlasts the coordinator that first loads the log.
//!
//! Running producers do not notice that, because the coordinator fsyncs what they need to go on.
//! Only if fsynced records may be lost too are the ids retired, which interrupts them.

use ottla_wire::base::{BrokerId, Bug, ProducerId};

use super::apply::ImageDelta;
use super::brokers::PRODUCER_ID_BLOCK;
use super::image::MetadataImage;
use super::names::TRANSACTION_STATE;
use super::partition_ref::PartitionRef;
use super::record::{MetadataRecord, Suspect};

/// Which committed records a leader of the transaction log may lack, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PossibleLoss {
    Nothing,
    /// Those that no replica has fsynced.
    Unsynced,
    Anything,
}

impl PossibleLoss {
    /// Returns the record that rotates or retires all allocated ids, unless that is done already.
    pub(super) fn replace_ids(self, image: &MetadataImage) -> Option<MetadataRecord> {
        let below = image.next_producer_id();
        match self {
            Self::Nothing => None,
            Self::Unsynced => (below > image.min_unrotated_producer_id())
                .then_some(MetadataRecord::RotateProducerIds { below }),
            Self::Anything => (below > image.min_producer_id())
                .then_some(MetadataRecord::RetireProducerIds { below }),
        }
    }
}

/// Returns the record that must accompany `records` if they elect a replica of the transaction log
/// that may lack committed records.
#[must_use]
pub fn replace_ids_after_election(
    image: &MetadataImage,
    records: &[MetadataRecord],
) -> Option<MetadataRecord> {
    let topic_id = image.topic(TRANSACTION_STATE)?.id;
    // The report that decides an election precedes it in the same entry.
    let mut current = image.clone();
    let mut loss = PossibleLoss::Nothing;
    for record in records {
        if let MetadataRecord::PartitionChange(change) = record
            && change.topic_id == topic_id
            && let Some(partition) = current.partition_ref(topic_id, change.partition_id)
        {
            if let Some(leader) = change.leader.filter(|id| id.0 >= 0) {
                loss = loss.max(partition.possible_loss(leader));
            }
            let applied = current.apply_one(record, &mut ImageDelta::default());
            assert!(applied.is_ok(), "{record:?} does not fit its partition");
        }
    }
    loss.replace_ids(image)
}

/// Returns the record with which a `broker` that registers again skips the producer ids that may
/// have been handed out until `wall_ms`, at one block per millisecond since 1970.
///
/// The metadata may come from a backup, which nothing tells from the original. It would then hand
/// out the ids of running producers, and their partitions would drop records as duplicates.
#[must_use]
pub fn skip_past_producer_ids(
    image: &MetadataImage,
    broker: BrokerId,
    wall_ms: i64,
) -> Option<MetadataRecord> {
    let previous = image.broker(broker).filter(|it| !it.is_placeholder())?;
    let next_producer_id = ProducerId(wall_ms.checked_mul(PRODUCER_ID_BLOCK)?);
    (next_producer_id > image.next_producer_id()).then_some(MetadataRecord::ProducerIds {
        broker_id: broker,
        broker_epoch: previous.epoch,
        next_producer_id,
    })
}

impl PartitionRef<'_> {
    /// What `leader` may lack if it is elected now.
    fn possible_loss(&self, leader: BrokerId) -> PossibleLoss {
        // A reassignment may elect a replica as it joins the ISR.
        let is_handover = self.has_leader() && !self.unclean_election_enabled();
        if is_handover || self.complete_replicas().any(|id| id == leader) {
            return PossibleLoss::Nothing;
        }
        let is_best = self.needs_recovery() && self.gets_all_reported(leader);
        if !is_best || Bug::KillRetiresProducerIds.is_planted() {
            return PossibleLoss::Anything;
        }
        // Between them, the awaited replicas have had every committed record.
        let mut doubtful = self.recovery().awaited;
        doubtful.retain(|id| self.may_have_lost(*id) && !self.has_nothing_more(*id));
        let has_elr_report = self.elr().iter().any(|id| self.report_of(*id).is_some());
        if doubtful.is_empty() || has_elr_report || !self.may_lack_committed() {
            PossibleLoss::Nothing
        } else if doubtful.iter().all(|id| self.has_kept_fsynced(*id)) {
            PossibleLoss::Unsynced
        } else {
            PossibleLoss::Anything
        }
    }

    /// Whether `leader` has the committed records of all reported logs, or will merge them.
    fn gets_all_reported(&self, leader: BrokerId) -> bool {
        // What an absent replica has beyond the log of an ELR member was never committed.
        if self.has_available_elr() {
            return self.most_recent_available(&[]).contains(&leader);
        }
        if !self.needs_merge() {
            return self.most_recent(&self.replicas).contains(&leader);
        }
        self.most_recent_available(&[]) == [leader]
            && self.recovery().reports.iter().all(|it| self.is_available(it.replica))
    }

    /// Whether `replica` has reported a log that is neither a new one nor a copy.
    fn has_kept_fsynced(&self, replica: BrokerId) -> bool {
        let suspect_after = self.isr_exit(replica).and_then(|exit| exit.suspect_after);
        self.report_of(replica).is_some() && suspect_after != Some(Suspect::UNDATED)
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::base::{BrokerId, Offset, ProducerId};
    use uuid::Uuid;

    use super::super::testing::{cluster, ids, placed};
    use super::super::*;
    use super::PossibleLoss;

    const TOPIC: Uuid = Uuid::from_u128(1);

    /// A cluster with one block of producer ids, and one partition of `topic` on `replicas`.
    fn image(topic: &str, replicas: &[i32]) -> MetadataImage {
        let records = vec![
            MetadataLevel::LATEST.record(),
            MetadataRecord::Topic(TopicRecord { name: topic.into(), topic_id: TOPIC }),
            MetadataRecord::Partition(placed(TOPIC, 0, replicas)),
            allocate_producer_ids(&cluster(3), BrokerId(1)).1,
        ];
        decide(&cluster(3), records)
    }

    /// Applies `records` as the controller does, and checks that a snapshot keeps the result.
    fn decide(image: &MetadataImage, mut records: Vec<MetadataRecord>) -> MetadataImage {
        records.extend(replace_ids_after_election(image, &records));
        let (image, _) = image.apply(&decode_records(&encode_records(&records)).unwrap()).unwrap();
        let snapshot = decode_records(&encode_records(&image.to_records())).unwrap();
        assert_eq!(MetadataImage::default().apply(&snapshot).unwrap().0, image);
        image
    }

    fn restart(image: &MetadataImage, id: i32, condition: LogCondition) -> MetadataImage {
        let record = RegisterBrokerRecord { broker_id: BrokerId(id), ..Default::default() };
        let previous = crate::KnownPartitions::new(image, image, BrokerId(id));
        let losses =
            LossReport { previous, running: ids(&[1, 2]), ..LossReport::uniform(condition) };
        decide(image, register_with_losses(image, record, &losses, 1))
    }

    fn report(image: &MetadataImage, id: i32) -> MetadataImage {
        report_log(image, id, LogExtent::default())
    }

    fn report_log(image: &MetadataImage, id: i32, log: LogExtent) -> MetadataImage {
        let [request] = image.report_requests(BrokerId(id)).try_into().unwrap();
        let reports = [LogReport { request, log: Some(log) }];
        decide(image, recover_replicas(image, BrokerId(id), Uuid::nil(), &reports))
    }

    fn assumed_loss(image: &MetadataImage) -> PossibleLoss {
        match (image.min_unrotated_producer_id().0, image.min_producer_id().0) {
            (0, 0) => PossibleLoss::Nothing,
            (PRODUCER_ID_BLOCK, 0) => PossibleLoss::Unsynced,
            (PRODUCER_ID_BLOCK, PRODUCER_ID_BLOCK) => PossibleLoss::Anything,
            other => panic!("{other:?}"),
        }
    }

    const LOSSES: [(LogCondition, PossibleLoss); 4] = [
        (LogCondition::Crashed, PossibleLoss::Nothing),
        (LogCondition::Incomplete, PossibleLoss::Unsynced),
        (LogCondition::Restored, PossibleLoss::Anything),
        (LogCondition::Lost, PossibleLoss::Anything),
    ];

    #[test]
    fn the_condition_of_the_only_transaction_log_decides_what_happens_to_the_ids() {
        let before = image(TRANSACTION_STATE, &[1]);
        for (condition, loss) in LOSSES {
            assert_eq!(assumed_loss(&restart(&before, 1, condition)), loss);
            for other in [restart(&before, 2, condition), restart(&image("t", &[1]), 1, condition)]
            {
                assert_eq!(assumed_loss(&other), PossibleLoss::Nothing);
            }
        }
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
    fn a_comparison_of_the_logs_assumes_only_the_loss_that_their_condition_allows() {
        for (condition, loss) in LOSSES {
            for (topic, loss) in [(TRANSACTION_STATE, loss), ("t", PossibleLoss::Nothing)] {
                let image = restart(&restart(&image(topic, &[1, 2]), 1, condition), 2, condition);
                assert_eq!(assumed_loss(&image), PossibleLoss::Nothing);
                let image = report(&report(&image, 1), 2);
                assert!(image.partition(topic, 0).unwrap().has_leader());
                assert_eq!(assumed_loss(&image), loss, "{condition:?}");
            }
        }
    }

    #[test]
    fn an_election_without_a_replica_that_may_have_more_retires_the_ids() {
        let mut image = image(TRANSACTION_STATE, &[1, 2]);
        image = decide(&image, fence_brokers(&image, &ids(&[1])));
        image = report(&restart(&image, 2, LogCondition::Incomplete), 2);
        let operation = PartitionOperation::ElectLeader { unclean: true };
        let election =
            PartitionAlteration { topic: TRANSACTION_STATE.into(), partition: 0, operation };
        image = decide(&image, alter_partitions(&image, &[election]).records);
        assert_eq!(assumed_loss(&image), PossibleLoss::Anything);
    }

    #[test]
    fn the_uncommitted_tail_of_an_absent_replica_does_not_retire_the_ids() {
        let mut image = image(TRANSACTION_STATE, &[3, 1, 2]);
        let record = RegisterBrokerRecord { broker_id: BrokerId(3), ..Default::default() };
        let crash = LossReport::uniform(LogCondition::Crashed);
        image = decide(&image, register_with_losses(&image, record, &crash, 1));
        image = report_log(&image, 1, LogExtent { end: Offset(2), ..LogExtent::default() });
        image = decide(&image, fence_brokers(&image, &ids(&[1])));
        image = report(&report(&image, 2), 3);
        assert_eq!(image.partition(TRANSACTION_STATE, 0).unwrap().leader, BrokerId(3));
        assert_eq!(assumed_loss(&image), PossibleLoss::Nothing);
    }

    #[test]
    fn two_starts_on_the_same_metadata_hand_out_different_ids() {
        let backup = image("t", &[1]);
        let first_id = |wall_ms| {
            let skip = skip_past_producer_ids(&backup, BrokerId(1), wall_ms);
            allocate_producer_ids(&decide(&backup, Vec::from_iter(skip)), BrokerId(1)).0
        };
        assert!(first_id(5_001) >= first_id(5_000) + PRODUCER_ID_BLOCK);
        assert_eq!(first_id(0), PRODUCER_ID_BLOCK, "a wrong clock never lowers the next id");
    }
}
