//! Reads the records of one registered schema as Connect's data. What Connect's schemas cannot
//! express without loss is read as plain JSON.

use std::sync::Arc;

use ottla_registry::{Format, Framed, JsonStyle};
use prost_reflect::ReflectMessage;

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
        }
    }

    pub(super) fn read(&mut self, framed: &Framed<'_>, validates: bool) -> Result<Data> {
        let registered = &self.registered;
        if self.format == Format::Protobuf {
            let message = registered.protobuf_message(framed).map_err(Error::bad_record)?;
            if let Some(schema) = self.messages.message(&message.descriptor(), 0) {
                return protobuf::read(&message, &schema).map(|value| Data::new(schema, value));
            }
        } else if validates {
            registered.validate(framed).map_err(Error::bad_record)?;
        }
        if let Some(schema) = &self.schema {
            let json = Text::from(registered.decode_for_types(framed).map_err(Error::bad_record)?);
            // Only JSON can hold more than its schema lists.
            let data = match registered.format() {
                Format::Json => read_document(&json, schema),
                _ => parse::value(&json, Some(schema)).map(|it| Data::new(schema.clone(), it)),
            };
            return data.map_err(Error::bad_record);
        }
        let json = registered.decode(framed, JsonStyle::Plain).map_err(Error::bad_record)?;
        parse::value(&json.into(), None).map(Data::from).map_err(Error::bad_record)
    }
}

fn read_document(json: &Text, schema: &Schema) -> Result<Data, String> {
    if let Some(value) = parse::exact_value(json, schema)? {
        return Ok(Data::new(schema.clone(), value));
    }
    let schema = json_schema::extended(schema, &[&parse::value(json, None)?]);
    Ok(Data {
        value: parse::value(json, Some(&schema))?,
        schema: Some(schema).filter(Schema::is_typed),
    })
}
