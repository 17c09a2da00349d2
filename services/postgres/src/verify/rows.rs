//! Enters the rows of tables and the records of topics into the ledger.
//!
//! Two tables are compared by PostgreSQL's text of their values, which also finds what the
//! connectors' conversions lose. A table and a topic are compared by the JSON of the fields.

use ottla_connect::{Record, Result, Value, View};
use xxhash_rust::xxh3::xxh3_64;

use super::ledger::{Digest, Ledger, Operation, UNCHANGED};
use super::plan::Plan;
use crate::connection::Row;
use crate::placeholder::Placeholder;

const NULL: Digest = [1; 8];

/// A change event, or what `ExtractNewRecordState` has made of one.
pub(super) struct Event<'a> {
    pub(super) before: Option<View<'a>>,
    pub(super) after: Option<View<'a>>,
    pub(super) source: Option<View<'a>>,
    pub(super) is_truncate: bool,
    key: View<'a>,
}

impl<'a> Event<'a> {
    pub(super) fn of(record: &'a Record) -> Self {
        let value = record.value.view();
        let is_row = |it: &View<'_>| matches!(it.value, Value::Struct(_) | Value::Map(_));
        let text = |name| value.field(name).and_then(|it| it.value.as_str());
        let part = |name| value.field(name).filter(is_row);
        let key = record.key.view();
        if let (Some(op), source @ Some(_)) = (text("op"), part("source")) {
            return Self {
                before: part("before"),
                after: part("after"),
                source,
                is_truncate: op == "t",
                key,
            };
        }
        let after = Some(value).filter(|it| is_row(it) && text("__deleted") != Some("true"));
        Self { before: None, after, source: None, is_truncate: false, key }
    }
}

/// Values with the same JSON have the same digest: without a schema, bytes arrive as a string.
fn digest(field: View<'_>, buffer: &mut Vec<u8>) -> Digest {
    if let Value::String(text) = field.value {
        return xxh3_64(text.as_bytes()).to_le_bytes();
    }
    buffer.clear();
    field.write_json(buffer);
    match buffer.as_slice() {
        [b'"', text @ .., b'"'] => xxh3_64(text).to_le_bytes(),
        // The complement tells a number from the string of its digits.
        json => (!xxh3_64(json)).to_le_bytes(),
    }
}

pub(super) struct Rows {
    pub(super) plan: Plan,
    pub(super) ledger: Ledger,
    placeholder: Placeholder,
    /// The fields that identify a row: those of the key, or else all.
    identity: Vec<String>,
    digests: Vec<Digest>,
    buffer: Vec<u8>,
}

impl Rows {
    pub(super) fn new(plan: Plan, placeholder: Placeholder) -> Self {
        let identity = match plan.key.is_empty() {
            true => plan.fields().map(str::to_owned).collect(),
            false => plan.key.clone(),
        };
        Self {
            plan,
            ledger: Ledger::default(),
            placeholder,
            identity,
            digests: Vec::new(),
            buffer: Vec::new(),
        }
    }

    /// Enters a row of either table, for a comparison with the other.
    pub(super) fn add_text(&mut self, operation: Operation, row: Row) -> Result<()> {
        let table = &mut self.plan.table;
        self.digests.extend(self.plan.compared.iter().map(|&position| {
            let Some(mut text) = row.get(position) else { return NULL };
            if table.columns[position].cast.as_deref() == Some("numeric") && text.contains('.') {
                text = text.trim_end_matches('0').trim_end_matches('.');
            }
            xxh3_64(text.as_bytes()).to_le_bytes()
        }));
        let holder = if self.plan.key.is_empty() { table.value(row)? } else { table.key(row)? };
        self.push(operation, holder.view())
    }

    /// Enters a row of the captured table, for a comparison with its topic.
    pub(super) fn expect_fields(&mut self, row: Row) -> Result<()> {
        let value = self.plan.table.value(row)?;
        self.digest_fields(value.view());
        self.push(Operation::Expect, value.view())
    }

    /// Whether `event` is of another table, which a router has sent to the same topic.
    pub(super) fn is_foreign(&self, event: &Event<'_>) -> bool {
        ["table", "schema"].iter().zip(&self.plan.table.origin).any(|(field, own)| {
            event.source.and_then(|it| it.field(field)?.value.as_str()).is_some_and(|it| it != own)
        })
    }

    /// Applies `event` to the copy's side.
    pub(super) fn replay(&mut self, event: &Event<'_>) -> Result<()> {
        if self.plan.key.is_empty() {
            event.before.map_or(Ok(()), |row| self.push(Operation::Remove, row))?;
            return event.after.map_or(Ok(()), |row| self.push(Operation::Add, row));
        }
        let Some(row) = event.after else { return self.push(Operation::Delete, event.key) };
        self.digest_fields(row);
        self.push(Operation::Put, row)
    }

    /// Marks the rows that `event` changes.
    pub(super) fn touch(&mut self, event: &Event<'_>) -> Result<()> {
        if !self.plan.key.is_empty() {
            return self.push(Operation::Touch, event.key);
        }
        event
            .before
            .into_iter()
            .chain(event.after)
            .try_for_each(|it| self.push(Operation::Touch, it))
    }

    fn digest_fields(&mut self, row: View<'_>) {
        let mut fields = row.fields();
        for name in self.plan.fields() {
            // Fields mostly come in the columns' order.
            let field = fields.find(|it| it.0 == name).map(|it| it.1).or_else(|| row.field(name));
            self.digests.push(match field.filter(|it| !it.value.is_null()) {
                None => NULL,
                Some(field) if self.placeholder.matches(field.value) => UNCHANGED,
                Some(field) => digest(field, &mut self.buffer),
            });
        }
    }

    /// Enters the collected digests under the identity in `holder`: a row, a key, or a key's only
    /// value.
    fn push(&mut self, operation: Operation, holder: View<'_>) -> Result<()> {
        let has_fields = holder.fields().next().is_some();
        self.buffer.clear();
        for name in &self.identity {
            if !self.buffer.is_empty() {
                self.buffer.extend_from_slice(b", ");
            }
            self.buffer.extend_from_slice(name.as_bytes());
            self.buffer.push(b'=');
            match if has_fields { holder.field(name) } else { Some(holder) } {
                Some(field) => field.write_json(&mut self.buffer),
                None => self.buffer.extend_from_slice(b"null"),
            }
        }
        self.ledger.push(operation, &self.buffer, &self.digests)?;
        self.digests.clear();
        Ok(())
    }
}
