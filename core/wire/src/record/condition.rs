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
        let offset =
            value.and_then(parse_digits).ok_or(InvalidRecord::MalformedCondition { index })?;
        let log_end = Offset(offset).plus(-i64::from(index));
        if condition.get_or_insert(Condition { index, log_end }).log_end != log_end {
            return Err(InvalidRecord::ConflictingCondition { index });
        }
    }
    Ok(())
}

pub(super) fn parse_digits(value: &[u8]) -> Option<i64> {
    let digits = value.iter().all(u8::is_ascii_digit).then_some(value)?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use kafka_protocol::error::ResponseError;

    use super::*;
    use crate::record::{
        BatchBuilder, BatchIter, Compression, InvalidRecords, RecordIter, Validated,
        ValidationRules, validate_built,
    };

    /// Validates a batch with one record for each entry: the values of its condition headers.
    fn check(records: &[&[Option<&str>]], codec: Compression) -> Result<Validated, InvalidRecords> {
        let mut builder = BatchBuilder::new();
        for values in records {
            let conditions =
                values.iter().map(|it| (EXPECTED_OFFSET_HEADER, it.map(str::as_bytes)));
            let headers: Vec<_> = conditions.chain([("other", None)]).collect();
            builder.push(1, None, Some(b"value"), &headers);
        }
        validate_built(builder.finish(codec), &ValidationRules::default(), 1)
    }

    #[test]
    fn a_header_names_the_offset_of_its_own_record_and_is_not_stored() {
        for codec in Compression::ALL {
            let valid = check(&[&[], &[Some("8")], &[Some("9")]], codec).unwrap();
            assert_eq!(valid.condition, Some(Condition { index: 1, log_end: Offset(7) }));
            assert_eq!(valid.header.compression(), Ok(codec));
            let bytes = valid.to_bytes();
            let batch = BatchIter::new(&bytes).next().unwrap().unwrap();
            let records = RecordIter::of_batch(&bytes, &batch, 1 << 20).unwrap();
            let headers = records.flat_map(|record| record.unwrap().headers);
            assert_eq!(headers.map(|header| header.key).collect::<Vec<_>>(), ["other"; 3]);
            assert_eq!(check(&[&[]], codec).unwrap().condition, None);
        }
    }

    #[test]
    fn malformed_and_contradicting_headers_reject_the_batch() {
        let assert_rejected = |records: &[&[Option<&str>]], fault| {
            let error = check(records, Compression::None).unwrap_err();
            assert_eq!(error.response_error(), ResponseError::InvalidRecord);
            assert_eq!(error.record_errors(), [fault]);
        };
        for value in ["", "-1", "+1", " 1", "1.0", "0x1", "9223372036854775808"] {
            assert_rejected(&[&[Some(value)]], InvalidRecord::MalformedCondition { index: 0 });
        }
        assert_rejected(&[&[], &[None]], InvalidRecord::MalformedCondition { index: 1 });
        let conflict = |index| InvalidRecord::ConflictingCondition { index };
        assert_rejected(&[&[Some("5")], &[Some("5")]], conflict(1));
        assert_rejected(&[&[Some("5"), Some("6")]], conflict(0));
    }
}
