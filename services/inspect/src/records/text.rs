//! Converts a file to UTF-8 while it is read.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

pub(super) const BUFFER_BYTES: usize = 64 << 10;
/// Stands for malformed input. It is never valid UTF-8, so the parser reports it with its line.
const MALFORMED: u8 = 0xff;

/// The error for a line that is not UTF-8. Encodings without a byte order mark cannot be told
/// apart, and a wrong guess would change letters unnoticed.
pub(super) fn not_utf8(line: usize) -> String {
    format!(
        "line {line} is not UTF-8: save the file as UTF-8, or set the option encoding, such as \
         to windows-1252"
    )
}

/// Reads `file` in the encoding of its byte order mark, or else in that of `label`, or as UTF-8.
pub(super) fn as_utf8<'a>(
    file: &'a mut dyn Read,
    label: Option<&str>,
) -> Result<Box<dyn Read + 'a>, String> {
    let label = label.unwrap_or("utf-8");
    let named = Encoding::for_label_no_replacement(label.as_bytes());
    let named = named.ok_or_else(|| format!("unknown encoding {label}: try windows-1252"))?;
    let mut start = Vec::new();
    file.take(3).read_to_end(&mut start).map_err(|error| error.to_string())?;
    let (encoding, mark_bytes) = Encoding::for_bom(&start).unwrap_or((named, 0));
    match start[..] {
        [b'P', b'K', 3] | [0xd0, 0xcf, 0x11] | [0x1f, 0x8b, _] => {
            return Err("this is a workbook or an archive: save it as CSV, or unpack it".to_owned());
        }
        [0, ..] | [_, 0, ..] | [0xff, 0xfe, 0] if named == UTF_8 => {
            return Err(
                "line 1 is not UTF-8: save the file as UTF-8, or set the option encoding, \
                        such as to utf-16le"
                    .to_owned(),
            );
        }
        _ => {}
    }
    let rest = Cursor::new(start.split_off(mark_bytes)).chain(file);
    if encoding == UTF_8 {
        return Ok(Box::new(rest));
    }
    Ok(Box::new(Transcoder {
        input: BufReader::with_capacity(BUFFER_BYTES, rest),
        decoder: encoding.new_decoder_without_bom_handling(),
        decoded: Cursor::default(),
        has_ended: false,
    }))
}

struct Transcoder<R> {
    input: R,
    decoder: Decoder,
    decoded: Cursor<Vec<u8>>,
    has_ended: bool,
}

impl<R: BufRead> Read for Transcoder<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.decoded.fill_buf()?.is_empty() && !self.has_ended {
            let input = self.input.fill_buf()?;
            self.has_ended = input.is_empty();
            let mut text = vec![0; BUFFER_BYTES];
            let (result, read, written) =
                self.decoder.decode_to_utf8_without_replacement(input, &mut text, self.has_ended);
            self.input.consume(read);
            text.truncate(written);
            if matches!(result, DecoderResult::Malformed(..)) {
                text.push(MALFORMED);
                self.has_ended = true;
            }
            self.decoded = Cursor::new(text);
        }
        self.decoded.read(out)
    }
}
