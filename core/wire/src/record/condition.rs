//! The record header of a conditional append.
//!
//! The header names the offset that its own record must get. That meaning does not depend on how a
//! client groups records into batches, so no condition is ever ignored.

use super::InvalidRecord;
use super::raw::RawHeaders;
use crate::base::Offset;

/// The header whose value, in decimal ASCII, is the offset that its record must get.
pub const EXPECTED_OFFSET_HEADER: &str = "ottla.expected.offset";

/// The condition that the headers of a batch put on its append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The index of the first record that has the header.
    pub index: i32,
    /// The log end offset at which every such record gets its offset. Negative if there is none.
    pub log_end: Offset,
}

pub(super) fn is_condition(key: &[u8]) -> bool {
    key == EXPECTED_OFFSET_HEADER.as_bytes()
}

/// Adds the headers of the record at `index` to the batch's condition.
pub(super) fn collect(
    condition: &mut Option<Condition>,
    index: i32,
    headers: RawHeaders<'_>,
) -> Result<(), InvalidRecord> {
    for (_, value) in headers.filter(|(key, _)| is_condition(key)) {
        let offset = value.and_then(parse).ok_or(InvalidRecord::MalformedCondition { index })?;
        let log_end = offset.plus(-i64::from(index));
        if condition.get_or_insert(Condition { index, log_end }).log_end != log_end {
            return Err(InvalidRecord::ConflictingCondition { index });
        }
    }
    Ok(())
}

fn parse(value: &[u8]) -> Option<Offset> {
    let digits = value.iter().all(u8::is_ascii_digit).then_some(value)?;
    std::str::from_utf8(digits).ok()?.parse().ok().map(Offset)
}
