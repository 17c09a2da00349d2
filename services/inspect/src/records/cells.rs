//! Reads the numbers and dates in the cells of a table, for the fields whose type a schema gives.
//!
//! Nothing is guessed: `1.000` and `01/02/2027` each have two meanings, so options say which.

use std::borrow::Cow;
use std::sync::LazyLock;

use jiff::civil::Time;
use jiff::fmt::strtime::BrokenDownTime;
use ottla_schema::{FieldKind, iso_timestamp};
use regex::Regex;
use serde::de::IgnoredAny;

use super::error::{Error, Result, invalid};
use super::writer_schema::TIME;

/// The year 2070 begins on this day. Spreadsheets count from 1900, and give 2000 this number.
const FIRST_UNLIKELY_DAY: i64 = 36_525;
/// A smaller number is no recent time in any unit, but it may be a serial date or 20270131.
const MIN_LIKELY_TIME: i64 = 100_000_000;

/// A number with a decimal comma, whose thousands may be separated.
static WITH_COMMA: LazyLock<Regex> = LazyLock::new(|| {
    let whole = r"[0-9]+|[1-9][0-9]{0,2}([. '’\u{a0}\u{202f}][0-9]{3})+";
    Regex::new(&format!("^-?({whole})(,[0-9]+)?([eE][-+]?[0-9]+)?$")).expect("the pattern is valid")
});

/// How a table writes numbers and dates, if not as JSON and ISO 8601 do.
#[derive(Clone, Default, PartialEq)]
pub struct CellFormat {
    /// Whether `1.234,5` is a number.
    pub has_decimal_comma: bool,
    /// The format of dates as for `strftime`, such as `%d.%m.%Y`. A time of day may follow.
    pub date: Option<String>,
}

impl CellFormat {
    /// Fails if the format of dates could not give one.
    pub(super) fn check(&self) -> Result<()> {
        let Some(format) = &self.date else { return Ok(()) };
        let example = jiff::civil::date(2027, 1, 31).at(0, 0, 0, 0);
        let mut fields = BrokenDownTime::from(example);
        fields.set_offset(Some(jiff::tz::Offset::UTC));
        match fields.to_string(format).ok().and_then(|it| self.iso(&it, FieldKind::Date)) {
            Some(_) => Ok(()),
            None => Err(invalid(format!(
                "the date format {format:.40} does not name a year, a month and a day: write it \
                 as for strftime, such as %d.%m.%Y or %m/%d/%y"
            ))),
        }
    }

    /// The text of `cell` as JSON or ISO 8601 has it, for a field that is not text.
    pub(super) fn standard<'a>(&self, cell: &'a str, kind: FieldKind) -> Result<Cow<'a, str>> {
        let cell = cell.trim();
        if kind >= FieldKind::Date {
            return match (self.iso(cell, kind), &self.date) {
                (Some(iso), _) => Ok(iso.into()),
                (None, Some(format)) if !cell.is_empty() && !is_iso(cell) => Err(invalid(format!(
                    "{cell:.40} does not match the --date-format (date_format) {format:.40}"
                ))),
                (None, _) => Ok(cell.into()),
            };
        }
        if !self.has_decimal_comma {
            return Ok(cell.into());
        }
        if WITH_COMMA.is_match(cell) {
            let kept = cell.chars().filter(|it| it.is_ascii_alphanumeric() || ",+-".contains(*it));
            return Ok(kept.map(|it| if it == ',' { '.' } else { it }).collect::<String>().into());
        }
        match cell.contains('.') && cell.parse::<f64>().is_ok() {
            true => Err(invalid(format!("{cell:.40} has a decimal point, not a decimal comma"))),
            false => Ok(cell.into()),
        }
    }

    /// Converts a date in our format. A time without a zone is in UTC, as in ISO 8601.
    fn iso(&self, cell: &str, kind: FieldKind) -> Option<String> {
        let format = self.date.as_ref()?;
        let mut formats = ["", " %H:%M", " %H:%M:%S%.f"].iter().map(|it| format!("{format}{it}"));
        let fields = formats.find_map(|format| BrokenDownTime::parse(format, cell).ok())?;
        // `%Y` also takes the two digits of `31.01.27`.
        let moment = fields.to_datetime().ok().filter(|it| it.year() >= 100)?;
        Some(match (kind, fields.offset()) {
            (FieldKind::Date, _) if moment.time() == Time::midnight() => moment.date().to_string(),
            (FieldKind::Instant, None) => format!("{moment}Z"),
            (_, None) => moment.to_string(),
            (_, Some(zone)) => zone.to_timestamp(moment).ok()?.to_string(),
        })
    }

    /// The option that might make `cell` fit its field.
    pub(super) fn advice(&self, cell: &str, kind: FieldKind) -> Option<String> {
        let cell = cell.trim();
        if kind < FieldKind::Date {
            let is_number = kind != FieldKind::Text && !self.has_decimal_comma;
            return (is_number && cell.contains(',') && WITH_COMMA.is_match(cell)).then(|| {
                format!("if {cell:.40} has a decimal comma, add --decimal-comma (decimal_comma)")
            });
        }
        let is_standard = is_iso(cell) || cell.parse::<f64>().is_ok();
        (!cell.is_empty() && !is_standard && self.date.is_none()).then(|| {
            format!("for the date {cell:.40}, give a --date-format (date_format) such as %d.%m.%Y")
        })
    }
}

/// Whether `cell` begins like a date of ISO 8601, which has one meaning beside any format.
fn is_iso(cell: &str) -> bool {
    cell.find('-') == Some(4)
}

/// Refuses a number for a date or a time that a spreadsheet has probably counted in its own way.
pub(super) fn check_time(cell: &str, kind: FieldKind) -> Result<()> {
    let number = (kind >= FieldKind::Date).then(|| whole(cell).parse::<i64>().ok());
    let meaning = match number.flatten() {
        Some(days @ FIRST_UNLIKELY_DAY..) if kind == FieldKind::Date => {
            let time = iso_timestamp(days.saturating_mul(86_400_000));
            // The end of a distant year often stands for "never". The schema refuses later years.
            let day = time.as_ref().and_then(|it| it.split('T').next());
            day.filter(|it| !it.ends_with("-12-31")).map(str::to_owned)
        }
        Some(1..MIN_LIKELY_TIME) if kind != FieldKind::Date => Some("January 1970".to_owned()),
        _ => None,
    };
    let Some(meaning) = meaning else { return Ok(()) };
    let why = format!(
        "{cell:.40} would mean {meaning}, because the schema counts from 1970: save the column as \
         dates such as 2027-01-31, or give a --date-format (date_format)"
    );
    Err(Error::obstacle(TIME, why))
}

/// The cell as JSON, if it is that. Any other goes to the schema as a string, such as a date.
pub(super) fn literal(cell: &str, kind: FieldKind) -> Option<&str> {
    // Spreadsheets round long numbers to 1.23E+11, and in many countries 1.000 is a thousand.
    if kind >= FieldKind::Integer && (cell.contains(['e', 'E']) || cell.ends_with(".000")) {
        return None;
    }
    let boolean = ["true", "false"].into_iter().find(|it| it.eq_ignore_ascii_case(cell));
    boolean.or_else(|| serde_json::from_str::<IgnoredAny>(cell).is_ok().then_some(cell))
}

/// A whole number without the `.0` that pandas gives it, so that a key agrees with its field.
pub(super) fn whole(number: &str) -> &str {
    match number.split_once('.') {
        Some((whole, fraction)) if fraction.bytes().all(|it| it == b'0') => whole,
        _ => number,
    }
}
