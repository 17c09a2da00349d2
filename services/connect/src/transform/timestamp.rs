//! `TimestampConverter`, and the patterns of Java's `SimpleDateFormat`, in UTC.

use std::cell::Cell;
use std::ops::Range;

use ottla_config::spelling::date_ms;
use time::format_description::{OwnedFormatItem, parse_owned};
use time::parsing::Parsed;
use time::{Date, Month, OffsetDateTime, Time, UtcOffset};

use super::reshape::Reshaper;
use super::{Built, checked, part_of};
use crate::{
    Config, Data, Error, FieldEncoding, Problem, Result, Schema, Setting, Type, Value, View,
};

const DAY_MS: i64 = 86_400_000;
const NANOS_PER_MS: i128 = 1_000_000;
/// The years 1973 to 2286 in Unix seconds. As milliseconds, they end in April 1970.
const SECONDS: Range<i64> = 100_000_000..10_000_000_000;
/// The year 10000 in milliseconds.
const MAX_MS: i64 = 253_402_300_800_000;

pub(super) struct DateFormat(OwnedFormatItem);

/// The `time` crate's description for `count` repeats of a pattern letter.
fn component(letter: char, count: usize) -> Option<String> {
    const OFFSET: &str = "[offset_hour sign:mandatory][optional [:]][optional [[offset_minute]]]";
    let number = |name| format!("[{name} padding:{}]", if count == 1 { "none" } else { "zero" });
    Some(match (letter, count) {
        ('y' | 'Y', 2) => "[year repr:last_two]".to_owned(),
        ('y' | 'Y', _) => "[year]".to_owned(),
        ('M', ..=2) => number("month"),
        ('M', 3) => "[month repr:short case_sensitive:false]".to_owned(),
        ('M', _) => "[month repr:long case_sensitive:false]".to_owned(),
        ('E', ..=3) => "[weekday repr:short]".to_owned(),
        ('E', _) => "[weekday]".to_owned(),
        ('d', _) => number("day"),
        ('D', _) => number("ordinal"),
        ('H', _) => number("hour"),
        ('h', _) => number("hour repr:12"),
        ('m', _) => number("minute"),
        ('s', _) => number("second"),
        ('S', ..=9) => format!("[subsecond digits:{count}]"),
        ('a', _) => "[period case_sensitive:false]".to_owned(),
        // The first alternative is printed, and any is parsed.
        ('X', _) => format!("[first [Z] [{OFFSET}]]"),
        ('Z', _) => format!("[first [+0000] [Z] [{OFFSET}]]"),
        ('z', _) => format!("[first [UTC] [GMT] [{OFFSET}]]"),
        _ => return None,
    })
}

impl DateFormat {
    pub(super) fn new(config: &Config, key: &str) -> Result<Self, Problem> {
        let (mut description, mut is_quoted) = (String::new(), false);
        for run in Vec::from_iter(config.string(key).chars()).chunk_by(|a, b| a == b) {
            description += &match run[0] {
                '\'' => {
                    is_quoted ^= run.len() % 2 == 1;
                    "'".repeat(run.len() / 2)
                }
                letter if letter.is_ascii_alphabetic() && !is_quoted => {
                    let advice = "use y M d D E H h m s S a X Z z, and quote other text";
                    component(letter, run.len()).ok_or_else(|| {
                        config.problem(key, format!("{letter} is not supported: {advice}"))
                    })?
                }
                special @ ('[' | ']' | '\\') => format!("\\{special}").repeat(run.len()),
                _ => String::from_iter(run),
            };
        }
        parse_owned::<2>(&description).map(Self).map_err(|error| config.problem(key, error))
    }

