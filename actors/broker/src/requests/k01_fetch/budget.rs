//! Decides which of the ranges read fit into the response (KIP-74).

use ottla_log::storage::LogSlice;
use ottla_wire::record::BatchHeader;

/// The bytes still available in a fetch response.
pub(super) struct Budget {
    left: u32,
    /// Whether the response is still empty. The first batch is always returned whole, however
    /// large.
    empty: bool,
}

impl Budget {
    pub(super) fn new(max_bytes: u32) -> Self {
        Self { left: max_bytes, empty: true }
    }

    /// Returns as much of a range as fits: all, a prefix or nothing. As in Kafka, the last batch
    /// may be truncated; a truncated first batch would be useless.
    pub(super) fn take(&mut self, mut slice: LogSlice, partition_max: i32) -> Option<LogSlice> {
        let partition_max = u32::try_from(partition_max).unwrap_or(0);
        let limit = self.left.min(partition_max);
        if slice.length > limit && !self.empty {
            if first_batch(&slice)? > limit {
                return None;
            }
            slice.length = limit;
        }
        if slice.length == 0 {
            return None;
        }
        self.empty = false;
        self.left = self.left.saturating_sub(slice.length);
        Some(slice)
    }
}

/// The size of the first batch, or `None` if it cannot be read, which the client will find out.
fn first_batch(slice: &LogSlice) -> Option<u32> {
    let mut header = [0; BatchHeader::SIZE];
    let read = slice.file.read_at(&mut header, slice.position).ok()?;
    let header = BatchHeader::parse(header.get(..read)?).ok()?;
    u32::try_from(header.size_in_bytes()).ok()
}
