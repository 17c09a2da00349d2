//! How people write times, durations and sizes, in commands, settings and the HTTP API.
//!
//! Text is converted where it enters the program. Requests and the metadata carry plain numbers,
//! which Kafka's clients and older nodes can read.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use bytesize::{ByteSize, ParseOptions};
use jiff::civil::{DateTime, datetime};
use jiff::fmt::strtime::BrokenDownTime;
use jiff::{SignedDuration, Span, SpanRelativeTo};

use crate::definition::Kind;
use crate::offset_reset::digits;
use crate::settings::definition_of;

const SECOND: i64 = 1_000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);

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
    let parse = |text: &str| {
        // jiff would also read `18:30:00` as a duration, and `1,500ms` with a decimal comma.
        let is_iso = text.contains(['P', 'p']);
        let span = text.parse::<Span>().ok();
        let span = span.filter(|it| is_iso || !(it.is_negative() || text.contains([':', ','])))?;
        let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
        i64::try_from(duration.as_millis()).ok()
    };
    // jiff allows a fraction only up to hours.
    let days = || parse(&format!("{}h", text.trim().strip_suffix('d')?))?.checked_mul(24);
    parse(text.trim())
        .or_else(|| days().filter(|_| text.matches(char::is_alphabetic).count() == 1))
        .ok_or_else(|| format!("'{text}' is not a duration: write 500ms, 45s, 30m, 2h or 7d"))
}

/// Parses a size with a decimal (`10GB`) or binary (`10GiB`) unit. A rate may end in `/s`.
fn size_with_unit(text: &str) -> Option<i64> {
    let text = text.trim().to_ascii_lowercase();
    let size = text.trim_end_matches("/s");
    if !size.ends_with(char::is_alphabetic) {
        return digits(size.trim_end()).filter(|_| size != text);
    }
    // `1G` counts in 1,024s for some programs, and in 1,000s for others.
    ParseOptions::default().reject_short_units().parse(size).ok()?.as_u64().try_into().ok()
}

/// Formats a size in decimal units, as `1.5 GB`.
#[must_use]
pub fn size_text(bytes: u64) -> impl fmt::Display {
    ByteSize(bytes).display().si()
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
        // Java may append the zone's name in brackets. Kafka's logs have a decimal comma.
        let text = text.split('[').next()?.trim().to_ascii_uppercase().replace("UTC", "Z");
        let text = text.replace(['T', '_'], " ").replace(',', ".");
        let (fields, length) = ["%F %T%.f", "%F %R", "%F"]
            .into_iter()
            .find_map(|format| BrokenDownTime::parse_prefix(format, &text).ok())?;
        let zone_ms = match text.get(length..)?.trim_start() {
            "" if !text.ends_with(' ') => None,
            zone => Some(zone_ms(zone).filter(|_| fields.hour().is_some())?),
        };
        let since_epoch = fields.to_datetime().ok()?.duration_since(EPOCH);
        let mut local_ms = i64::try_from(since_epoch.as_nanos().div_euclid(1_000_000)).ok()?;
        // Unix time has no leap second, so one counts as the last millisecond of its minute.
        if text.contains(":60") {
            local_ms += SECOND - 1 - local_ms.rem_euclid(SECOND);
        }
        Some(Self { local_ms, zone_ms })
    }
}

/// Parses `Z`, `+01`, `+0100` or `+01:00`.
fn zone_ms(zone: &str) -> Option<i64> {
    let parse = |format| BrokenDownTime::parse(format, zone).ok()?.offset();
    let seconds = if zone == "Z" { 0 } else { parse("%z").or_else(|| parse("%:::z"))?.seconds() };
    Some(i64::from(seconds) * SECOND).filter(|ms| ms.abs() < DAY)
}

/// The date and time in UTC of Unix milliseconds; `None` outside the years -9999 to 9999.
/// `jiff::Timestamp` ends before the last day of 9999, which often stands for "never".
#[must_use]
pub fn utc(ms: i64) -> Option<DateTime> {
    EPOCH.checked_add(SignedDuration::from_millis(ms)).ok()
}

#[cfg(test)]
#[path = "spelling_tests.rs"]
mod tests;
