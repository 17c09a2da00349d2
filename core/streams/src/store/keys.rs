//! The layout of keys and values in stores and changelogs. Released applications have such data, so
//! it must stay readable.
//!
//! | First byte | Rest of the key | Value |
//! |---|---|---|
//! | 0 | Reserved for the backend | |
//! | `REGISTERS` | | The registers |
//! | `ROW` | Key | Timestamp and value; in a session store, the key's open sessions |
//! | `SERIES` + n | Key length, key, two numbers | Depends on the step |
//! | `QUEUE` + n | Time, suffix | Depends on the step |
//!
//! Numbers are big-endian with the sign bit flipped, so that their bytes sort as they do.

use crate::fault::{Fault, Flow};

pub(crate) const REGISTERS: u8 = 1;
pub(crate) const ROW: u8 = 2;
pub(crate) const SERIES: u8 = 8;
pub(crate) const QUEUE: u8 = 16;

#[inline]
pub(crate) fn number(number: i64) -> [u8; 8] {
    (number ^ i64::MIN).to_be_bytes()
}

/// Splits off the number at the start.
#[inline]
pub(crate) fn first_number(bytes: &[u8]) -> Flow<(i64, &[u8])> {
    let (number, rest) = bytes.split_first_chunk().ok_or_else(Fault::malformed)?;
    Ok((i64::from_be_bytes(*number) ^ i64::MIN, rest))
}

/// Splits off the number at the end.
pub(crate) fn last_number(bytes: &[u8]) -> Flow<(&[u8], i64)> {
    let (rest, number) = bytes.split_last_chunk().ok_or_else(Fault::malformed)?;
    Ok((rest, i64::from_be_bytes(*number) ^ i64::MIN))
}

pub(crate) fn row(key: &[u8]) -> Vec<u8> {
    [&[ROW], key].concat()
}

/// Entries that are ordered by time within each record key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Series(pub(crate) u8);

/// The parts of a key in a `Series`.
pub(crate) struct SeriesKey<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) time: i64,
    /// Tells entries with the same time apart.
    pub(crate) detail: i64,
}

impl Series {
    pub(crate) fn key(self, key: &[u8], time: i64, detail: i64) -> Vec<u8> {
        // The store refuses a longer key.
        let length = u16::try_from(key.len()).unwrap_or(u16::MAX).to_be_bytes();
        [&[SERIES + self.0][..], &length, key, &number(time), &number(detail)].concat()
    }

    /// The bounds of a scan over the times `from..=to`.
    pub(crate) fn bounds(self, key: &[u8], from: i64, to: i64) -> [Vec<u8>; 2] {
        [self.key(key, from, i64::MIN), self.key(key, to, i64::MAX)]
    }

    pub(crate) fn parse(bytes: &[u8]) -> Flow<SeriesKey<'_>> {
        let (rest, detail) = last_number(bytes)?;
        let (rest, time) = last_number(rest)?;
        Ok(SeriesKey { key: rest.get(3..).ok_or_else(Fault::malformed)?, time, detail })
    }
}
