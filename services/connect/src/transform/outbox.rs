//! Debezium's `EventRouter`: turns each insert into an outbox table into the event that it holds.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::reshape::{Reshaper, no_field};
use super::route::Router;
use super::unwrap::operation;
use super::{Built, checked};
use crate::data::parse;
use crate::{Config, Data, Error, Field, Record, Result, Schema, Setting, Text, Type, Value, View};

const PLACEMENT: &str = "table.fields.additional.placement";
const SETTINGS: &[Setting] = &[
    Setting::string("table.field.event.id", "").default("id"),
    Setting::string("table.field.event.key", "")
        .aliases(&["table.field.event.payload.id"])
        .default("aggregateid"),
    Setting::string("table.field.event.type", ""),
    Setting::string("table.field.event.payload", "").default("payload"),
    Setting::string("table.field.event.timestamp", ""),
    Setting::list(PLACEMENT, ""),
    Setting::boolean("table.fields.additional.error.on.missing", "").default("true"),
    Setting::boolean("table.expand.json.payload", ""),
    Setting::string("table.json.payload.null.behavior", "").one_of(&["ignore", "optional_bytes"]),
    Setting::string("table.op.invalid.behavior", "")
        .aliases(&["debezium.op.invalid.behavior"])
        .one_of(&["warn", "error", "fatal"]),
    Setting::string("route.by.field", "").default("aggregatetype"),
    Setting::string("route.topic.regex", "").default("(?<routedByValue>.*)"),
    Setting::string("route.topic.replacement", "").default("outbox.event.${routedByValue}"),
    Setting::boolean("route.tombstone.on.empty.payload", ""),
];

enum Place {
    Header,
    Envelope,
    Partition,
}

/// A further column that goes into the event.
struct Placement {
    column: String,
    place: Place,
    name: Text,
}

impl Placement {
    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(3, ':');
        let column = parts.next()?;
        let place = match parts.next()? {
            "header" => Place::Header,
            "envelope" => Place::Envelope,
            "partition" => Place::Partition,
            _ => return None,
        };
        Some(Self { column: column.to_owned(), place, name: parts.next().unwrap_or(column).into() })
    }
}

struct Settings {
    id_column: String,
    key_column: String,
    payload_column: String,
    route_column: String,
    timestamp_column: Option<String>,
    requires_placed_columns: bool,
    expands_json: bool,
    keeps_nulls: bool,
    fails_on_update: bool,
    empty_is_tombstone: bool,
}

impl Settings {
    fn new(config: &Config) -> Self {
        Self {
            id_column: config.string("table.field.event.id").to_owned(),
            key_column: config.string("table.field.event.key").to_owned(),
            payload_column: config.string("table.field.event.payload").to_owned(),
            route_column: config.string("route.by.field").to_owned(),
            timestamp_column: config.get("table.field.event.timestamp").map(str::to_owned),
            requires_placed_columns: config.boolean("table.fields.additional.error.on.missing"),
            expands_json: config.boolean("table.expand.json.payload"),
            keeps_nulls: config.string("table.json.payload.null.behavior") == "optional_bytes",
            fails_on_update: config.string("table.op.invalid.behavior") == "fatal",
            empty_is_tombstone: config.boolean("route.tombstone.on.empty.payload"),
        }
    }
}

struct Outbox {
    settings: Settings,
    router: Router,
    placements: Vec<Placement>,
    reshaper: Reshaper,
    /// The schema of the last expanded payload, which the next one usually shares.
    last: Option<Schema>,
}

impl Outbox {
    fn apply(&mut self, record: &mut Record) -> Result<bool> {
        const UPDATED: &str = "a row of the outbox was updated, but only inserts are events";
        match operation(record.value.view()) {
            None => return Ok(!record.value.value.is_null()),
            Some("c" | "r") => return self.event(record).map(|it| *record = it).map(|()| true),
            Some("u") if self.settings.fails_on_update => {
                return Err(Error::fatal(UPDATED));
            }
            Some("u") => tracing::warn!(topic = &*record.topic, "{UPDATED}"),
            Some(_) => {}
        }
        Ok(false)
    }

