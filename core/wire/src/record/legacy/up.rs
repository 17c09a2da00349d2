//! Converts the message set of an old producer to a batch of format 2.

use bytes::Bytes;

use super::message::{for_each, verify_crc};
use crate::base::{LeaderEpoch, Offset};
use crate::record::{BatchBuilder, BatchIter, Compression, InvalidRecords, RecordError};

/// Builds one batch of all messages in `set`, in the codec of its last wrapper. As in Kafka, the
/// producer's offsets and a trailing partial message are ignored. The wrappers may decompress to
/// `limit` bytes in total. The batch has yet to be validated against the rules of its topic.
pub fn convert_up(set: &[u8], limit: usize) -> Result<Bytes, InvalidRecords> {
    let (mut builder, mut codec, mut left) = (BatchBuilder::new(), Compression::None, limit);
    for batch in BatchIter::new(set) {
        let batch = match batch {
            Ok(batch) if batch.header.is_legacy() => batch,
            Ok(_) => return Err(InvalidRecords::ManyBatches),
            Err(RecordError::Truncated { .. }) => break,
            Err(error) => return Err(InvalidRecords::Corrupt(error)),
        };
        verify_crc(batch.bytes).map_err(InvalidRecords::Corrupt)?;
        let decompressed = for_each(batch.bytes, left, |message| {
            builder.push(message.timestamp, message.key, message.value, &[]);
            Ok(())
        });
        left -= decompressed.map_err(|error| match error {
            RecordError::Crc { .. } => InvalidRecords::Corrupt(error),
            RecordError::Codec(_) => InvalidRecords::Compressed(error),
            RecordError::DecompressedTooLarge { .. } => {
                InvalidRecords::Compressed(RecordError::DecompressedTooLarge { limit })
            }
            _ => InvalidRecords::Unreadable(error),
        })?;
        codec =
            batch.header.compression().ok().filter(|it| *it != Compression::None).unwrap_or(codec);
    }
    if builder.is_empty() {
        return Err(InvalidRecords::NoBatch);
    }
    Ok(builder.build(Offset::ZERO, LeaderEpoch::NONE, codec))
}
