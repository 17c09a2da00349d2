//! The flexible (KIP-482) and the classic encoding of each type that a message's field can have.

use std::sync::Arc;

pub use anyhow::Result as CodecResult;
use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::protocol::buf::ByteBuf;
pub use pastey::paste;
use uuid::Uuid;

use super::schema::Kind;
use crate::base::fields::{FieldError, classic_length};

/// The result of reading a field.
pub type Result<T> = std::result::Result<T, FieldError>;

/// Converts an error for the traits of `kafka-protocol`.
#[must_use]
pub fn codec_error(error: FieldError) -> anyhow::Error {
    anyhow::anyhow!("malformed field: {error:?}")
}

/// A version of a message, with its encoding.
#[derive(Clone, Copy, Debug)]
pub struct Version {
    /// The version number.
    pub number: i16,
    /// Whether lengths are varints and structs end with tagged fields.
    pub is_flexible: bool,
}

impl Version {
    /// A version in the flexible encoding.
    #[must_use]
    pub const fn flexible(number: i16) -> Self {
        Self { number, is_flexible: true }
    }
}

/// Receives the encoded bytes, to write or to count them.
pub type Sink<'a> = dyn FnMut(&[u8]) + 'a;

/// A type that a field can have.
pub trait Field: Sized {
    /// The type as data.
    const KIND: Kind;
    /// Whether the value may be null.
    const IS_NULLABLE: bool = false;

    /// Encodes the value.
    fn write(&self, out: &mut Sink<'_>, version: Version);

    /// Decodes a value.
    fn read(input: &mut dyn ByteBuf, version: Version) -> Result<Self>;

    /// Encodes the value as the content of a tagged field.
    fn write_tagged(&self, out: &mut Sink<'_>, version: Version) {
        self.write(out, version);
    }

    /// Decodes the content of a tagged field.
    fn read_tagged(input: &mut dyn ByteBuf, version: Version) -> Result<Self> {
        Self::read(input, version)
    }
}

/// A type that a nullable field can have.
pub trait Nullable: Field {}

fn write_varint(out: &mut Sink<'_>, mut value: usize) {
    while value >= 0x80 {
        out(&[value as u8 | 0x80]);
        value >>= 7;
    }
    out(&[value as u8]);
}

fn read_varint(input: &mut dyn ByteBuf) -> Result<usize> {
    let mut value = 0;
    for shift in [0, 7, 14, 21, 28] {
        let byte = input.try_get_u8()?;
        value |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(FieldError::BadVarint)
}

/// Writes the length of a string, of bytes or of an array.
fn write_length(out: &mut Sink<'_>, kind: Kind, version: Version, length: usize) {
    match kind {
        _ if version.is_flexible => write_varint(out, length + 1),
        Kind::Text => out(&i16::try_from(length).expect("at most 32767 bytes").to_be_bytes()),
        _ => out(&i32::try_from(length).expect("less than 2 GiB").to_be_bytes()),
    }
}

/// Reads the length of a string, of bytes or of an array; `None` means null.
fn read_nullable_length(
    input: &mut dyn ByteBuf,
    kind: Kind,
    version: Version,
) -> Result<Option<usize>> {
    match kind {
        _ if version.is_flexible => Ok(read_varint(input)?.checked_sub(1)),
        Kind::Text => classic_length(input.try_get_i16()?.into()),
        _ => classic_length(input.try_get_i32()?),
    }
}

fn read_length(input: &mut dyn ByteBuf, kind: Kind, version: Version) -> Result<usize> {
    read_nullable_length(input, kind, version)?.ok_or(FieldError::UnexpectedNull)
}

/// The encoding of null.
fn null(kind: Kind, version: Version) -> &'static [u8] {
    match kind {
        Kind::Struct(_) => &[0xff],
        _ if version.is_flexible => &[0],
        Kind::Text => &[0xff; 2],
        _ => &[0xff; 4],
    }
}

fn take(input: &mut dyn ByteBuf, length: usize) -> Result<Bytes> {
    input.try_get_bytes(length).map_err(|_| truncated(input, length))
}

fn truncated(input: &dyn ByteBuf, length: usize) -> FieldError {
    FieldError::Truncated { needed: length.saturating_sub(input.remaining()) }
}

/// The encoded value of a tagged field; `None` for the default, which is not sent.
pub fn tagged<T: Field + PartialEq>(value: &T, default: &T, version: Version) -> Option<Vec<u8>> {
    (value != default).then(|| {
        let mut encoded = Vec::new();
        value.write_tagged(&mut |bytes| encoded.extend_from_slice(bytes), version);
        encoded
    })
}

/// Writes the tagged fields that end a struct.
pub fn write_tags(out: &mut Sink<'_>, fields: &mut [(usize, Option<Vec<u8>>)]) {
    fields.sort_unstable_by_key(|(tag, _)| *tag);
    let present = fields.iter().filter_map(|(tag, value)| Some((*tag, value.as_ref()?)));
    write_varint(out, present.clone().count());
    for (tag, value) in present {
        write_varint(out, tag);
        write_varint(out, value.len());
        out(value);
    }
}

/// Reads the tagged fields that end a struct.
pub fn read_tags(
    input: &mut dyn ByteBuf,
    visit: &mut dyn FnMut(usize, &mut Bytes) -> Result<()>,
) -> Result<()> {
    for _ in 0..read_varint(input)? {
        let (tag, size) = (read_varint(input)?, read_varint(input)?);
        visit(tag, &mut take(input, size)?)?;
    }
    Ok(())
}

macro_rules! integers {
    ($($integer:ty: $kind:ident $get:ident),*) => {$(
        impl Field for $integer {
            const KIND: Kind = Kind::$kind;

            fn write(&self, out: &mut Sink<'_>, _: Version) {
                out(&self.to_be_bytes());
            }

            fn read(input: &mut dyn ByteBuf, _: Version) -> Result<Self> {
                Ok(input.$get()?)
            }
        }
    )*};
}

integers!(i8: I8 try_get_i8, i16: I16 try_get_i16, u16: U16 try_get_u16);
integers!(i32: I32 try_get_i32, i64: I64 try_get_i64);

impl Field for bool {
    const KIND: Kind = Kind::Bool;

