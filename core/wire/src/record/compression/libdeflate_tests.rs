//! Tests that the fast path takes ordinary batches, and nothing that zlib reads differently.
#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use std::io::Read;

use flate2::bufread::GzDecoder;
use libdeflater::{Decompressor, crc32};

use super::super::gzip;
use super::{PRECODE_ORDER, decompress};

const LIMIT: usize = 1 << 20;
const END_OF_BLOCK: usize = 256;

fn events(count: usize) -> Vec<u8> {
    (0..count)
        .flat_map(|id| format!(r#"{{"id":{},"paid":true}}"#, id * 7919).into_bytes())
        .collect()
}

fn zlib(member: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    GzDecoder::new(member).read_to_end(&mut out).ok().map(|_| out)
}

/// A number's bits in stream order.
fn number(value: usize, bits: usize) -> String {
    format!("{value:0bits$b}").chars().rev().collect()
}

/// The header of a last block, with the code lengths of its symbols.
fn dynamic_block(literals: &[(usize, usize)], distances: &[usize]) -> String {
    let mut lengths = Vec::new();
    for (symbol, length) in literals {
        lengths.resize(*symbol, 0);
        lengths.push(*length);
    }
    let mut bits = "101".to_owned();
    bits.extend([number(lengths.len() - 257, 5), number(distances.len() - 1, 5), number(15, 4)]);
    bits.extend(PRECODE_ORDER.map(|symbol| number(if symbol < 16 { 4 } else { 0 }, 3)));
    bits.extend(lengths.iter().chain(distances).map(|length| format!("{length:04b}")));
    bits
}

fn member(bits: &str, content: &[u8]) -> Vec<u8> {
    let mut out = vec![0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
    for byte in bits.replace(' ', "").as_bytes().chunks(8) {
        out.push(byte.iter().rev().fold(0, |value, bit| value * 2 + (bit - b'0')));
    }
    out.extend([crc32(content), content.len() as u32].into_iter().flat_map(u32::to_le_bytes));
    out
}

#[test]
fn ordinary_batches_take_the_fast_path() {
    for count in (20..1_000).step_by(49) {
        let content = events(count);
        let member = gzip::compress(&content, None).unwrap();
        assert_eq!(decompress(&member, content.len()), Some(content));
    }
}

#[test]
fn streams_that_only_libdeflate_reads_are_rejected() {
    // The codewords are 0 for a zero byte, 10 for the end, and 11 for a match.
    let block = |length_symbol, distances: &[usize]| {
        dynamic_block(&[(0, 1), (END_OF_BLOCK, 2), (length_symbol, 2)], distances)
    };
    let content = [0; 259];
    let valid = member(&(block(285, &[1, 1]) + "0 11 0 10"), &content);
    assert_eq!(decompress(&valid, content.len()).unwrap(), zlib(&valid).unwrap());

    let assert_rejected = |name: &str, member: &[u8]| {
        assert!(Decompressor::new().gzip_decompress(member, &mut [0; 259]).is_ok(), "{name}");
        assert!(gzip::decompress(member, LIMIT).is_err(), "{name}");
    };
    let empty_first_block = block(285, &[1, 1]).replacen('1', "0", 1) + "10";
    for (name, bits) in [
        ("reserved length", block(286, &[1, 1]) + "0 11 0 10"),
        ("reserved distances", block(285, &[5; 32]) + "0 11 00000 10"),
        ("unused distance codeword", block(285, &[1]) + "0 11 1 10"),
        ("no distance codeword", block(285, &[0]) + "0 11 0 10"),
        ("reserved fixed length", "110 00110000 11000110 00000 0000000".to_owned()),
        ("second block", empty_first_block + &block(286, &[1, 1]) + "0 11 0 10"),
    ] {
        assert_rejected(name, &member(&bits, &content));
    }
    let bits = dynamic_block(&[(END_OF_BLOCK, 1)], &[1, 1]) + "1";
    assert_rejected("unused literal codeword", &member(&bits, b""));
    let with_checksum = [&valid[..3], &[2], &valid[4..10], &[0, 0], &valid[10..]].concat();
    assert_rejected("wrong header checksum", &with_checksum);
}

#[test]
fn a_flipped_bit_gets_the_verdict_of_zlib() {
    let member = gzip::compress(&events(30), None).unwrap();
    for bit in 0..member.len() * 8 {
        let mut damaged = member.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(gzip::decompress(&damaged, LIMIT).ok(), zlib(&damaged), "bit {bit}");
    }
}

#[test]
fn the_stated_size_decides_neither_the_content_nor_the_limit() {
    let content = events(30);
    let member = gzip::compress(&content, None).unwrap();
    assert_eq!(gzip::decompress(&member.repeat(2), LIMIT).unwrap(), content.repeat(2));
    let size = content.len() as u32;
    for stated in [0, size - 1, size, size + 1, u32::MAX] {
        let input = [&member[..], &stated.to_le_bytes()].concat();
        assert_eq!(gzip::decompress(&input, LIMIT).unwrap(), content);
        assert!(gzip::decompress(&input, content.len() - 1).is_err());
    }
}
