//! The codecs of strings, bytes, numbers and null.

use bytes::Bytes;

use crate::{Codec, CodecError};

impl Codec for String {
    #[inline]
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), CodecError> {
        out.extend_from_slice(self.as_bytes());
        Ok(())
    }

    #[inline]
    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        str::from_utf8(bytes).map(str::to_owned).map_err(CodecError::new)
    }
}

impl Codec for Vec<u8> {
    #[inline]
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), CodecError> {
        out.extend_from_slice(self);
        Ok(())
    }

    #[inline]
    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        Ok(bytes.to_vec())
    }
}

impl Codec for Bytes {
    #[inline]
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), CodecError> {
        out.extend_from_slice(self);
        Ok(())
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        Ok(Self::copy_from_slice(bytes))
    }

    #[inline]
    fn decode_shared(bytes: &Bytes) -> Result<Self, CodecError> {
        Ok(bytes.clone())
    }
}

macro_rules! big_endian {
    ($($number:ty),*) => {$(
        impl Codec for $number {
            #[inline]
            fn encode(&self, out: &mut Vec<u8>) -> Result<(), CodecError> {
                out.extend_from_slice(&self.to_be_bytes());
                Ok(())
            }

            #[inline]
            fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
                bytes.try_into().map(Self::from_be_bytes).map_err(|_| {
                    let (name, size) = (stringify!($number), size_of::<Self>());
                    CodecError::new(format!("{name} needs {size} bytes, not {}", bytes.len()))
                })
            }
        }
    )*};
}

big_endian!(i16, i32, i64, u16, u32, u64, f32, f64);

impl Codec for bool {
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), CodecError> {
        out.push(u8::from(*self));
        Ok(())
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        match bytes {
            [0] => Ok(false),
            [1] => Ok(true),
            _ => Err(CodecError::new("bool needs one byte, 0 or 1")),
        }
    }
}

/// Writes null, and ignores what it reads.
impl Codec for () {
    fn encode(&self, _: &mut Vec<u8>) -> Result<(), CodecError> {
        Ok(())
    }

    fn decode(_: &[u8]) -> Result<Self, CodecError> {
        Ok(())
    }

    fn is_null(&self) -> bool {
        true
    }

    fn decode_null() -> Result<Self, CodecError> {
        Ok(())
    }
}

/// `None` is a null key or a tombstone.
impl<C: Codec> Codec for Option<C> {
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), CodecError> {
        self.as_ref().map_or(Ok(()), |value| value.encode(out))
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        C::decode(bytes).map(Some)
    }

    fn is_null(&self) -> bool {
        self.as_ref().is_none_or(C::is_null)
    }

    fn decode_null() -> Result<Self, CodecError> {
        Ok(None)
    }

    fn decode_shared(bytes: &Bytes) -> Result<Self, CodecError> {
        C::decode_shared(bytes).map(Some)
    }

    fn registered_schema_id() -> Option<i32> {
        C::registered_schema_id()
    }
}
