//! Parses and formats dates and durations as the Java tools do.

use time::{Date, Duration, Month, OffsetDateTime};

const EPOCH: Date = OffsetDateTime::UNIX_EPOCH.date();

/// Parses a `--to-datetime` value into epoch milliseconds: `yyyy-MM-ddTHH:mm:ss.SSS`, with an
/// optional time zone (UTC by default).
///
/// # Errors
/// Fails if the text is not such a date.
pub(crate) fn date_time(text: &str) -> Result<i64, String> {
    let read = || {
        let (date, time) = text.split_once('T')?;
        let zoned = time.contains(['+', '-', 'Z']);
        read_date_time(date, &if zoned { time.to_owned() } else { format!("{time}Z") })
    };
    read().ok_or_else(|| format!("'{text}' is not a date: write 2026-01-31T18:30:00.000"))
}

/// Parses a human-friendly time into epoch milliseconds: an age (`45s`, `30m`, `2h`, `7d`, `PT2H`),
/// or a UTC date with an optional time of day (`2026-01-31`, `2026-01-31T18:30`).
///
/// # Errors
/// Fails if the text is not such a time.
pub(crate) fn moment(text: &str, now_ms: i64) -> Result<i64, String> {
    if let Some(ago) = age_ms(text).or_else(|| ottla_config::iso_duration_ms(text)) {
        return Ok(now_ms.saturating_sub(ago));
    }
    // Omitted parts of the time are zero.
    let whole = ["", ".000", ":00.000", "T00:00:00.000"];
    let found = whole.iter().find_map(|rest| date_time(&format!("{text}{rest}")).ok());
    found.ok_or_else(|| format!("'{text}' is not a time: write 2h, 7d or 2026-01-31T18:30"))
}

/// Parses `45s`, `30m`, `2h` or `7d` into milliseconds.
pub(crate) fn age_ms(text: &str) -> Option<i64> {
    let units = [('s', 1_000), ('m', 60_000), ('h', 3_600_000), ('d', 86_400_000)];
    units.iter().find_map(|(letter, unit)| digits(text.strip_suffix(*letter)?)?.checked_mul(*unit))
}

fn read_date_time(date: &str, time: &str) -> Option<i64> {
    let mut date = date.splitn(3, '-');
    let mut number = |max: i64| digits(date.next()?).filter(|number| *number <= max);
    let (year, month, day) = (number(9_999)?, number(12)?, number(31)?);
    let zone = time.find(['+', '-', 'Z'])?;
    let (clock, zone) = time.split_at_checked(zone)?;
    let (clock, millis) = clock.split_once('.')?;
    let mut clock = clock.splitn(3, ':');
    let mut number = |max: i64| digits(clock.next()?).filter(|number| *number <= max);
    let (hour, minute, second) = (number(23)?, number(59)?, number(59)?);
    let millis = digits(millis).filter(|millis| *millis <= 999)?;
    let month = Month::try_from(u8::try_from(month).ok()?).ok()?;
    let date = Date::from_calendar_date(year.try_into().ok()?, month, day.try_into().ok()?).ok()?;
    let minutes = ((date - EPOCH).whole_days() * 24 + hour) * 60 + minute;
    Some(((minutes - zone_minutes(zone)?) * 60 + second) * 1_000 + millis)
}

fn digits(text: &str) -> Option<i64> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?
}

/// Parses `Z`, `+01:00` or `+01` into minutes east of UTC.
fn zone_minutes(zone: &str) -> Option<i64> {
    if zone.starts_with('Z') {
        return Some(0);
    }
    let sign = if zone.starts_with('-') { -1 } else { 1 };
    let hours = digits(zone.get(1..3)?).filter(|hours| *hours <= 23)?;
    let minutes = match zone.get(3..6).and_then(|rest| rest.strip_prefix(':')) {
        Some(minutes) => digits(minutes).filter(|minutes| *minutes <= 59)?,
        None => 0,
    };
    Some(sign * (hours * 60 + minutes))
}

