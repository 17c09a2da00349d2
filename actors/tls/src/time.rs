//! The dates in certificates, as seconds since the Unix epoch.

use crate::der::{self, Element};

pub(crate) const DAY: i64 = 86_400;

/// The days from 0000-03-01 to the Unix epoch.
const EPOCH_DAYS: i64 = 719_468;
/// The days in 400 years, after which the calendar repeats.
const ERA_DAYS: i64 = 146_097;

/// Reads a `UTCTime` or `GeneralizedTime` in the form that RFC 5280 requires.
pub(crate) fn read(element: &Element<'_>) -> Option<i64> {
    let digits = element.contents.strip_suffix(b"Z")?;
    let number = |pair: &[u8]| match *pair {
        [tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => {
            Some(i64::from((tens - b'0') * 10 + ones - b'0'))
        }
        _ => None,
    };
    let numbers = digits.chunks(2).map(number).collect::<Option<Vec<_>>>()?;
    let (year, rest) = match (element.tag, numbers.as_slice()) {
        (der::UTC_TIME, [year @ 50..=99, rest @ ..]) => (1900 + year, rest),
        (der::UTC_TIME, [year, rest @ ..]) => (2000 + year, rest),
        (der::GENERALIZED_TIME, [century, year, rest @ ..]) => (century * 100 + year, rest),
        _ => return None,
    };
    let &[month @ 1..=12, day @ 1..=31, hour, minute, second] = rest else { return None };
    // Count years from March, so that the leap day comes last.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let leap_days = year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
    let days = year * 365 + leap_days + (153 * month + 2) / 5 + day - 1 - EPOCH_DAYS;
    Some(days * DAY + hour * 3600 + minute * 60 + second)
}

/// Encodes a time as RFC 5280 requires: `UTCTime` before 2050, `GeneralizedTime` from then on.
pub(crate) fn write(seconds: i64) -> Vec<u8> {
    let time = seconds.rem_euclid(DAY);
    let clock = format!("{:02}{:02}{:02}Z", time / 3600, time / 60 % 60, time % 60);
    let text = date(seconds).replace('-', "") + &clock;
    match text.split_at_checked(2) {
        Some((_, short)) if text.as_str() < "2050" => {
            der::encode(der::UTC_TIME, &[short.as_bytes()])
        }
        _ => der::encode(der::GENERALIZED_TIME, &[text.as_bytes()]),
    }
}

/// The UTC date of a time in seconds since the Unix epoch, as `2026-01-31`.
#[must_use]
pub fn date(seconds: i64) -> String {
    let days = seconds.div_euclid(DAY) + EPOCH_DAYS;
    let (era, of_era) = (days.div_euclid(ERA_DAYS), days.rem_euclid(ERA_DAYS));
    let year = (of_era - of_era / 1460 + of_era / 36_524 - of_era / (ERA_DAYS - 1)) / 365;
    let of_year = of_era - (365 * year + year / 4 - year / 100);
    let month = (5 * of_year + 2) / 153;
    let day = of_year - (153 * month + 2) / 5 + 1;
    let (year, month) = if month < 10 { (year, month + 3) } else { (year + 1, month - 9) };
    format!("{:04}-{month:02}-{day:02}", era * 400 + year)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::der::Reader;

    #[test]
    fn dates_are_those_of_the_calendar() {
        assert_eq!(date(0), "1970-01-01");
        assert_eq!(date(1_709_164_800), "2024-02-29");
        assert_eq!(date(4_107_542_400), "2100-03-01");
    }

    proptest! {
        #[test]
        fn a_written_time_reads_back(seconds in 0..200_000_000_000_i64) {
            let encoded = write(seconds);
            prop_assert_eq!(read(&Reader::new(&encoded).any().unwrap()), Some(seconds));
        }
    }
}
