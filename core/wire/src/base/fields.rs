//! Reads and writes the primitive field types of Kafka's messages and records.
//!
//! ```text
//!                 flexible (KIP-482)                            classic
//! string          varint length + 1 (0 is null), UTF-8          i16 length (-1 is null), UTF-8
//! bytes, array    varint length or count + 1 (0 is null)        i32 length or count (-1 is null)
//! end of struct   tagged fields: varint count, then for each:   nothing
//!                 tag, size (varints), bytes
//!
//! varint: unsigned, 7 bits a byte, low bits first, high bit set on all but the last byte
//! ```

use std::marker::PhantomData;

use bytes::{BufMut, Bytes, TryGetError};
use uuid::Uuid;

/// Why a field cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldError {
    /// The input ends in the middle of the field.
    Truncated {
        /// The number of missing bytes.
        needed: usize,
    },
    /// A varint has more than five bytes or overflows 32 bits.
    BadVarint,
    /// A length is below -1 (which means null).
    BadLength(i32),
    /// A string is not valid UTF-8.
    NotUtf8,
    /// A non-nullable field is null.
    UnexpectedNull,
}

impl From<TryGetError> for FieldError {
    fn from(error: TryGetError) -> Self {
        Self::Truncated { needed: error.requested.saturating_sub(error.available) }
    }
}

/// Reads fields from the front of a byte slice and reports errors as `E`.
#[derive(Clone, Debug)]
pub struct Reader<'a, E = FieldError> {
    bytes: &'a [u8],
    flexible: bool,
    error: PhantomData<fn() -> E>,
}

