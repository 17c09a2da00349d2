//! The header checksum of LZ4 frames in message format 0.
//!
//! Kafka before 0.10 computed it over the frame's magic number too, against the LZ4 specification
//! (KIP-57). Its clients reject a correct checksum, and LZ4 libraries reject theirs.

use twox_hash::XxHash32;

const MAGIC_BYTES: usize = 4;
/// The frame flag that adds eight bytes of content size to the header.
const CONTENT_SIZE: u8 = 1 << 3;

/// Gives a frame the checksum of the specification, whichever it had.
pub(super) fn use_standard_checksum(frame: &mut [u8]) {
    set_checksum(frame, MAGIC_BYTES);
}

/// Gives a frame the checksum that readers of format 0 expect.
pub(super) fn use_old_checksum(frame: &mut [u8]) {
    set_checksum(frame, 0);
}

/// Leaves a frame without a whole header unchanged, for the decoder to reject.
fn set_checksum(frame: &mut [u8], from: usize) {
    let has_size = frame.get(MAGIC_BYTES).is_some_and(|flags| flags & CONTENT_SIZE != 0);
    let position = MAGIC_BYTES + if has_size { 10 } else { 2 };
    let hash = frame.get(from..position).map(|header| XxHash32::oneshot(0, header));
    if let (Some(hash), Some(checksum)) = (hash, frame.get_mut(position)) {
        [_, *checksum, _, _] = hash.to_le_bytes();
    }
}