    fn write(&self, out: &mut Sink<'_>, _: Version) {
        out(&[u8::from(*self)]);
    }

    fn read(input: &mut dyn ByteBuf, _: Version) -> Result<Self> {
        Ok(input.try_get_i8()? != 0)
    }
}

impl Field for Uuid {
    const KIND: Kind = Kind::Uuid;

    fn write(&self, out: &mut Sink<'_>, _: Version) {
        out(self.as_bytes());
    }

    fn read(input: &mut dyn ByteBuf, _: Version) -> Result<Self> {
        Ok(Self::from_u128(input.try_get_u128()?))
    }
}

impl Field for Bytes {
    const KIND: Kind = Kind::Bytes;

    fn write(&self, out: &mut Sink<'_>, version: Version) {
        write_length(out, Self::KIND, version, self.len());
        out(self);
    }

    fn read(input: &mut dyn ByteBuf, version: Version) -> Result<Self> {
        let length = read_length(input, Self::KIND, version)?;
        take(input, length)
    }
}

impl Field for StrBytes {
    const KIND: Kind = Kind::Text;

    fn write(&self, out: &mut Sink<'_>, version: Version) {
        write_length(out, Self::KIND, version, self.len());
        out(self.as_bytes());
    }

    fn read(input: &mut dyn ByteBuf, version: Version) -> Result<Self> {
        let length = read_length(input, Self::KIND, version)?;
        Self::from_utf8(take(input, length)?).map_err(|_| FieldError::NotUtf8)
    }
}

/// A copy, which does not keep the input in memory.
impl Field for Arc<str> {
    const KIND: Kind = Kind::Text;

