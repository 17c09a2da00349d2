//! Lets callers pass borrowed and unwrapped forms of a topic's key and value types.

use bytes::Bytes;
use serde::Serialize;

use crate::{Codec, CodecError, Json};

type Encoded<'a> = Result<Option<&'a [u8]>, CodecError>;

/// What can be written where a topic has the type `C`: a `C` or a reference to one, a `&str` for a
/// `String`, a `&[u8]` for bytes, and a `T` or `&T` for a [`Json<T>`].
#[diagnostic::on_unimplemented(message = "the topic expects `{C}` here, not `{Self}`")]
pub trait Encode<C> {
    /// Returns the encoding, or `None` for null. It may overwrite `buffer` to hold the result.
    ///
    /// # Errors
    /// The format cannot represent this value.
    fn encode_in<'a>(&'a self, buffer: &'a mut Vec<u8>) -> Encoded<'a>;
}

impl<C: Codec> Encode<C> for C {
    fn encode_in<'a>(&'a self, buffer: &'a mut Vec<u8>) -> Encoded<'a> {
        if self.is_null() {
            return Ok(None);
        }
        buffer.clear();
        self.encode(buffer)?;
        Ok(Some(buffer))
    }
}

impl<C: Codec> Encode<C> for &C {
    fn encode_in<'a>(&'a self, buffer: &'a mut Vec<u8>) -> Encoded<'a> {
        <C as Encode<C>>::encode_in(self, buffer)
    }
}

impl<T: Serialize> Encode<Json<T>> for T {
    fn encode_in<'a>(&'a self, buffer: &'a mut Vec<u8>) -> Encoded<'a> {
        buffer.clear();
        crate::json::write(buffer, self)?;
        Ok(Some(buffer))
    }
}

impl<T: Serialize> Encode<Json<T>> for &T {
    fn encode_in<'a>(&'a self, buffer: &'a mut Vec<u8>) -> Encoded<'a> {
        <T as Encode<Json<T>>>::encode_in(self, buffer)
    }
}

macro_rules! borrowed {
    ($($borrowed:ty => $codec:ty),*) => {$(
        impl Encode<$codec> for &$borrowed {
            #[inline]
            fn encode_in<'a>(&'a self, _: &'a mut Vec<u8>) -> Encoded<'a> {
                Ok(Some(AsRef::<[u8]>::as_ref(*self)))
            }
        }
    )*};
}

borrowed!(str => String, str => Option<String>, [u8] => Vec<u8>, [u8] => Bytes);
