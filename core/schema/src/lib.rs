//! Avro, Protobuf and JSON Schema behind one type, [`Schema`]: parsing, compatibility, and the
//! conversion of records from and to JSON. A schema sees only the imports that it is given, never a
//! file or a URL.
//!
//! Internal to Ottla: only what `ottla::schemas` re-exports is a stable API.

mod avro;
pub mod budget;
#[cfg(test)]
mod conversion_tests;
mod definition;
mod error;
mod field_type;
mod fingerprint;
mod framing;
mod json;
mod memory;
mod numbers;
mod parser_thread;
mod protobuf;
mod schema;
#[cfg(test)]
mod tests;
mod tree;

pub use avro::{StoredTime, iso_timestamp};
pub use definition::{Definition, Format, Import, JsonStyle, Origin, Reference, compact_json};
pub use error::SchemaError;
pub use field_type::{FieldKind, FieldType};
pub use fingerprint::{Fingerprint, fingerprint};
pub use framing::{Framed, Part, SchemaId};
pub use memory::{check_memory, json_memory, parse_value};
pub use protobuf::Indexes;
pub use schema::Schema;

/// How deeply the types of a schema may nest.
const MAX_SCHEMA_DEPTH: usize = 64;
/// How deeply the values of a record may nest.
const MAX_VALUE_DEPTH: usize = 256;
/// How many incompatibilities one comparison reports.
const MAX_PROBLEMS: usize = 20;
