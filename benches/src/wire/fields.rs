//! Request and response fields, in the encoding without tagged fields.

use bytes::BufMut;
use ottla_wire::base::fields::{self, FieldError};

/// A reader for the fields of a response.
pub(crate) type Fields<'a> = fields::Reader<'a, Truncated>;

/// The error for a truncated response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Truncated;

impl From<FieldError> for Truncated {
    fn from(_: FieldError) -> Self {
        Self
    }
}

/// Writes a string.
pub(crate) fn put_string(out: &mut Vec<u8>, text: &str) {
    // the fallback is never used: topic and setting names always fit an `i16` length
    out.put_i16(i16::try_from(text.len()).unwrap_or(i16::MAX));
    out.put_slice(text.as_bytes());
}

/// Writes the length of an array.
pub(crate) fn put_length(out: &mut Vec<u8>, length: usize) {
    out.put_i32(i32::try_from(length).unwrap_or(i32::MAX));
}

/// Writes a request header after a placeholder for the frame length.
pub(crate) fn put_header(out: &mut Vec<u8>, key: i16, version: i16, correlation: i32) {
    out.put_i32(0);
    out.put_i16(key);
    out.put_i16(version);
    out.put_i32(correlation);
    put_string(out, "ottla-bench");
}

/// Fills in a frame's length prefix, the first four bytes of `frame`. `elsewhere` is the number of
/// further bytes of the frame that are in other buffers.
pub(crate) fn close_frame(frame: &mut [u8], elsewhere: usize) {
    let length = i32::try_from(frame.len() + elsewhere - 4).unwrap_or(i32::MAX);
    if let Some(front) = frame.first_chunk_mut::<4>() {
        *front = length.to_be_bytes();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_has_a_length_prefix() {
        let mut out = Vec::new();
        put_header(&mut out, 0, 7, 9);
        close_frame(&mut out, 100);
        assert_eq!(usize::try_from(Fields::classic(&out).i32().unwrap()), Ok(out.len() - 4 + 100));
    }
}
