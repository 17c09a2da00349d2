//! Reads the records of one registered schema as Connect's data. What Connect's schemas cannot
//! express without loss is read as plain JSON.

use std::sync::Arc;

use ottla_registry::{Format, Framed, JsonStyle};
use prost_reflect::{DynamicMessage, ReflectMessage};

use super::{avro_schema, json_schema, protobuf, protobuf_schema};
use crate::data::parse;
use crate::{Data, Error, Result, Schema, Text};

pub(super) struct Reader {
    /// The converter's format.
    format: Format,
    registered: Arc<ottla_registry::Schema>,
    /// For Avro and JSON Schema, if Connect's schemas can express it.
    schema: Option<Schema>,
    /// A Protobuf schema has several types of record.
    messages: protobuf_schema::Reader,
    /// The same for messages with a time that is finer than milliseconds.
    fine_messages: protobuf_schema::Reader,
}

impl Reader {
    pub(super) fn new(format: Format, registered: Arc<ottla_registry::Schema>) -> Self {
        let schema = match (format, registered.format()) {
            (Format::Json, Format::Json) => json_schema::read(&registered.definition().text),
            _ => registered.avro_json().and_then(|it| avro_schema::Reader::default().read(&it, "")),
        };
        Self {
            format,
            registered,
            schema: schema.filter(Schema::is_typed),
            messages: protobuf_schema::Reader::default(),
            fine_messages: protobuf_schema::Reader::with_text_times(),
        }
    }

    pub(super) fn read(&mut self, framed: &Framed<'_>, validates: bool) -> Result<Data> {
        let registered = &self.registered;
        if self.format == Format::Protobuf {
            let message = registered.protobuf_message(framed).map_err(Error::bad_record)?;
            let read = read_message(&mut self.messages, &message);
            if let Some(data) = read.or_else(|_| read_message(&mut self.fine_messages, &message))? {
                return Ok(data);
            }
        } else if validates {
            registered.validate(framed).map_err(Error::bad_record)?;
        }
        if let Some(schema) = &self.schema {
            let json = Text::from(registered.decode_for_types(framed).map_err(Error::bad_record)?);
            // Only JSON can hold more than its schema lists.
            let value = match registered.format() {
                Format::Json => parse::exact_value(&json, schema),
                _ => parse::value(&json, Some(schema)).map(Some),
            };
            if let Some(value) = value.map_err(Error::bad_record)? {
                return Ok(Data::new(schema.clone(), value));
            }
        }
        let json = registered.decode(framed, JsonStyle::Plain).map_err(Error::bad_record)?;
        parse::value(&json.into(), None).map(Data::from).map_err(Error::bad_record)
    }
}

/// `None` for a recursive message.
fn read_message(
    schemas: &mut protobuf_schema::Reader,
    message: &DynamicMessage,
) -> Result<Option<Data>> {
    let Some(schema) = schemas.message(&message.descriptor(), 0) else { return Ok(None) };
    protobuf::read(message, &schema).map(|value| Some(Data::new(schema, value)))
}