    fn event(&mut self, change: &Record) -> Result<Record> {
        let Self { settings, router, placements, reshaper, last } = self;
        let row = change.value.view().field("after").ok_or_else(|| no_field("after"))?;
        let column = |name: &str| row.field(name).ok_or_else(|| no_field(name));
        let route = column(&settings.route_column)?.to_plain();
        let route =
            route.ok_or_else(|| Error::bad_record("the column of route.by.field is null"))?;
        let mut event = Record::new(router.route(&Text::lossy(route.into())), Data::default())
            .with_key(column(&settings.key_column)?.to_data())
            .with_header("id", column(&settings.id_column)?.to_data());
        event.headers.extend(change.headers.iter().cloned());
        event.timestamp = match &settings.timestamp_column {
            Some(name) => milliseconds(column(name)?),
            None => change.value.view().field("ts_ms").and_then(milliseconds),
        };
        let payload = column(&settings.payload_column)?;
        let expanded = expand(settings, payload, last).unwrap_or_else(|| payload.to_data());
        let mut envelope = vec![(Text::from_static("payload"), expanded)];
        for Placement { column, place, name } in placements {
            match (row.field(column), place) {
                (Some(it), Place::Header) => event.headers.push((name.clone(), it.to_data())),
                (Some(it), Place::Envelope) => envelope.push((name.clone(), it.to_data())),
                (Some(it), Place::Partition) => {
                    event.partition = it.value.as_i64().and_then(|it| it.try_into().ok());
                }
                _ if settings.requires_placed_columns => {
                    return Err(no_field(column));
                }
                _ => {}
            }
        }
        let is_empty = payload.value.is_null() || payload.value.as_str() == Some("");
        let schema = row.schema.filter(|_| envelope[0].1.schema.is_some());
        event.value = match envelope.len() {
            _ if is_empty && settings.empty_is_tombstone => Data::default(),
            1 => envelope.remove(0).1,
            _ => reshaper.join(schema, None, envelope),
        };
        Ok(event)
    }
}

fn milliseconds(time: View<'_>) -> Option<i64> {
    if let Some(text) = time.value.as_str() {
        let nanos = OffsetDateTime::parse(text, &Rfc3339).ok()?.unix_timestamp_nanos();
        return (nanos / 1_000_000).try_into().ok();
    }
    let per_ms = match time.schema.and_then(Schema::name) {
        Some("io.debezium.time.MicroTimestamp") => 1000,
        Some("io.debezium.time.NanoTimestamp") => 1_000_000,
        _ => 1,
    };
    Some(time.value.as_i64()? / per_ms)
}

/// Parses a payload of JSON text. It gets a schema if one describes it without loss.
fn expand(settings: &Settings, payload: View<'_>, last: &mut Option<Schema>) -> Option<Data> {
    let (Value::String(text), true) = (payload.value, settings.expands_json) else {
        return None;
    };
    let mut json = parse::value(text, None).ok()?;
    if !settings.keeps_nulls {
        remove_nulls(&mut json);
    }
    let Some(schema) = infer(&json) else { return Some(json.into()) };
    last.take_if(|last| *last != schema);
    let schema = last.get_or_insert(schema);
    Some(Data::new(schema.clone(), parse::conform(View::new(None, &json), schema).ok()?))
}

fn remove_nulls(json: &mut Value) {
    match json {
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        Value::Map(members) => members.retain_mut(|(_, value)| {
            remove_nulls(value);
            !value.is_null()
        }),
        _ => {}
    }
}

pub(super) fn infer(json: &Value) -> Option<Schema> {
    let kind = match json {
        Value::Null => Type::Bytes,
        Value::Bool(_) => Type::Bool,
        Value::Int(_) => Type::Int64,
        Value::Number(digits) if digits.len() <= 16 => Type::Float64,
        Value::String(_) => Type::String,
        Value::Array(items) => {
            let mut schemas = items.iter().map(infer);
            let first = schemas.next().unwrap_or_else(|| infer(&"".into()));
            Type::Array(first.filter(|first| schemas.all(|it| it.as_ref() == Some(first)))?)
        }
        Value::Map(members) => {
            let fields =
                members.iter().map(|(key, it)| Some(Field::new(key.as_str()?, infer(it)?)));
            Type::Struct(fields.collect::<Option<_>>()?)
        }
        _ => return None,
    };
    Some(Schema::new(kind).optional())
}

pub(super) fn build(config: Config) -> Built {
    let config = checked(config, SETTINGS)?;
    let placements: Option<_> = config.list(PLACEMENT).into_iter().map(Placement::parse).collect();
    let advice = "write each as column:header, column:envelope or column:partition, then any :name";
    let mut outbox = Outbox {
        placements: placements.ok_or_else(|| config.problem(PLACEMENT, advice))?,
        router: Router::new(&config, "route.topic.regex", "route.topic.replacement")?,
        reshaper: Reshaper::new(&config),
        last: None,
        settings: Settings::new(&config),
    };
    Ok(Box::new(move |record, _| outbox.apply(record)))
}
