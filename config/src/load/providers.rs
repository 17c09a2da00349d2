//! Config providers (KIP-297, KIP-421): replaces `${provider:[path:]key}` in the static settings.
//!
//! `config.providers` lists the provider names, and `config.providers.NAME.class` selects one of
//! Kafka's three built-in providers for each. Kafka keeps a placeholder that it cannot resolve as
//! the value. Ottla rejects it, because a rack or a directory named after the placeholder looks
//! valid and is never what the operator meant.

use std::collections::BTreeMap;
use std::path::Path;

use regex_lite::Regex;

use super::notice::Notice;
use crate::error::SettingError;
use crate::files::{DIRECTORIES, read_properties_as_utf8, read_value};
use crate::placeholder::{self, Placeholder};
use crate::settings::is_unused_security_key;
use crate::values::Values;

const PROVIDERS: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider";

/// Whether `key` configures a provider, as `config.providers.env.class` does.
pub(super) fn is_provider_key(key: &str) -> bool {
    key.strip_prefix(PROVIDERS).is_some_and(|rest| rest.starts_with('.'))
}

/// Replaces the placeholders in `values`, and returns an error for each key that Ottla acts on and
/// that cannot be resolved. Any other such key is removed with a notice, so that a file written
/// for Kafka is not rejected over a password that Ottla would not use.
pub(super) fn resolve(
    values: &mut Values,
    environment: &[(String, String)],
    notices: &mut Vec<Notice>,
) -> Vec<SettingError> {
    let written = values.clone();
    let providers = Providers { text_of: &|key| written.text(key), environment };
    let mut unresolved = Vec::new();
    for (key, given) in written.fixed() {
        if is_provider_key(key) || placeholder::find(&given.text).is_none() {
            continue;
        }
        match providers.substitute(key, &given.text) {
            Ok(text) => values.set_resolved(key, &text),
            Err(reason) => unresolved.push((key, &given.text, reason)),
        }
    }
    // Which keys matter depends on the listeners, which may have been placeholders themselves.
    let mut errors = Vec::new();
    for (key, text, reason) in unresolved {
        if placeholder::must_resolve(key) && !is_unused_security_key(values, key) {
            errors.push(SettingError::conflict(key, text, reason));
        } else {
            *values = values.clone().without(&[key]);
            let said = "no effect; its placeholder cannot be resolved.";
            notices.push(Notice::Noted { key: key.to_owned(), said });
        }
    }
    errors
}

/// Replaces the placeholders in `text`, a value among a client's `properties`. One that names no
/// listed provider stays as it is, as in Kafka's clients: it may be part of a password.
///
/// # Errors
/// Returns why a placeholder cannot be resolved.
#[doc(hidden)]
pub fn resolve_client_property(
    properties: &BTreeMap<String, String>,
    environment: &[(String, String)],
    text: &str,
) -> Result<String, String> {
    let providers =
        Providers { text_of: &|key| properties.get(key).map(String::as_str), environment };
    let (mut resolved, mut rest) = (String::new(), text);
    while let Some(found) = placeholder::find(rest) {
        if providers.is_listed(found.provider) {
            resolved.push_str(found.before);
            resolved.push_str(&providers.look_up(&found)?);
        } else {
            resolved.push_str(rest.strip_suffix(found.after).unwrap_or(rest));
        }
        rest = found.after;
    }
    Ok(resolved + rest)
}

impl Values {
    /// Reads the value of `key` again, if config providers take it from files. The error says why
    /// that fails. Blocks.
    #[must_use]
    pub fn read_again(&self, key: &str) -> Option<Result<String, String>> {
        let (_, written) = self.provided().find(|(provided, _)| *provided == key)?;
        // Dynamic settings must not change the providers or their allowed paths.
        let values = &self.with_dynamic(&Default::default(), &Default::default());
        let providers = Providers { text_of: &|key| values.text(key), environment: &[] };
        let mut all =
            std::iter::successors(placeholder::find(written), |it| placeholder::find(it.after));
        let has_variable = all.any(|it| it.path.is_empty());
        (!has_variable).then(|| providers.substitute(key, written))
    }
}

/// The configured providers. Errors are reasons for the operator, and never quote a resolved value.
struct Providers<'a> {
    text_of: &'a dyn Fn(&str) -> Option<&'a str>,
    environment: &'a [(String, String)],
}

