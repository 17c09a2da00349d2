//! Opens an imported file as text.

use std::io::{Cursor, Read};

use encoding_rs::{Encoding, UTF_8};

pub(super) const BUFFER_BYTES: usize = 64 << 10;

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
    ottla_config::utf8_reader(Cursor::new(start).chain(file), named).map_err(|it| it.to_string())
}
