//! Builds Debezium's records from row changes. It does no I/O: the records collect in a list.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_connect::{Data, Record, Result, Text, Value};

use super::codec::Binary;
use super::column::Cell;
use super::schemas::{self, Schemas};
use super::settings::{SNAPSHOT_TRUNCATE, Settings};
use super::table::Table;
use crate::constraints;
use crate::definition::{self, TableDefinition};
use crate::placeholder::{GENERATION, NEW_KEY, OLD_KEY, STALE};

/// Where and when the current change happened: the variable part of an event's `source`.
#[derive(Default)]
pub(super) struct Moment {
    /// The row's place in a snapshot.
    pub(super) snapshot: Option<&'static str>,
    /// The commit time since the Unix epoch.
    pub(super) micros: i64,
    pub(super) xid: Option<i64>,
    pub(super) lsn: u64,
    pub(super) commit_lsn: u64,
    pub(super) previous_commit: Option<u64>,
    pub(super) origin: Option<Text>,
    pub(super) origin_lsn: Option<i64>,
}

/// A topic that belongs to no table, with a key of one field.
struct Channel {
    topic: Text,
    schemas: Schemas,
}

impl Channel {
    fn record(&self, key: Value, fields: Vec<Value>) -> Record {
        let value = Data::new(self.schemas.value.clone(), Value::Struct(fields));
        let key = Data::new(self.schemas.key.clone(), Value::Struct(vec![key]));
        Record::new(self.topic.clone(), value).with_key(key)
    }
}

pub(super) struct Events {
    pub(super) records: Vec<Record>,
    pub(super) moment: Moment,
    /// The wall clock, which the caller reads once for many events.
    pub(super) now_ms: i64,
    prefix: Text,
    database: Text,
    /// The `snapshot` field of a streamed change.
    no_snapshot: Option<&'static str>,
    skipped: Vec<String>,
    skips_unchanged: bool,
    truncates_for_snapshots: bool,
    sends_tombstones: bool,
    binary: Binary,
    messages: Channel,
    heartbeats: Channel,
    transactions: Option<Channel>,
    /// The events of the current transaction by table, if transactions are marked.
    counts: BTreeMap<String, i64>,
}

fn constant(text: &'static str) -> Value {
    Value::String(Text::from_static(text))
}

impl Events {
    pub(super) fn new(settings: &Settings) -> Self {
        let (config, prefix) = (&settings.config, settings.prefix());
        let channel =
            |parts: [&str; 2], schemas| Channel { topic: settings.topic(&parts).into(), schemas };
        let (binary, content) = Binary::of(config);
        let transactions =
            channel([prefix, config.string("topic.transaction")], schemas::transaction());
        Self {
            records: Vec::new(),
            moment: Moment::default(),
            now_ms: ottla_runtime::now().wall_ms,
            prefix: prefix.into(),
            no_snapshot: settings.fills_defaults().then_some("false"),
            database: settings.endpoint.get("dbname").into(),
            skipped: config.list("skipped.operations").into_iter().map(str::to_owned).collect(),
            skips_unchanged: config.boolean("skip.messages.without.change"),
            truncates_for_snapshots: config.boolean(SNAPSHOT_TRUNCATE),
            sends_tombstones: config.boolean("tombstones.on.delete"),
            binary,
            messages: channel([prefix, "message"], schemas::message(content)),
            heartbeats: channel(
                [config.string("topic.heartbeat.prefix"), prefix],
                schemas::heartbeat(),
            ),
            transactions: config.boolean("provide.transaction.metadata").then_some(transactions),
            counts: BTreeMap::new(),
        }
    }

    pub(super) fn skips(&self, op: &str) -> bool {
        self.skipped.iter().any(|it| it == op)
    }

    /// Whether a truncate starts each generation. Other sinks take it for the table's own.
    pub(super) fn announces_generations(&self) -> bool {
        self.truncates_for_snapshots && !self.skips("t")
    }

    /// Adds the truncate that starts a generation. Its `snapshot` tells it from a `TRUNCATE`.
    pub(super) fn start_generation(&mut self, table: &mut Table) -> Result<()> {
        let place = self.moment.snapshot.replace("true");
        let result = self.change(table, "t", None, None);
        self.moment.snapshot = place;
        result
    }

    /// Adds the events for one operation: `r`, `c`, `u`, `d` or `t`.
    pub(super) fn change(
        &mut self,
        table: &mut Table,
        op: &'static str,
        old: Option<&[Cell]>,
        new: Option<&[Cell]>,
    ) -> Result<()> {
        if self.skips(op) {
            return Ok(());
        }
        let before = old.map_or(Ok(Value::Null), |row| table.value(row))?;
        let after = new.map_or(Ok(Value::Null), |row| table.value(row))?;
        let old_key = old.map_or(Ok(Data::default()), |row| table.key(row))?;
        let key = new.map_or(Ok(Data::default()), |row| table.key(row))?;
        match op {
            "d" => {
                let event = self.event(table, op, before, after).with_key(old_key);
                self.delete(event, old.is_some_and(|row| table.lacks_key(row)));
            }
            "u" if !old_key.value.is_null() && old_key.value != key.value => {
                let event = self.event(table, "d", before, Value::Null).with_key(old_key.clone());
                self.delete(event.with_header(NEW_KEY, key.clone()), false);
                let event = self.event(table, "c", Value::Null, after).with_key(key);
                self.records.push(event.with_header(OLD_KEY, old_key));
            }
            "u" if self.skips_unchanged && before == after => {}
            _ => {
                let event = self.event(table, op, before, after).with_key(key);
                self.records.push(event);
            }
        }
        Ok(())
    }

