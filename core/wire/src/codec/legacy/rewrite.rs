//! Copies a message from one version to another, field by field.

use bytes::BufMut;

use crate::base::fields::{FieldError, Reader, put_varint};

/// One field, or a run of fields of fixed size, in a range of versions.
#[derive(Debug)]
pub(super) enum Field {
    /// This many bytes.
    Fixed(usize),
    /// A string, which may be null.
    Text,
    /// A bytes field, which may be null.
    Records,
    /// An array of strings or numbers, which may be null.
    Values(&'static Field),
    /// An array of structures, which may be null.
    Structs(&'static [Field]),
    /// A field that this version added, and its encoded value for a message that lacks it.
    Since(i16, &'static Field, &'static [u8]),
    /// Bytes that only this version of a request has.
    Only(i16, usize),
    /// The source of a setting, which version 0 of DescribeConfigs reduces to "is the default".
    ConfigSource,
}

/// The source of a setting that has its default value.
const DEFAULT_CONFIG: i8 = 5;

#[derive(Clone, Copy)]
pub(super) struct Encoding {
    pub(super) version: i16,
    pub(super) is_flexible: bool,
}

pub(super) struct Rewriter<'a> {
    input: Reader<'a>,
    from: Encoding,
    to: Encoding,
    /// How many more array elements the message may have.
    elements_left: usize,
}

impl<'a> Rewriter<'a> {
    pub(super) fn new(input: &'a [u8], from: Encoding, to: Encoding, max_elements: usize) -> Self {
        let mut input = Reader::new(input);
        input.set_flexible(from.is_flexible);
        Self { input, from, to, elements_left: max_elements }
    }

    pub(super) fn run(mut self, fields: &[Field], out: &mut Vec<u8>) -> Result<(), FieldError> {
        self.structure(fields, out)
    }

    fn structure(&mut self, fields: &[Field], out: &mut Vec<u8>) -> Result<(), FieldError> {
        fields.iter().try_for_each(|field| self.field(field, out))?;
        if self.to.is_flexible {
            out.put_u8(0);
        }
        self.input.no_tagged()
    }

    fn field(&mut self, field: &Field, out: &mut Vec<u8>) -> Result<(), FieldError> {
        match *field {
            Field::Fixed(size) => out.put_slice(self.input.take(size)?),
            Field::Text => self.text(out)?,
            Field::Records => {
                let length = self.length(out)?;
                out.put_slice(self.input.take(length)?);
            }
            Field::Values(value) => {
                (0..self.count(out)?).try_for_each(|_| self.field(value, out))?;
            }
            Field::Structs(fields) => {
                (0..self.count(out)?).try_for_each(|_| self.structure(fields, out))?;
            }
            Field::Since(version, _, default) if self.from.version < version => {
                out.put_slice(default);
            }
            Field::Since(version, field, _) => {
                let before = out.len();
                self.field(field, out)?;
                if self.to.version < version {
                    out.truncate(before);
                }
            }
            Field::Only(version, size) if self.from.version == version => {
                self.input.take(size)?;
            }
            Field::Only(..) => {}
            Field::ConfigSource => out.put_u8(u8::from(self.input.i8()? == DEFAULT_CONFIG)),
        }
        Ok(())
    }

    fn text(&mut self, out: &mut Vec<u8>) -> Result<(), FieldError> {
        let text = self.input.raw_text()?;
        let length = text.map_or(Ok(-1), |text| i16::try_from(text.len()));
        let length = length.map_err(|_| FieldError::BadLength(i32::MAX))?;
        match self.to.is_flexible {
            true => put_varint(out, (i32::from(length) + 1).cast_unsigned()),
            false => out.put_i16(length),
        }
        out.put_slice(text.unwrap_or_default());
        Ok(())
    }

    /// Copies the length of an array or a bytes field and returns it; 0 for null.
    fn length(&mut self, out: &mut Vec<u8>) -> Result<usize, FieldError> {
        let length = self.input.length()?;
        let number = length.map_or(Ok(-1), i32::try_from);
        let number = number.map_err(|_| FieldError::BadLength(i32::MAX))?;
        match self.to.is_flexible {
            true => put_varint(out, number.cast_unsigned().wrapping_add(1)),
            false => out.put_i32(number),
        }
        Ok(length.unwrap_or(0))
    }

    fn count(&mut self, out: &mut Vec<u8>) -> Result<usize, FieldError> {
        let count = self.length(out)?;
        let left = self.elements_left.checked_sub(count);
        self.elements_left = left.ok_or(FieldError::BadLength(i32::MAX))?;
        Ok(count)
    }
}
