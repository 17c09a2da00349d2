//! Collects the settings that the scripts of container images and the JVM's options imply. They
//! depend on the explicit settings: a key store, for example, matters only if a listener uses TLS.

use std::path::Path;

use crate::error::SettingError;
use crate::files::read_value;
use crate::layers::Variable;
use crate::settings::secured_protocols;
use crate::values::{Layer, Values};

/// The inputs of the translation, and its results so far.
pub(super) struct Implied<'a> {
    pub(super) variables: &'a [(String, String)],
    /// The settings of the file, the ordinary variables and the command line.
    pub(super) explicit: &'a Values,
    /// The directory that the images' fixed paths are relative to.
    pub(super) root: &'a Path,
    /// The implied settings. They rank above the file and below the ordinary variables.
    pub(super) settings: Vec<Variable>,
    pub(super) errors: Vec<SettingError>,
}

/// The value of a variable, unless it is empty.
pub(super) fn variable<'a>(variables: &'a [(String, String)], name: &str) -> Option<&'a str> {
    let found = variables.iter().find(|(other, value)| other == name && !value.is_empty());
    found.map(|(_, value)| value.as_str())
}

/// The name of `key` for one listener.
pub(super) fn listener_key(listener: &str, key: &str) -> String {
    format!("listener.name.{}.{key}", listener.to_ascii_lowercase())
}

impl<'a> Implied<'a> {
    pub(super) fn variable(&self, name: &str) -> Option<&'a str> {
        variable(self.variables, name)
    }

    /// The explicit value of `key`, unless it is empty.
    pub(super) fn given(&self, key: &str) -> Option<&'a str> {
        self.explicit.given(key).map(|(text, _)| text.trim()).filter(|text| !text.is_empty())
    }

    /// Whether `key` has an explicit or an implied value.
    pub(super) fn has(&self, key: &str) -> bool {
        self.given(key).is_some() || self.settings.iter().any(|it| it.key == key)
    }

    /// Whether `key` is set in a layer that an implied value would not override.
    pub(super) fn is_overridden(&self, key: &str) -> bool {
        self.explicit.given(key).is_some_and(|(_, layer)| layer > Layer::File)
    }

    fn has_for(&self, listener: &str, key: &str) -> bool {
        self.has(key) || self.has(&listener_key(listener, key))
    }

    pub(super) fn has_key_store(&self, listener: &str) -> bool {
        self.has_for(listener, "ssl.keystore.location")
            || self.has_for(listener, "ssl.keystore.key")
    }

    pub(super) fn has_trust_store(&self, listener: &str) -> bool {
        self.has_for(listener, "ssl.truststore.location")
            || self.has_for(listener, "ssl.truststore.certificates")
    }

    pub(super) fn tls_listeners(&self) -> Vec<String> {
        let all = secured_protocols(self.explicit).into_iter();
        all.filter(|(_, protocol)| protocol.uses_tls()).map(|(name, _)| name).collect()
    }

    /// Sets `key`. Errors about it will name `cause`, the variable to change.
    pub(super) fn set(&mut self, key: &str, value: &str, cause: &str) {
        let (key, value) = (key.to_owned(), value.to_owned());
        self.settings.push(Variable { name: Some(cause.to_owned()), key, value });
    }

    /// Sets `key` unless it has a value.
    pub(super) fn set_default(&mut self, key: &str, value: &str, cause: &str) {
        if !self.has(key) {
            self.set(key, value, cause);
        }
    }

    /// Sets `key` for one listener, unless that has a value for it.
    pub(super) fn default_for(&mut self, listener: &str, key: &str, value: &str, cause: &str) {
        if !self.has_for(listener, key) {
            self.set(&listener_key(listener, key), value, cause);
        }
    }

    /// Reads a file that `variable` calls for. The start is refused if that fails.
    pub(super) fn read(&mut self, path: &Path, variable: &str) -> Option<String> {
        let value = self.variable(variable).unwrap_or("null");
        let text = read_value(path).map_err(|reason| self.refuse(variable, value, reason)).ok()?;
        Some(text.trim_end_matches(['\r', '\n']).to_owned())
    }

    pub(super) fn refuse(&mut self, variable: &str, value: &str, reason: impl Into<String>) {
        self.errors.push(SettingError::conflict(variable, value, reason));
    }
}
