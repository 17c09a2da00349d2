//! Converts typed keys and values to and from the bytes of a record. Strings, numbers and booleans
//! have the encodings of Kafka's Java serializers.
//!
//! Internal to Ottla: only what `ottla::client` re-exports is a stable API.

mod encode;
mod finite;
mod json;
mod primitives;
mod topic;

use std::fmt;

use bytes::Bytes;
pub use encode::Encode;
pub use json::Json;
pub use topic::{TopicSpec, TypedTopic};

/// A type that can be the key or the value of a record.
///
/// Implement [`encode`](Self::encode) and [`decode`](Self::decode) to add a format. A null key or
/// value is an error unless the type is an `Option` or `()`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no encoding as the key or value of a record",
    note = "wrap a struct, tuple or other serde type in `Json`, or implement `Codec` for it"
)]
pub trait Codec: Sized + Send + 'static {
    /// Appends the encoding to `out`.
    ///
    /// # Errors
    /// The format cannot represent this value.
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), CodecError>;

    /// Decodes a whole key or value.
    ///
    /// # Errors
    /// The bytes are not valid in this format.
    fn decode(bytes: &[u8]) -> Result<Self, CodecError>;

    /// Whether this value is written as null instead of being encoded.
    fn is_null(&self) -> bool {
        false
    }

    /// Returns the value that stands for null.
    ///
    /// # Errors
    /// The type has none.
    fn decode_null() -> Result<Self, CodecError> {
        Err(CodecError::new("it is null; use an Option to accept that"))
    }

    /// Like [`decode`](Self::decode), for a type that can share the bytes instead of copying them.
    ///
    /// # Errors
    /// As [`decode`](Self::decode).
    fn decode_shared(bytes: &Bytes) -> Result<Self, CodecError> {
        Self::decode(bytes)
    }

    /// Decodes a key or value that may be null.
    ///
    /// # Errors
    /// As [`decode`](Self::decode) and [`decode_null`](Self::decode_null).
    fn decode_nullable(bytes: Option<&[u8]>) -> Result<Self, CodecError> {
        bytes.map_or_else(Self::decode_null, Self::decode)
    }

    /// The id in a schema registry that is part of every encoding, if there is one.
    #[doc(hidden)]
    fn registered_schema_id() -> Option<i32> {
        None
    }
}

/// Why a key or value cannot be encoded or decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CodecError {
    reason: Box<str>,
    is_fatal: bool,
}

impl CodecError {
    /// Creates an error with this reason.
    pub fn new(reason: impl fmt::Display) -> Self {
        Self { reason: reason.to_string().into(), is_fatal: false }
    }

    /// Creates an error that is not the record's fault, such as a codec that was not set up. It
    /// stops a consumer, a table or a stream whatever the error policy.
    pub fn fatal(reason: impl fmt::Display) -> Self {
        Self { is_fatal: true, ..Self::new(reason) }
    }

    /// Whether the error was created with [`fatal`](Self::fatal).
    #[must_use]
    pub fn is_fatal(&self) -> bool {
        self.is_fatal
    }
}

impl fmt::Display for CodecError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

impl std::error::Error for CodecError {}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded<C>(value: impl Encode<C>) -> Option<Vec<u8>> {
        value.encode_in(&mut vec![9]).unwrap().map(<[u8]>::to_vec)
    }

    #[test]
    fn numbers_and_booleans_have_the_java_encodings() {
        assert_eq!(encoded::<i16>(-2).unwrap(), [0xff, 0xfe]);
        assert_eq!(encoded::<i64>(258).unwrap(), [0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(encoded::<f32>(1.0).unwrap(), [0x3f, 0x80, 0, 0]);
        assert_eq!(encoded::<bool>(true).unwrap(), [1]);
        assert_eq!(i32::decode(&[0, 0, 1, 2]), Ok(258));
    }

    #[test]
    fn null_differs_from_empty() {
        assert_eq!(encoded::<Option<String>>(None::<String>), None);
        assert_eq!(encoded::<()>(()), None);
        assert_eq!(encoded::<String>(""), Some(Vec::new()));
        assert_eq!(Option::<String>::decode_nullable(None), Ok(None));
        assert_eq!(Option::<String>::decode_nullable(Some(b"")), Ok(Some(String::new())));
        assert!(String::decode_nullable(None).is_err());
    }

    #[test]
    fn json_is_written_with_or_without_its_wrapper() {
        let list = vec![1, 2];
        assert_eq!(encoded::<Json<Vec<u8>>>(&list).unwrap(), b"[1,2]");
        assert_eq!(encoded::<Json<Vec<u8>>>(Json(list.clone())).unwrap(), b"[1,2]");
        assert_eq!(Json::decode(b"[1, 2]"), Ok(Json(list)));
    }

    #[test]
    fn json_rejects_numbers_that_would_not_decode() {
        #[derive(serde::Serialize)]
        enum Nested {
            Prices { list: Vec<(u128, Json<Option<f32>>)> },
        }
        let nested = |number| Nested::Prices { list: vec![(1, Json(number))] };
        let text = br#"{"Prices":{"list":[[1,null]]}}"#;
        assert_eq!(encoded::<Json<Nested>>(nested(None)).unwrap(), text);
        for number in [f32::NAN, f32::INFINITY, f32::NEG_INFINITY] {
            let value = nested(Some(number));
            assert!(Encode::<Json<Nested>>::encode_in(&value, &mut Vec::new()).is_err());
            let error = Json(f64::from(number)).encode(&mut Vec::new()).unwrap_err();
            assert_eq!(error.to_string(), format!("JSON cannot represent the number {number}"));
        }
    }

    #[test]
    fn malformed_bytes_are_rejected() {
        assert_eq!(i64::decode(b"12").unwrap_err().to_string(), "i64 needs 8 bytes, not 2");
        assert!(String::decode(&[0xff]).is_err());
        assert!(bool::decode(&[2]).is_err());
        assert!(Json::<u8>::decode(b"1 2").is_err());
    }
}