    pub(super) fn print(&self, ms: i64) -> Result<String> {
        let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * NANOS_PER_MS);
        let time = time.map_err(|_| Error::bad_record(format!("the time {ms} is out of range")))?;
        time.format(&self.0).map_err(Error::bad_record)
    }

    /// As in Java, missing parts are those of the Unix epoch, and trailing text is ignored.
    fn parse(&self, text: &str) -> Option<i64> {
        let mut parts = Parsed::new();
        parts.parse_item(text.as_bytes(), &self.0).ok()?;
        let short =
            parts.year_last_two().map(|it| i32::from(it) + if it < 69 { 2000 } else { 1900 });
        let year = parts.year().or(short).unwrap_or(1970);
        let (month, day) =
            (parts.month().unwrap_or(Month::January), parts.day().map_or(1, u8::from));
        let date = match parts.ordinal() {
            Some(day) => Date::from_ordinal_date(year, day.get()),
            None => Date::from_calendar_date(year, month, day),
        };
        let noon = if parts.hour_12_is_pm() == Some(true) { 12 } else { 0 };
        let hour = parts.hour_24().or(parts.hour_12().map(|it| it.get() % 12 + noon));
        let [hour, minute, second] =
            [hour, parts.minute(), parts.second()].map(|it| it.unwrap_or(0));
        let time =
            Time::from_hms_nano(hour, minute, second, parts.subsecond().unwrap_or(0)).ok()?;
        let offset = UtcOffset::try_from(parts).unwrap_or(UtcOffset::UTC);
        let nanos = date.ok()?.with_time(time).assume_offset(offset).unix_timestamp_nanos();
        nanos.div_euclid(NANOS_PER_MS).try_into().ok()
    }
}

/// A `Date`, `Time` or `Timestamp` as Kafka prints it; `None` for other values.
pub(super) fn iso_text(view: View<'_>) -> Option<String> {
    let name = view.schema?.name()?;
    let ms = match name {
        Schema::DATE => view.value.as_i64()?.checked_mul(DAY_MS)?,
        Schema::TIME | Schema::TIMESTAMP => view.value.as_i64()?,
        _ => return None,
    };
    let instant = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * NANOS_PER_MS).ok()?;
    let (hour, minute, second, milli) = instant.to_hms_milli();
    let time = format!("{hour:02}:{minute:02}:{second:02}.{milli:03}Z");
    Some(match name {
        Schema::DATE => instant.date().to_string(),
        Schema::TIME => time,
        _ => format!("{}T{time}", instant.date()),
    })
}

struct Conversion {
    /// The required and the optional schema of the result.
    schemas: [Schema; 2],
    format: Option<DateFormat>,
    /// The unit of a Unix time in nanoseconds, if `unix.precision` is set.
    unit: Option<i128>,
    has_warned: Cell<bool>,
}

impl Conversion {
    /// `None` for a value that is no time.
    fn milliseconds(&self, data: &Data) -> Result<Option<i64>> {
        let by_format = |text: &str| self.format.as_ref()?.parse(text);
        Ok(match (&data.value, data.schema.as_ref().and_then(Schema::name)) {
            (Value::String(text), Some(Schema::ISO_TIMESTAMP)) => date_ms(text),
            (Value::String(text), Some(Schema::ISO_TIME)) => date_ms(&format!("1970-01-01T{text}")),
            (Value::String(text), _) => by_format(text),
            (Value::Int(days), Some(Schema::DATE | "io.debezium.time.Date")) => {
                days.checked_mul(DAY_MS)
            }
            (Value::Int(ms), Some(Schema::TIME | Schema::TIMESTAMP)) => Some(*ms),
            (Value::Int(number), _) => {
                return self.unix_milliseconds(*number, data.schema.as_ref());
            }
            _ => None,
        })
    }

    /// A number that was probably meant in another unit is refused. If the setting or the schema
    /// states the unit, the first one is only logged.
    fn unix_milliseconds(&self, number: i64, schema: Option<&Schema>) -> Result<Option<i64>> {
        let stated = self.unit.or_else(|| match FieldEncoding::of(schema?) {
            FieldEncoding::Millis => Some(NANOS_PER_MS),
            FieldEncoding::Micros => Some(1000),
            FieldEncoding::Nanos => Some(1),
            _ => None,
        });
        let nanos = i128::from(number) * stated.unwrap_or(NANOS_PER_MS);
        let Ok(ms) = i64::try_from(nanos / NANOS_PER_MS) else { return Ok(None) };
        // Whole days are more likely dates of 1970, and the largest number stands for "never".
        let is_early = SECONDS.contains(&ms) && ms % DAY_MS != 0;
        if stated.is_none() && (is_early || (MAX_MS..i64::MAX).contains(&ms)) {
            let when = if is_early { "in early 1970" } else { "after the year 9999" };
            return Err(Error::bad_record(format!(
                "{number} in milliseconds is a time {when}: set the unix.precision of \
                 TimestampConverter to the unit of the numbers"
            )));
        }
        if is_early && !self.has_warned.replace(true) {
            tracing::warn!(
                number,
                "TimestampConverter reads a time of early 1970: if that is wrong, set its \
                 unix.precision to the unit of the numbers"
            );
        }
        Ok(Some(ms))
    }

