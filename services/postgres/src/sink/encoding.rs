//! Settles what a column's numbers and strings mean where no schema says it.
//!
//! The sink's settings decide, or else a record's header. Without those, a column is settled by
//! the first value that can mean only one thing. That is stored in the table of the offsets:
//! under the topic `TABLE <- TOPIC`, partition -2 has it as JSON in `owner`.

use std::collections::{BTreeMap, BTreeSet};

use base64::prelude::{BASE64_STANDARD, Engine};
use ottla_connect::FieldEncoding::{self, Base64, Micros, Millis, Plain};
use ottla_connect::{Config, Error, Result, RowEncodings, SinkRecord, Value, View};

use super::change::{Cell, Change};
use super::offsets::OffsetStore;
use super::render::{Family, INFINITE, Target, logical};
use super::units;
use crate::connection::Connection;
use crate::upgrade::NOTE_INHERITED;

/// As milliseconds this is the year 2286; as microseconds, April 1970.
const USUAL_MILLIS: u64 = 10_000_000_000_000;
/// As milliseconds this is the year 5138; as microseconds, 1973.
const USUAL_MICROS: u64 = 100_000_000_000_000;
/// As milliseconds this is the year 10000; as microseconds, 1978.
const MAX_MILLIS: u64 = FieldEncoding::EVIDENT_MICROS.start;
const MAX_MICROS: u64 = FieldEncoding::EVIDENT_MICROS.end;
const MILLIS_PER_DAY: u64 = 86_400_000;
/// The most columns that the status names.
const MAX_DOUBTS: usize = 5;
/// Settles a column whose plain rows have both units, so that each timestamp's size must decide.
const MIXED: FieldEncoding = Plain;

const LOAD: &str = "SELECT topic, owner FROM {offsets} WHERE connector = $1 AND partition = -2";
const SAVE: &str = "
    INSERT INTO {offsets} AS t (connector, topic, partition, owner) VALUES ($1, $2, -2, $3)
    ON CONFLICT (connector, topic, partition)
    DO UPDATE SET owner = t.owner::jsonb || excluded.owner::jsonb";

/// What the sink's settings say.
#[derive(Clone, Copy, Default)]
pub(super) struct Modes {
    timestamp: Option<FieldEncoding>,
    time: Option<FieldEncoding>,
    decimal: Option<FieldEncoding>,
    binary: Option<FieldEncoding>,
    /// Whether the unit of the other times follows their column's precision.
    is_adaptive: bool,
    /// Whether a transform may have changed the unit that the source has stated.
    converts_times: bool,
}

impl Modes {
    pub(super) fn new(config: &Config) -> Self {
        let mode = config.string("time.precision.mode");
        let timestamp = match mode {
            "seconds" => Some(FieldEncoding::Seconds),
            "connect" => Some(Millis),
            "microseconds" => Some(Micros),
            "nanoseconds" => Some(FieldEncoding::Nanos),
            _ => None,
        };
        let decimal = config.string("decimal.handling.mode");
        Self {
            timestamp,
            time: timestamp.or((mode == "adaptive_time_microseconds").then_some(Micros)),
            decimal: matches!(decimal, "string" | "double").then_some(Plain),
            binary: config.get("binary.handling.mode").map(FieldEncoding::of_binary_mode),
            is_adaptive: mode.starts_with("adaptive"),
            converts_times: config
                .iter()
                .any(|it| it.0.ends_with(".target.type") && it.1 == "unix"),
        }
    }
}

/// The value, or an array's first item, that means nothing without the column's encoding.
fn encoded(target: Target, view: View<'_>) -> Option<&Value> {
    let needs_encoding = match (view.value, target.family) {
        (Value::Array(items), _) if target.is_array => {
            let schema = view.schema.and_then(super::render::item_schema);
            return items.iter().find_map(|it| {
                let is_array = matches!(it, Value::Array(_));
                encoded(Target { is_array, ..target }, View::new(schema, it))
            });
        }
        (Value::Int(number), Family::Time | Family::Timestamp) => {
            (1..INFINITE).contains(&number.unsigned_abs()) && logical(view.schema).is_empty()
        }
        (Value::String(_), Family::Numeric) => view.schema.is_none(),
        (Value::String(text), Family::Bytes) => !text.is_empty() && !text.starts_with("\\x"),
        _ => false,
    };
    (needs_encoding && !target.is_array).then_some(view.value)
}

