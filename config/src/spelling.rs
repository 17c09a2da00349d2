//! How people write times, durations and sizes, in commands, settings and the HTTP API.
//!
//! Text is converted where it enters the program. Requests and the metadata carry plain numbers,
//! which Kafka's clients and older nodes can read.

use std::borrow::Cow;
use std::collections::BTreeMap;

use time::{Date, Month, OffsetDateTime};

use crate::definition::Kind;
use crate::offset_reset::{digits, iso_duration_ms};
use crate::settings::definition_of;

const SECOND: i64 = 1_000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

/// The length of a Unix time in milliseconds, from 2001 to 2286. Any other number is more likely
/// to be seconds, microseconds or an age that lacks its unit.
const UNIX_MS_DIGITS: usize = 13;

/// What a plain number counts in an option or a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unit {
    /// Periods of this many milliseconds.
    Duration(i64),
    /// Bytes, or bytes per second.
    Bytes,
}

impl Unit {
    /// The unit with this name, which ends a setting's key or is an option's placeholder.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "ms" => Some(Self::Duration(1)),
            "s" | "seconds" => Some(Self::Duration(SECOND)),
            "minutes" => Some(Self::Duration(MINUTE)),
            "hours" => Some(Self::Duration(HOUR)),
            "bytes" | "bytes/s" => Some(Self::Bytes),
            _ => None,
        }
    }

    fn of_setting(key: &str) -> Option<Self> {
        const SIZES: [&str; 8] = [
            "batch.size",
            "buffer.memory",
            ".buffer.size",
            ".receive.size",
            ".request.size",
            ".throttled.rate",
            ".reassignment.rate",
            ".reassignment.command.rate",
        ];
        let is_number = |kind| matches!(kind, Kind::Short | Kind::Int | Kind::Long | Kind::Double);
        if definition_of(key).is_some_and(|(_, definition)| !is_number(definition.kind)) {
            return None;
        }
        let is_size = key.contains("byte") || SIZES.iter().any(|end| key.ends_with(end));
        key.rsplit('.').next().and_then(Self::named).or(is_size.then_some(Self::Bytes))
    }

    /// Converts text with a unit to a plain number of this unit, which may have a fraction.
    /// Returns `None` for any other text, including a plain number.
    #[must_use]
    pub fn convert(self, text: &str) -> Option<String> {
        let Self::Duration(unit) = self else {
            return size_with_unit(text).map(|bytes| bytes.to_string());
        };
        let ms = duration_ms(text).ok().filter(|ms| *ms >= 0)?;
        Some(match ms % unit {
            0 => (ms / unit).to_string(),
            _ => (ms as f64 / unit as f64).to_string(),
        })
    }
}

/// Converts a duration such as `7d` or a size such as `10GB` to the unit of the setting `key`.
/// Any other value is returned unchanged, for the setting's own validation.
#[must_use]
pub fn setting_value<'a>(key: &str, value: &'a str) -> Cow<'a, str> {
    let number = Unit::of_setting(key).and_then(|unit| unit.convert(value));
    number.filter(|number| !number.contains('.')).map_or(Cow::Borrowed(value), Cow::Owned)
}

/// Applies [`setting_value`] to each of `settings`.
#[must_use]
pub fn setting_values(mut settings: BTreeMap<String, String>) -> BTreeMap<String, String> {
    for (key, value) in &mut settings {
        *value = setting_value(key, value).into_owned();
    }
    settings
}

/// Parses a duration into milliseconds: `250ms`, `1.5h`, `1h30m`, `7d`, or ISO 8601's `PT2H`, which
/// alone can be negative.
///
/// # Errors
/// The text is no such duration. A plain number is none, because only the caller knows its unit.
pub fn duration_ms(text: &str) -> Result<i64, String> {
    let ms = sum_of_periods(text.trim()).or_else(|| iso_duration_ms(text.trim()));
    ms.ok_or_else(|| format!("'{text}' is not a duration: write 500ms, 45s, 30m, 2h or 7d"))
}

fn sum_of_periods(mut text: &str) -> Option<i64> {
    let mut total = 0_i64;
    loop {
        let (number, rest) = split_number(text);
        let (unit, rest) = split_while(rest, |letter| letter.is_ascii_alphabetic());
        // Capitals are refused, because `1M` may be meant as a month.
        let unit = match unit {
            "ms" => 1,
            "s" => SECOND,
            "m" | "min" => MINUTE,
            "h" => HOUR,
            "d" => DAY,
            _ => return None,
        };
        total = total.checked_add(multiply(number, unit)?)?;
        text = rest.trim_start();
        if text.is_empty() {
            return Some(total);
        }
    }
}

/// Parses a number of bytes, or a size with a decimal (`10GB`) or binary (`10GiB`) unit. A rate may
/// end in `/s`.
///
/// # Errors
/// The text is no such size.
pub fn size_bytes(text: &str) -> Result<i64, String> {
    let bytes = digits(text.trim()).or_else(|| size_with_unit(text));
    bytes.ok_or_else(|| format!("'{text}' is not a size: write 500kB, 50MB or 2GiB"))
}

fn size_with_unit(text: &str) -> Option<i64> {
    let (number, unit) = split_number(text.trim());
    let unit = unit.to_ascii_lowercase();
    if matches!(unit.as_str(), "b" | "b/s" | "/s") {
        return digits(number);
    }
    let unit = unit.trim_end_matches("/s");
    let (prefix, base) = match unit.strip_suffix("ib") {
        Some(prefix) => (prefix, 1_024_i64),
        None => (unit.strip_suffix('b')?, 1_000),
    };
    let (_, power) = ["k", "m", "g", "t"].into_iter().zip(1..).find(|it| it.0 == prefix)?;
    multiply(number, base.pow(power))
}