impl<'a, E: From<FieldError>> Reader<'a, E> {
    /// Starts at the first byte of `bytes`, in the flexible encoding.
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, flexible: true, error: PhantomData }
    }

    /// Starts at the first byte of `bytes`, in the classic (non-flexible, before KIP-482) encoding.
    #[must_use]
    pub fn classic(bytes: &'a [u8]) -> Self {
        Self { flexible: false, ..Self::new(bytes) }
    }

    /// Switches between the flexible and the classic encoding, once the version has been read.
    pub fn set_flexible(&mut self, flexible: bool) {
        self.flexible = flexible;
    }

    /// The unread bytes.
    #[must_use]
    pub fn rest(&self) -> &'a [u8] {
        self.bytes
    }

    /// The number of unread bytes.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.bytes.len()
    }

    /// Reads the next `n` bytes.
    pub fn take(&mut self, n: usize) -> Result<&'a [u8], E> {
        match self.bytes.split_at_checked(n) {
            Some((head, tail)) => {
                self.bytes = tail;
                Ok(head)
            }
            None => Err(self.truncated(n)),
        }
    }

    fn truncated(&self, n: usize) -> E {
        FieldError::Truncated { needed: n - self.bytes.len() }.into()
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], E> {
        let mut out = [0; N];
        out.copy_from_slice(self.take(N)?);
        Ok(out)
    }

    /// Reads an `i8`.
    pub fn i8(&mut self) -> Result<i8, E> {
        self.array().map(i8::from_be_bytes)
    }

    /// Reads one byte as a boolean: any value but 0 is true.
    pub fn bool(&mut self) -> Result<bool, E> {
        Ok(self.i8()? != 0)
    }

    /// Reads a big-endian `i16`.
    pub fn i16(&mut self) -> Result<i16, E> {
        self.array().map(i16::from_be_bytes)
    }

    /// Reads a big-endian `u16`.
    pub fn u16(&mut self) -> Result<u16, E> {
        self.array().map(u16::from_be_bytes)
    }

    /// Reads a big-endian `i32`.
    pub fn i32(&mut self) -> Result<i32, E> {
        self.array().map(i32::from_be_bytes)
    }

    /// Reads a big-endian `i64`.
    pub fn i64(&mut self) -> Result<i64, E> {
        self.array().map(i64::from_be_bytes)
    }

    /// Reads a big-endian `f64`.
    pub fn f64(&mut self) -> Result<f64, E> {
        self.array().map(f64::from_be_bytes)
    }

    /// Reads a 16-byte UUID.
    pub fn uuid(&mut self) -> Result<Uuid, E> {
        self.array().map(Uuid::from_bytes)
    }

    /// Reads an unsigned varint of at most 32 bits.
    pub fn varint(&mut self) -> Result<u32, E> {
        let mut value: u32 = 0;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.array()?;
            if shift == 28 && byte > 0x0f {
                break;
            }
            value |= u32::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(FieldError::BadVarint.into())
    }

    /// Reads the length of a byte string or an array; `None` means null.
    pub fn length(&mut self) -> Result<Option<usize>, E> {
        if self.flexible {
            return Ok(self.varint()?.checked_sub(1).map(|n| n as usize));
        }
        classic_length(self.i32()?)
    }

    /// Reads a nullable string as raw bytes.
    pub fn raw_text(&mut self) -> Result<Option<&'a [u8]>, E> {
        let length =
            if self.flexible { self.length()? } else { classic_length(self.i16()?.into())? };
        length.map(|length| self.take(length)).transpose()
    }

    /// Reads a nullable string without copying it.
    pub fn text(&mut self) -> Result<Option<&'a str>, E> {
        let text = self.raw_text()?.map(std::str::from_utf8).transpose();
        text.map_err(|_| FieldError::NotUtf8.into())
    }

    /// Reads a nullable string.
    pub fn nullable_string(&mut self) -> Result<Option<String>, E> {
        Ok(self.text()?.map(str::to_owned))
    }

    /// Reads a non-nullable string.
    pub fn string(&mut self) -> Result<String, E> {
        self.nullable_string()?.ok_or_else(|| FieldError::UnexpectedNull.into())
    }

    /// Reads an array's element count, 0 for null. Fails if the count exceeds the remaining bytes.
    pub fn count(&mut self) -> Result<usize, E> {
        let count = self.length()?.unwrap_or(0);
        if count > self.remaining() { Err(self.truncated(count)) } else { Ok(count) }
    }

    /// Reads a nullable array, calling `read` once per element. Memory is allocated for the
    /// elements actually read, never for the declared count.
    pub fn nullable_array<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, E>,
    ) -> Result<Option<Vec<T>>, E> {
        let Some(n) = self.length()? else { return Ok(None) };
        if n > self.remaining() {
            return Err(self.truncated(n));
        }
        let mut out = Vec::new();
        for _ in 0..n {
            out.push(read(self)?);
        }
        Ok(Some(out))
    }

    /// Reads a non-nullable array.
    pub fn list<T>(&mut self, read: impl FnMut(&mut Self) -> Result<T, E>) -> Result<Vec<T>, E> {
        self.nullable_array(read)?.ok_or_else(|| FieldError::UnexpectedNull.into())
    }

    /// Reads the tagged fields at the end of a structure; `read` gets each tag and its bytes.
    pub fn tagged(
        &mut self,
        mut read: impl FnMut(u32, &mut Reader<'a, E>) -> Result<(), E>,
    ) -> Result<(), E> {
        if !self.flexible {
            return Ok(());
        }
        // Each field takes at least two bytes, so the input size bounds this loop.
        for _ in 0..self.varint()? {
            let tag = self.varint()?;
            let size = self.varint()? as usize;
            read(tag, &mut Reader::new(self.take(size)?))?;
        }
        Ok(())
    }

    /// Skips all tagged fields.
    pub fn no_tagged(&mut self) -> Result<(), E> {
        self.tagged(|_, _| Ok(()))
    }
}

pub(crate) fn classic_length<E: From<FieldError>>(length: i32) -> Result<Option<usize>, E> {
    match usize::try_from(length) {
        Ok(length) => Ok(Some(length)),
        Err(_) if length == -1 => Ok(None),
        Err(_) => Err(FieldError::BadLength(length).into()),
    }
}

/// Writes an unsigned varint.
pub fn put_varint(out: &mut impl BufMut, mut v: u32) {
    while v > 0x7f {
        out.put_u8((v & 0x7f) as u8 | 0x80);
        v >>= 7;
    }
    out.put_u8(v as u8);
}

/// Appends fields to a byte vector, by default in the flexible encoding.
#[derive(Debug, Default)]
pub struct Writer {
    bytes: Vec<u8>,
    classic: bool,
}

