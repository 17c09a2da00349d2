//! Structs behind a 16-bit prefix: the type of a record's key, or the version of its value.
//!
//! Decoded strings and bytes are copies, so they do not keep their batch in memory.

use bytes::{Buf, Bytes};

use super::field::{Field, Result, Version};

const KEY: Version = Version { number: 0, is_flexible: false };

/// Encodes the key of a record of the type `id`.
///
/// # Panics
/// If a string has more than 32,767 bytes.
pub fn encode_key(id: i16, key: &impl Field) -> Bytes {
    encode(id, key, KEY)
}

/// Encodes a value behind its version.
///
/// # Panics
/// If a string has more than 32,767 bytes and the version is not flexible.
pub fn encode_value(version: Version, value: &impl Field) -> Bytes {
    encode(version.number, value, version)
}

fn encode(prefix: i16, value: &impl Field, version: Version) -> Bytes {
    let mut out = Vec::with_capacity(64);
    out.extend_from_slice(&prefix.to_be_bytes());
    value.write(&mut |bytes| out.extend_from_slice(bytes), version);
    out.into()
}

/// Returns the prefix and the body after it.
pub fn split(mut bytes: &[u8]) -> Result<(i16, &[u8])> {
    Ok((bytes.try_get_i16()?, bytes))
}

/// Decodes the body of a key.
pub fn decode_key<T: Field>(body: &[u8]) -> Result<T> {
    decode_value(KEY, body)
}

/// Decodes the body of a value. Bytes after its end are ignored.
pub fn decode_value<T: Field>(version: Version, mut body: &[u8]) -> Result<T> {
    T::read(&mut body, version)
}
