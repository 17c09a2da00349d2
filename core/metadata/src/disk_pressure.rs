//! Brokers that are short of disk space: new partitions avoid them, and unfinished copies make way
//! for producers.

use ottla_wire::base::{BrokerId, TopicPartition};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::image::{BrokerImage, MetadataImage};
use super::reassignment::{PartitionAlteration, PartitionOperation, alter_partitions};
use super::record::{MetadataRecord, RegisterBrokerRecord};

/// The registered feature whose level is the pressure. Older nodes keep it and ignore it.
const FEATURE: &str = "ottla.disk.pressure";

/// How short of space a log directory is, or the best log directory of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DiskPressure {
    /// There is room for new replicas.
    None = 0,
    /// New replicas should go elsewhere.
    NearlyFull = 1,
    /// Records are rejected.
    Full = 2,
}

impl BrokerImage {
    /// The pressure that the broker has last reported.
    #[must_use]
    pub fn disk_pressure(&self) -> DiskPressure {
        match self.features.iter().find(|(name, ..)| name == FEATURE) {
            None => DiskPressure::None,
            Some((.., 1)) => DiskPressure::NearlyFull,
            Some(_) => DiskPressure::Full,
        }
    }
}

impl RegisterBrokerRecord {
    /// Sets the pressure that the broker registers with.
    pub fn set_disk_pressure(&mut self, pressure: DiskPressure) {
        self.features.retain(|(name, ..)| name != FEATURE);
        if pressure != DiskPressure::None {
            self.features.push((FEATURE.to_owned(), 1, pressure as i16));
        }
    }
}

/// Records a change of pressure in the registration of the process `incarnation`.
#[must_use]
pub fn report_disk_pressure(
    image: &MetadataImage,
    broker: BrokerId,
    incarnation: Uuid,
    pressure: DiskPressure,
) -> Option<MetadataRecord> {
    let known = image.broker(broker).filter(|it| it.incarnation_id == incarnation)?;
    let mut record = known.registration();
    record.set_disk_pressure(pressure);
    (known.disk_pressure() != pressure).then_some(MetadataRecord::RegisterBroker(record))
}

/// Cancels the reassignments that are copying these partitions to `broker`, unless a partition may
/// depend on one of its new replicas.
#[must_use]
pub fn cancel_copies(
    image: &MetadataImage,
    broker: BrokerId,
    partitions: &[TopicPartition],
) -> Vec<MetadataRecord> {
    let cancellation = |name: &TopicPartition| {
        let partition = image.partition_ref(image.topic(&name.topic)?.id, name.partition)?;
        let adding = &partition.adding_replicas;
        let is_needed =
            !partition.has_leader() || partition.complete_replicas().any(|id| adding.contains(&id));
        (adding.contains(&broker) && !is_needed).then(|| PartitionAlteration {
            topic: name.topic.clone(),
            partition: name.partition,
            operation: PartitionOperation::Reassign { target: None, keeps_count: false },
        })
    };
    alter_partitions(image, &partitions.iter().filter_map(cancellation).collect::<Vec<_>>()).records
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::{Placer, RandomSource};
    use crate::record::TopicRecord;
    use crate::testing::{FixedRng, broker, cluster, ids, placed};

    /// How many replicas of 12 new partitions broker 1 gets; without a `pressure` it is fenced.
    fn on_first(racks: &[&str], pressure: Option<DiskPressure>) -> usize {
        let brokers: Vec<_> = racks.iter().zip(1..).map(|(it, id)| broker(id, Some(it))).collect();
        let image = MetadataImage::default().apply(&brokers).unwrap().0;
        let mut fenced = image.broker(BrokerId(1)).unwrap().registration();
        fenced.fenced = true;
        let record = match pressure {
            Some(it) => report_disk_pressure(&image, BrokerId(1), Uuid::nil(), it).unwrap(),
            None => MetadataRecord::RegisterBroker(fenced),
        };
        let rng = &mut FixedRng::default();
        let mut placer = Placer::new(&image.apply(&[record]).unwrap().0, rng);
        (0..12).filter(|_| placer.place(3, rng).unwrap().contains(&BrokerId(1))).count()
    }

    #[test]
    fn new_partitions_avoid_brokers_that_are_down_or_short_of_space() {
        for pressure in [None, Some(DiskPressure::NearlyFull), Some(DiskPressure::Full)] {
            assert_eq!(on_first(&["a", "a", "a", "a"], pressure), 0);
            assert_eq!(on_first(&["a", "b", "c", "d"], pressure), 0);
            assert_eq!(on_first(&["a", "a", "a"], pressure), 12);
            let for_its_rack = if pressure == Some(DiskPressure::Full) { 0 } else { 12 };
            assert_eq!(on_first(&["a", "b", "c", "c"], pressure), for_its_rack);
        }
    }

    #[test]
    fn only_copies_that_nothing_depends_on_are_cancelled() {
        let topic_id = FixedRng::default().topic_id();
        for (isr, asking, cancelled) in [(&[1][..], 2, 1), (&[1], 1, 0), (&[1, 3], 2, 0)] {
            let mut partition = placed(topic_id, 0, &[1, 2, 3]);
            partition.adding_replicas = ids(&[2, 3]);
            partition.isr = ids(isr);
            let topic = MetadataRecord::Topic(TopicRecord { name: "t".into(), topic_id });
            let image = cluster(3).apply(&[topic, MetadataRecord::Partition(partition)]).unwrap().0;
            let records = cancel_copies(&image, BrokerId(asking), &[TopicPartition::new("t", 0)]);
            assert_eq!(records.len(), cancelled);
        }
    }
}