    fn apply(&self, data: &mut Data) -> Result<()> {
        let schema =
            &self.schemas[usize::from(data.schema.as_ref().is_none_or(Schema::is_optional))];
        if !data.value.is_null() {
            let invalid = || Error::bad_record("the value is no time in the configured format");
            let ms = self.milliseconds(data)?.ok_or_else(invalid)?;
            data.value = match (schema.name(), schema.kind(), &self.format) {
                (Some(Schema::DATE), ..) => ms.div_euclid(DAY_MS).into(),
                (Some(Schema::TIME), ..) => ms.rem_euclid(DAY_MS).into(),
                (Some(_), ..) => ms.into(),
                (None, Type::String, Some(format)) => format.print(ms)?.into(),
                _ => {
                    let time = i128::from(ms) * NANOS_PER_MS / self.unit.unwrap_or(NANOS_PER_MS);
                    Value::Int(time.try_into().map_err(|_| invalid())?)
                }
            };
        }
        data.schema = Some(schema.clone());
        Ok(())
    }
}

/// The configured conversion. A field of a JSON object cannot carry a logical type, so there a
/// date or time becomes ISO 8601 text, in the second step.
fn conversions(config: &Config) -> Result<(Conversion, Option<Conversion>), Problem> {
    let (schema, iso) = match config.string("target.type") {
        "Date" => (Schema::date(), Some("yyyy-MM-dd")),
        "Time" => (Schema::time(), Some("HH:mm:ss.SSS")),
        "Timestamp" => (Schema::timestamp(), Some("yyyy-MM-dd'T'HH:mm:ss.SSSX")),
        "unix" => (Schema::new(Type::Int64), None),
        _ if config.get("format").is_some() => (Schema::new(Type::String), None),
        _ => return Err(config.problem("format", "a value is required, such as yyyy-MM-dd")),
    };
    let unit = config.get("unix.precision").map(|unit| match unit {
        "seconds" => 1000 * NANOS_PER_MS,
        "microseconds" => 1000,
        "nanoseconds" => 1,
        _ => NANOS_PER_MS,
    });
    let to = |schema: Schema, config: &Config| {
        let format = config.get("format").map(|_| DateFormat::new(config, "format")).transpose();
        format.map(|format| Conversion {
            schemas: [schema.clone(), schema.optional()],
            format,
            unit,
            has_warned: Cell::new(false),
        })
    };
    let to_text =
        iso.map(|iso| to(Schema::new(Type::String), &Config::new(&[], [("format", iso)])));
    Ok((to(schema, config)?, to_text.transpose()?))
}

pub(super) fn build(config: Config) -> Built {
    const TARGETS: &[&str] = &["string", "unix", "Date", "Time", "Timestamp"];
    const UNITS: &[&str] = &["seconds", "milliseconds", "microseconds", "nanoseconds"];
    const SETTINGS: &[Setting] = &[
        Setting::string("target.type", "The type to convert to.").required().one_of(TARGETS),
        Setting::string("field", ""),
        Setting::string("format", ""),
        Setting::string("unix.precision", "").one_of(UNITS),
    ];
    let config = checked(config, SETTINGS)?;
    let field = config.get("field").map(str::to_owned);
    let (conversion, to_text) = conversions(&config)?;
    let (part, mut reshaper) = (part_of(&config), Reshaper::new(&config));
    Ok(Box::new(move |record, _| {
        let Some(name) = field.as_deref() else {
            return conversion.apply(part(record)).map(|()| true);
        };
        reshaper.edit(part(record), |fields| {
            let Some((_, field)) = fields.iter_mut().find(|(it, _)| &**it == name) else {
                return Ok(());
            };
            let to_text = to_text.as_ref().filter(|_| field.schema.is_none());
            let mut steps = [&conversion].into_iter().chain(to_text);
            steps.try_for_each(|step| step.apply(field)).map_err(|error| error.within(name))
        })?;
        Ok(true)
    }))
}
