//! Zero-copy parsing of the records in a batch's record section.
//!
//! This is the hot path for every record. The parsing functions are marked `#[inline(always)]`
//! because the compiler would not inline them by itself; inlined, the slices stay in registers and
//! unused records are never materialized. They return an `Option` and leave the cause of a failure
//! in `error`: building a `Result` with that large error type for every field makes parsing several
//! times slower.

use super::{RecordError, varint};

/// A record's fields, as slices of the batch's uncompressed record bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct RawRecord<'a> {
    pub(super) attributes: i8,
    pub(super) timestamp_delta: i64,
    pub(super) offset_delta: i32,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    pub(super) headers: RawHeaders<'a>,
}

/// A record's headers: their count, and bytes already verified to hold that many.
#[derive(Clone, Copy, Debug)]
pub(super) struct RawHeaders<'a> {
    left: usize,
    bytes: &'a [u8],
}

impl<'a> Iterator for RawHeaders<'a> {
    type Item = (&'a [u8], Option<&'a [u8]>);

    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        take_header(&mut self.bytes, &mut RecordError::Varint)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for RawHeaders<'_> {}

/// Parses one record from the front of a section. Parsing is strict: every length must be within
/// the record, and the fields must fill it exactly.
#[inline(always)]
pub(super) fn take_record<'a>(section: &mut &'a [u8]) -> Result<RawRecord<'a>, RecordError> {
    let mut error = RecordError::Varint;
    parse(section, &mut error).ok_or(error)
}

/// Does the work of `take_record`. A bad varint leaves `error` as it is.
#[inline(always)]
fn parse<'a>(section: &mut &'a [u8], error: &mut RecordError) -> Option<RawRecord<'a>> {
    let length = varint::take_i32(section)?;
    let Some((&attributes, mut body)) = take(section, length, error)?.split_first() else {
        *error = RecordError::RecordLength(0);
        return None;
    };
    let timestamp_delta = varint::take_i64(&mut body)?;
    let offset_delta = varint::take_i32(&mut body)?;
    let key = take_nullable(&mut body, error)?;
    let value = take_nullable(&mut body, error)?;
    let headers = take_headers(&mut body, error)?;
    if !body.is_empty() {
        *error = RecordError::RecordTrailing(body.len());
        return None;
    }
    let attributes = attributes.cast_signed();
    Some(RawRecord { attributes, timestamp_delta, offset_delta, key, value, headers })
}

#[inline(always)]
fn take<'a>(bytes: &mut &'a [u8], length: i32, error: &mut RecordError) -> Option<&'a [u8]> {
    let parts = usize::try_from(length).ok().and_then(|length| bytes.split_at_checked(length));
    let Some((head, rest)) = parts else {
        *error = RecordError::RecordLength(i64::from(length));
        return None;
    };
    *bytes = rest;
    Some(head)
}

#[inline(always)]
fn take_nullable<'a>(bytes: &mut &'a [u8], error: &mut RecordError) -> Option<Option<&'a [u8]>> {
    match varint::take_i32(bytes)? {
        -1 => Some(None),
        length => take(bytes, length, error).map(Some),
    }
}

#[inline(always)]
fn take_header<'a>(
    bytes: &mut &'a [u8],
    error: &mut RecordError,
) -> Option<(&'a [u8], Option<&'a [u8]>)> {
    let length = varint::take_i32(bytes)?;
    Some((take(bytes, length, error)?, take_nullable(bytes, error)?))
}

#[inline(always)]
fn take_headers<'a>(bytes: &mut &'a [u8], error: &mut RecordError) -> Option<RawHeaders<'a>> {
    let count = varint::take_i32(bytes)?;
    let Ok(left) = usize::try_from(count) else {
        *error = RecordError::RecordLength(i64::from(count));
        return None;
    };
    let start = *bytes;
    if left > 0 {
        *bytes = skip_headers(start, left, error)?;
    }
    Some(RawHeaders { left, bytes: start })
}

#[inline(never)]
fn skip_headers<'a>(
    mut bytes: &'a [u8],
    count: usize,
    error: &mut RecordError,
) -> Option<&'a [u8]> {
    // Each header takes at least two bytes, so the record size bounds this loop.
    for _ in 0..count {
        take_header(&mut bytes, error)?;
    }
    Some(bytes)
}

/// The size of the largest record in a well-formed section, without its length field.
pub(super) fn largest_record(mut section: &[u8]) -> usize {
    let sizes = std::iter::from_fn(|| {
        let size = usize::try_from(varint::take_i32(&mut section)?).ok()?;
        section = section.get(size..)?;
        Some(size)
    });
    sizes.max().unwrap_or(0)
}

/// Calls `each` for every record of a section, which must hold exactly `expected` records and no
/// trailing bytes.
#[inline(always)]
pub(super) fn walk<'a>(
    mut section: &'a [u8],
    expected: i32,
    mut each: impl FnMut(RawRecord<'a>),
) -> Result<(), RecordError> {
    let mut error = RecordError::Varint;
    for found in 0..expected {
        if section.is_empty() {
            return Err(RecordError::RecordsCount { header: expected, found });
        }
        let Some(record) = parse(&mut section, &mut error) else { return Err(error) };
        each(record);
    }
    if section.is_empty() {
        return Ok(());
    }
    Err(RecordError::RecordsCount { header: expected, found: expected.saturating_add(1) })
}
