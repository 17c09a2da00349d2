//! The record header that delays delivery to share groups.

use super::condition::parse_digits;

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
    let time = |value: &[u8]| parse_digits(value).filter(|due| !MISTAKEN.contains(due));
    last.map(|(_, value)| value.and_then(time).ok_or(MalformedDelay)).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{
        BatchBuilder, Compression, InvalidRecord, ValidationRules, validate_built,
    };

    const NOW: i64 = 1_800_000_000_000;

    fn faults(checks_delays: bool, value: &str) -> Vec<InvalidRecord> {
        let rules = ValidationRules { checks_delays, ..ValidationRules::default() };
        let mut builder = BatchBuilder::new();
        builder.push(NOW, None, None, &[(DELIVER_AT_HEADER, Some(value.as_bytes()))]);
        let error = validate_built(builder.finish(Compression::Lz4), &rules, NOW).err();
        error.map_or(Vec::new(), |error| error.record_errors().to_vec())
    }

    #[test]
    fn a_malformed_time_is_rejected_only_where_delays_are_enabled() {
        for value in ["", "-1", "+1", "1.5", "soon", "60000", "1800000060", "9223372036854775808"] {
            let malformed = InvalidRecord::MalformedDelay { index: 0 };
            assert_eq!(faults(true, value), [malformed], "{value}");
            assert_eq!(faults(false, value), []);
        }
    }

    #[test]
    fn a_distant_time_does_not_fail_its_batch() {
        for due in [0, NOW - 1, NOW + 14 * 86_400_000, i64::MAX] {
            assert_eq!(faults(true, &due.to_string()), [], "{due}");
        }
    }
}