/// The encoding that `value` proves, because no other one can have written it.
fn proof(family: Family, value: &Value) -> Option<FieldEncoding> {
    match (value, family) {
        (Value::Int(number), Family::Time) => (MILLIS_PER_DAY + 1..=MILLIS_PER_DAY * 1000)
            .contains(&number.unsigned_abs())
            .then_some(Micros),
        (Value::Int(number), _) => {
            (MAX_MILLIS..MAX_MICROS).contains(&number.unsigned_abs()).then_some(Micros)
        }
        (Value::String(text), Family::Numeric) => {
            BASE64_STANDARD.decode(&**text).is_err().then_some(Plain)
        }
        (Value::String(text), _) => {
            text.contains(|it| !matches!(it, '0'..='9' | 'a'..='f')).then_some(Base64)
        }
        _ => None,
    }
}

fn is_usual_as_millis(value: &Value) -> bool {
    value.as_i64().is_some_and(|it| it.unsigned_abs() < USUAL_MILLIS)
}

/// Whether a timestamp is clearly in another unit than its column. Whole days of microseconds are
/// not: they are more likely dates around 1970.
fn has_other_unit(column: Option<FieldEncoding>, size: u64) -> bool {
    match column {
        Some(Millis) => size >= MAX_MILLIS,
        Some(Micros) => size < USUAL_MILLIS && !size.is_multiple_of(MILLIS_PER_DAY * 1000),
        _ => false,
    }
}

/// Debezium's default unit for a column.
fn adaptive_unit(target: Target) -> FieldEncoding {
    if (0..=3).contains(&target.modifier) { Millis } else { Micros }
}

/// A column that neither a setting nor a source describes.
#[derive(Clone, Copy)]
struct Undeclared {
    target: Target,
    is_event: bool,
    /// Whether its topic is listed as one whose encodings are guessed.
    is_inherited: bool,
    settled: Option<FieldEncoding>,
}

impl Undeclared {
    /// `None` if the column is not settled, or `value` contradicts it.
    fn encoding(self, value: &Value) -> Option<FieldEncoding> {
        let usual = match (value, self.target.family) {
            (Value::Int(number), _) => return self.unit(number.unsigned_abs()),
            // Debezium writes a decimal's bytes as a string only for a column with a scale.
            (_, Family::Numeric) if self.target.modifier < 4 => return Some(Plain),
            (_, Family::Numeric) => Plain,
            _ => Base64,
        };
        (!self.is_event || self.is_inherited || self.settled == Some(usual)).then_some(usual)
    }

    fn unit(self, size: u64) -> Option<FieldEncoding> {
        let Self { target, is_event, is_inherited, settled } = self;
        match settled {
            _ if !is_event && target.family == Family::Time => Some(Millis),
            Some(Micros) if !is_event && size < USUAL_MILLIS => is_inherited.then_some(Millis),
            Some(Micros) => Some(Micros),
            _ if size >= MAX_MICROS => is_inherited.then_some(Micros),
            _ if is_event && adaptive_unit(target) == Micros => {
                (is_inherited || size >= USUAL_MICROS).then_some(Micros)
            }
            // The end of the year 9999 often stands for "never".
            _ if (MAX_MILLIS - 2 * MILLIS_PER_DAY..MAX_MILLIS).contains(&size) => Some(Millis),
            _ if size >= USUAL_MICROS => (is_inherited || !is_event).then_some(Micros),
            Some(Millis | MIXED) => Some(Millis),
            _ => (is_event || is_inherited || size < USUAL_MILLIS).then_some(Millis),
        }
    }
}

fn unknown_in_plain_row() -> Error {
    Error::bad_record(format!("the unit of the times is unknown: {}", units::ADVICE))
}

fn unknown(family: Family) -> Error {
    Error::fatal(match family {
        Family::Numeric => {
            "the decimals may be text or base64: capture with schemas, or give both connectors \
             decimal.handling.mode=string"
        }
        Family::Bytes => "the bytes may be hex or base64: set the sink's binary.handling.mode",
        _ => {
            "the unit of the times is unknown: set the sink's time.precision.mode to the \
             source's, which is adaptive by default, or to connect for milliseconds"
        }
    })
}