    fn write(&self, out: &mut Sink<'_>, version: Version) {
        write_length(out, Self::KIND, version, self.len());
        out(self.as_bytes());
    }

    fn read(input: &mut dyn ByteBuf, version: Version) -> Result<Self> {
        let length = read_length(input, Self::KIND, version)?;
        let bytes = input.chunk().get(..length).ok_or_else(|| truncated(input, length))?;
        let text = std::str::from_utf8(bytes).map_err(|_| FieldError::NotUtf8)?.into();
        input.advance(length);
        Ok(text)
    }
}

impl<T: Field> Field for Vec<T> {
    const KIND: Kind = Kind::List(&T::KIND);

    fn write(&self, out: &mut Sink<'_>, version: Version) {
        write_length(out, Self::KIND, version, self.len());
        self.iter().for_each(|item| item.write(out, version));
    }

    fn read(input: &mut dyn ByteBuf, version: Version) -> Result<Self> {
        /// A declared count is not trusted beyond this.
        const MAX_PREALLOCATED: usize = 1024;
        let count = read_length(input, Self::KIND, version)?;
        if count > input.remaining() {
            return Err(truncated(input, count));
        }
        let mut items = Self::with_capacity(count.min(MAX_PREALLOCATED));
        for _ in 0..count {
            items.push(T::read(input, version)?);
        }
        Ok(items)
    }
}

impl Nullable for Bytes {}
impl Nullable for StrBytes {}
impl Nullable for Arc<str> {}
impl<T: Field> Nullable for Vec<T> {}

/// A nullable struct follows the byte 1. In a tagged field, null is the byte 0 for every type.
impl<T: Nullable> Field for Option<T> {
    const KIND: Kind = T::KIND;
    const IS_NULLABLE: bool = true;

    fn write(&self, out: &mut Sink<'_>, version: Version) {
        let Some(value) = self else { return out(null(T::KIND, version)) };
        if let Kind::Struct(_) = T::KIND {
            out(&[1]);
        }
        value.write(out, version);
    }

    fn read(input: &mut dyn ByteBuf, version: Version) -> Result<Self> {
        let is_null = match T::KIND {
            Kind::Struct(_) => input.try_get_i8()? < 0,
            kind => {
                input.chunk().starts_with(null(kind, version))
                    && read_nullable_length(input, kind, version)?.is_none()
            }
        };
        if is_null { Ok(None) } else { T::read(input, version).map(Some) }
    }

    fn write_tagged(&self, out: &mut Sink<'_>, version: Version) {
        if self.is_none() { out(&[0]) } else { self.write(out, version) }
    }

    fn read_tagged(input: &mut dyn ByteBuf, version: Version) -> Result<Self> {
        if input.chunk().starts_with(&[0]) { Ok(None) } else { Self::read(input, version) }
    }
}

/// A tagged field without a default: any value is written, and `None` means that the tag is absent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Explicit<T>(pub Option<T>);

impl<T: Field> Field for Explicit<T> {
    const KIND: Kind = T::KIND;
    const IS_NULLABLE: bool = T::IS_NULLABLE;

    fn write(&self, out: &mut Sink<'_>, version: Version) {
        if let Some(value) = &self.0 {
            value.write_tagged(out, version);
        }
    }

    fn read(input: &mut dyn ByteBuf, version: Version) -> Result<Self> {
        T::read_tagged(input, version).map(Some).map(Self)
    }
}

/// The content of a tagged field that has an encoding of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Opaque(pub Bytes);

impl Field for Opaque {
    const KIND: Kind = Kind::Opaque;

    fn write(&self, out: &mut Sink<'_>, _: Version) {
        out(&self.0);
    }

    fn read(input: &mut dyn ByteBuf, _: Version) -> Result<Self> {
        let length = input.remaining();
        take(input, length).map(Self)
    }
}
