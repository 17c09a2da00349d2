//! The schemas of Debezium's envelope, and of its records that belong to no table.

use ottla_connect::{Field, Schema, Type};

use super::codec::named;

fn required(name: &str, kind: Type) -> Field {
    Field::new(name, Schema::new(kind))
}

fn optional(name: &str, kind: Type) -> Field {
    Field::new(name, Schema::new(kind).optional())
}

fn connector(name: &str, fields: Vec<Field>) -> Schema {
    named(Type::Struct(fields), &format!("connector.{name}"))
}

fn source() -> Field {
    let markers =
        "true,first,first_in_data_collection,last_in_data_collection,last,false,incremental";
    let snapshot = named(Type::String, "data.Enum").with_parameter("allowed", markers);
    let fields = vec![
        required("version", Type::String),
        required("connector", Type::String),
        required("name", Type::String),
        required("ts_ms", Type::Int64),
        Field::new("snapshot", snapshot.optional().with_default("false".into())),
        required("db", Type::String),
        optional("sequence", Type::String),
        optional("ts_us", Type::Int64),
        optional("ts_ns", Type::Int64),
        required("schema", Type::String),
        required("table", Type::String),
        optional("txId", Type::Int64),
        optional("lsn", Type::Int64),
        optional("xmin", Type::Int64),
        optional("origin", Type::String),
        optional("origin_lsn", Type::Int64),
    ];
    Field::new("source", connector("postgresql.Source", fields))
}

fn event_part(name: &str, fields: Vec<Field>) -> Schema {
    Schema::new(Type::Struct(fields)).optional().named(name).with_version(1)
}

fn transaction_block() -> Field {
    let mut fields = vec![required("id", Type::String)];
    fields.extend(["total_order", "data_collection_order"].map(|it| required(it, Type::Int64)));
    Field::new("transaction", event_part("event.block", fields))
}

pub(super) fn envelope(name: &str, row: &Schema) -> Schema {
    let mut fields = Vec::from(["before", "after"].map(|it| Field::new(it, row.clone())));
    fields.extend([source(), transaction_block(), required("op", Type::String)]);
    fields.extend(["ts_ms", "ts_us", "ts_ns"].map(|it| optional(it, Type::Int64)));
    Schema::new(Type::Struct(fields)).named(name).with_version(2)
}

/// The schemas of a topic's keys and values.
pub(super) struct Schemas {
    pub(super) key: Schema,
    pub(super) value: Schema,
}

pub(super) fn heartbeat() -> Schemas {
    Schemas {
        key: connector("common.ServerNameKey", vec![required("serverName", Type::String)]),
        value: connector("common.Heartbeat", vec![required("ts_ms", Type::Int64)]),
    }
}

pub(super) fn transaction() -> Schemas {
    let count =
        vec![required("data_collection", Type::String), required("event_count", Type::Int64)];
    let fields = vec![
        required("status", Type::String),
        required("id", Type::String),
        optional("event_count", Type::Int64),
        optional("data_collections", Type::Array(event_part("event.collection", count))),
        required("ts_ms", Type::Int64),
    ];
    Schemas {
        key: connector("common.TransactionMetadataKey", vec![required("id", Type::String)]),
        value: connector("common.TransactionMetadataValue", fields),
    }
}

pub(super) fn message(content: Schema) -> Schemas {
    let prefix = || optional("prefix", Type::String);
    let message =
        connector("postgresql.Message", vec![prefix(), Field::new("content", content.optional())]);
    let fields = vec![
        required("op", Type::String),
        optional("ts_ms", Type::Int64),
        source(),
        transaction_block(),
        Field::new("message", message),
    ];
    Schemas {
        key: connector("postgresql.MessageKey", vec![prefix()]),
        value: connector("postgresql.MessageValue", fields),
    }
}
