//! Handles a byte-order mark in the input: strips it, and converts UTF-16 to UTF-8.

use std::borrow::Cow;

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

const MARKS: [&[u8]; 3] = [b"\xEF\xBB\xBF", b"\xFF\xFE", b"\xFE\xFF"];

/// How the input bytes are interpreted.
pub(crate) enum Input {
    /// Raw bytes, unchanged.
    Bytes,
    /// Text whose encoding is not known yet. The held bytes may be the start of a byte-order mark.
    Text(Vec<u8>),
    /// UTF-16, as a byte-order mark indicated.
    Utf16(Decoder),
}

impl Input {
    /// Decodes the next bytes; an empty slice marks the end. Only a partial byte-order mark or
    /// character is held back, so a short typed line is sent immediately.
    ///
    /// # Errors
    /// Fails if the bytes are invalid in the encoding that the byte-order mark indicated.
    pub(super) fn decode<'a>(&mut self, bytes: &'a [u8]) -> Result<Cow<'a, [u8]>, String> {
        match self {
            Self::Bytes => Ok(bytes.into()),
            Self::Text(held) => {
                held.extend_from_slice(bytes);
                if !bytes.is_empty() && MARKS.iter().any(|mark| mark.starts_with(held)) {
                    return Ok(Cow::default());
                }
                let (encoding, mark) = Encoding::for_bom(held).unwrap_or((UTF_8, 0));
                let rest = held.split_off(mark);
                *self = match encoding == UTF_8 {
                    true => Self::Bytes,
                    false => Self::Utf16(encoding.new_decoder_without_bom_handling()),
                };
                Ok(self.decode(&rest)?.into_owned().into())
            }
            Self::Utf16(decoder) => {
                let room = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
                let mut text = String::with_capacity(room.unwrap_or_default());
                let is_end = bytes.is_empty();
                match decoder.decode_to_string_without_replacement(bytes, &mut text, is_end).0 {
                    DecoderResult::InputEmpty => Ok(text.into_bytes().into()),
                    _ => {
                        Err("the input has a UTF-16 byte-order mark but is not valid UTF-16"
                            .to_owned())
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(bytes: &[u8], chunk: usize) -> Result<Vec<u8>, String> {
        let mut input = Input::Text(Vec::new());
        let chunks = bytes.chunks(chunk).chain([&[][..]]).map(|chunk| input.decode(chunk));
        Ok(chunks.collect::<Result<Vec<_>, _>>()?.concat())
    }

    #[test]
    fn a_byte_order_mark_is_detected_across_chunks() {
        for (text, chunk) in
            ["", "käse 🧀\r\n"].into_iter().flat_map(|it| [1, 2, 3, 99].map(|n| (it, n)))
        {
            let marked = format!("\u{feff}{text}");
            let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [text.as_bytes(), marked.as_bytes(), &little, &big] {
                assert_eq!(decoded(bytes, chunk), Ok(text.into()), "{bytes:?} by {chunk}");
            }
        }
    }

    #[test]
    fn other_bytes_are_kept_and_a_partial_character_is_rejected() {
        for bytes in [&b"\xEF\xBB"[..], b"\xFF\x00", b"k\xE4se"] {
            assert_eq!(decoded(bytes, 1), Ok(bytes.into()));
        }
        assert!(decoded(b"\xFF\xFEa", 1).is_err());
        assert_eq!(Input::Text(Vec::new()).decode(b"\n"), Ok(b"\n".into()));
    }
}
