//! Tests of codec round trips, decompression bombs, and what Java's readers accept. The Java cases
//! were verified against Kafka 4.3.0.
#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use std::io::Write;

use lz4_flex::frame::{BlockMode, FrameEncoder, FrameInfo};
use proptest::prelude::*;

use super::{Compression, check_java_readable, compress, decompress, decompressed_bound};
use crate::record::RecordError;

const CODECS: [Compression; 4] =
    [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

#[test]
fn bombs_stop_at_the_limit() {
    let zeros = vec![0u8; 4 << 20];
    for codec in CODECS {
        let compressed = compress(codec, None, &zeros).unwrap();
        let limit = 1 << 20;
        let result = decompress(codec, &compressed, limit);
        assert_eq!(result, Err(RecordError::DecompressedTooLarge { limit }), "{codec:?}");
        assert_eq!(decompress(codec, &compressed, zeros.len()).unwrap(), zeros, "{codec:?}");
    }
}

#[test]
fn names_and_ids_round_trip() {
    for codec in Compression::ALL {
        assert_eq!(Compression::from_id(codec.id()), Some(codec));
        assert_eq!(Compression::from_name(codec.name()), Some(codec));
    }
    assert_eq!(Compression::from_id(5), None);
    assert_eq!(Compression::from_name("uncompressed"), Some(Compression::None));
}

const DATA: &[u8] = b"one espresso, one espresso, one espresso";

/// Whether a producer's `compressed` records would be accepted; if so, asserts that they decompress
/// to `content`.
fn storable(codec: Compression, compressed: &[u8], content: &[u8]) -> bool {
    let read = check_java_readable(codec, compressed)
        .and_then(|()| decompress(codec, compressed, 1 << 20));
    read.inspect(|read| assert_eq!(&read[..], content, "{codec:?}")).is_ok()
}

fn lz4(info: FrameInfo, data: &[u8]) -> Vec<u8> {
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(data).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn lz4_frames_are_as_java_reads_them() {
    let frame = |mode| lz4(FrameInfo::new().block_mode(mode).content_checksum(true), DATA);
    let linked = frame(BlockMode::Linked);
    assert_eq!(check_java_readable(Compression::Lz4, &linked), Err(RecordError::LinkedBlocks));
    // Linked blocks are rejected from producers, but can still be decompressed in case they are
    // already stored.
    assert_eq!(&decompress(Compression::Lz4, &linked, 1 << 20).unwrap()[..], DATA);

    let good = frame(BlockMode::Independent);
    let but = |at: usize, byte: u8| {
        let mut frame = good.clone();
        frame[at] ^= byte;
        frame
    };
    let takes = |frame: &[u8]| storable(Compression::Lz4, frame, DATA);
    assert!(takes(&good));
    assert!(takes(&[&good[..], b"more"].concat()) && takes(&[&good[..], &good].concat()));
    // The content checksum is not verified.
    assert!(takes(&but(good.len() - 1, 1)));
    assert!(!takes(&but(6, 1)), "the header's checksum");
    assert!(!takes(&good[..good.len() - 8]), "no end mark");
    assert!(!takes(&[&[0x50, 0x2a, 0x4d, 0x18, 0, 0, 0, 0], &good[..]].concat()));
    let legacy = [&0x184c_2102_u32.to_le_bytes()[..], &good[4..]].concat();
    assert!(!takes(&legacy) && !takes(b""));
    let sized = FrameInfo::new().block_checksums(true).content_size(Some(DATA.len() as u64));
    assert!(takes(&lz4(sized, DATA)));
}

#[test]
fn a_stored_lz4_frame_may_lack_its_end_mark_but_no_byte_of_a_block() {
    for (has_checksum, trailer) in [(false, 4), (true, 8)] {
        let frame = lz4(FrameInfo::new().content_checksum(has_checksum), DATA);
        let without = |bytes| decompress(Compression::Lz4, &frame[..frame.len() - bytes], 1 << 20);
        assert_eq!(&without(trailer).unwrap()[..], DATA);
        assert!((1..10).all(|missing| without(trailer + missing).is_err()));
    }
}

#[test]
fn an_empty_uncompressed_block_ends_an_lz4_frame_as_in_java() {
    for (has_checksum, trailer) in [(false, 4), (true, 8)] {
        let frame = lz4(FrameInfo::new().content_checksum(has_checksum), DATA);
        let (blocks, trailer) = frame.split_at(frame.len() - trailer);
        // The block stands before the end mark, or in its place.
        for rest in [trailer, &trailer[4..]] {
            assert!(storable(Compression::Lz4, &[blocks, &[0, 0, 0, 0x80], rest].concat(), DATA));
        }
    }
}

/// Builds a frame with one uncompressed block and a window of 2 to the power of `log`.
fn zstd_frame(log: u8, data: &[u8]) -> Vec<u8> {
    let block = u32::try_from(data.len()).unwrap() << 3 | 1;
    let head = [0x28, 0xb5, 0x2f, 0xfd, 0, (log - 10) << 3];
    [&head[..], &block.to_le_bytes()[..3], data].concat()
}

#[test]
fn zstd_window_limits_match_java() {
    let takes = |frame: &[u8], data: &[u8]| storable(Compression::Zstd, frame, data);
    assert!(takes(&zstd_frame(20, DATA), DATA) && takes(&zstd_frame(27, DATA), DATA));
    let large = zstd_frame(28, DATA);
    let refused = check_java_readable(Compression::Zstd, &large);
    assert_eq!(refused, Err(RecordError::Window(1 << 28)));
    assert_eq!(&decompress(Compression::Zstd, &large, 1 << 20).unwrap()[..], DATA);
    assert!(!takes(&[zstd_frame(20, DATA), large].concat(), DATA));
    let twice = [zstd_frame(20, DATA), zstd_frame(27, DATA)].concat();
    assert!(takes(&twice, &DATA.repeat(2)));
    assert!(takes(b"", b""));
    assert!(!takes(&[zstd_frame(20, DATA), b"more".to_vec()].concat(), DATA));
}

#[test]
fn trailing_bytes_that_java_ignores_are_accepted() {
    let gzip = compress(Compression::Gzip, None, DATA).unwrap();
    let takes = |behind: &[u8]| storable(Compression::Gzip, &[&gzip[..], behind].concat(), DATA);
    for behind in [&b"garbage"[..], &[0; 40], &[7; 40], &[0x1f, 0x8b, 8]] {
        assert!(takes(behind), "{behind:?}");
    }
    let more = [&gzip[..], &gzip].concat();
    assert!(storable(Compression::Gzip, &more, &DATA.repeat(2)));
    assert!(!takes(&gzip[..gzip.len() - 4]) && !storable(Compression::Gzip, &gzip[..20], DATA));

    let snappy = compress(Compression::Snappy, None, DATA).unwrap();
    let takes =
        |behind: &[u8]| storable(Compression::Snappy, &[&snappy[..], behind].concat(), DATA);
    assert!(takes(b"abc") && !takes(b"abcd") && !takes(&[0; 4]));
    assert!(!storable(Compression::Snappy, b"", b""));
}

proptest! {
    #[test]
    fn round_trip(data in prop::collection::vec(any::<u8>(), 0..3_000), times in 1usize..60) {
        let data = data.repeat(times);
        for codec in Compression::ALL {
            let compressed = compress(codec, None, &data).unwrap();
            prop_assert_eq!(&decompress(codec, &compressed, data.len()).unwrap()[..], &data[..]);
            let bound = decompressed_bound(codec, &compressed);
            prop_assert!((data.len()..data.len() + (256 << 10)).contains(&bound), "{bound}");
        }
    }

    #[test]
    fn garbage_is_an_error_or_small(data in prop::collection::vec(any::<u8>(), 0..200)) {
        for codec in Compression::ALL {
            let bound = decompressed_bound(codec, &data);
            if let Ok(out) = decompress(codec, &data, 10_000) {
                prop_assert!(out.len() <= 10_000);
                let taken = codec != Compression::Gzip && check_java_readable(codec, &data).is_ok();
                prop_assert!(!taken || out.len() <= bound);
            }
        }
    }
}
