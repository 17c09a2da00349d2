//! Fields of HTTP requests that take a plain number, or [text](spelling) such as `10m`.

use ottla_config::spelling;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::now_ms;
use crate::views::Int64;

/// Reads a point in time as Unix milliseconds.
pub fn time<'de, D: Deserializer<'de>>(from: D) -> Result<Option<i64>, D::Error> {
    number_or(from, |text| spelling::time_ms(text, now_ms()))
}

/// Like [`time`], but a date needs its zone.
pub fn zoned_time<'de, D: Deserializer<'de>>(from: D) -> Result<Option<i64>, D::Error> {
    number_or(from, |text| spelling::zoned_time_ms(text, now_ms()))
}

/// Like [`time`], for a field that cannot be null.
pub(crate) fn required_time<'de, D: Deserializer<'de>>(from: D) -> Result<Int64, D::Error> {
    time(from)?.map(Int64).ok_or_else(|| Error::custom("expected a time"))
}

/// Reads a duration as milliseconds.
pub fn duration<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    let ms = number_or(from, spelling::duration_ms)?.map(u64::try_from).transpose();
    ms.map_err(|_| Error::custom("a duration cannot be negative"))
}

/// Fails for a retention that is a small number without a unit. It would delete nearly all records,
/// and whoever writes `7` means days or gigabytes.
pub fn check_unit(key: &str, value: &str) -> Result<(), crate::Error> {
    let (unit, small, large) = match key.rsplit_once("retention.") {
        Some((_, "ms")) => ("milliseconds", "ms", "d"),
        Some((_, "bytes")) => ("bytes", "B", "GB"),
        _ => return Ok(()),
    };
    let Ok(number @ 1..1000) = value.trim().parse::<i64>() else { return Ok(()) };
    Err(crate::Error::Invalid(format!(
        "{key}={number} would be {number} {unit}: write the unit, as in {number}{large} or \
         {number}{small}"
    )))
}

fn number_or<'de, D: Deserializer<'de>>(
    from: D,
    parse: fn(&str) -> Result<i64, String>,
) -> Result<Option<i64>, D::Error> {
    let number = match Value::deserialize(from)? {
        Value::Null => return Ok(None),
        Value::String(text) => text.trim().parse().or_else(|_| parse(&text)),
        other => other.as_i64().ok_or_else(|| format!("{other} is not a 64-bit integer")),
    };
    number.map(Some).map_err(Error::custom)
}
