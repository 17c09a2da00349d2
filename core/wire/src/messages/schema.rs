//! The layouts of declared structs as data, for tools that print records.

use super::field::{Field, Version};

/// The first tag of the fields that Ottla adds to Kafka's records.
pub const FIRST_OWN_TAG: u32 = 10_000;

/// The type of a field.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "the types are those of Kafka's schemas")]
pub enum Kind {
    Bool,
    I8,
    I16,
    U16,
    I32,
    I64,
    Uuid,
    Text,
    Bytes,
    /// The whole content of a tagged field.
    Opaque,
    List(&'static Kind),
    Struct(&'static [FieldSchema]),
}

/// One field of a struct.
#[derive(Clone, Copy, Debug)]
pub struct FieldSchema {
    /// The name, in snake case.
    pub name: &'static str,
    /// The type.
    pub kind: Kind,
    /// The first version that has the field.
    pub since: i16,
    /// The last version that has the field.
    pub until: i16,
    /// Whether the field may be null.
    pub is_nullable: bool,
    /// The tag of a tagged field.
    pub tag: Option<u32>,
}

/// Describes a field that every version has, and that is neither nullable nor tagged.
#[must_use]
pub const fn field(name: &'static str, kind: Kind) -> FieldSchema {
    FieldSchema { name, kind, since: 0, until: i16::MAX, is_nullable: false, tag: None }
}

/// The layout of a record's key or value, in all its versions.
#[derive(Clone, Copy, Debug)]
pub struct Schema {
    /// The latest version.
    pub newest: i16,
    /// The first version with compact lengths and tagged fields.
    pub flexible: i16,
    /// The type: a struct.
    pub kind: Kind,
    /// The names of bytes fields that hold a version and a message, each with its schema.
    pub embedded: &'static [(&'static str, Schema)],
}

impl Schema {
    /// A schema that has only version 0, which is flexible.
    #[must_use]
    pub const fn flexible(kind: Kind) -> Self {
        Self { newest: 0, flexible: 0, kind, embedded: &[] }
    }

    /// A schema that has only version 0, in the classic encoding.
    #[must_use]
    pub const fn classic(kind: Kind) -> Self {
        Self { flexible: i16::MAX, ..Self::flexible(kind) }
    }

    /// Whether the schema has this version.
    #[must_use]
    pub fn has(&self, version: i16) -> bool {
        (0..=self.newest).contains(&version)
    }

    /// The version with this number.
    #[must_use]
    pub fn version(&self, number: i16) -> Version {
        Version { number, is_flexible: number >= self.flexible }
    }
}

/// A type of record in an internal topic.
#[derive(Clone, Copy, Debug)]
pub struct RecordType {
    /// The number that prefixes the key.
    pub id: i16,
    /// The layout of the key.
    pub key: Schema,
    /// The layout of the value.
    pub value: Schema,
}

impl RecordType {
    /// A record with the key `K` and this value.
    #[must_use]
    pub const fn versioned<K: Field>(id: i16, value: Schema) -> Self {
        Self { id, key: Schema::classic(K::KIND), value }
    }

    /// A record with the key `K` and the value `V`, which has only the flexible version 0.
    #[must_use]
    pub const fn of<K: Field, V: Field>(id: i16) -> Self {
        Self::versioned::<K>(id, Schema::flexible(V::KIND))
    }
}