    fn delete(&mut self, event: Record, lacks_key: bool) {
        let mut tombstone =
            Record::new(event.topic.clone(), Data::default()).with_key(event.key.clone());
        tombstone.headers.clone_from(&event.headers);
        self.records.push(event);
        self.records.extend((self.sends_tombstones && !lacks_key).then_some(tombstone));
    }

    fn event(&mut self, table: &Table, op: &'static str, before: Value, after: Value) -> Record {
        let transaction = self.count(|| format!("{}.{}", table.schema, table.name));
        self.envelope(table, op, before, after, transaction)
    }

    /// The event that carries a table's definition. It is no part of a transaction.
    pub(super) fn definition(&self, table: &Table, definition: &TableDefinition) -> Record {
        let json = Value::from(serde_json::json!(definition).to_string());
        self.envelope(table, "m", Value::Null, Value::Null, Value::Null)
            .with_header(definition::HEADER, json)
    }

    fn envelope(
        &self,
        table: &Table,
        op: &'static str,
        before: Value,
        after: Value,
        transaction: Value,
    ) -> Record {
        let source = self.source(table.schema.clone(), table.name.clone());
        let [ms, us, ns] = [1, 1000, 1_000_000].map(|it| Value::Int(self.now_ms * it));
        let fields = vec![before, after, source, transaction, constant(op), ms, us, ns];
        let value = Data::new(table.schemas.value.clone(), Value::Struct(fields));
        let mut record = Record::new(table.topic.clone(), value);
        if table.generation != 0 {
            record =
                record.with_header(Text::from_static(GENERATION), Value::Int(table.generation));
        }
        if let Some(header) = &table.constraints {
            record = record
                .with_header(Text::from_static(constraints::HEADER), Value::String(header.clone()));
        }
        if table.is_stale {
            record = record.with_header(Text::from_static(STALE), constant("true"));
        }
        record
    }

    fn source(&self, schema: Text, table: Text) -> Value {
        let moment = &self.moment;
        let (mut first, mut second) = (itoa::Buffer::new(), itoa::Buffer::new());
        let lsn = second.format(moment.lsn);
        let sequence = match moment.previous_commit {
            Some(commit) => ["[\"", first.format(commit), "\",\"", lsn, "\"]"].concat(),
            None => ["[null,\"", lsn, "\"]"].concat(),
        };
        Value::Struct(vec![
            constant(env!("CARGO_PKG_VERSION")),
            constant("postgresql"),
            self.prefix.clone().into(),
            (moment.micros / 1000).into(),
            moment.snapshot.or(self.no_snapshot).map_or(Value::Null, constant),
            self.database.clone().into(),
            sequence.into(),
            moment.micros.into(),
            moment.micros.saturating_mul(1000).into(),
            schema.into(),
            table.into(),
            moment.xid.into(),
            (moment.lsn as i64).into(),
            Value::Null,
            moment.origin.clone().into(),
            moment.origin_lsn.into(),
        ])
    }

    /// Counts an event in its transaction, and returns the event's `transaction` block.
    fn count(&mut self, collection: impl FnOnce() -> String) -> Value {
        if self.transactions.is_none() || self.moment.commit_lsn == 0 {
            return Value::Null;
        }
        if self.counts.is_empty() {
            self.mark("BEGIN", Value::Null, Value::Null);
        }
        let count = *self.counts.entry(collection()).and_modify(|it| *it += 1).or_insert(1);
        Value::Struct(vec![
            self.transaction_id(),
            self.counts.values().sum::<i64>().into(),
            count.into(),
        ])
    }

    fn transaction_id(&self) -> Value {
        format!("{}:{}", self.moment.xid.unwrap_or(0), self.moment.commit_lsn).into()
    }

    fn mark(&mut self, status: &'static str, total: Value, counts: Value) {
        let (id, time) = (self.transaction_id(), self.moment.micros / 1000);
        let fields = vec![constant(status), id.clone(), total, counts, time.into()];
        self.records.extend(self.transactions.as_ref().map(|it| it.record(id, fields)));
    }

    pub(super) fn commit(&mut self, end_lsn: u64) {
        if !self.counts.is_empty() {
            let total: i64 = self.counts.values().sum();
            let counts = std::mem::take(&mut self.counts).into_iter();
            let counts = counts.map(|(name, count)| Value::Struct(vec![name.into(), count.into()]));
            self.mark("END", total.into(), Value::Array(counts.collect()));
        }
        self.moment = Moment { previous_commit: Some(end_lsn), ..Moment::default() };
    }

    /// Adds the event for a call of `pg_logical_emit_message`.
    pub(super) fn message(&mut self, prefix: &str, content: Bytes) {
        if self.moment.xid.is_none() {
            self.moment.micros = self.now_ms * 1000;
        }
        let source = self.source(Text::default(), Text::default());
        let transaction = self.count(|| "LOGICAL_DECODING_MESSAGE".to_owned());
        let message = Value::Struct(vec![prefix.into(), self.binary.encode(content)]);
        let fields = vec![constant("m"), self.now_ms.into(), source, transaction, message];
        self.records.push(self.messages.record(prefix.into(), fields));
    }

    pub(super) fn heartbeat(&mut self) {
        self.records
            .push(self.heartbeats.record(self.prefix.clone().into(), vec![self.now_ms.into()]));
    }
}
