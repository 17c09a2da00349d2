//! Zig-zag varints, as records use them. Reading a truncated or overlong one yields `None`.

/// Reads an unsigned varint of at most 32 bits from the front of `bytes`.
#[inline(always)]
pub(crate) fn take_unsigned(bytes: &mut &[u8]) -> Option<u32> {
    // Fast paths: nearly all varints have one or two bytes.
    match **bytes {
        [one, ref rest @ ..] if one < 0x80 => {
            *bytes = rest;
            Some(u32::from(one))
        }
        [low, high, ref rest @ ..] if high < 0x80 => {
            *bytes = rest;
            Some(u32::from(low & 0x7f) | u32::from(high) << 7)
        }
        _ => {
            let (value, rest) = split_long(bytes, 5)?;
            *bytes = rest;
            // Only four bits of the fifth byte fit; Java drops the rest too.
            Some(value as u32)
        }
    }
}

/// Reads a varint of at most `max_bytes` bytes and returns it with the remaining input. The slice
/// is passed by value: a reference would force the caller's slice out of registers.
#[inline(never)]
fn split_long(mut bytes: &[u8], max_bytes: u32) -> Option<(u64, &[u8])> {
    let mut value = 0u64;
    for shift in (0..7 * max_bytes).step_by(7) {
        let (&byte, rest) = bytes.split_first()?;
        bytes = rest;
        value |= u64::from(byte & 0x7f).wrapping_shl(shift);
        if byte < 0x80 {
            return Some((value, rest));
        }
    }
    None
}

/// Reads a signed varint of at most 32 bits.
#[inline(always)]
pub(crate) fn take_i32(bytes: &mut &[u8]) -> Option<i32> {
    let raw = take_unsigned(bytes)?;
    Some((raw >> 1).cast_signed() ^ -(raw & 1).cast_signed())
}

/// Reads a signed varint of at most 64 bits.
#[inline(always)]
pub(crate) fn take_i64(bytes: &mut &[u8]) -> Option<i64> {
    match **bytes {
        [one, ref rest @ ..] if one < 0x80 => {
            *bytes = rest;
            Some(i64::from(one >> 1) ^ -i64::from(one & 1))
        }
        [low, high, ref rest @ ..] if high < 0x80 => {
            *bytes = rest;
            Some((i64::from(low & 0x7f) >> 1 | i64::from(high) << 6) ^ -i64::from(low & 1))
        }
        _ => {
            let (raw, rest) = split_long(bytes, 10)?;
            *bytes = rest;
            Some((raw >> 1).cast_signed() ^ -(raw & 1).cast_signed())
        }
    }
}

/// Appends a signed varint; the encoding is the same for 32-bit and 64-bit values.
#[inline]
pub(crate) fn put_signed(out: &mut Vec<u8>, value: i64) {
    put_u64(out, (value.wrapping_shl(1) ^ (value >> 63)).cast_unsigned());
}

#[expect(clippy::cast_possible_truncation, reason = "masked to seven bits")]
#[inline]
fn put_u64(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// The number of bytes that [`put_signed`] writes.
#[inline]
pub(crate) fn size_signed(value: i64) -> usize {
    size_u64((value.wrapping_shl(1) ^ (value >> 63)).cast_unsigned())
}

#[inline]
fn size_u64(value: u64) -> usize {
    let bits = u64::BITS - (value | 1).leading_zeros();
    bits.div_ceil(7) as usize
}

#[cfg(test)]
#[path = "varint_tests.rs"]
mod tests;
