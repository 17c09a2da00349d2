//! The flexible encoding (KIP-482) of each type that a message's field can have.
//!
//! Counts are read byte by byte and strings with `try_get_bytes`, as `kafka-protocol` reads them:
//! the allocation guard of [`codec::decode`](crate::codec::decode) relies on that.

pub use anyhow::Result;
use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use kafka_protocol::messages::{BrokerId, GroupId, TopicName};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::protocol::buf::ByteBuf;
pub use pastey::paste;
use uuid::Uuid;

/// Receives the encoded bytes, to write or to count them.
pub type Sink<'a> = dyn FnMut(&[u8]) + 'a;

/// A type that a field can have.
pub trait Field: Sized {
    /// Encodes the value.
    fn write(&self, out: &mut Sink<'_>, version: i16);

    /// Decodes a value.
    fn read(input: &mut dyn ByteBuf, version: i16) -> Result<Self>;
}

/// A type that a nullable field can have.
pub trait Nullable: Field {
    /// A struct is preceded by -1 for null or by 1. Other types encode null as the length 0.
    const IS_STRUCT: bool = false;
}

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
    bail!("a varint is too long")
}

fn read_length(input: &mut dyn ByteBuf) -> Result<usize> {
    read_varint(input)?.checked_sub(1).context("a field is null that must not be")
}

/// The encoded value of a tagged field; `None` for the default, which is not sent.
pub fn tagged<T: Field + PartialEq>(value: &T, default: &T, version: i16) -> Option<Vec<u8>> {
    (value != default).then(|| {
        let mut encoded = Vec::new();
        value.write(&mut |bytes| encoded.extend_from_slice(bytes), version);
        encoded
    })
}

/// Writes the tagged fields that end a struct.
pub fn write_tags(out: &mut Sink<'_>, fields: &[(usize, Option<Vec<u8>>)]) {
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
        visit(tag, &mut input.try_get_bytes(size)?)?;
    }
    Ok(())
}

macro_rules! integers {
    ($($integer:ty: $get:ident),*) => {$(
        impl Field for $integer {
            fn write(&self, out: &mut Sink<'_>, _: i16) {
                out(&self.to_be_bytes());
            }

            fn read(input: &mut dyn ByteBuf, _: i16) -> Result<Self> {
                Ok(input.$get()?)
            }
        }
    )*};
}

integers!(i8: try_get_i8, i16: try_get_i16, u16: try_get_u16, i32: try_get_i32, i64: try_get_i64);

macro_rules! newtypes {
    ($($newtype:ty),*) => {$(
        impl Field for $newtype {
            fn write(&self, out: &mut Sink<'_>, version: i16) {
                self.0.write(out, version);
            }

            fn read(input: &mut dyn ByteBuf, version: i16) -> Result<Self> {
                Field::read(input, version).map(Self)
            }
        }
    )*};
}

newtypes!(BrokerId, GroupId, TopicName);

impl Field for bool {
    fn write(&self, out: &mut Sink<'_>, _: i16) {
        out(&[u8::from(*self)]);
    }

    fn read(input: &mut dyn ByteBuf, _: i16) -> Result<Self> {
        Ok(input.try_get_i8()? != 0)
    }
}

impl Field for Uuid {
    fn write(&self, out: &mut Sink<'_>, _: i16) {
        out(self.as_bytes());
    }

    fn read(input: &mut dyn ByteBuf, _: i16) -> Result<Self> {
        Ok(Self::from_u128(input.try_get_u128()?))
    }
}

impl Field for Bytes {
    fn write(&self, out: &mut Sink<'_>, _: i16) {
        write_varint(out, self.len() + 1);
        out(self);
    }

    fn read(input: &mut dyn ByteBuf, _: i16) -> Result<Self> {
        let length = read_length(input)?;
        Ok(input.try_get_bytes(length)?)
    }
}

impl Field for StrBytes {
    fn write(&self, out: &mut Sink<'_>, _: i16) {
        write_varint(out, self.len() + 1);
        out(self.as_bytes());
    }

    fn read(input: &mut dyn ByteBuf, version: i16) -> Result<Self> {
        Ok(Self::from_utf8(Bytes::read(input, version)?)?)
    }
}

impl<T: Field> Field for Vec<T> {
    fn write(&self, out: &mut Sink<'_>, version: i16) {
        write_varint(out, self.len() + 1);
        self.iter().for_each(|item| item.write(out, version));
    }

    fn read(input: &mut dyn ByteBuf, version: i16) -> Result<Self> {
        /// A declared count is not trusted beyond this.
        const MAX_PREALLOCATED: usize = 1024;
        let count = read_length(input)?;
        ensure!(count <= input.remaining(), "an array is longer than its message");
        let mut items = Self::with_capacity(count.min(MAX_PREALLOCATED));
        for _ in 0..count {
            items.push(T::read(input, version)?);
        }
        Ok(items)
    }
}

impl Nullable for Bytes {}
impl Nullable for StrBytes {}
impl Nullable for GroupId {}
impl<T: Field> Nullable for Vec<T> {}

impl<T: Nullable> Field for Option<T> {
    fn write(&self, out: &mut Sink<'_>, version: i16) {
        let Some(value) = self else { return out(&[if T::IS_STRUCT { 0xff } else { 0 }]) };
        if T::IS_STRUCT {
            out(&[1]);
        }
        value.write(out, version);
    }

    fn read(input: &mut dyn ByteBuf, version: i16) -> Result<Self> {
        let is_null = match T::IS_STRUCT {
            true => input.try_get_i8()? < 0,
            false => input.chunk().first() == Some(&0) && read_varint(input)? == 0,
        };
        if is_null { Ok(None) } else { T::read(input, version).map(Some) }
    }
}
