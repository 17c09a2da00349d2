//! Input that begins with a byte-order mark: the mark is taken off, and UTF-16 becomes UTF-8.

use std::borrow::Cow;

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

const MARKS: [&[u8]; 3] = [b"\xEF\xBB\xBF", b"\xFF\xFE", b"\xFE\xFF"];

/// How the bytes of the input are taken.
pub(crate) enum Input {
    /// As they are.
    Bytes,
    /// As a mark says, if one comes; these bytes may be its beginning.
    Text(Vec<u8>),
    /// As a mark has said.
    Utf16(Decoder),
}

impl Input {
    /// What the next bytes stand for; none are the end. Nothing that cannot be part of a mark or of
    /// a character is held back, so a short line that is typed goes out at once.
    ///
    /// # Errors
    /// They are not what the mark says.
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
                    _ => Err("its byte-order mark says UTF-16, and it is not".to_owned()),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(bytes: &[u8], piece: usize) -> Result<Vec<u8>, String> {
        let mut input = Input::Text(Vec::new());
        let pieces = bytes.chunks(piece).chain([&[][..]]).map(|piece| input.decode(piece));
        Ok(pieces.collect::<Result<Vec<_>, _>>()?.concat())
    }

    #[test]
    fn a_mark_names_the_encoding_wherever_the_input_is_cut() {
        for (text, piece) in
            ["", "käse 🧀\r\n"].into_iter().flat_map(|it| [1, 2, 3, 99].map(|n| (it, n)))
        {
            let marked = format!("\u{feff}{text}");
            let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [text.as_bytes(), marked.as_bytes(), &little, &big] {
                assert_eq!(decoded(bytes, piece), Ok(text.into()), "{bytes:?} by {piece}");
            }
        }
    }

    #[test]
    fn other_bytes_stay_and_half_a_character_is_refused() {
        for bytes in [&b"\xEF\xBB"[..], b"\xFF\x00", b"k\xE4se"] {
            assert_eq!(decoded(bytes, 1), Ok(bytes.into()));
        }
        assert!(decoded(b"\xFF\xFEa", 1).is_err());
        assert_eq!(Input::Text(Vec::new()).decode(b"\n"), Ok(b"\n".into()));
    }
}
