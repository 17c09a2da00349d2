//! Translates Kafka client properties, from files and `key=value` arguments, into this client's
//! configuration.

mod mapping;

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use crate::{Security, SecurityError};

const PROVIDERS: &str = "config.providers";

/// Why client properties cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PropertyError(String);

impl PropertyError {
    fn new(reason: impl fmt::Display) -> Self {
        Self(reason.to_string())
    }
}

/// Client properties by name. Tracks which of them have been read.
#[derive(Clone, Debug, Default)]
pub struct Properties {
    values: BTreeMap<String, String>,
    /// The file that each value came from, if any.
    files: BTreeMap<String, String>,
    used: RefCell<BTreeSet<String>>,
    /// The values that have placeholders of config providers (KIP-421), or why each is unknown.
    resolved: OnceCell<BTreeMap<String, Result<String, String>>>,
    /// What the security settings among `values` amount to.
    security: OnceCell<Security>,
}

impl Properties {
    /// Reads a properties file.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn file(path: &str) -> Result<Self, PropertyError> {
        let pairs = ottla_config::read_client_properties(Path::new(path));
        let values: BTreeMap<_, _> = pairs.map_err(PropertyError::new)?.into_iter().collect();
        let files = values.keys().map(|key| (key.clone(), path.to_owned())).collect();
        Ok(Self { values, files, ..Self::default() })
    }

    /// Adds `key=value` arguments. One without `=` sets its key to the empty string, as
    /// `CommandLineUtils.parseKeyValueArgs` does.
    pub fn pairs<'a>(&mut self, words: impl IntoIterator<Item = &'a str>) {
        for word in words {
            let (key, value) = word.split_once('=').unwrap_or((word, ""));
            self.set(key, value);
        }
    }

    /// Sets a property.
    pub fn set(&mut self, key: &str, value: &str) {
        self.security.take();
        self.resolved.take();
        self.files.remove(key);
        self.values.insert(key.to_owned(), value.to_owned());
    }

    /// Merges in `other`, whose values take precedence.
    pub fn extend(&mut self, other: Self) {
        self.security.take();
        self.resolved.take();
        self.files.retain(|key, _| !other.values.contains_key(key));
        self.files.extend(other.files);
        self.values.extend(other.values);
    }

    /// Returns the suffix for an error about `key`: its file and line, or nothing if it is not from
    /// a file.
    pub fn origin(&self, key: &str) -> String {
        let Some(file) = self.files.get(key) else { return String::new() };
        match ottla_config::line_of(Path::new(file), key) {
            Some(line) => format!(" (set in {file}, line {line})"),
            None => format!(" (set in {file})"),
        }
    }

    /// Builds the error for an invalid value, saying what is expected.
    pub fn invalid(&self, key: &str, text: &str, wanted: &str) -> PropertyError {
        let origin = self.origin(key);
        // A resolved value may be a secret, so show its placeholder.
        let written = self.values.get(key).filter(|_| self.resolved().contains_key(key));
        let text = written.map_or(text, String::as_str);
        PropertyError::new(format!("{key}={text} is invalid: it must be {wanted}{origin}"))
    }

    /// Returns a property's value and marks it as used.
    pub fn get(&self, key: &str) -> Option<&str> {
        let value = self.value(key)?;
        self.used.borrow_mut().insert(key.to_owned());
        Some(value.trim())
    }

    fn value(&self, key: &str) -> Option<&String> {
        let resolved = self.resolved().get(key).and_then(|value| value.as_ref().ok());
        resolved.or_else(|| self.values.get(key))
    }

    fn resolved(&self) -> &BTreeMap<String, Result<String, String>> {
        self.resolved.get_or_init(|| {
            if !self.values.contains_key(PROVIDERS) {
                return BTreeMap::new();
            }
            let environment: Vec<_> = std::env::vars_os()
                .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
                .collect();
            let resolve =
                |text| ottla_config::resolve_client_property(&self.values, &environment, text);
            let indirect = self.values.iter().filter(|(_, text)| text.contains("${"));
            indirect.map(|(key, text)| (key.clone(), resolve(text))).collect()
        })
    }

    /// Fails if an id, or a property that was read, has a placeholder that cannot be resolved.
    fn check_resolved(&self) -> Result<(), SecurityError> {
        for (key, value) in self.resolved() {
            if let Err(reason) = value
                && (key.ends_with(".id") || self.used.borrow().contains(key))
            {
                return Err(SecurityError::new(key, reason));
            }
        }
        Ok(())
    }

    /// Iterates over all properties as they were written, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Returns a property as a number.
    ///
    /// # Errors
    /// Fails if the value is not a number.
    pub fn number<T: FromStr>(&self, key: &str) -> Result<Option<T>, PropertyError> {
        let Some(text) = self.get(key) else { return Ok(None) };
        text.parse().map(Some).map_err(|_| self.invalid(key, text, "a number in the valid range"))
    }

    /// Returns a boolean property.
    ///
    /// # Errors
    /// Fails if the value is neither `true` nor `false`.
    pub fn flag(&self, key: &str) -> Result<Option<bool>, PropertyError> {
        match self.get(key) {
            None => Ok(None),
            Some(text) if text.eq_ignore_ascii_case("true") => Ok(Some(true)),
            Some(text) if text.eq_ignore_ascii_case("false") => Ok(Some(false)),
            Some(text) => Err(self.invalid(key, text, "true or false")),
        }
    }

    /// Sets `field` from a property in milliseconds, if present.
    ///
    /// # Errors
    /// Fails if the value is not a number.
    fn millis(&self, key: &str, field: &mut Duration) -> Result<(), PropertyError> {
        if let Some(millis) = self.number::<u64>(key)? {
            *field = Duration::from_millis(millis);
        }
        Ok(())
    }

    /// Sets `field` from a property, if present.
    ///
    /// # Errors
    /// Fails if the value is not a number.
    fn read_into<T: FromStr>(&self, key: &str, field: &mut T) -> Result<(), PropertyError> {
        if let Some(value) = self.number(key)? {
            *field = value;
        }
        Ok(())
    }

    /// Returns the security protocol with its settings. Stores are read and decrypted only once.
    fn security(&self) -> Result<&Security, PropertyError> {
        if let Some(security) = self.security.get() {
            return Ok(security);
        }
        let security = self.read_security().map_err(|error| self.with_origin(&error))?;
        Ok(self.security.get_or_init(|| security))
    }

    pub(crate) fn read_security(&self) -> Result<Security, SecurityError> {
        Security::from_properties(self.security_values()?)
    }

    /// The security protocol and the properties that it uses, with their placeholders resolved.
    pub(crate) fn security_values(&self) -> Result<BTreeMap<String, String>, SecurityError> {
        let protocol = self.get("security.protocol").unwrap_or_default().to_ascii_uppercase();
        let is_used = |key: &&String| {
            protocol.ends_with("SSL") && (key.starts_with("ssl.") || key.starts_with("enable.ssl."))
                || protocol.starts_with("SASL") && key.starts_with("sasl.")
                || *key == "security.protocol"
        };
        self.used.borrow_mut().extend(self.values.keys().filter(is_used).cloned());
        self.check_resolved()?;
        let keys = self.values.keys().filter(is_used);
        Ok(keys.filter_map(|key| Some((key.clone(), self.value(key)?.clone()))).collect())
    }

    fn with_origin(&self, error: &SecurityError) -> PropertyError {
        PropertyError(format!("{error}{}", self.origin(&error.key)))
    }

    /// The keys that were never read.
    pub(crate) fn unused(&self) -> Vec<&str> {
        let used = self.used.borrow();
        let keys = self.values.keys().map(String::as_str);
        keys.filter(|key| !used.contains(*key) && !key.starts_with(PROVIDERS)).collect()
    }

    /// Joins keys for a warning. It hides the lines of a PEM key that was pasted without
    /// backslashes, which read as keys without a value.
    pub(crate) fn list(&self, keys: &[&str]) -> String {
        let shown = keys.iter().map(|&key| {
            let is_empty = self.values.get(key).is_none_or(|it| it.trim_matches('=').is_empty());
            if is_empty && !key.contains('.') { "[hidden]" } else { key }
        });
        let mut shown: Vec<&str> = shown.collect();
        shown.dedup();
        shown.join(", ")
    }

    /// Warns on stderr about properties that were never read.
    pub fn warn_of_unused(&self) {
        let unused = self.unused();
        if !unused.is_empty() {
            eprintln!("WARN settings without effect here: {}", self.list(&unused));
        }
    }
}

#[cfg(test)]
mod tests;
