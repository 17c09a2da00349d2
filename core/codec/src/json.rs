//! JSON through serde.

use std::io;
use std::ops::{Deref, DerefMut};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::ser::{Formatter, Serializer};

use crate::finite::FiniteCheck;
use crate::{Codec, CodecError};

/// A key or value that is stored as JSON. It dereferences to `T`.
///
/// JSON has no NaN and no infinity, so a value with such a number cannot be encoded.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Json<T>(pub T);

impl<T> Json<T> {
    /// Returns the wrapped value.
    pub fn into_inner(self) -> T {
        self.0
    }
}

impl<T> Deref for Json<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for Json<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Codec for Json<T> {
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), CodecError> {
        write(out, &self.0)
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        serde_json::from_slice(bytes).map(Self).map_err(CodecError::new)
    }
}

/// Appends a value as JSON. Only output with a `null` can hide a number that is not finite.
pub(crate) fn write(out: &mut Vec<u8>, value: &impl Serialize) -> Result<(), CodecError> {
    let mut has_null = false;
    let mut serializer = Serializer::with_formatter(out, NullDetector(&mut has_null));
    value.serialize(&mut serializer).map_err(CodecError::new)?;
    if has_null { value.serialize(FiniteCheck).map_err(CodecError::new) } else { Ok(()) }
}

/// Formats compactly, and sets its flag when it writes a `null`.
struct NullDetector<'a>(&'a mut bool);

impl Formatter for NullDetector<'_> {
    fn write_null<W: io::Write + ?Sized>(&mut self, writer: &mut W) -> io::Result<()> {
        *self.0 = true;
        writer.write_all(b"null")
    }
}
