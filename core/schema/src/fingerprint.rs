//! What all spellings of one schema have in common.

use md5::{Digest, Md5};
use serde_json::Value;

use crate::budget::on_large_stack;
use crate::definition::parse_json;
use crate::error::Result;
use crate::memory::check_schema;
use crate::protobuf::{Indexes, Protobuf};
use crate::schema::with_json_texts;
use crate::{Definition, Format, Import, Origin, avro};

/// Identifies a schema, except for its list of references.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    /// Unlike Avro's canonical form, it covers defaults, documentation and logical types.
    pub digest: [u8; 16],
    /// The indexes of nested Protobuf messages, which depend on how maps are spelled.
    pub indexes: Indexes,
}

/// Computes the fingerprint. JSON Schema does not need the imports.
pub fn fingerprint(
    definition: &Definition,
    imports: &[Import],
    origin: Origin,
) -> Result<Fingerprint> {
    check_schema(definition, imports)?;
    let sorted = |mut json: Value| {
        json.sort_all_objects();
        (json.to_string(), Indexes::default())
    };
    let (text, indexes) = match definition.format {
        Format::Avro => sorted(with_json_texts(definition, imports, origin, avro::normalized)?),
        Format::Json => sorted(parse_json(&definition.text)?),
        Format::Protobuf => {
            let (text, imports) = (definition.text.clone(), imports.to_vec());
            on_large_stack(move || Ok(Protobuf::parse(&text, &imports, origin)?.identity()))?
        }
    };
    let digest = Md5::new_with_prefix(text).chain_update(definition.format.to_string());
    Ok(Fingerprint { digest: digest.finalize().into(), indexes })
}
