//! The header checksum of LZ4 frames in message format 0.
//!
//! Kafka before 0.10 computed it over the frame's magic number too, against the LZ4 specification
//! (KIP-57). Its clients reject a correct checksum, and LZ4 libraries reject theirs.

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
    let hash = frame.get(from..position).map(short_xxh32);
    if let (Some(hash), Some(checksum)) = (hash, frame.get_mut(position)) {
        [_, *checksum, _, _] = hash.to_le_bytes();
    }
}

/// XXH32 with seed 0 of fewer than 16 bytes, which skip the algorithm's main loop.
fn short_xxh32(bytes: &[u8]) -> u32 {
    const PRIMES: [u32; 5] = [0x9e37_79b1, 0x85eb_ca77, 0xc2b2_ae3d, 0x27d4_eb2f, 0x1656_67b1];
    let [p1, p2, p3, p4, p5] = PRIMES;
    let mut hash = p5.wrapping_add(bytes.len() as u32);
    let mut rest = bytes;
    while let Some((word, tail)) = rest.split_first_chunk() {
        let word = u32::from_le_bytes(*word).wrapping_mul(p3);
        hash = hash.wrapping_add(word).rotate_left(17).wrapping_mul(p4);
        rest = tail;
    }
    for byte in rest {
        let byte = u32::from(*byte).wrapping_mul(p5);
        hash = hash.wrapping_add(byte).rotate_left(11).wrapping_mul(p1);
    }
    hash = (hash ^ (hash >> 15)).wrapping_mul(p2);
    hash = (hash ^ (hash >> 13)).wrapping_mul(p3);
    hash ^ (hash >> 16)
}
