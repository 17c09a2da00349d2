//! Parses and formats dates and durations as the Java tools do. Everything but Kafka's scripts
//! parses with [`ottla_config::spelling`].

use ottla_config::spelling::{date_ms, utc};

/// Parses a `--to-datetime` value into epoch milliseconds: `yyyy-MM-ddTHH:mm:ss.SSS`, with an
/// optional time zone (UTC by default).
///
/// # Errors
/// Fails if the text is not such a date.
pub(crate) fn date_time(text: &str) -> Result<i64, String> {
    let read = || {
        let (seconds, rest) = text.split_once('.')?;
        let (millis, zone) = rest.split_at(rest.find(['+', '-', 'Z']).unwrap_or(rest.len()));
        // Java reads `.5` as five milliseconds, and ignores a zone's minutes without a colon.
        let millis = millis.parse::<i64>().ok().filter(|millis| *millis <= 999)?;
        let zone = match zone.as_bytes() {
            [] | [b'Z', ..] => "Z",
            [_, _, _, b':', _, _, ..] => zone.get(..6)?,
            _ => zone.get(..3)?,
        };
        date_ms(&format!("{seconds}.{millis:03}{zone}")).filter(|_| seconds.contains('T'))
    };
    read().ok_or_else(|| format!("'{text}' is not a date: write 2026-01-31T18:30:00.000"))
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
    let in_day = ms.rem_euclid(86_400_000);
    // A time beyond the calendar gets its first or last day.
    let beyond = if ms < 0 { (-9999, 1, 1) } else { (9999, 12, 31) };
    let (year, month, day) = utc(ms).map_or(beyond, |it| (it.year(), it.month(), it.day()));
    let (year, month, day) = (i64::from(year), i64::from(month), i64::from(day));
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
