//! The record header that delays delivery to share groups.

use super::InvalidRecord;
use super::condition::parse_digits;
use super::raw::RawHeaders;

/// The header whose value, in decimal ASCII, is the earliest time of delivery in milliseconds since
/// the Unix epoch.
pub const DELIVER_AT_HEADER: &str = "ottla.deliver.at";

/// Times before 1973, which are really durations or times in seconds and would be due at once. Zero
/// means "at once" in any reading.
const MISTAKEN: std::ops::Range<i64> = 1..100_000_000_000;

/// The value of [`DELIVER_AT_HEADER`] is not a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MalformedDelay;

/// The delivery time in a record's headers. Of several, the last counts, because a program that
/// sends a record again usually appends to its headers.
pub fn deliver_at<'a>(
    headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
) -> Result<Option<i64>, MalformedDelay> {
    let last = headers.filter(|(key, _)| *key == DELIVER_AT_HEADER.as_bytes()).last();
    last.map(|(_, value)| value.and_then(parse_digits).ok_or(MalformedDelay)).transpose()
}

/// Checks that the record at `index` is due no later than `latest`.
pub(super) fn check(index: i32, headers: RawHeaders<'_>, latest: i64) -> Result<(), InvalidRecord> {
    match deliver_at(headers) {
        Err(MalformedDelay) => Err(InvalidRecord::MalformedDelay { index }),
        Ok(Some(due)) if MISTAKEN.contains(&due) => Err(InvalidRecord::MalformedDelay { index }),
        Ok(Some(due)) if due > latest => Err(InvalidRecord::DelayTooLong { index, due, latest }),
        Ok(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{BatchBuilder, Compression, ValidationRules, validate_built};

    const NOW: i64 = 1_800_000_000_000;

    fn faults(max_delay_ms: Option<i64>, timestamp: i64, value: &str) -> Vec<InvalidRecord> {
        let rules = ValidationRules { max_delay_ms, ..ValidationRules::default() };
        let mut builder = BatchBuilder::new();
        builder.push(timestamp, None, None, &[(DELIVER_AT_HEADER, Some(value.as_bytes()))]);
        let error = validate_built(builder.finish(Compression::Lz4), &rules, NOW).err();
        error.map_or(Vec::new(), |error| error.record_errors().to_vec())
    }

    #[test]
    fn a_malformed_time_is_rejected_only_where_delays_are_enabled() {
        for value in ["", "-1", "+1", "1.5", "soon", "60000", "1800000060", "9223372036854775808"] {
            let malformed = InvalidRecord::MalformedDelay { index: 0 };
            assert_eq!(faults(Some(i64::MAX), NOW, value), [malformed], "{value}");
            assert_eq!(faults(None, NOW, value), []);
        }
    }

    #[test]
    fn a_record_must_be_due_before_retention_may_delete_it() {
        for (timestamp, latest) in [(NOW, NOW + 1000), (NOW - 400, NOW + 600), (5, NOW)] {
            assert_eq!(faults(Some(1000), timestamp, &latest.to_string()), []);
            let due = latest + 1;
            let too_long = InvalidRecord::DelayTooLong { index: 0, due, latest };
            assert_eq!(faults(Some(1000), timestamp, &due.to_string()), [too_long]);
        }
    }
}
