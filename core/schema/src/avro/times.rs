//! Converts ISO 8601 text to the numbers of Avro's logical types for dates and times.

use ottla_config::spelling::date_ms;

const DAY_MS: i64 = 86_400_000;
const DATE_LENGTH: usize = "2027-01-31".len();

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
    let units = format!("{fraction:0<width$}").parse().ok()?;
    seconds.checked_mul(10_i64.pow(digits.into()))?.checked_add(units)
}
