//! Converts between ISO 8601 text and the numbers of Avro's logical types for dates and times.

use std::ops::Range;

use ottla_config::spelling::{date_ms, utc};

const DAY_MS: i64 = 86_400_000;
const DATE_LENGTH: usize = "2027-01-31".len();
/// The last day of the year 9999, which often stands for "never".
const LAST_DAY: i64 = 2_932_896;
/// The seconds up to 26 April 1970. A present time lands there if it is read in a finer unit.
const NEAR_EPOCH: Range<i64> = 0..10_000_000;
/// As seconds this is the year 1973. A smaller number is no recent time in any unit.
const MIN_RECENT: i64 = 100_000_000;

/// Milliseconds since the Unix epoch in ISO 8601; `None` outside the years 0 to 9999.
#[must_use]
pub fn iso_timestamp(ms: i64) -> Option<String> {
    Time::Timestamp(3).text(ms)
}

/// What an `int` or a `long` counts. The number is that of the digits after the seconds.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Time {
    Date,
    OfDay(u8),
    Timestamp(u8),
    LocalTimestamp(u8),
}

impl Time {
    pub(super) fn of_int(logical_type: &str) -> Option<Self> {
        match logical_type {
            "date" => Some(Self::Date),
            "time-millis" => Some(Self::OfDay(3)),
            _ => None,
        }
    }

    pub(super) fn of_long(logical_type: &str) -> Option<Self> {
        Some(match logical_type {
            "time-micros" => Self::OfDay(6),
            "timestamp-millis" => Self::Timestamp(3),
            "timestamp-micros" => Self::Timestamp(6),
            "timestamp-nanos" => Self::Timestamp(9),
            "local-timestamp-millis" => Self::LocalTimestamp(3),
            "local-timestamp-micros" => Self::LocalTimestamp(6),
            "local-timestamp-nanos" => Self::LocalTimestamp(9),
            _ => return None,
        })
    }

    /// A text with all the digits that the type can hold.
    pub(super) fn example(self) -> String {
        let clock = |digits: u8| format!("18:30:00.{}", "0".repeat(digits.into()));
        match self {
            Self::Date => "2027-01-31".to_owned(),
            Self::OfDay(digits) => clock(digits),
            Self::Timestamp(digits) => format!("2027-01-31T{}Z", clock(digits)),
            Self::LocalTimestamp(digits) => format!("2027-01-31T{}", clock(digits)),
        }
    }

    /// Reverses [`Self::parse`]. Returns `None` for a number that has no such text.
    pub(super) fn text(self, number: i64) -> Option<String> {
        let moment = |seconds: i64| utc(seconds.checked_mul(1000)?).filter(|it| it.year() >= 0);
        let (Self::OfDay(digits) | Self::Timestamp(digits) | Self::LocalTimestamp(digits)) = self
        else {
            return Some(moment(number.checked_mul(DAY_MS / 1000)?)?.date().to_string());
        };
        let unit = 10_i64.pow(digits.into());
        let moment = moment(number.div_euclid(unit))?;
        let (fraction, width) = (number.rem_euclid(unit), usize::from(digits));
        let clock = format!("{}.{fraction:0width$}", moment.time());
        match self {
            Self::OfDay(_) => (0..DAY_MS / 1000 * unit).contains(&number).then_some(clock),
            Self::LocalTimestamp(_) => Some(format!("{}T{clock}", moment.date())),
            _ => Some(format!("{}T{clock}Z", moment.date())),
        }
    }

