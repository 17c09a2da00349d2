//! The schema registry, and codecs for Avro, Protobuf and JSON Schema. Start with
//! [`Engine::registry`](crate::Engine::registry) or [`Registry::remote`], or with the manual's page
//! "Schemas". Needs the feature `schemas`.

pub use ottla_registry::{
    Definition, Format, Framed, JsonStyle, Part, Reference, Registered, Registry, RegistryError,
    Schema, SchemaError, SchemaId, SubjectVersion,
};

/// Runs the code of the manual's page as doctests.
#[cfg(doctest)]
#[doc = include_str!("../docs/reference/schemas.md")]
struct Manual;