impl Providers<'_> {
    /// Replaces every placeholder in `text`, the value of `key`. Replacements are not scanned
    /// again.
    fn substitute(&self, key: &str, text: &str) -> Result<String, String> {
        // Releases without providers took the placeholder for a directory name. Resolving it now
        // would start the broker on another, empty directory.
        let is_in_use = |dir: &&str| placeholder::find(dir).is_some() && Path::new(dir).is_dir();
        if DIRECTORIES.contains(&key)
            && let Some(dir) = text.split(',').map(str::trim).find(is_in_use)
        {
            return Err(format!(
                "a directory is literally named {dir}: move it to the path that the placeholder \
                 stands for"
            ));
        }
        let (mut resolved, mut rest) = (String::new(), text);
        while let Some(found) = placeholder::find(rest) {
            resolved.push_str(found.before);
            resolved.push_str(&self.look_up(&found)?);
            rest = found.after;
        }
        Ok(resolved + rest)
    }

    fn is_listed(&self, name: &str) -> bool {
        let names = (self.text_of)(PROVIDERS);
        names.is_some_and(|names| names.split(',').any(|listed| listed.trim() == name))
    }

    fn look_up(&self, found: &Placeholder<'_>) -> Result<String, String> {
        let name = found.provider;
        let Some(class) = self.setting(name, "class").filter(|_| self.is_listed(name)) else {
            let class = match name {
                "file" => "File",
                "dir" | "directory" => "Directory",
                _ => "EnvVar",
            };
            return Err(format!(
                "no config provider is named {name}: add {name} to {PROVIDERS} and set \
                 {PROVIDERS}.{name}.class={PACKAGE}.{class}ConfigProvider"
            ));
        };
        match class.strip_prefix(PACKAGE) {
            Some(".EnvVarConfigProvider") => self.variable(found),
            Some(".FileConfigProvider") => self.property(found),
            Some(".DirectoryConfigProvider") => self.file_contents(found),
            _ => Err(format!(
                "the config provider {class} is not supported: use EnvVarConfigProvider, \
                 FileConfigProvider or DirectoryConfigProvider from {PACKAGE}"
            )),
        }
    }

    /// The value of `config.providers.PROVIDER.SUFFIX`, unless it is empty.
    fn setting(&self, provider: &str, suffix: &str) -> Option<&str> {
        let text = (self.text_of)(&format!("{PROVIDERS}.{provider}.{suffix}"));
        text.map(str::trim).filter(|text| !text.is_empty())
    }

    /// `${env:NAME}`: an environment variable (KIP-887).
    fn variable(&self, found: &Placeholder<'_>) -> Result<String, String> {
        let Placeholder { provider, path, key, .. } = *found;
        if !path.is_empty() {
            return Err(format!(
                "this provider takes no path or default: use ${{{provider}:NAME}}"
            ));
        }
        if let Some(pattern) = self.setting(provider, "param.allowlist.pattern") {
            let setting = format!("{PROVIDERS}.{provider}.param.allowlist.pattern");
            let allowed = Regex::new(&format!("^(?:{pattern})$"))
                .map_err(|error| format!("{setting} is not a regular expression: {error}"))?;
            if !allowed.is_match(key) {
                return Err(format!("{setting} does not allow the variable {key}"));
            }
        }
        let value = self.environment.iter().find(|(name, _)| name == key);
        value
            .map(|(_, value)| value.clone())
            .ok_or_else(|| format!("the environment variable {key} is not set"))
    }

    /// `${file:PATH:KEY}`: a key of a property file.
    fn property(&self, found: &Placeholder<'_>) -> Result<String, String> {
        let path = self.allowed_path(found)?;
        // Kafka reads this file as UTF-8, unlike `server.properties`.
        let pairs = read_properties_as_utf8(path).map_err(|error| error.to_string())?;
        let value = pairs.into_iter().rfind(|(key, _)| key == found.key);
        value
            .map(|(_, value)| value)
            .ok_or_else(|| format!("{} has no key {}", found.path, found.key))
    }

    /// `${directory:PATH:NAME}`: the contents of a file in a directory.
    fn file_contents(&self, found: &Placeholder<'_>) -> Result<String, String> {
        let file = self.allowed_path(found)?.join(found.key);
        if found.key.contains('/') || !file.is_file() {
            return Err(format!("{} has no file named {}", found.path, found.key));
        }
        read_value(&file)
    }

    /// The placeholder's path, if the provider's `allowed.paths` permits it (KIP-993).
    fn allowed_path<'p>(&self, found: &Placeholder<'p>) -> Result<&'p Path, String> {
        let Placeholder { provider, path, .. } = *found;
        if path.is_empty() {
            return Err(format!("this provider needs a path: use ${{{provider}:PATH:KEY}}"));
        }
        let Some(allowed) = self.setting(provider, "param.allowed.paths") else {
            return Ok(Path::new(path));
        };
        let real =
            std::fs::canonicalize(path).map_err(|error| format!("cannot read {path}: {error}"))?;
        let mut roots = allowed.split(',').filter_map(|it| std::fs::canonicalize(it.trim()).ok());
        if roots.any(|root| real.starts_with(root)) {
            Ok(Path::new(path))
        } else {
            Err(format!("{PROVIDERS}.{provider}.param.allowed.paths does not allow {path}"))
        }
    }
}