/// Parses a point in time into Unix milliseconds: a [date](date_ms), a [duration](duration_ms)
/// before `now_ms`, `now`, or Unix milliseconds.
///
/// # Errors
/// The text is no such time.
pub fn time_ms(text: &str, now_ms: i64) -> Result<i64, String> {
    let text = text.trim();
    let age = if text == "now" { Some(0) } else { duration_ms(text).ok() };
    // `31-01-26` would be a day in the year 31, and so select all records.
    let has_full_year = text.find('-') == Some(4);
    age.map(|age| now_ms.saturating_sub(age))
        .or_else(|| digits(text).filter(|ms| *ms == 0 || text.len() == UNIX_MS_DIGITS))
        .or_else(|| date_ms(text).filter(|_| has_full_year))
        .ok_or_else(|| format!("'{text}' is not a time: write 2h, 7d or 2026-01-31T18:30:00Z"))
}

/// Like [`time_ms`], for choosing a restore point: a date needs its zone, because a guess could
/// restore a point from after the mistake.
///
/// # Errors
/// The text is no time, or a date without a zone.
pub fn zoned_time_ms(text: &str, now_ms: i64) -> Result<i64, String> {
    let lacks_zone = WrittenDate::parse(text).is_some_and(|date| date.zone_ms.is_none());
    time_ms(text, now_ms).ok().filter(|_| !lacks_zone).ok_or_else(|| {
        "write a time with its zone, such as 2026-01-31T18:30:00Z or 2026-01-31T19:30:00+01:00, \
         or an age such as 10m"
            .to_owned()
    })
}

/// Parses a date of RFC 3339 into Unix milliseconds. The seconds or the whole time of day may be
/// omitted, and so may the zone, which is then UTC.
#[must_use]
pub fn date_ms(text: &str) -> Option<i64> {
    WrittenDate::parse(text).map(|date| date.local_ms - date.zone_ms.unwrap_or(0))
}

struct WrittenDate {
    local_ms: i64,
    /// How far the zone is ahead of UTC, if one was written.
    zone_ms: Option<i64>,
}

impl WrittenDate {
    fn parse(text: &str) -> Option<Self> {
        let text = text.trim().to_ascii_uppercase();
        let (date, rest) = text.split_once(['T', ' ', '_']).unwrap_or((&text, "00:00"));
        let (clock, zone) = split_while(rest, |it| it.is_ascii_digit() || ":.,".contains(it));
        let zone_ms = if zone.is_empty() { None } else { Some(zone_ms(zone.trim_start())?) };
        Some(Self { local_ms: midnight_ms(date)? + clock_ms(clock)?, zone_ms })
    }
}

fn midnight_ms(date: &str) -> Option<i64> {
    let mut fields = date.splitn(3, '-').map(digits);
    let year = i32::try_from(fields.next()??).ok()?;
    let month = Month::try_from(u8::try_from(fields.next()??).ok()?).ok()?;
    let day = u8::try_from(fields.next()??).ok()?;
    let date = Date::from_calendar_date(year, month, day).ok()?;
    Some((date - OffsetDateTime::UNIX_EPOCH.date()).whole_days() * DAY)
}

/// Parses `18:30` or `18:30:05.25`. Kafka's logs have a comma before the fraction.
fn clock_ms(clock: &str) -> Option<i64> {
    let mut fields = clock.splitn(3, ':');
    let hour = digits(fields.next()?).filter(|hour| *hour < 24)?;
    let minute = digits(fields.next()?).filter(|minute| *minute < 60)?;
    let ms = multiply(&fields.next().unwrap_or("0").replace(',', "."), SECOND)?;
    // Unix time has no leap second, so one counts as the last millisecond of its minute.
    let limit = if minute == 59 { MINUTE + SECOND } else { MINUTE };
    (ms < limit).then(|| hour * HOUR + minute * MINUTE + ms.min(MINUTE - 1))
}

/// Parses `Z`, `UTC`, `+01`, `+0100` or `+01:00`. Java may append a name, as in `[Europe/Paris]`.
fn zone_ms(zone: &str) -> Option<i64> {
    let zone = zone.split('[').next()?;
    let (sign, offset) = match zone {
        "Z" | "UTC" => return Some(0),
        _ if zone.starts_with('-') => (-1, zone.strip_prefix('-')?),
        _ => (1, zone.strip_prefix('+')?),
    };
    let (hours, minutes) = offset.split_at_checked(2)?;
    let minutes = if minutes.is_empty() { "00" } else { minutes.trim_start_matches(':') };
    (minutes.len() == 2).then_some(sign * clock_ms(&format!("{hours}:{minutes}"))?)
}

/// Multiplies an unsigned decimal number by `unit`, rounding down.
fn multiply(number: &str, unit: i64) -> Option<i64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let mut part = 0;
    for digit in fraction.chars().rev() {
        part = (part + i64::from(digit.to_digit(10)?) * unit) / 10;
    }
    digits(whole)?.checked_mul(unit)?.checked_add(part).filter(|_| !fraction.is_empty())
}

fn split_number(text: &str) -> (&str, &str) {
    let (number, rest) = split_while(text, |it| it.is_ascii_digit() || it == '.');
    (number, rest.trim_start())
}

fn split_while(text: &str, belongs: fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|it| !belongs(it)).unwrap_or(text.len()))
}

#[cfg(test)]
#[path = "spelling_tests.rs"]
mod tests;
