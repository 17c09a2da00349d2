//! Transaction markers: the control batches that commit or abort a transaction (KIP-98).
//!
//! ```text
//! key:    version i16 · type i16 (0 abort, 1 commit)
//! value:  version i16 · coordinator epoch i32
//! ```

use bytes::Bytes;

use super::raw::take_record;
use super::{Batch, BatchBuilder, Compression};
use crate::base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

/// The end of one producer's transaction in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The producer whose transaction ends.
    pub producer_id: ProducerId,
    /// The producer's epoch from this marker on.
    pub producer_epoch: ProducerEpoch,
    /// The leader epoch of the transaction coordinator that sent the marker.
    pub coordinator_epoch: i32,
    /// Whether the transaction is committed; otherwise it is aborted.
    pub commit: bool,
}

impl Marker {
    /// Reads the marker in a batch. `None` for data, for other control records, and for a control
    /// batch that compaction has emptied. Later versions are read too, because they only add
    /// fields.
    #[must_use]
    pub fn parse(batch: &Batch<'_>) -> Option<Self> {
        let header = &batch.header;
        if !header.is_control() || header.compression() != Ok(Compression::None) {
            return None;
        }
        let record = take_record(&mut batch.payload()).ok()?;
        let commit = match record.key?.get(2..4)? {
            [0, 0] => false,
            [0, 1] => true,
            _ => return None,
        };
        Some(Self {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            coordinator_epoch: i32::from_be_bytes(*record.value?.get(2..)?.first_chunk()?),
            commit,
        })
    }

    /// Encodes the marker as a control batch, at offset 0.
    #[must_use]
    pub fn to_batch(&self, timestamp_ms: i64) -> Bytes {
        let key = [0, 0, 0, u8::from(self.commit)];
        let [a, b, c, d] = self.coordinator_epoch.to_be_bytes();
        let builder = BatchBuilder::new().producer(self.producer_id, self.producer_epoch, -1);
        let mut builder = builder.transactional().control();
        builder.push(timestamp_ms, Some(&key), Some(&[0, 0, a, b, c, d]), &[]);
        builder.build(Offset::ZERO, LeaderEpoch::NONE, Compression::None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::BatchIter;

    fn parse(bytes: &[u8]) -> Option<Marker> {
        Marker::parse(&BatchIter::new(bytes).next().unwrap().unwrap())
    }

    #[test]
    fn a_marker_has_kafkas_layout() {
        for commit in [false, true] {
            let (producer_id, producer_epoch) = (ProducerId(7), ProducerEpoch(3));
            let marker = Marker { producer_id, producer_epoch, coordinator_epoch: 258, commit };
            let bytes = marker.to_batch(1_000);
            let record = [32, 0, 0, 0, 8, 0, 0, 0, u8::from(commit), 12, 0, 0, 0, 0, 1, 2, 0];
            assert_eq!(bytes.get(61..), Some(&record[..]));
            assert_eq!(bytes.get(21..23), Some(&[0, 0x30][..]));
            assert_eq!(parse(&bytes), Some(marker));
        }
    }

    #[test]
    fn other_batches_are_not_markers() {
        let build = |mut builder: BatchBuilder, key: Option<&[u8]>| {
            if key.is_some() {
                builder.push(0, key, Some(&[0; 6]), &[]);
            }
            parse(&builder.build(Offset::ZERO, LeaderEpoch::NONE, Compression::None))
        };
        assert_eq!(build(BatchBuilder::new(), Some(&[0, 0, 0, 1])), None);
        assert_eq!(build(BatchBuilder::new().control(), Some(&[0, 0, 0, 2])), None);
        assert_eq!(build(BatchBuilder::new().control(), Some(&[0])), None);
        assert_eq!(build(BatchBuilder::new().control(), None), None);
    }
}
