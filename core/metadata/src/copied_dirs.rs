//! Recognizes a start from copied log directories, and keeps it from reusing leader epochs.
//!
//! The original may have gone on after the copy was made. A consumer tells the two histories apart
//! only by the epoch of its last record (KIP-320), so the copy must not write in one of those.

use ottla_wire::base::{BrokerId, LeaderEpoch};
use uuid::Uuid;

use super::decision::Draft;
use super::image::{BrokerImage, MetadataImage};
use super::record::{MetadataRecord, RegisterBrokerRecord};
use super::successor::raise_leader_epoch;

/// The prefix of the registered features `<directory id>=<identity of its files>`.
const FEATURE: &str = "ottla.files:";

/// More leader epochs than the original is likely to have used since the copy.
const MIN_SKIPPED: i64 = 1_000;
/// The clock adds one for each second of this period, so that two starts from one copy differ.
/// Several skips together must stay below those of a restore, which may follow them.
const CLOCK_PERIOD_SECONDS: i64 = 10_000;

impl RegisterBrokerRecord {
    /// Declares a number that differs for a copy of the log directory `dir`.
    pub fn declare_files(&mut self, dir: Uuid, identity: u64) {
        self.features.push((format!("{FEATURE}{dir}={identity}"), 1, 1));
    }

    pub(super) fn clear_files(&mut self) {
        self.features.retain(|(name, ..)| !name.starts_with(FEATURE));
    }
}

impl BrokerImage {
    /// Whether the broker registered the log directory `dir` with other files than `identity`.
    #[must_use]
    pub fn had_other_files(&self, dir: Uuid, identity: u64) -> bool {
        let prefix = format!("{FEATURE}{dir}=");
        let mut declared = self.features.iter().filter_map(|(name, ..)| name.strip_prefix(&prefix));
        declared.any(|it| it.parse() != Ok(identity))
    }
}

/// Returns `records`, followed by those with which partitions skip leader epochs: the partitions of
/// `broker`, or all.
#[must_use]
pub fn skip_leader_epochs(
    image: &MetadataImage,
    records: Vec<MetadataRecord>,
    broker: Option<BrokerId>,
    wall_ms: i64,
) -> Vec<MetadataRecord> {
    let mut draft = Draft::new(image);
    for record in records {
        draft.push(record);
    }
    let Draft { image, mut records } = draft;
    let skipped = (MIN_SKIPPED + (wall_ms / 1_000).rem_euclid(CLOCK_PERIOD_SECONDS)) as i32;
    // A comparison of the logs that has begun belongs to its epoch.
    let partitions = image.partition_refs().filter(|it| {
        broker.is_none_or(|id| it.replicas.contains(&id))
            && !it.is_merging()
            && it.recovery().reports.is_empty()
    });
    records.extend(partitions.filter_map(|it| {
        let above = LeaderEpoch(it.leader_epoch.0.checked_add(skipped)?);
        raise_leader_epoch(&image, it.topic.id, it.index, above)
    }));
    records
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TopicRecord;
    use crate::testing::{cluster, placed};

    #[test]
    fn only_a_registered_directory_with_another_identity_is_a_copy() {
        let (known, added) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let mut record = RegisterBrokerRecord { broker_id: BrokerId(1), ..Default::default() };
        record.declare_files(known, 7);
        let image = cluster(0).apply(&[MetadataRecord::RegisterBroker(record)]).unwrap().0;
        let broker = image.broker(BrokerId(1)).unwrap();
        assert!(broker.had_other_files(known, 8));
        assert!(!broker.had_other_files(known, 7) && !broker.had_other_files(added, 8));
    }

    #[test]
    fn each_start_from_a_copy_writes_in_other_epochs() {
        let topic_id = Uuid::from_u128(5);
        let records = [
            MetadataRecord::Topic(TopicRecord { name: "t".into(), topic_id }),
            MetadataRecord::Partition(placed(topic_id, 0, &[1])),
            MetadataRecord::Partition(placed(topic_id, 1, &[2])),
        ];
        let image = cluster(2).apply(&records).unwrap().0;
        let skipped = |broker, wall_ms| {
            let records = skip_leader_epochs(&image, Vec::new(), broker, wall_ms);
            let after = image.apply(&records).unwrap().0;
            let epoch = |image: &MetadataImage, at| image.partition("t", at).unwrap().leader_epoch;
            [0, 1].map(|index| epoch(&after, index).0 - epoch(&image, index).0)
        };
        assert_eq!(skipped(Some(BrokerId(1)), 0), [1_001, 0]);
        assert_eq!(skipped(None, 60_000), [1_061, 1_061]);
    }
}
