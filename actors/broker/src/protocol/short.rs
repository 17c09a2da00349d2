//! Copies short responses into one contiguous buffer, whatever segments they consist of.

use std::io;

use bytes::Bytes;

use super::Segment;

/// Responses up to this size are copied into one buffer. Sending a range of a log file takes its
/// own system call, which is slower than reading so few bytes. A single buffer can also be sent
/// directly by the thread that produces the response.
pub(crate) const SHORT_RESPONSE_BYTES: usize = 8 * 1024;
/// A longer response is still copied into one buffer if it has at most this many bytes per file
/// range. This is for responses with many ranges, such as a follower's fetch of many partitions.
const PER_RANGE: usize = 6 * 1024;
/// The largest response that is ever copied: a client that does not read keeps the copy in memory.
const MAX_COPIED: usize = 64 * 1024;

/// Copies a short response into one buffer. If a file cannot be read, the response is left as it
/// is: writing it to the socket then hits the same error, which closes the connection.
pub(super) fn copy_short(segments: &mut Vec<Segment>) {
    if matches!(segments.as_slice(), [] | [Segment::Bytes(_)]) {
        return;
    }
    let length = segments.iter().map(Segment::len).fold(0, usize::saturating_add);
    let ranges = segments.iter().filter(|segment| matches!(segment, Segment::File(_))).count();
    if length <= (ranges * PER_RANGE).clamp(SHORT_RESPONSE_BYTES, MAX_COPIED)
        && let Ok(whole) = copied(segments, length)
    {
        segments.clear();
        segments.push(Segment::Bytes(whole));
    }
}

fn copied(segments: &[Segment], length: usize) -> io::Result<Bytes> {
    let mut whole = vec![0; length];
    let mut rest = whole.as_mut_slice();
    for segment in segments {
        let (target, behind) = rest.split_at_mut(segment.len());
        match segment {
            Segment::Bytes(bytes) => target.copy_from_slice(bytes),
            Segment::File(slice) => slice.read_into(target)?,
        }
        rest = behind;
    }
    Ok(whole.into())
}

#[cfg(test)]
#[path = "short_tests.rs"]
mod tests;