/// The encodings of the fields that one topic brings to one table, during one batch.
#[derive(Default)]
pub(super) struct Fields {
    /// `TABLE <- TOPIC`.
    name: String,
    /// The last header with encodings, and what it says.
    header: String,
    of_header: Option<RowEncodings>,
    settled: BTreeMap<String, FieldEncoding>,
    /// The fields for which the present batch has been searched for a proof.
    searched: BTreeSet<String>,
    /// The first implausible time of each field.
    doubts: BTreeMap<String, String>,
    is_inherited: bool,
    has_changed: bool,
}

impl Fields {
    /// The encoding of `cell`, whose column has the type `target`.
    pub(super) fn settle(
        &mut self,
        modes: &Modes,
        change: &Change<'_>,
        cell: &Cell<'_>,
        target: Target,
    ) -> Result<FieldEncoding> {
        if target.family == Family::Timestamp
            && !target.is_array
            && units::written_number(cell.view.value).is_some()
        {
            return modes.timestamp.ok_or_else(unknown_in_plain_row);
        }
        let Some(value) = encoded(target, cell.view) else { return Ok(Plain) };
        if let Some(encoding) = self.declared(modes, change.record, cell.name, target) {
            return Ok(encoding);
        }
        if modes.is_adaptive && matches!(value, Value::Int(_)) {
            return Ok(proof(target.family, value).unwrap_or(adaptive_unit(target)));
        }
        let is_event = change.source.is_some();
        match value.as_i64().map(i64::unsigned_abs) {
            Some(MAX_MICROS..) if !is_event => return Err(unknown_in_plain_row()),
            None if !is_event => return Ok(Plain),
            _ => {}
        }
        let known = self.settled.get(cell.name).copied();
        let mut settled = match known {
            // No value proves milliseconds, so a later one can still prove them wrong.
            None | Some(Millis) => proof(target.family, value).or(known),
            _ => known,
        };
        let is_open = settled.is_none() || (settled == Some(Millis) && !is_usual_as_millis(value));
        if is_open && !self.searched.contains(cell.name) {
            self.searched.insert(cell.name.to_owned());
            settled = search(change, cell.name, target).or(settled);
        }
        // An application's producers may disagree about the unit.
        if let (false, Family::Timestamp, Value::Int(number)) = (is_event, target.family, value)
            && has_other_unit(known.or(settled), number.unsigned_abs())
        {
            settled = Some(MIXED);
            tracing::warn!(
                table = self.name,
                field = cell.name,
                "reading timestamps as milliseconds or microseconds by their size: if they have \
                 one unit, set time.precision.mode, and check the rows from 1966 to 1973"
            );
        }
        let column = Undeclared { target, is_event, is_inherited: self.is_inherited, settled };
        let encoding = column.encoding(value).ok_or_else(|| unknown(target.family))?;
        settled = settled.or((encoding == Millis).then_some(Millis));
        if let Some(new) = settled.filter(|_| settled != known) {
            self.settled.insert(cell.name.to_owned(), new);
            self.has_changed = true;
        }
        Ok(encoding)
    }

    /// Refuses a time that an application has probably meant in another unit than `unit`. If the
    /// unit was stated, it is only noted. `text` is what the column gets.
    pub(super) fn review(
        &mut self,
        modes: &Modes,
        change: &Change<'_>,
        cell: &Cell<'_>,
        target: Target,
        unit: FieldEncoding,
        text: &str,
    ) -> Result<()> {
        if !matches!(target.family, Family::Date | Family::Timestamp) {
            return Ok(());
        }
        let value = encoded(target, cell.view).unwrap_or(cell.view.value);
        let is_text = matches!(value, Value::String(_)) && unit == Plain;
        // No setting of the sink changes text, or the unit of a logical type.
        let has_own_unit = is_text || !logical(cell.view.schema).is_empty();
        let doubt = match has_own_unit {
            true => units::doubt_of_text(text),
            false => units::doubt(target.family, value, unit),
        };
        let Some(doubt) = doubt else { return Ok(()) };
        let declared = self.declared(modes, change.record, cell.name, target);
        // Dates count days in every mode, but only Debezium's modes say that the producer knows.
        let is_declared = declared.is_some_and(|it| target.family != Family::Date || it == Millis);
        if !has_own_unit && !is_declared && !modes.is_adaptive {
            return Err(Error::bad_record(format!(
                "{doubt}; if they are right, set time.precision.mode=connect"
            )));
        }
        if self.doubts.len() < MAX_DOUBTS {
            self.doubts.entry(cell.name.to_owned()).or_insert(doubt);
        }
        Ok(())
    }

