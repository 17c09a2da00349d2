//! Record batches for benchmarks, encoded once and reused.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use fastrand::Rng;
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::{BatchBuilder, Compression};

use crate::options::RecordOptions;

/// Returns the wall-clock time in milliseconds since the Unix epoch.
pub(crate) fn wall_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

const SEED: u64 = 0x9e37_79b9_7f4a_7c15;

/// Encodes a batch with a valid checksum and no producer id. The values are random bytes. With a
/// compression codec they use only 16 distinct byte values, so that they are compressible.
pub(crate) fn encode(options: &RecordOptions, timestamp: i64) -> Bytes {
    let mut random = Rng::with_seed(SEED);
    let mask = if options.compression_type == Compression::None { 0xff } else { 0x0f };
    let mut value = vec![0; options.record_size];
    let mut builder = BatchBuilder::new();
    for _ in 0..options.batch_records {
        random.fill(&mut value);
        value.iter_mut().for_each(|byte| *byte &= mask);
        builder.push(timestamp, None, Some(&value), &[]);
    }
    builder.build(Offset(0), LeaderEpoch(-1), options.compression_type)
}

#[cfg(test)]
mod tests {
    use ottla_wire::record::{BatchHeader, verify_crc};

    use super::*;

    #[test]
    fn batches_are_valid_in_every_codec() {
        for compression_type in Compression::ALL {
            let options = RecordOptions { record_size: 1000, batch_records: 16, compression_type };
            let batch = encode(&options, 5);
            verify_crc(&batch).unwrap();
            let header = BatchHeader::parse(&batch).unwrap();
            assert_eq!(header.records_count, 16);
            assert_eq!(header.size_in_bytes(), batch.len());
            let plain = compression_type == Compression::None;
            // check only the uncompressed size: lz4 and snappy have no entropy coding, so they do
            // not make these values smaller
            assert!(!plain || batch.len() > 16_000, "{compression_type:?} {}", batch.len());
        }
    }
}
