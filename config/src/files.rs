//! Reads text and property files, handling byte-order marks and non-ASCII characters.

use std::io::{self, Read};
use std::path::Path;

use encoding_rs::mem::decode_latin1;
use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};
use java_properties::{LineContent, PropertiesIter};

use crate::error::SettingError;
use crate::text::utf8_reader;

/// Key-value pairs in file order.
type Pairs = Vec<(String, String)>;

/// Settings that name directories.
pub(crate) const DIRECTORIES: [&str; 3] = ["log.dir", "log.dirs", "metadata.log.dir"];

/// The size limit for a file that holds one value, in bytes.
const MAX_VALUE_BYTES: u64 = 1 << 20;

/// Reads a file that holds the value of one setting. The error is a reason for the operator.
pub(crate) fn read_value(file: &Path) -> Result<String, String> {
    let mut text = String::new();
    let read = std::fs::File::open(file)
        .and_then(|opened| opened.take(MAX_VALUE_BYTES + 1).read_to_string(&mut text))
        .map_err(|error| format!("cannot read {}: {error}", file.display()))?;
    if u64::try_from(read).is_ok_and(|read| read <= MAX_VALUE_BYTES) {
        Ok(text)
    } else {
        Err(format!("{} is larger than {MAX_VALUE_BYTES} bytes", file.display()))
    }
}

/// Applies the escapes and line continuations of property files to `value`, because container
/// images paste variables into such a file. What would not survive that is kept: a line break
/// without a backslash, and a value with a malformed escape.
pub(crate) fn unescape(value: &str) -> String {
    let value = value.trim_end_matches(['\r', '\n']);
    if !value.contains('\\') {
        return value.to_owned();
    }
    let (mut text, mut separator) = (String::new(), "key=");
    for line in value.lines() {
        text.extend([separator, line]);
        let backslashes = line.len() - line.trim_end_matches('\\').len();
        separator = if backslashes % 2 == 1 { "\n" } else { "\\n" };
    }
    match properties(Path::new(""), &text).as_deref() {
        Ok([(_, parsed)]) => parsed.clone(),
        _ => value.to_owned(),
    }
}

/// Reads a text file as UTF-8, or in the encoding given by its byte-order mark.
///
/// # Errors
/// The file cannot be read, or has another encoding.
pub fn read_text(path: &Path) -> io::Result<String> {
    let wrong = "the file is not valid UTF-8: save it as UTF-8";
    String::from_utf8(FileContents::read(path)?.bytes)
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, wrong))
}

/// Reads a property file as `java.util.Properties` does, unless a byte-order mark specifies the
/// encoding.
///
/// # Errors
/// The file cannot be read, or has a syntax error.
pub fn read_properties(path: &Path) -> Result<Vec<(String, String)>, SettingError> {
    let saved = FileContents::read(path).map_err(unreadable(path))?;
    properties(path, &saved.text())
}

/// Reads a client's property file as the client that it was written for does: a file with
/// librdkafka's credentials is UTF-8 without escapes, and any other is read as Java reads it.
///
/// # Errors
/// The file cannot be read, or has a syntax error.
#[doc(hidden)]
pub fn read_client_properties(path: &Path) -> Result<Vec<(String, String)>, SettingError> {
    let saved = FileContents::read(path).map_err(unreadable(path))?;
    librdkafka_properties(&saved.bytes).map_or_else(|| properties(path, &saved.text()), Ok)
}

/// Parses `key=value` lines. Returns `None` unless the file is meant for librdkafka.
fn librdkafka_properties(bytes: &[u8]) -> Option<Pairs> {
    const LIBRDKAFKA: [&str; 4] =
        ["sasl.password", "sasl.oauthbearer.client.secret", "ssl.ca.location", "ssl.key.location"];
    let lines = str::from_utf8(bytes).ok()?.lines().map(str::trim);
    let mut pairs = Pairs::new();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (key, value) = line.split_once('=')?;
        let (key, value) = (key.trim(), value.trim());
        let is_secret = key.ends_with(".password") || key.ends_with(".secret");
        // An escape in an address or a PEM text shows that the file has Java's syntax.
        if key == "sasl.jaas.config" || !is_secret && key != "sasl.username" && value.contains('\\')
        {
            return None;
        }
        pairs.push((key.to_owned(), value.to_owned()));
    }
    pairs.iter().any(|(key, _)| LIBRDKAFKA.contains(&key.as_str())).then_some(pairs)
}

/// [`read_properties`] for a file that is UTF-8 unless a byte-order mark says otherwise.
///
/// # Errors
/// The file cannot be read, has another encoding, or has a syntax error.
#[doc(hidden)]
pub fn read_properties_as_utf8(path: &Path) -> Result<Pairs, SettingError> {
    properties(path, &read_text(path).map_err(unreadable(path))?)
}

