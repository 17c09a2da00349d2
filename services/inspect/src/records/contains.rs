//! Finds a text in a record, also where JSON has escaped some of its characters.

use std::borrow::Cow;
use std::sync::LazyLock;

use memchr::memmem::Finder;
use regex::bytes::{Captures, Regex};

/// A run of `\u` escapes is taken together, because two of them may be one character.
static ESCAPE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"(?:\\u[[:xdigit:]]{4})+|\\["\\/bfnrt]"#).expect("the pattern is valid")
});

/// A string may hold JSON, whose strings are then escaped twice.
const MAX_ESCAPE_LEVELS: usize = 2;

/// The text that a record must contain.
pub(super) struct SearchText {
    finder: Finder<'static>,
    ignore_case: bool,
    /// False for plain words, which no library escapes.
    may_be_escaped: bool,
}

impl SearchText {
    pub(super) fn new(text: &str, ignore_case: bool) -> Self {
        let needle =
            if ignore_case { lowercase(text.as_bytes()) } else { text.as_bytes().to_vec() };
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b" -_.".contains(&byte);
        let may_be_escaped = !text.bytes().all(is_plain);
        Self { finder: Finder::new(&needle).into_owned(), ignore_case, may_be_escaped }
    }

    pub(super) fn is_in(&self, bytes: &[u8]) -> bool {
        self.is_in_escaped(bytes, if self.may_be_escaped { MAX_ESCAPE_LEVELS } else { 0 })
    }

    fn is_in_escaped(&self, bytes: &[u8], levels: usize) -> bool {
        let is_found = match self.ignore_case {
            true => self.finder.find(&lowercase(bytes)).is_some(),
            false => self.finder.find(bytes).is_some(),
        };
        is_found
            || levels > 0
                && memchr::memchr(b'\\', bytes).is_some()
                && self.is_in_escaped(&unescape(bytes), levels - 1)
    }
}

/// Converts each character alone, so that a part of a text gives a part of the result.
fn lowercase(bytes: &[u8]) -> Vec<u8> {
    if bytes.is_ascii() {
        return bytes.to_ascii_lowercase();
    }
    let text: String =
        String::from_utf8_lossy(bytes).chars().flat_map(char::to_lowercase).collect();
    text.into_bytes()
}

/// Replaces JSON's escapes wherever they are, because a log line may have JSON after other text.
fn unescape(bytes: &[u8]) -> Cow<'_, [u8]> {
    ESCAPE.replace_all(bytes, |found: &Captures<'_>| {
        let quoted = [b"\"", &found[0], b"\""].concat();
        serde_json::from_slice(&quoted).map_or_else(|_| found[0].to_vec(), String::into_bytes)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_text_is_found_as_typed_and_as_stored() {
        for (text, stored, expected) in [
            ("Zürich", r#"{"city": "Z\u00fcrich"}"#, true),
            (r#""city": "Zürich""#, r#"INFO {"city": "Z\u00FCrich"}"#, true),
            (r"Z\u00fcrich", r#""Z\u00fcrich""#, true),
            (r#"say "hi""#, r#"["say \"hi\""]"#, true),
            ("a/b<😀", r#""a\/b\u003c\ud83d\ude00""#, true),
            (r"C:\new", r#""C:\\new""#, true),
            ("Zürich", r#""{\"city\":\"Z\\u00fcrich\"}""#, true),
            ("Zürich", r#""Z\u00f6rich \ud83d \u12""#, false),
        ] {
            let found = SearchText::new(text, false).is_in(stored.as_bytes());
            assert_eq!(found, expected, "{text} in {stored}");
        }
        assert!(SearchText::new("zürich", true).is_in(br#""Z\u00dcRICH""#));
    }
}
