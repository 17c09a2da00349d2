//! Jute, ZooKeeper's serialization: big-endian integers, and length-prefixed buffers and lists in
//! which the length -1 means null.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// A buffer of at least this size is sent from where it is instead of being copied.
const SHARED_BYTES: usize = 4_096;

/// The bytes do not hold what was expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

impl From<Malformed> for io::Error {
    fn from(_: Malformed) -> Self {
        Self::new(io::ErrorKind::InvalidData, "the bytes are not a ZooKeeper message")
    }
}

/// Reads values from the front of a buffer.
#[derive(Debug)]
pub struct Reader(Bytes);

#[expect(clippy::missing_errors_doc, reason = "every read fails only with `Malformed`")]
impl Reader {
    /// Starts at the first byte.
    #[must_use]
    pub fn new(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// Whether all bytes have been read.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads a 32-bit integer.
    pub fn int(&mut self) -> Result<i32, Malformed> {
        self.0.try_get_i32().map_err(|_| Malformed)
    }

    /// Reads a 64-bit integer.
    pub fn long(&mut self) -> Result<i64, Malformed> {
        self.0.try_get_i64().map_err(|_| Malformed)
    }

    /// Reads one byte as a flag.
    pub fn bool(&mut self) -> Result<bool, Malformed> {
        self.0.try_get_u8().map(|byte| byte != 0).map_err(|_| Malformed)
    }

    /// Copies the buffer, so that a small znode does not keep a whole request or file in memory.
    pub fn buffer(&mut self) -> Result<Option<Bytes>, Malformed> {
        Ok(self.view()?.map(|bytes| Bytes::copy_from_slice(&bytes)))
    }

    /// A null string reads as an empty one.
    pub fn string(&mut self) -> Result<String, Malformed> {
        String::from_utf8(self.view()?.unwrap_or_default().to_vec()).map_err(|_| Malformed)
    }

    /// A null list reads as an empty one.
    pub fn list<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        (0..self.int()?).map(|_| item(self)).collect()
    }

    fn view(&mut self) -> Result<Option<Bytes>, Malformed> {
        match usize::try_from(self.int()?) {
            Err(_) => Ok(None),
            Ok(length) if length <= self.0.len() => Ok(Some(self.0.split_to(length))),
            Ok(_) => Err(Malformed),
        }
    }
}

/// A message in the pieces in which it is written to a socket.
pub type Frame = Vec<Bytes>;

/// Builds a message.
#[derive(Debug, Default)]
pub struct Writer {
    pieces: Vec<Bytes>,
    last: BytesMut,
}

impl Writer {
    /// Appends a 32-bit integer.
    pub fn int(&mut self, value: i32) -> &mut Self {
        self.last.put_i32(value);
        self
    }

    /// Appends a 64-bit integer.
    pub fn long(&mut self, value: i64) -> &mut Self {
        self.last.put_i64(value);
        self
    }

    /// Appends a flag as one byte.
    pub fn bool(&mut self, value: bool) -> &mut Self {
        self.last.put_u8(value.into());
        self
    }

    /// Appends a buffer, or null.
    pub fn buffer(&mut self, value: Option<&Bytes>) -> &mut Self {
        let Some(value) = value else { return self.int(-1) };
        self.int(wire_length(value.len()));
        if value.len() < SHARED_BYTES {
            self.last.put_slice(value);
        } else {
            self.pieces.extend([self.last.split().freeze(), value.clone()]);
        }
        self
    }

    /// Appends a string.
    pub fn string(&mut self, value: &str) -> &mut Self {
        self.bytes(value.as_bytes())
    }

    /// Appends a copy of `value` as a buffer.
    pub fn bytes(&mut self, value: &[u8]) -> &mut Self {
        self.int(wire_length(value.len())).last.put_slice(value);
        self
    }

    /// Appends the number of items, and each with `write`.
    pub fn list<T>(
        &mut self,
        items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
        mut write: impl FnMut(T, &mut Self),
    ) -> &mut Self {
        let items = items.into_iter();
        self.int(wire_length(items.len()));
        items.for_each(|item| write(item, self));
        self
    }

    /// The message, preceded by its length.
    #[must_use]
    pub fn into_frame(mut self) -> Frame {
        self.pieces.push(self.last.freeze());
        let length = wire_length(self.pieces.iter().map(Bytes::len).sum());
        self.pieces.insert(0, Bytes::copy_from_slice(&length.to_be_bytes()));
        self.pieces
    }

    /// The message in one piece.
    #[must_use]
    pub fn into_bytes(mut self) -> Vec<u8> {
        self.pieces.push(self.last.freeze());
        self.pieces.concat()
    }
}

/// A length that does not fit becomes one that every peer rejects.
fn wire_length(length: usize) -> i32 {
    i32::try_from(length).unwrap_or(i32::MAX)
}