/// A broker's property file.
#[derive(Default)]
pub(crate) struct SettingsFile {
    /// What [`read_properties`] returns.
    pub(crate) pairs: Pairs,
    /// The file in the other encodings in which Kafka or an earlier release may have read it. They
    /// are never applied: they show where data lies that `pairs` would leave behind.
    pub(crate) other_readings: Vec<Pairs>,
}

impl SettingsFile {
    pub(crate) fn read(path: &Path) -> Result<Self, SettingError> {
        let saved = FileContents::read(path).map_err(unreadable(path))?;
        let text = saved.text();
        let readings = [
            decode_latin1(&saved.bytes),
            String::from_utf8_lossy(&saved.bytes),
            WINDOWS_1252.decode_without_bom_handling(&saved.bytes).0,
        ];
        let others = readings.iter().filter(|other| **other != text);
        let other_readings = others.filter_map(|other| properties(path, other).ok()).collect();
        Ok(Self { pairs: properties(path, &text)?, other_readings })
    }
}

/// The number of the last line that sets `key` in a property file.
#[must_use]
pub fn line_of(path: &Path, key: &str) -> Option<usize> {
    // Read the file again only if it is a regular file: a pipe cannot be read a second time.
    let saved = path.is_file().then(|| FileContents::read(path))?.ok()?;
    let text = saved.text();
    let lines = PropertiesIter::new_with_encoding(text.as_bytes(), UTF_8).map_while(Result::ok);
    let own =
        lines.filter(|line| matches!(line.content(), LineContent::KVPair(it, _) if it == key));
    own.last().map(|line| line.line_number())
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> SettingError {
    move |source| SettingError::File { path: path.to_owned(), source }
}

/// The contents of a file, without the byte-order mark.
struct FileContents {
    /// The contents, converted to UTF-8 if there was a byte-order mark.
    bytes: Vec<u8>,
    has_bom: bool,
}

impl FileContents {
    fn read(path: &Path) -> io::Result<Self> {
        if path.is_dir() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        let saved = std::fs::read(path)?;
        let (mut bytes, has_bom) = (Vec::new(), Encoding::for_bom(&saved).is_some());
        utf8_reader(saved.as_slice(), UTF_8)?.read_to_end(&mut bytes)?;
        if has_bom && str::from_utf8(&bytes).is_err() {
            let reason = "the file has a UTF-8 byte-order mark but is not valid in that encoding";
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        Ok(Self { bytes, has_bom })
    }

    /// Decodes the contents as a property file: Latin-1, unless there was a byte-order mark.
    fn text(&self) -> std::borrow::Cow<'_, str> {
        if self.has_bom { String::from_utf8_lossy(&self.bytes) } else { decode_latin1(&self.bytes) }
    }
}

fn properties(path: &Path, text: &str) -> Result<Pairs, SettingError> {
    // Append a newline, so that a backslash at the very end of the file is parsed as a line
    // continuation with nothing after it.
    let text = format!("{text}\n");
    let mut pairs = Vec::new();
    PropertiesIter::new_with_encoding(text.as_bytes(), UTF_8)
        .read_into(|key, value| pairs.push((key, value)))
        .map_err(|error| SettingError::Syntax {
            path: path.to_owned(),
            reason: match error.line_number() {
                Some(line) => format!("line {line}: {error}"),
                None => error.to_string(),
            },
        })?;
    Ok(pairs)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str) -> Vec<u8> {
        let units = std::iter::once(0xFEFF).chain(text.encode_utf16());
        units.flat_map(u16::to_le_bytes).collect()
    }

    fn saved(bytes: &[u8]) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), bytes).expect("written");
        file
    }

    fn directory(bytes: &[u8]) -> String {
        let pairs = read_properties(saved(bytes).path()).expect("readable");
        let found = pairs.into_iter().find(|(key, _)| key == "log.dirs");
        found.expect("it is there").1
    }

    #[test]
    fn a_mark_names_the_encoding() {
        for bytes in [utf16("käse\n"), "\u{feff}käse\n".into(), "käse\n".into()] {
            assert_eq!(read_text(saved(&bytes).path()).expect("readable"), "käse\n");
        }
        for bytes in [&b"k\xe4se"[..], &b"\xef\xbb\xbfk\xe4se"[..], &b"\xff\xfea"[..]] {
            assert!(read_text(saved(bytes).path()).is_err(), "{bytes:?}");
        }
        let pairs = |bytes: &[u8]| read_properties(saved(bytes).path()).expect("readable");
        let rack = |name: &str| vec![("broker.rack".to_owned(), name.to_owned())];
        assert_eq!(pairs("\u{feff}broker.rack=Köln".as_bytes()), rack("Köln"));
        assert_eq!(pairs(b"broker.rack=K\xf6ln"), rack("Köln"));
    }

    #[test]
    fn a_backslash_at_the_end_continues_with_nothing() {
        for end in ["\\", "\\\n", "\\\r\n  ", ""] {
            assert_eq!(directory(format!("a=1\nlog.dirs=data/a{end}").as_bytes()), "data/a");
        }
    }
}