/// Parses a `--by-duration` value (`PnDTnHnMn.nS`, ISO 8601) into milliseconds.
///
/// # Errors
/// Fails if the text is not such a duration.
pub(crate) fn duration(text: &str) -> Result<i64, String> {
    ottla_config::iso_duration_ms(text).ok_or_else(|| {
        format!("'{text}' is not a duration: write PT2H for two hours, P1D for a day")
    })
}

/// Formats a time in UTC, using the date and time letters of Java's `SimpleDateFormat`.
#[must_use]
pub fn date(format: &str, ms: i64) -> String {
    let (days, in_day) = (ms.div_euclid(86_400_000), ms.rem_euclid(86_400_000));
    let (year, month, day) = EPOCH.saturating_add(Duration::days(days)).to_calendar_date();
    let (year, month, day) = (i64::from(year), i64::from(u8::from(month)), i64::from(day));
    let mut out = String::new();
    let mut letters = format.chars().peekable();
    while let Some(letter) = letters.next() {
        let mut width = 1;
        while letters.next_if_eq(&letter).is_some() {
            width += 1;
        }
        let value = match letter {
            'y' if width == 2 => year.rem_euclid(100),
            'y' => year,
            'M' => month,
            'd' => day,
            'H' => in_day / 3_600_000,
            'm' => in_day / 60_000 % 60,
            's' => in_day / 1000 % 60,
            'S' => in_day % 1000,
            other => {
                out.extend(std::iter::repeat_n(other, width));
                continue;
            }
        };
        out.push_str(&format!("{value:0width$}"));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_read_as_java_reads_them() {
        assert_eq!(date_time("1970-01-01T00:00:00.000"), Ok(0));
        assert_eq!(date_time("2001-01-01T00:00:00.000Z"), Ok(978_307_200_000));
        assert_eq!(date_time("2001-01-01T00:00:00.000+01:00"), Ok(978_303_600_000));
        assert_eq!(date_time("2001-01-01T00:00:00.000-0130"), Ok(978_310_800_000));
        assert_eq!(date_time("2024-02-29T23:59:59.999"), Ok(1_709_251_199_999));
        assert_eq!(date_time("1969-12-31T23:59:59.000"), Ok(-1_000));
        for wrong in
            ["2023-02-29T00:00:00.000", "2001-13-01T00:00:00.000", "2001-01-01T25:00:00.000"]
        {
            assert!(date_time(wrong).is_err_and(|said| said.contains(wrong)), "{wrong}");
        }
        for wrong in ["2001-01-01T00:00:00", "silly", "2001-01-01", "2001-01-01T", ""] {
            assert!(date_time(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn omitted_time_parts_have_defaults() {
        let day = 86_400_000;
        for (text, millis) in [
            ("45s", 10 * day - 45_000),
            ("2h", 10 * day - 7_200_000),
            ("7d", 3 * day),
            ("P1D", 9 * day),
            ("1970-01-03", 2 * day),
            ("1970-01-03T01:30", 2 * day + 5_400_000),
            ("1970-01-03T01:30:05", 2 * day + 5_405_000),
            ("1970-01-03T01:30:05.007", 2 * day + 5_405_007),
        ] {
            assert_eq!(moment(text, 10 * day), Ok(millis), "{text}");
        }
        for wrong in ["", "d", "-7d", "soon", "7", "7w", "1970-13-01", "1970-01-03T25:00"] {
            assert!(moment(wrong, 0).is_err(), "{wrong}");
        }
    }

    #[test]
    fn durations_are_read_as_java_reads_them() {
        for (text, millis) in [
            ("PT0S", 0),
            ("PT1H", 3_600_000),
            ("P1D", 86_400_000),
            ("P1DT2H3M4.5S", 93_784_500),
            ("pt1m", 60_000),
            ("PT-1M", -60_000),
            ("-PT1M", -60_000),
            ("PT1,25S", 1_250),
            ("PT-1.5S", -1_500),
        ] {
            assert_eq!(duration(text), Ok(millis), "{text}");
        }
        for wrong in ["", "P", "PT", "5m", "P1H", "PT1D", "PT1.5M", "P1DT", "PTS", "PT1S1H", "PTxS"]
        {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
    }
}
