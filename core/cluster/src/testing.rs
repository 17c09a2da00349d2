//! Metadata images for tests.

use ottla_metadata::{MetadataImage, MetadataRecord, RegisterBrokerRecord, fence_brokers};
use ottla_wire::base::BrokerId;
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

/// `image` after a broker was fenced.
pub(crate) fn fence(image: &MetadataImage, id: i32) -> MetadataImage {
    image.apply(&fence_brokers(image, &[BrokerId(id)])).unwrap().0
}

/// An image with brokers 1 to 3, all of incarnation [`FIRST`].
pub(crate) fn three_brokers() -> MetadataImage {
    (1..=3).fold(MetadataImage::default(), |image, id| register(&image, id, FIRST))
}
