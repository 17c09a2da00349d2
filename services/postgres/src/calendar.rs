//! Dates and times between PostgreSQL's text, ISO 8601 and counts since the Unix epoch.
//!
//! PostgreSQL's years run from 4713 BC to 5874897, far beyond those of the `time` crate.

pub(crate) const SECOND: i64 = 1_000_000;
pub(crate) const DAY: i64 = 86_400 * SECOND;
/// The days of 400 Gregorian years, after which the calendar repeats.
const ERA_DAYS: i64 = 146_097;
/// The days from 1 March of the year 0 to the epoch. From March on, a leap day ends its year.
const EPOCH_DAYS: i64 = 719_468;

/// The days since the epoch of a date, or of the date in a timestamp.
pub(crate) fn parse_date(text: &str) -> Option<i64> {
    let mut parts = text.split(['-', ' ']).map(|it| it.parse::<u32>().ok().map(i64::from));
    let (year, month, day) = (parts.next()??, parts.next()??, parts.next()??);
    let year = if text.ends_with("BC") { 1 - year } else { year } - i64::from(month <= 2);
    let (era, year) = (year.div_euclid(400), year.rem_euclid(400));
    let day = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    Some(era * ERA_DAYS + year * 365 + year / 4 - year / 100 + day - EPOCH_DAYS)
}

/// The microseconds since midnight UTC of `HH[:MM[:SS[.ffffff]]]` with an optional offset.
pub(crate) fn parse_time(text: &str) -> Option<i64> {
    let micros = |text: &str| {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
        let scale = 10_i64.pow(6_u32.checked_sub(fraction.len() as u32)?);
        let parts = whole.split(':').zip([3600, 60, 1]);
        let seconds = parts.map(|(part, unit)| Some(i64::from(part.parse::<u8>().ok()?) * unit));
        Some(seconds.sum::<Option<i64>>()? * SECOND + fraction.parse::<i64>().ok()? * scale)
    };
    match text.split_once(['+', '-']) {
        Some((time, offset)) if text.contains('+') => Some(micros(time)? - micros(offset)?),
        Some((time, offset)) => Some(micros(time)? + micros(offset)?),
        None => micros(text),
    }
}

/// The microseconds since the epoch. The last 29 years of PostgreSQL's range saturate.
pub(crate) fn parse_timestamp(text: &str) -> Option<i64> {
    let time = text.split(' ').nth(1).map_or(Some(0), parse_time)?;
    Some(parse_date(text)?.saturating_mul(DAY).saturating_add(time))
}

fn push_padded(out: &mut String, number: i64, width: usize) {
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format(number);
    (digits.len()..width).for_each(|_| out.push('0'));
    out.push_str(digits);
}

/// Appends an ISO date. A year outside 0 to 9999 has a sign.
pub(crate) fn push_date(out: &mut String, days: i64) {
    let days = days.saturating_add(EPOCH_DAYS);
    let (era, day) = (days.div_euclid(ERA_DAYS), days.rem_euclid(ERA_DAYS));
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let year = era * 400 + year + i64::from(month >= 10);
    match year {
        ..0 => out.push('-'),
        10_000.. => out.push('+'),
        _ => {}
    }
    push_padded(out, year.abs(), 4);
    for part in [(month + 2) % 12 + 1, day - (153 * month + 2) / 5 + 1] {
        out.push('-');
        push_padded(out, part, 2);
    }
}

/// Appends an ISO time in UTC, with at least `digits` after the point.
pub(crate) fn push_time(out: &mut String, micros: i64, digits: usize) {
    let seconds = micros / SECOND;
    for (part, end) in [(seconds / 3600, ':'), (seconds / 60 % 60, ':'), (seconds % 60, '.')] {
        push_padded(out, part, 2);
        out.push(end);
    }
    let shortest = out.len() + digits;
    push_padded(out, micros % SECOND, 6);
    out.truncate(out.trim_end_matches('0').len().max(shortest));
    if out.ends_with('.') {
        out.pop();
    }
    out.push('Z');
}

/// Appends an ISO timestamp in UTC, with at least `digits` after the point.
pub(crate) fn push_timestamp(out: &mut String, micros: i64, digits: usize) {
    push_date(out, micros.div_euclid(DAY));
    out.push('T');
    push_time(out, micros.rem_euclid(DAY), digits);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_become_iso_text() {
        for (text, digits, iso) in [
            ("2024-02-29 13:14:15.12+02", 6, "2024-02-29T11:14:15.120000Z"),
            ("1969-12-31 23:59:59.999999", 0, "1969-12-31T23:59:59.999999Z"),
            ("2000-12-31 23:00:00-05:30", 0, "2001-01-01T04:30:00Z"),
            ("0044-03-15 01:02:03+00 BC", 0, "-0043-03-15T01:02:03Z"),
            ("12020-01-01", 3, "+12020-01-01T00:00:00.000Z"),
        ] {
            let mut out = String::new();
            push_timestamp(&mut out, parse_timestamp(text).unwrap(), digits);
            assert_eq!(out, iso);
        }
    }

    #[test]
    fn days_survive_a_round_trip() {
        assert_eq!(parse_date("2024-02-29"), Some(19_782));
        for days in (-700_000..4_000_000).step_by(97) {
            let mut out = String::new();
            push_date(&mut out, days);
            assert_eq!(parse_date(&out), Some(days), "{out}");
        }
    }
}
