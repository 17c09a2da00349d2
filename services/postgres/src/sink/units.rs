//! Times that applications send as plain numbers: their fractions, and signs of a wrong unit.

use ottla_connect::{FieldEncoding, Value};

use super::render::{Family, INFINITE};
use crate::calendar::{DAY, SECOND, push_date};

/// As seconds this is the year 1973. A smaller number is no recent time in any unit, and
/// PostgreSQL reads one such as `20270131` as a date.
const MIN_RECENT: i64 = 100_000_000;
/// 26 April 1970. A present time lands before it if it is read in a finer unit.
const NEAR_EPOCH: i64 = 10_000_000 * SECOND;
/// The year 2070 begins on this day. Spreadsheets count from 1900, and give 2000 this number.
const FIRST_UNLIKELY_DAY: i64 = 36_525;
/// The last day of the year 9999, which often stands for "never".
const LAST_DAY: i64 = 2_932_896;

pub(super) const ADVICE: &str = "set the sink's time.precision.mode to their unit: seconds, \
    connect for milliseconds, microseconds or nanoseconds";

/// The microseconds of `number` units. Without a unit, it counts milliseconds.
pub(super) fn micros(number: i64, unit: FieldEncoding) -> i64 {
    match unit {
        FieldEncoding::Seconds => number.saturating_mul(SECOND),
        FieldEncoding::Micros => number,
        FieldEncoding::Nanos => number.div_euclid(1000),
        _ => number.saturating_mul(1000),
    }
}

/// The digits of a Unix time that is no integer: it has a fraction, or is written as a string.
pub(super) fn written_number(value: &Value) -> Option<f64> {
    let is_decimal = |text: &str| text.bytes().all(|it| it.is_ascii_digit() || it == b'.');
    let number = match value {
        Value::Float(number) => *number,
        Value::Number(digits) => digits.parse().ok()?,
        Value::String(text) if is_decimal(text) => text.parse().ok()?,
        _ => return None,
    };
    let is_recent = (MIN_RECENT as f64..INFINITE as f64).contains(&number.abs());
    (is_recent && !spells_date(number as i64)).then_some(number)
}

/// Whether the digits are those of a date, as in `20270131` or `20270131183000`.
fn spells_date(number: i64) -> bool {
    [number, number / 1_000_000].iter().any(|date| {
        (1900..2100).contains(&(date / 10_000))
            && (1..=12).contains(&(date / 100 % 100))
            && (1..=31).contains(&(date % 100))
    })
}

/// Like [`micros`], for a result of [`written_number`].
pub(super) fn fractional_micros(number: f64, unit: FieldEncoding) -> i64 {
    let fraction = number.fract() * micros(1000, unit) as f64 / 1000.0;
    micros(number.trunc() as i64, unit).saturating_add(fraction.round() as i64)
}

/// Says what a column of `family` makes of `value`, if it was probably meant in another unit.
pub(super) fn doubt(family: Family, value: &Value, unit: FieldEncoding) -> Option<String> {
    let number = match value {
        Value::Int(number) => *number,
        _ if family == Family::Timestamp => written_number(value)? as i64,
        _ => return None,
    };
    let (day, advice) = match family {
        Family::Date if number >= FIRST_UNLIKELY_DAY && number != i64::from(i32::MAX) => (
            number,
            "numbers count days since 1970, so send text such as 2027-01-31, or convert the field \
             with TimestampConverter and its unix.precision",
        ),
        Family::Timestamp if spells_date(number) => (
            micros(number, unit) / DAY,
            "send text such as 2027-01-31T18:30:00Z, because numbers count from 1970",
        ),
        Family::Timestamp if (MIN_RECENT..INFINITE as i64).contains(&number) => {
            let micros = micros(number, unit);
            // Whole days are more likely dates of 1970.
            let is_early = micros < NEAR_EPOCH && micros % DAY != 0;
            (Some(micros / DAY).filter(|day| is_early || *day > LAST_DAY)?, ADVICE)
        }
        _ => return None,
    };
    let mut date = String::new();
    push_date(&mut date, day.min(i32::MAX.into()));
    // The end of a distant year often stands for "never".
    let is_never = family == Family::Date && day <= LAST_DAY && date.ends_with("-12-31");
    (!is_never).then(|| format!("{number} means {date}; if such times are wrong, {advice}"))
}

/// Like [`doubt`], for the text of a timestamp whose unit was applied before it reached the sink.
pub(super) fn doubt_of_text(text: &str) -> Option<String> {
    // A present time in a finer unit lands in January 1970. Unlike a true time of that month, it
    // has a fraction, and unlike a placeholder, it is not in the first minute.
    let (whole, rest) = text.strip_prefix("1970-01-")?.split_once('.')?;
    let has_fraction = rest.bytes().take_while(u8::is_ascii_digit).any(|it| it != b'0');
    let is_placeholder = whole.starts_with("01") && whole.get(3..8) == Some("00:00");
    (has_fraction && !is_placeholder).then(|| {
        format!(
            "{text:.40} was stored; if such times are wrong, correct their unit in the producer, \
             in the schema's logicalType, or in the unix.precision of TimestampConverter"
        )
    })
}

#[cfg(test)]
mod tests {
    use FieldEncoding::{Micros, Millis, Plain, Seconds};

    use super::*;

    const NOW: i64 = 1_798_911_471;

    #[test]
    fn a_number_in_another_unit_is_doubted() {
        for (family, number, unit, is_doubted) in [
            (Family::Timestamp, NOW, Millis, true),
            (Family::Timestamp, NOW, Seconds, false),
            (Family::Timestamp, NOW * 1000, Millis, false),
            (Family::Timestamp, NOW * 1000, Seconds, true),
            (Family::Timestamp, NOW * 1000, Micros, true),
            (Family::Timestamp, 20 * DAY / 1000, Millis, false),
            (Family::Timestamp, i64::MAX, Plain, false),
            (Family::Timestamp, 20_270_131, Millis, true),
            (Family::Timestamp, 20_270_131_183_000, Millis, true),
            (Family::Date, 20_270_131, Plain, true),
            (Family::Date, NOW, Plain, true),
            (Family::Date, NOW / 86_400, Plain, false),
            (Family::Date, LAST_DAY, Plain, false),
            (Family::Date, 47_481, Plain, false),
            (Family::Integer, NOW, Plain, false),
        ] {
            assert_eq!(doubt(family, &Value::Int(number), unit).is_some(), is_doubted, "{number}");
        }
    }

    #[test]
    fn a_time_that_was_converted_in_another_unit_is_doubted() {
        for (text, is_doubted) in [
            ("1970-01-21T19:41:21.302Z", true),
            ("1970-01-01 00:29:58.881302", true),
            ("1970-01-20T23:00:00.000+01:00", false),
            ("1970-01-01T00:00:00.001Z", false),
            ("2027-01-21T19:41:21.302Z", false),
        ] {
            assert_eq!(doubt_of_text(text).is_some(), is_doubted, "{text}");
        }
    }

    #[test]
    fn a_fraction_is_kept_to_the_microsecond() {
        for (value, unit) in [
            (Value::Float(1_798_911_471.123_456), Seconds),
            (Value::Number("1798911471123.456".into()), Millis),
            ("1798911471.123456".into(), Seconds),
        ] {
            let number = written_number(&value).unwrap();
            assert_eq!(fractional_micros(number, unit), NOW * SECOND + 123_456);
        }
        for date in ["20270131", "20270131183000", "2027-01-31", "infinity", ""] {
            assert_eq!(written_number(&date.into()), None);
        }
    }
}
