//! Metadata images for tests.

use ottla_metadata::{
    MetadataImage, MetadataRecord, PartitionRecord, RegisterBrokerRecord, ReplicaRecovery,
    TopicRecord, fence_brokers,
};
use ottla_wire::base::{BrokerId, LeaderEpoch};
use uuid::Uuid;

pub(crate) const FIRST: Uuid = Uuid::from_u128(1);
pub(crate) const SECOND: Uuid = Uuid::from_u128(2);

/// `image` after a broker has registered.
pub(crate) fn register(image: &MetadataImage, id: i32, incarnation_id: Uuid) -> MetadataImage {
    let broker_id = BrokerId(id);
    let broker_epoch = image.broker(broker_id).map_or(1, |known| known.epoch + 1);
    let record = RegisterBrokerRecord {
        broker_id,
        broker_epoch,
        incarnation_id,
        ..RegisterBrokerRecord::default()
    };
    image.apply(&[MetadataRecord::RegisterBroker(record)]).unwrap().0
}

/// `image` after a broker has registered a session timeout.
pub(crate) fn with_session(image: &MetadataImage, id: i32, session_ms: u64) -> MetadataImage {
    let mut record = image.broker(BrokerId(id)).unwrap().registration();
    record.features = vec![crate::timing::session_feature(session_ms)];
    image.apply(&[MetadataRecord::RegisterBroker(record)]).unwrap().0
}

/// `image` after a broker was fenced.
pub(crate) fn fence(image: &MetadataImage, id: i32) -> MetadataImage {
    image.apply(&fence_brokers(image, &[BrokerId(id)])).unwrap().0
}

/// An image with brokers 1 to 3, all of incarnation [`FIRST`].
pub(crate) fn three_brokers() -> MetadataImage {
    (1..=3).fold(MetadataImage::default(), |image, id| register(&image, id, FIRST))
}

/// `image` with a leaderless partition whose replicas compare their logs.
pub(crate) fn with_recovery(image: &MetadataImage) -> MetadataImage {
    let topic = TopicRecord { name: "t".into(), topic_id: FIRST };
    let partition = PartitionRecord {
        isr: Vec::new(),
        leader: BrokerId(-1),
        leader_epoch: LeaderEpoch(1),
        partition_epoch: 1,
        directories: vec![Uuid::nil()],
        recovery: Some(ReplicaRecovery { awaited: vec![BrokerId(1)], ..Default::default() }),
        ..PartitionRecord::new(FIRST, 0, vec![BrokerId(1)])
    };
    image.apply(&[MetadataRecord::Topic(topic), MetadataRecord::Partition(partition)]).unwrap().0
}
