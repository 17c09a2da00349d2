//! The fast path of gzip decompression, for one member with one dynamic Huffman block. That is what
//! zlib, and so Java and librdkafka, make of a batch of up to tens of kilobytes.
//!
//! libdeflate accepts some invalid streams that zlib rejects, and consumers would get stuck on
//! those. It ignores the header checksum, and gives a meaning to reserved symbols and to the unused
//! codewords of an incomplete code. So it only gets streams whose headers rule all of that out.
//! A second block's header cannot be found without decoding, and fixed codes have reserved symbols.

use std::cell::Cell;

use libdeflater::Decompressor;
use memchr::memmem;

/// The start of every member: the magic number and the compression method.
const MAGIC: [u8; 3] = [0x1f, 0x8b, 8];
/// Bounds the buffer that a false size can ask for, as a multiple of the input.
const MAX_RATIO: usize = 32;
/// libdeflate leaves its fast loop when less than about this much of the output buffer is free.
const SPARE_BYTES: usize = 320;

/// The first three bits of a last block with dynamic Huffman codes.
const FINAL_DYNAMIC_BLOCK: usize = 0b101;
/// The number of literal and length symbols that are not reserved.
const MAX_LITERALS: usize = 286;
/// The number of distance symbols that are not reserved.
const MAX_DISTANCES: usize = 30;
/// The order in which a block lists the symbols of the precode, which encodes the code lengths.
const PRECODE_ORDER: [usize; 19] =
    [16, 17, 18, 0, 8, 7, 9, 6, 10, 5, 11, 4, 12, 3, 13, 2, 14, 1, 15];
/// The length of the precode's longest possible codeword.
const PRECODE_BITS: usize = 7;

thread_local! {
    static DECOMPRESSOR: Cell<Option<Decompressor>> = const { Cell::new(None) };
}

/// Decompresses `input` to exactly `size` bytes. `None` leaves the decision to zlib.
pub(super) fn decompress(input: &[u8], size: usize) -> Option<Vec<u8>> {
    let ([flags, ..], stream) = input.strip_prefix(&MAGIC)?.split_first_chunk::<7>()?;
    let is_eligible = *flags == 0
        && size <= input.len().saturating_mul(MAX_RATIO)
        && is_one_block_with_complete_codes(stream)?
        // The library stops after one member, and its safe interface does not say where.
        && memmem::find(stream, &MAGIC).is_none();
    if !is_eligible {
        return None;
    }
    let mut out = vec![0; size.checked_add(SPARE_BYTES)?];
    let mut decompressor = DECOMPRESSOR.take().unwrap_or_default();
    let written = decompressor.gzip_decompress(input, &mut out);
    DECOMPRESSOR.set(Some(decompressor));
    out.truncate(size);
    (written == Ok(size)).then_some(out)
}

/// Whether the first block is the last, and gives every codeword a valid symbol (RFC 1951, 3.2.7).
/// `None` if its header is malformed.
fn is_one_block_with_complete_codes(stream: &[u8]) -> Option<bool> {
    let mut bits = BitReader { stream, position: 0 };
    let kind = bits.take(3)?;
    let literals = 257 + bits.take(5)?;
    let distances = 1 + bits.take(5)?;
    if kind != FINAL_DYNAMIC_BLOCK || literals > MAX_LITERALS || distances > MAX_DISTANCES {
        return Some(false);
    }
    let precode = read_precode(&mut bits)?;
    let mut lengths = [0; MAX_LITERALS + MAX_DISTANCES];
    let lengths = lengths.get_mut(..literals + distances)?;
    let mut next = 0;
    while next < lengths.len() {
        let codeword = precode.get(bits.peek(PRECODE_BITS)?)?;
        bits.position += usize::from(codeword.length);
        next += match codeword.symbol {
            length @ 0..16 => {
                *lengths.get_mut(next)? = length;
                1
            }
            16 => {
                let previous = *lengths.get(next.checked_sub(1)?)?;
                let repeats = 3 + bits.take(2)?;
                lengths.get_mut(next..next + repeats)?.fill(previous);
                repeats
            }
            // Runs of zeros.
            17 => 3 + bits.take(3)?,
            _ => 11 + bits.take(7)?,
        };
    }
    // libdeflate itself rejects an incomplete code with two or more codewords.
    let has_two_codewords = |code: &[u8]| code.iter().filter(|it| **it > 0).nth(1).is_some();
    let (literal_code, distance_code) = lengths.split_at_checked(literals)?;
    Some(
        next == lengths.len()
            && has_two_codewords(literal_code)
            && has_two_codewords(distance_code),
    )
}

#[derive(Clone, Copy, Default)]
struct Codeword {
    symbol: u8,
    length: u8,
}

/// Returns the codeword for each value of the stream's next bits; `None` unless the precode is
/// complete.
fn read_precode(bits: &mut BitReader<'_>) -> Option<[Codeword; 1 << PRECODE_BITS]> {
    // For each codeword length, a bit set of its symbols.
    let mut symbols_by_length = [0u32; PRECODE_BITS + 1];
    for symbol in PRECODE_ORDER.iter().take(4 + bits.take(4)?) {
        *symbols_by_length.get_mut(bits.take(3)?)? |= 1 << symbol;
    }
    let mut table = [Codeword::default(); 1 << PRECODE_BITS];
    // Codewords count up by length, then by symbol. This is the next one, padded to seven bits.
    let mut code = 0usize;
    for (length, mut symbols) in (0u8..).zip(symbols_by_length).skip(1) {
        while symbols != 0 {
            let symbol = symbols.trailing_zeros() as u8;
            symbols &= symbols - 1;
            // The stream has a codeword's highest bit first.
            let first = usize::from((code as u8).reverse_bits() >> 1);
            for entry in table.get_mut(first..)?.iter_mut().step_by(1 << length) {
                *entry = Codeword { symbol, length };
            }
            code += table.len() >> length;
        }
    }
    (code == table.len()).then_some(table)
}

/// Reads up to nine bits at a time, from each byte's lowest bit on.
struct BitReader<'a> {
    stream: &'a [u8],
    /// In bits.
    position: usize,
}

impl BitReader<'_> {
    fn peek(&self, count: usize) -> Option<usize> {
        let word = u16::from_le_bytes(*self.stream.get(self.position / 8..)?.first_chunk()?);
        Some((usize::from(word) >> (self.position % 8)) & ((1 << count) - 1))
    }

    fn take(&mut self, count: usize) -> Option<usize> {
        let value = self.peek(count)?;
        self.position += count;
        Some(value)
    }
}

#[cfg(test)]
#[path = "libdeflate_tests.rs"]
mod tests;