    /// Says why `number` was probably meant in another unit, if it was.
    pub(super) fn doubt(self, number: i64) -> Option<String> {
        let (is_unlikely, unit) = match self {
            Self::OfDay(_) => return None,
            Self::Date => (number > LAST_DAY && number != i64::from(i32::MAX), "days"),
            Self::Timestamp(digits) | Self::LocalTimestamp(digits) => {
                let per_day = DAY_MS / 1000 * 10_i64.pow(digits.into());
                let seconds = number / 10_i64.pow(digits.into());
                // Whole days are more likely dates of 1970.
                let is_early =
                    number >= MIN_RECENT && NEAR_EPOCH.contains(&seconds) && number % per_day != 0;
                let is_late = number / per_day > LAST_DAY && number != i64::MAX;
                let unit = match digits {
                    3 => "milliseconds",
                    6 => "microseconds",
                    _ => "nanoseconds",
                };
                (is_early || is_late, unit)
            }
        };
        is_unlikely.then(|| {
            format!(
                "{number} would mean {}, because the logicalType counts {unit} since 1970: convert \
                 the number, or write the time as text, such as {}",
                self.text(number).as_deref().unwrap_or("a time after the year 9999"),
                self.example()
            )
        })
    }

    /// Returns `None` also if the type would lose digits or a time zone.
    pub(super) fn parse(self, text: &str) -> Option<i64> {
        let clock = text.get(DATE_LENGTH + 1..).unwrap_or_default();
        let has_zone = clock.contains(|it: char| !it.is_ascii_digit() && !matches!(it, ':' | '.'));
        match self {
            Self::OfDay(digits) => {
                Self::LocalTimestamp(digits).parse(&format!("1970-01-01T{text}"))
            }
            Self::Timestamp(digits) => since_epoch(text, digits),
            _ if has_zone => None,
            Self::LocalTimestamp(digits) => since_epoch(text, digits),
            Self::Date => since_epoch(text, 3).filter(|ms| ms % DAY_MS == 0).map(|ms| ms / DAY_MS),
        }
    }
}

fn since_epoch(text: &str, digits: u8) -> Option<i64> {
    // A spreadsheet may write the day or the month first, as in 01-02-27.
    if text.find('-') != Some(4) {
        return None;
    }
    let seconds = date_ms(text)?.div_euclid(1000);
    let after_point = text.split_once(['.', ',']).map_or("", |(_, rest)| rest);
    let fraction = after_point.split(|it: char| !it.is_ascii_digit()).next()?.trim_end_matches('0');
    let width = usize::from(digits);
    if fraction.len() > width {
        return None;
    }
    let units: i128 = format!("{fraction:0<width$}").parse().ok()?;
    // The whole seconds of the earliest time lie below the range of a long.
    (i128::from(seconds) * 10_i128.pow(digits.into()) + units).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_and_its_text_convert_to_each_other() {
        for (time, number, text) in [
            (Time::Date, -1, "1969-12-31"),
            (Time::OfDay(6), 66_600_000_001, "18:30:00.000001"),
            (Time::Timestamp(3), -1, "1969-12-31T23:59:59.999Z"),
            (Time::LocalTimestamp(9), 1_798_911_471_000_000_007, "2027-01-02T17:37:51.000000007"),
        ] {
            assert_eq!(time.text(number).as_deref(), Some(text));
            assert_eq!(time.parse(text), Some(number));
        }
        for time in [Time::Date, Time::OfDay(3), Time::Timestamp(3)] {
            assert_eq!([i64::MIN, i64::MAX].map(|it| time.text(it)), [None, None]);
        }
    }

    #[test]
    fn a_number_in_another_unit_is_doubted() {
        let seconds = 1_798_911_471;
        for (time, wrong, right) in [
            (Time::Date, [20_260_131, seconds], [38_351, LAST_DAY]),
            (Time::Timestamp(3), [seconds, seconds * 1_000_000], [seconds * 1000, 20 * DAY_MS]),
            (Time::LocalTimestamp(6), [seconds, seconds * 1000], [seconds * 1_000_000, 0]),
        ] {
            assert!(wrong.iter().all(|it| time.doubt(*it).is_some()), "{wrong:?}");
            assert_eq!(right.map(|it| time.doubt(it)), [None, None]);
        }
    }
}
