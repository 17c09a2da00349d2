//! Converts text to UTF-8 while it is read: files, uploads and standard input.
//!
//! `encoding_rs_io` would replace malformed input by U+FFFD, and hold back a short typed line.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

const BUFFER_BYTES: usize = 64 << 10;

/// Reads `input` in the encoding of its byte-order mark, or else in `unmarked`. UTF-8 is passed on
/// unchecked. In another encoding, malformed input is a read error that names its line.
///
/// # Errors
/// The first bytes cannot be read.
#[doc(hidden)]
pub fn utf8_reader<'a>(
    input: impl Read + 'a,
    unmarked: &'static Encoding,
) -> io::Result<Box<dyn Read + 'a>> {
    let (mut input, mut start) = (input.take(u64::MAX), Vec::new());
    // Only the beginning of a mark waits for more input.
    while input.limit() > 0 && matches!(start[..], [] | [0xef | 0xfe | 0xff] | [0xef, 0xbb]) {
        if input.by_ref().take(1).read_to_end(&mut start)? == 0 {
            // A terminal reports its end only once.
            input.set_limit(0);
        }
    }
    let (encoding, mark_bytes) = Encoding::for_bom(&start).unwrap_or((unmarked, 0));
    let rest = Cursor::new(start.split_off(mark_bytes)).chain(input);
    if encoding == UTF_8 {
        return Ok(Box::new(rest));
    }
    Ok(Box::new(Transcoder {
        input: BufReader::with_capacity(BUFFER_BYTES, rest),
        decoder: encoding.new_decoder_without_bom_handling(),
        decoded: Cursor::default(),
        line: 1,
        is_malformed: false,
        has_ended: false,
    }))
}

struct Transcoder<R> {
    input: R,
    decoder: Decoder,
    decoded: Cursor<Vec<u8>>,
    /// The line in which `decoded` ends.
    line: usize,
    /// Whether malformed input follows `decoded`.
    is_malformed: bool,
    has_ended: bool,
}

impl<R: BufRead> Read for Transcoder<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.decoded.fill_buf()?.is_empty() {
            if self.is_malformed {
                let (line, name) = (self.line, self.decoder.encoding().name());
                let reason = format!("line {line} is not valid {name}");
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
            if self.has_ended {
                break;
            }
            let input = self.input.fill_buf()?;
            self.has_ended = input.is_empty();
            let mut text = vec![0; BUFFER_BYTES];
            let (result, read, written) =
                self.decoder.decode_to_utf8_without_replacement(input, &mut text, self.has_ended);
            self.input.consume(read);
            text.truncate(written);
            self.line += text.iter().filter(|byte| **byte == b'\n').count();
            self.is_malformed = matches!(result, DecoderResult::Malformed(..));
            self.decoded = Cursor::new(text);
        }
        self.decoded.read(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns its chunks one by one. Reading beyond them stands for a wait, and panics.
    struct Terminal<'a>(Vec<&'a [u8]>);

    impl Read for Terminal<'_> {
        fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
            let length = self.0.first_mut().expect("no wait for more input").read(out)?;
            if self.0[0].is_empty() {
                self.0.remove(0);
            }
            Ok(length)
        }
    }

    fn decoded(bytes: &[u8], chunk: usize) -> io::Result<Vec<u8>> {
        let input = Terminal(bytes.chunks(chunk).chain([&[][..]]).collect());
        let mut text = Vec::new();
        utf8_reader(input, UTF_8)?.read_to_end(&mut text).map(|_| text)
    }

    #[test]
    fn a_byte_order_mark_is_detected_across_chunks() {
        for text in ["", "käse 🧀\r\n"] {
            let marked = format!("\u{feff}{text}");
            let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [text.as_bytes(), marked.as_bytes(), &little, &big] {
                for chunk in [1, 2, 3, 99] {
                    assert_eq!(decoded(bytes, chunk).unwrap(), text.as_bytes(), "{bytes:?}");
                }
            }
        }
    }

    #[test]
    fn bytes_without_a_mark_are_kept() {
        for bytes in [&b"\xEF\xBB"[..], b"\xFF\x00", b"k\xE4se"] {
            assert_eq!(decoded(bytes, 1).unwrap(), bytes);
        }
    }

    #[test]
    fn broken_utf_16_is_an_error_with_its_line() {
        let (half_unit, lone_surrogate) = (b"\xFF\xFE\n\0a", b"\xFF\xFE\n\0\0\xD8a\0");
        for bytes in [&half_unit[..], lone_surrogate] {
            assert_eq!(decoded(bytes, 99).unwrap_err().to_string(), "line 2 is not valid UTF-16LE");
        }
    }

    #[test]
    fn a_typed_line_is_not_held_back() {
        for typed in ["\n", "a\n"] {
            let reader = utf8_reader(Terminal(vec![typed.as_bytes()]), UTF_8).unwrap();
            let mut line = String::new();
            BufReader::new(reader).read_line(&mut line).unwrap();
            assert_eq!(line, typed);
        }
    }
}