impl Writer {
    /// Creates a writer for the flexible encoding, with room for `bytes`.
    #[must_use]
    pub fn with_capacity(bytes: usize) -> Self {
        Self { bytes: Vec::with_capacity(bytes), classic: false }
    }

    /// Creates a writer for the classic (non-flexible, before KIP-482) encoding.
    #[must_use]
    pub fn classic() -> Self {
        Self { bytes: Vec::new(), classic: true }
    }

    /// Returns the bytes written.
    #[must_use]
    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// Writes bytes without a length prefix.
    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Writes an `i8`.
    #[inline]
    pub fn i8(&mut self, v: i8) {
        self.raw(&v.to_be_bytes());
    }

    /// Writes a boolean as one byte, 0 or 1.
    pub fn bool(&mut self, v: bool) {
        self.i8(i8::from(v));
    }

    /// Writes a big-endian `i16`.
    pub fn i16(&mut self, v: i16) {
        self.raw(&v.to_be_bytes());
    }

    /// Writes a big-endian `u16`.
    pub fn u16(&mut self, v: u16) {
        self.raw(&v.to_be_bytes());
    }

    /// Writes a big-endian `i32`.
    #[inline]
    pub fn i32(&mut self, v: i32) {
        self.raw(&v.to_be_bytes());
    }

    /// Writes a big-endian `i64`.
    #[inline]
    pub fn i64(&mut self, v: i64) {
        self.raw(&v.to_be_bytes());
    }

    /// Writes a big-endian `f64`.
    pub fn f64(&mut self, v: f64) {
        self.raw(&v.to_be_bytes());
    }

    /// Writes a 16-byte UUID.
    #[inline]
    pub fn uuid(&mut self, v: Uuid) {
        self.raw(v.as_bytes());
    }

    /// Writes an unsigned varint.
    #[inline]
    pub fn varint(&mut self, v: u32) {
        put_varint(&mut self.bytes, v);
    }

    /// Writes the length of a byte string or an array.
    ///
    /// # Panics
    /// If `n` does not fit in an `i32` (2 GiB or more).
    #[inline]
    pub fn length(&mut self, n: usize) {
        let n = i32::try_from(n).expect("less than 2 GiB");
        if self.classic { self.i32(n) } else { self.varint(n as u32 + 1) }
    }

    /// Writes a string.
    ///
    /// # Panics
    /// If the string is too long for the encoding: over 32,767 bytes in the classic one.
    pub fn string(&mut self, v: &str) {
        if self.classic {
            self.i16(i16::try_from(v.len()).expect("a string of at most 32767 bytes"));
        } else {
            self.length(v.len());
        }
        self.raw(v.as_bytes());
    }

    /// Writes a nullable string.
    pub fn nullable_string(&mut self, v: Option<&str>) {
        match v {
            Some(v) => self.string(v),
            None if self.classic => self.i16(-1),
            None => self.varint(0),
        }
    }

    /// Writes length-prefixed bytes.
    pub fn bytes(&mut self, v: &[u8]) {
        self.length(v.len());
        self.raw(v);
    }

    /// Writes an array, calling `write` once per element.
    pub fn list<T>(&mut self, items: &[T], mut write: impl FnMut(&mut Self, &T)) {
        self.length(items.len());
        for item in items {
            write(self, item);
        }
    }

    /// Writes the tagged fields that end a flexible structure. Tags must be in ascending order.
    pub fn tagged(&mut self, fields: Vec<(u32, Writer)>) {
        self.varint(u32::try_from(fields.len()).unwrap_or(0));
        for (tag, field) in fields {
            self.varint(tag);
            self.varint(u32::try_from(field.bytes.len()).unwrap_or(u32::MAX));
            self.raw(&field.bytes);
        }
    }

    /// Writes an empty set of tagged fields.
    #[inline]
    pub fn no_tagged(&mut self) {
        self.varint(0);
    }
}

impl From<Writer> for Bytes {
    fn from(writer: Writer) -> Self {
        writer.bytes.into()
    }
}

#[cfg(test)]
#[path = "fields_tests.rs"]
mod tests;