    fn declared(
        &mut self,
        modes: &Modes,
        record: &SinkRecord,
        field: &str,
        target: Target,
    ) -> Option<FieldEncoding> {
        let header = RowEncodings::header(&record.record);
        if let Some(new) = header.filter(|it| *it != self.header) {
            self.of_header = RowEncodings::from_header(new, &record.topic);
            new.clone_into(&mut self.header);
        }
        let of_row = |row: &RowEncodings| match target.family {
            Family::Bytes => row.binary(),
            _ => row.field(field),
        };
        let stated = header.and(self.of_header.as_ref()).map(of_row);
        let unit = match target.family {
            Family::Bytes => return modes.binary.or(stated),
            Family::Numeric => return modes.decimal.or(stated),
            Family::Time => modes.time,
            _ => modes.timestamp,
        };
        unit.or(stated.filter(|it| *it != Plain && !modes.converts_times))
    }
}

/// What the same column shows in the batch's later records: a proof, or else usual milliseconds.
fn search(change: &Change<'_>, field: &str, target: Target) -> Option<FieldEncoding> {
    let table = change.source.and_then(|it| it.field("table"));
    let mut values =
        change.later.iter().filter(|it| it.topic == change.record.topic).filter_map(|later| {
            let mut row = later.record.value.view();
            if change.source.is_some() {
                let is_same_table = row.field("source")?.field("table") == table;
                row = row.field("after").filter(|_| is_same_table)?;
            }
            encoded(target, row.field(field)?)
        });
    let proven = values.clone().find_map(|it| proof(target.family, it));
    proven.or_else(|| values.any(is_usual_as_millis).then_some(Millis))
}

/// The encodings of all columns that a task writes.
#[derive(Default)]
pub(super) struct Encodings {
    is_tolerant: bool,
    inherited_topics: Vec<String>,
    /// By `TABLE <- TOPIC` and field. It outlasts a rollback, because a half of the batch may lack
    /// the proof.
    settled: BTreeMap<String, BTreeMap<String, FieldEncoding>>,
    /// The keys of `settled` whose changes are not committed.
    unsaved: BTreeSet<String>,
    pub(super) selected: Vec<Fields>,
    /// The first implausible time that this task has committed to each column.
    doubts: BTreeMap<String, String>,
}

impl Encodings {
    pub(super) fn new(config: &Config) -> Self {
        Self { is_tolerant: config.string("errors.tolerance") == "all", ..Self::default() }
    }

    pub(super) async fn load(&mut self, db: &mut Connection, store: &OffsetStore) -> Result<()> {
        store.query(db, NOTE_INHERITED, &[&self.is_tolerant.to_string()]).await?;
        for row in store.query(db, LOAD, &[]).await? {
            if row.text(0).is_empty() {
                self.inherited_topics = row.list(1);
            } else {
                let settled = serde_json::from_str(row.text(1)).unwrap_or_default();
                self.settled.insert(row.text(0).to_owned(), settled);
            }
        }
        Ok(())
    }

    /// The index in `selected` of the fields that `topic` brings to `table`.
    pub(super) fn select(&mut self, table: &str, topic: &str) -> usize {
        let name = format!("{table} <- {topic}");
        self.selected.iter().position(|it| it.name == name).unwrap_or_else(|| {
            self.selected.push(Fields {
                header: String::new(),
                of_header: None,
                settled: self.settled.get(&name).cloned().unwrap_or_default(),
                searched: BTreeSet::new(),
                doubts: BTreeMap::new(),
                is_inherited: self.inherited_topics.iter().any(|it| it == topic),
                has_changed: self.unsaved.remove(&name),
                name,
            });
            self.selected.len() - 1
        })
    }

