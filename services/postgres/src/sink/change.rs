//! What a record asks of a table: plain rows, tombstones and Debezium's change events.

use ottla_connect::{Error, Result, SinkRecord, Value, View};

use super::settings::{KeyMode, Settings};
use crate::cutoff::header;
use crate::definition;

/// A value for the column of that name.
#[derive(Clone, Copy)]
pub(super) struct Cell<'a> {
    pub(super) name: &'a str,
    pub(super) view: View<'a>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Action {
    Write,
    Delete,
    Truncate,
    Define,
}

pub(super) struct Change<'a> {
    pub(super) record: &'a SinkRecord,
    /// The batch's records after this one.
    pub(super) later: &'a [SinkRecord],
    pub(super) action: Action,
    /// Whether it is an update or delete event, whose row should exist.
    pub(super) has_old_row: bool,
    pub(super) before: Option<View<'a>>,
    pub(super) after: Option<View<'a>>,
    /// The `source` block, which only change events have.
    pub(super) source: Option<View<'a>>,
}

fn has_fields(view: &View<'_>) -> bool {
    matches!(view.value, Value::Struct(_) | Value::Map(_))
}

impl<'a> Change<'a> {
    /// `None` for a record that changes nothing under these settings.
    pub(super) fn of(record: &'a SinkRecord, settings: &Settings) -> Result<Option<Self>> {
        let value = record.record.value.view();
        let mut change = Self {
            record,
            later: &[],
            action: Action::Delete,
            has_old_row: false,
            before: None,
            after: None,
            source: None,
        };
        if value.value.is_null() {
            let has_key =
                settings.key_mode == KeyMode::RecordKey && !record.record.key.value.is_null();
            return Ok((settings.deletes && has_key).then_some(change));
        }
        if !has_fields(&value) {
            let message =
                "the value has no fields: send objects, and use the JSON or Avro converter";
            return Err(Error::bad_record(message));
        }
        let part = |name| value.field(name).filter(has_fields);
        let op = value.field("op").and_then(|it| it.value.as_str());
        let is_event = |op: &&str| {
            let has_rows = value.field("after").or(value.field("before")).is_some();
            (has_rows || ["t", "m"].contains(op)) && part("source").is_some()
        };
        let Some(op) = op.filter(is_event) else {
            return Ok(Some(Self { action: Action::Write, after: Some(value), ..change }));
        };
        (change.before, change.after, change.source) =
            (part("before"), part("after"), part("source"));
        change.has_old_row = matches!(op, "u" | "d");
        change.action = match op {
            "c" | "r" | "u" if change.after.is_some() => Action::Write,
            "d" if settings.deletes => Action::Delete,
            // Without `truncate.enabled`, it can still start a repeated snapshot.
            "t" if settings.truncates || settings.deletes => Action::Truncate,
            "m" if settings.mirrors && header(&record.record, definition::HEADER).is_some() => {
                Action::Define
            }
            "d" | "t" | "m" => return Ok(None),
            _ => return Err(Error::bad_record("the change event lacks `after` or a known `op`")),
        };
        Ok(Some(change))
    }

    /// The table, schema and database of the change: from the event, or from the topic's name.
    pub(super) fn origin(&self) -> [&'a str; 3] {
        let mut named = [None; 3];
        for (name, field) in self.source.into_iter().flat_map(View::fields) {
            match name {
                "table" => named[0] = field.value.as_str(),
                "schema" => named[1] = field.value.as_str(),
                "db" => named[2] = field.value.as_str(),
                _ => continue,
            }
            if let [Some(table), Some(schema), Some(database)] = named {
                return [table, schema, database];
            }
        }
        let mut parts = self.record.record.topic.rsplit('.');
        named.map(|it| it.or(parts.next()).unwrap_or_default())
    }

    /// The `topic.prefix` of the source that has sent the event.
    pub(super) fn prefix(&self) -> &'a str {
        self.source.and_then(|it| it.field("name")?.value.as_str()).unwrap_or_default()
    }

    /// The key's cells; none for a table without a key. `position` holds the record's topic,
    /// partition and offset.
    pub(super) fn key(
        &self,
        settings: &'a Settings,
        position: &'a [Value],
    ) -> Result<Vec<Cell<'a>>> {
        let mut cells = Vec::with_capacity(16);
        let holder = match settings.key_mode {
            KeyMode::None => return Ok(cells),
            KeyMode::Kafka => {
                let pairs = settings.key_fields.iter().zip(position);
                cells.extend(pairs.map(|(name, it)| Cell { name, view: View::new(None, it) }));
                return Ok(cells);
            }
            KeyMode::RecordKey => Some(self.record.record.key.view()),
            KeyMode::RecordValue => self.after.or(self.before),
        };
        match (holder.filter(|it| !it.value.is_null()), settings.key_fields.as_slice()) {
            (None, _) if self.source.is_some() => return Ok(cells),
            (None, _) => {}
            (Some(view), [name]) if !has_fields(&view) => cells.push(Cell { name, view }),
            (Some(holder), []) => {
                cells.extend(holder.fields().map(|(name, view)| Cell { name, view }))
            }
            (Some(holder), names) => {
                for name in names {
                    let missing = || Error::bad_record(format!("the key field {name} is missing"));
                    cells.push(Cell { name, view: holder.field(name).ok_or_else(missing)? });
                }
            }
        }
        if cells.is_empty() || cells.iter().any(|it| it.view.value.is_null()) {
            let message =
                "the key is null, or is a single value whose column pk.fields does not name";
            return Err(Error::bad_record(message));
        }
        Ok(cells)
    }

    /// Appends the fields of `row` that are written and are not in the key.
    pub(super) fn add_fields(&self, row: View<'a>, settings: &Settings, cells: &mut Vec<Cell<'a>>) {
        let keys = cells.len();
        for (name, view) in row.fields() {
            match cells.iter_mut().take(keys).find(|key| key.name == name) {
                // The key may have no schema, and only the value's names the captured type.
                Some(key)
                    if (key.view.schema.is_none() || settings.mirrors)
                        && key.view.value == view.value =>
                {
                    key.view = view
                }
                None if settings.writes(&self.record.record.topic, name) => {
                    cells.push(Cell { name, view })
                }
                _ => {}
            }
        }
    }
}
