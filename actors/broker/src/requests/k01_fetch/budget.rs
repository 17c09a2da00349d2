//! Decides how much of the log range read from each partition fits into a fetch response (KIP-74).

use ottla_log::storage::LogSlice;
use ottla_wire::record::BatchHeader;

use super::rounds::Room;

/// The byte limit of a partition for which a mirror wants only the header of the first batch.
pub(super) const HEADER_ONLY: i32 = i32::MIN;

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

    /// The room for further reads, in a response that should get `min_bytes`.
    pub(super) fn room(&self, min_bytes: u64) -> Room {
        Room::new(self.left, min_bytes, self.empty)
    }

    /// Returns as much of a log range as fits the response's and the partition's byte limits: all,
    /// a prefix or nothing. As in Kafka, the prefix may end in the middle of a batch, but not of
    /// the range's first batch, which would give the client nothing to read.
    pub(super) fn take(&mut self, mut slice: LogSlice, partition_max: i32) -> Option<LogSlice> {
        if partition_max == HEADER_ONLY {
            slice.length = slice.length.min(BatchHeader::SIZE as u32);
            return Some(slice).filter(|it| !it.is_empty());
        }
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

/// The size of the first batch in `slice`, or `None` if its header cannot be read. The error is not
/// reported here: the client will run into it.
fn first_batch(slice: &LogSlice) -> Option<u32> {
    let mut header = [0; BatchHeader::SIZE];
    let read = slice.file.read_at(&mut header, slice.position).ok()?;
    let header = BatchHeader::parse_any(header.get(..read)?).ok()?;
    u32::try_from(header.size_in_bytes()).ok()
}
