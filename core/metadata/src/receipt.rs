//! The receipt for the commands of clients that a node has forwarded to the active controller.
//!
//! A node that gets no response sends the same commands again, perhaps to another controller. The
//! receipt is in the entry that carries them out, so that controller can tell whether they have
//! taken effect. A node forwards one such batch at a time, so only its last receipt is kept.

use std::sync::Arc;

use ottla_wire::base::BrokerId;
use uuid::Uuid;

use super::codec::{CodecError, Reader, Writer};
use super::image::MetadataImage;

/// The outcome of one batch of forwarded commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The node that has forwarded the batch.
    pub broker: BrokerId,
    /// The id that it gave the batch.
    pub batch: Uuid,
    /// The encoded responses to the commands.
    pub responses: Arc<[u8]>,
}

impl Receipt {
    pub(super) const API_KEY: u32 = 10_600;

    pub(super) fn encode(&self, w: &mut Writer) {
        w.i32(self.broker.0);
        w.uuid(self.batch);
        w.bytes(&self.responses);
        w.no_tagged();
    }

    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Self, CodecError> {
        let (broker, batch, length) = (BrokerId(r.i32()?), r.uuid()?, r.count()?);
        Ok(Self { broker, batch, responses: r.take(length)?.into() })
    }
}

impl MetadataImage {
    /// The receipt for `batch`, if that is the last one of `broker` that has changed the metadata.
    #[must_use]
    pub fn receipt(&self, broker: BrokerId, batch: Uuid) -> Option<&Receipt> {
        self.receipts.get(&broker).filter(|receipt| receipt.batch == batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MetadataRecord, decode_records, encode_records};

    #[test]
    fn only_the_last_receipt_of_a_node_is_kept_also_in_a_snapshot() {
        let (broker, batches) = (BrokerId(2), [1, 2].map(Uuid::from_u128));
        let receipts = batches.map(|batch| Receipt { broker, batch, responses: [7].into() });
        let logged =
            decode_records(&encode_records(&receipts.clone().map(MetadataRecord::Receipt)));
        let image = MetadataImage::default().apply(&logged.unwrap()).unwrap().0;
        let restored = MetadataImage::default().apply(&image.to_records()).unwrap().0;
        assert_eq!(batches.map(|it| restored.receipt(broker, it)), [None, Some(&receipts[1])]);
    }
}
