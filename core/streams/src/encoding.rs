//! Applies codecs to records and to stored values, and classifies their errors.

use ottla_codec::Codec;

use crate::fault::{Fault, Flow};
use crate::store::keys;

const NULL: u8 = 1;
const CLOSED: u8 = 2;
/// The row was written while its table kept earlier versions.
const VERSIONED: u8 = 4;

/// Appends the encoding. Returns false, and appends nothing, for null.
#[inline]
pub(crate) fn append<T: Codec>(out: &mut Vec<u8>, value: &T) -> Flow<bool> {
    if value.is_null() {
        return Ok(false);
    }
    value.encode(out).map_err(|error| Fault::codec("cannot encode a result", error))?;
    Ok(true)
}

pub(crate) fn encoded<T: Codec>(value: &T) -> Flow<Option<Vec<u8>>> {
    let mut out = Vec::new();
    Ok(append(&mut out, value)?.then_some(out))
}

#[inline]
pub(crate) fn input_key<K: Codec>(bytes: Option<&[u8]>) -> Flow<K> {
    K::decode_nullable(bytes).map_err(|error| Fault::codec("cannot decode the key", error))
}

#[inline]
pub(crate) fn input_value<V: Codec>(bytes: Option<&[u8]>) -> Flow<V> {
    V::decode_nullable(bytes).map_err(|error| Fault::codec("cannot decode the value", error))
}

/// Decodes state. A failure is fatal: skipping would discard every further record of the key.
#[inline]
pub(crate) fn state<T: Codec>(bytes: Option<&[u8]>) -> Flow<T> {
    T::decode_nullable(bytes).map_err(|error| {
        if error.is_fatal() {
            return Fault::fatal(error);
        }
        Fault::fatal(format_args!(
            "stored state does not decode as {}: {error}; use the earlier type, or give the step \
             a new name and retire the old one",
            std::any::type_name::<T>()
        ))
    })
}

/// Names the encoding of a type in a store's definition. The application's own types are all
/// `other`, so that they can be renamed and extended.
pub(crate) fn format_of<T>() -> &'static str {
    format_within::<T>(&["Option"])
}

/// Like `format_of`, for the outermost type that is not one of `wrappers`.
pub(crate) fn format_within<T>(wrappers: &[&str]) -> &'static str {
    let names = std::any::type_name::<T>().split(['<', '>']).filter_map(|it| it.rsplit(':').next());
    let outermost = { names }.find(|name| !wrappers.contains(name));
    let mut known = "String Json bool i16 i32 i64 u16 u32 u64 f32 f64".split(' ');
    known.find(|name| Some(*name) == outermost).unwrap_or("other")
}

/// A stored value: a timestamp, a byte of flags, and the encoded value.
pub(crate) struct Stamped<'a> {
    pub(crate) timestamp: i64,
    /// Whether this is a window whose final result has been emitted.
    pub(crate) is_closed: bool,
    pub(crate) bytes: Option<&'a [u8]>,
}

impl<'a> Stamped<'a> {
    #[inline]
    pub(crate) fn parse(bytes: &'a [u8]) -> Flow<Self> {
        let (timestamp, rest) = keys::first_number(bytes)?;
        let (flags, rest) = rest.split_first().ok_or_else(Fault::malformed)?;
        let bytes = (flags & NULL == 0).then_some(rest);
        Ok(Self { timestamp, is_closed: flags & CLOSED != 0, bytes })
    }

    /// Decodes a value with its timestamp, which is -1 if there is no value.
    #[inline]
    pub(crate) fn read<T: Codec>(bytes: Option<&[u8]>) -> Flow<(Option<T>, i64)> {
        let Some(bytes) = bytes else { return Ok((None, -1)) };
        let stamped = Stamped::parse(bytes)?;
        Ok((Some(state(stamped.bytes)?), stamped.timestamp))
    }

    /// Replaces the contents of `out`.
    #[inline]
    pub(crate) fn write<T: Codec>(out: &mut Vec<u8>, timestamp: i64, value: &T) -> Flow {
        out.clear();
        out.extend_from_slice(&keys::number(timestamp));
        out.push(if value.is_null() { NULL } else { 0 });
        append(out, value).map(drop)
    }

    /// Marks the result of `write` as valid only from its timestamp on.
    pub(crate) fn mark_versioned(bytes: &mut [u8]) {
        bytes[size_of::<i64>()] |= VERSIONED;
    }

    /// The time from which a row is valid. One whose predecessors were not kept stands in for them.
    pub(crate) fn valid_from(bytes: &[u8]) -> Flow<i64> {
        let (timestamp, rest) = keys::first_number(bytes)?;
        let flags = rest.first().ok_or_else(Fault::malformed)?;
        Ok(if flags & VERSIONED == 0 { i64::MIN } else { timestamp })
    }

    pub(crate) fn to_vec(&self) -> Vec<u8> {
        let flags = u8::from(self.bytes.is_none()) * NULL + u8::from(self.is_closed) * CLOSED;
        [&keys::number(self.timestamp)[..], &[flags], self.bytes.unwrap_or_default()].concat()
    }
}