    /// Stores what has been settled, in the open transaction.
    pub(super) async fn save(&self, db: &mut Connection, store: &OffsetStore) -> Result<()> {
        for fields in self.selected.iter().filter(|it| it.has_changed) {
            store
                .query(db, SAVE, &[&fields.name, &serde_json::json!(fields.settled).to_string()])
                .await?;
        }
        Ok(())
    }

    /// Describes the implausible times that have been written.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        self.doubts.iter().map(|(column, doubt)| format!("{column}: {doubt}"))
    }

    pub(super) fn end_batch(&mut self, is_committed: bool) {
        for Fields { name, doubts, .. } in self.selected.iter().filter(|_| is_committed) {
            for (field, doubt) in doubts.iter().take(MAX_DOUBTS - self.doubts.len()) {
                self.doubts.entry(format!("{name}, field {field}")).or_insert(doubt.clone());
            }
        }
        for fields in self.selected.drain(..).filter(|it| it.has_changed) {
            if !is_committed {
                self.unsaved.insert(fields.name.clone());
            }
            self.settled.insert(fields.name, fields.settled);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MICROS_OF_1972: i64 = 73_526_400_000_000;
    const MILLIS_OF_2024: i64 = 1_709_212_455_123;

    fn new_column(name: &str, modifier: i32) -> Undeclared {
        let target = Target { family: Family::of(name), is_array: false, modifier };
        Undeclared { target, is_event: true, is_inherited: false, settled: None }
    }

    #[test]
    fn an_ambiguous_value_is_read_like_the_rest_of_its_column() {
        let micros = Value::Int(MILLIS_OF_2024 * 1000);
        for (name, modifier, ambiguous, clear, encoding) in [
            ("timestamp", -1, Value::Int(MICROS_OF_1972), micros.clone(), Micros),
            ("timestamp", -1, Value::Int(MILLIS_OF_2024), micros, Micros),
            ("time", -1, Value::Int(47_655_123), Value::Int(47_655_123_000), Micros),
            ("bytea", -1, "00ff".into(), "AP8Q".into(), Base64),
            ("numeric", (9 << 16) + 4, "1234".into(), "950".into(), Plain),
        ] {
            let new = new_column(name, modifier);
            assert_eq!(proof(new.target.family, &ambiguous), None);
            assert_eq!(new.encoding(&ambiguous), None, "{name}");
            let settled = Undeclared { settled: proof(new.target.family, &clear), ..new };
            for column in [settled, Undeclared { is_inherited: true, ..new }] {
                assert_eq!(column.encoding(&ambiguous), Some(encoding), "{name}");
            }
        }
    }

    #[test]
    fn a_header_holds_only_for_its_own_record() {
        let row = |unit: &str| serde_json::json!({"binary": "base64", "fields": {"at": unit}});
        let mut fields = Fields::default();
        let plain = ottla_connect::Record::new("t", Value::Null);
        let header = serde_json::json!(["t", row("micros")]).to_string();
        let changed = plain.clone().with_header("__ottla.encodings", Value::String(header.into()));
        let target = new_column("timestamp", -1).target;
        for (record, unit) in [(changed, Some(Micros)), (plain, None)] {
            let record = SinkRecord::new(record, 0, 0);
            assert_eq!(fields.declared(&Modes::default(), &record, "at", target), unit);
        }
    }

    #[test]
    fn an_upgraded_sink_still_reads_the_year_2999() {
        let column =
            Undeclared { is_event: false, is_inherited: true, ..new_column("timestamp", -1) };
        assert_eq!(column.encoding(&Value::Int(32_503_593_600_000)), Some(Millis));
    }

    #[test]
    fn the_timestamps_of_plain_rows_keep_one_unit() {
        for (settled, number, unit) in [
            (None, MILLIS_OF_2024, Some(Millis)),
            (None, MILLIS_OF_2024 * 1000, Some(Micros)),
            (None, MICROS_OF_1972, None),
            (Some(Micros), MICROS_OF_1972, Some(Micros)),
            (Some(Micros), MILLIS_OF_2024, None),
            (None, MAX_MILLIS as i64 - 1, Some(Millis)),
            (Some(Millis), MAX_MILLIS as i64 - 1, Some(Millis)),
        ] {
            let column = Undeclared { is_event: false, settled, ..new_column("timestamp", -1) };
            assert_eq!(column.encoding(&Value::Int(number)), unit, "{number}");
        }
    }
}
