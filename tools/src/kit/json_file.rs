//! The JSON input files of commands: an object with a list, whose entries are reported by line
//! number.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;

use serde_json::Value;
use serde_json::value::RawValue;

use super::Stop;

/// A file that holds a JSON object.
pub(crate) struct JsonFile {
    path: String,
    text: String,
    object: Value,
}

impl JsonFile {
    /// # Errors
    /// Fails if the file cannot be read or does not hold a JSON object.
    pub(crate) fn read(path: &str) -> Result<Self, Stop> {
        let text = ottla_config::read_text(Path::new(path))
            .map_err(|error| Stop::error(format!("cannot read {path}: {error}")))?;
        Self::parse(path, text)
    }

    /// Like [`read`](Self::read), given the file's contents.
    pub(crate) fn parse(path: &str, text: String) -> Result<Self, Stop> {
        let why = match text.parse() {
            Ok(object @ Value::Object(_)) => return Ok(Self { path: path.into(), text, object }),
            Ok(other) => format!("expected a JSON object {{..}}, not {other}"),
            Err(error) => format!("the file is not JSON: {error}"),
        };
        Err(Stop::error(format!("{path}: {why}")))
    }

    /// Returns a field of the object.
    pub(crate) fn get(&self, key: &str) -> Option<&Value> {
        self.object.get(key)
    }

    /// Builds an error about the file as a whole.
    pub(crate) fn error(&self, why: impl Display) -> Stop {
        Stop::error(format!("{}: {why}", self.path))
    }

    /// Maps each entry of the list `key` through `read`.
    ///
    /// # Errors
    /// Fails if the list is missing or `read` fails. The error names the line on which the entry
    /// starts.
    pub(crate) fn entries<T>(
        &self,
        key: &str,
        mut read: impl FnMut(&Value) -> Result<T, String>,
    ) -> Result<Vec<T>, Stop> {
        let entries = match self.get(key) {
            Some(Value::Array(entries)) => entries,
            Some(other) => {
                return Err(self.error(format!("{key:?} must be a list [..], not {other}")));
            }
            None => return Err(self.error(format!("{key:?} is missing"))),
        };
        let wrong = |index, why| match self.line_of(key, index) {
            Some(line) => Stop::error(format!("{}, line {line}: {why}", self.path)),
            None => self.error(why),
        };
        let all = entries.iter().enumerate();
        all.map(|(index, entry)| read(entry).map_err(|why| wrong(index, why))).collect()
    }

    fn line_of(&self, key: &str, index: usize) -> Option<usize> {
        let fields: BTreeMap<String, &RawValue> = serde_json::from_str(&self.text).ok()?;
        let entries: Vec<&RawValue> = serde_json::from_str(fields.get(key)?.get()).ok()?;
        // A `RawValue` borrows from `self.text`, so the difference of the addresses is the entry's
        // byte position in the file.
        let start = entries.get(index)?.get().as_ptr().addr() - self.text.as_ptr().addr();
        Some(self.text.get(..start)?.matches('\n').count() + 1)
    }
}
