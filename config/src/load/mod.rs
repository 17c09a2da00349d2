//! Loads the settings at startup. In rising precedence: property file, environment, `--override`.

mod bitnami;
mod container;
#[cfg(test)]
mod container_tests;
mod environment;
mod implied;
mod jvm;
mod legacy;
mod misread_dirs;
mod misspelling;
mod notice;
pub(crate) mod providers;

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

pub use container::is_ottla_image;
pub use jvm::{SystemProperty, jaas_file, system_properties};
pub(crate) use misspelling::advice;
pub use misspelling::{dotted, edits_within, meant_broker_key};
pub use notice::{Notice, closest};

use self::implied::Implied;
use crate::error::SettingError;
use crate::files::{SettingsFile, line_of};
use crate::layers::Source;
use crate::settings::{Settings, definition_of, derive_listeners, invalid_values, open_by_default};
use crate::values::{Layer, Values};

/// Where settings are read from.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// The property file, if one is given.
    pub file: Option<PathBuf>,
    /// The environment variables, in any order.
    pub environment: Vec<(String, String)>,
    /// The `key=value` of each `--override`, in command line order.
    pub overrides: Vec<String>,
}

/// Validated settings, with the notices to log about them.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The effective settings.
    pub settings: Settings,
    /// Messages to log at startup: one for each configured key that Ottla does not act on.
    pub notices: Vec<Notice>,
}

/// An invalid configuration, and where the invalid value was set.
#[derive(Debug)]
pub struct LoadError {
    /// The first error.
    pub error: SettingError,
    /// A human-readable description of where the value was set.
    pub place: Option<String>,
    /// Further errors and notices.
    pub beside: Box<Beside>,
}

/// The errors and notices that accompany the first invalid setting.
#[derive(Debug, Default)]
pub struct Beside {
    /// Other invalid settings.
    pub more: Vec<LoadError>,
    /// Notices about other keys.
    pub notices: Vec<Notice>,
}

impl LoadError {
    fn of(error: SettingError, values: &Values, file: Option<&Path>) -> Self {
        let place = error.key().and_then(|key| {
            let (place, (_, layer)) = values.place(key).zip(values.given(key))?;
            let line = file.filter(|_| layer == Layer::File).and_then(|file| line_of(file, key));
            Some(line.map(|line| format!("{place}, line {line}")).unwrap_or(place))
        });
        Self { place, ..values.redact(error).into() }
    }
}

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error.fmt(f)?;
        match &self.place {
            Some(place) => write!(f, " (set {place})"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for LoadError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.error)
    }
}

impl From<SettingError> for LoadError {
    fn from(error: SettingError) -> Self {
        Self { error, place: None, beside: Box::default() }
    }
}

impl Settings {
    /// Reads and validates all layers.
    ///
    /// # Errors
    /// [`LoadError`] for the first invalid setting, with all others attached.
    pub fn load(sources: &Sources) -> Result<Loaded, LoadError> {
        Self::load_under(sources, Path::new("/"))
    }

    /// Checks that no key looks misspelt. A start does this, but [`Self::load`] does not, so that
    /// the settings can still be used to find and stop a broker that is running.
    ///
    /// # Errors
    /// [`LoadError`] for the first such key, with all others attached.
    pub fn check_spelling(&self) -> Result<(), LoadError> {
        let values = self.values();
        let mut errors = misspelling::errors(values).map(|it| LoadError::of(it, values, None));
        let Some(first) = errors.next() else { return Ok(()) };
        let beside = Box::new(Beside { more: errors.collect(), notices: Vec::new() });
        Err(LoadError { beside, ..first })
    }

    /// Like [`Self::load`], with the fixed paths of container images below `root`.
    fn load_under(sources: &Sources, root: &Path) -> Result<Loaded, LoadError> {
        let variables = &sources.environment;
        let path = sources.file.clone().or_else(|| container::mounted_file(variables, root));
        let (path, mut notices) = (path.as_deref(), Vec::new());
        let SettingsFile { mut pairs, other_readings } =
            path.map(known_pairs).transpose()?.unwrap_or_default();
        notice::remove_stray_lines(&mut pairs, &mut notices);
        let file = Source::new(Layer::File, path, pairs);
        let environment = environment::read(variables, &file, &sources.overrides);
        notices.extend(environment.notices);
        let overrides = sources.overrides.iter().map(|given| split_override(given));
        let overrides =
            Source::new(Layer::Override, None, overrides.collect::<Result<Vec<_>, _>>()?);
        let from_variables = Source::of_variables(environment.settings);
        let with_file = |file: Source| {
            let layers = [file, from_variables.clone()].map(Source::with_plain_numbers);
            Values::of(layers, overrides.clone().with_plain_numbers())
        };
        let mut values = with_file(file.clone());
        let mut errors = providers::resolve(&mut values, variables, &mut notices);
        for pairs in other_readings {
            let mut other = with_file(Source::new(Layer::File, path, pairs));
            providers::resolve(&mut other, variables, &mut Vec::new());
            errors.extend(misread_dirs::check(&values, &other));
        }
        let mut implied =
            Implied { variables, explicit: &values, root, settings: Vec::new(), errors };
        container::check_log_dirs(&mut implied, &file);
        container::apply_secret_files(&mut implied);
        bitnami::apply(&mut implied);
        jvm::apply(&mut implied);
        let Implied { settings, mut errors, .. } = implied;
        values.insert_above_file(Source::of_variables(settings));
        notice::about_keys(&values, &mut notices);
        // A published port does not reach a container's loopback interface.
        if is_ottla_image(variables) {
            open_by_default(&mut values);
        }
        if errors.is_empty() {
            legacy::translate(&mut values, &mut notices);
            derive_listeners(&mut values);
            match Settings::of(values.clone()) {
                Ok(settings) => {
                    notice::about_cluster(&settings, &mut notices);
                    return Ok(Loaded { settings, notices });
                }
                Err(first) => {
                    errors = other_errors(&first, &values);
                    errors.insert(0, first);
                }
            }
        }
        // A misspelt key may be the cause of the other errors.
        errors.splice(..0, misspelling::errors(&values));
        // Each key is reported once.
        let mut reported = BTreeSet::new();
        errors.retain(|error| reported.insert(error.key().map(str::to_owned)));
        let mut more: Vec<_> =
            errors.into_iter().map(|it| LoadError::of(it, &values, path)).collect();
        let first = more.remove(0);
        Err(LoadError { beside: Box::new(Beside { more, notices }), ..first })
    }
}

/// The further errors in `values` after `first` was found. The result may repeat `first`.
fn other_errors(first: &SettingError, values: &Values) -> Vec<SettingError> {
    let mut more: Vec<_> = invalid_values(values).map(|it| values.attribute_error(it)).collect();
    // Validation stops at an invalid value before it checks for conflicts between keys. So validate
    // again without the invalid keys, to find such a conflict too.
    let wrong: Vec<&str> = more.iter().chain([first]).filter_map(SettingError::key).collect();
    let hidden = Settings::of(values.clone().without(&wrong)).err();
    more.extend(hidden);
    more
}

/// Reads a property file, and rejects one without any recognizable key. Such a file has the wrong
/// format or encoding, and a broker that started on defaults would put its data elsewhere.
fn known_pairs(path: &Path) -> Result<SettingsFile, SettingError> {
    let file = SettingsFile::read(path)?;
    let pairs = &file.pairs;
    let is_known = |key: &str| {
        let is_plain = key.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it));
        // Also accept a misspelled key, or any plain dotted name: the file's format is then right,
        // and the unknown key gets its own message.
        definition_of(key).is_some()
            || notice::suggest_key(key).is_some()
            || is_plain && key.contains('.')
    };
    if pairs.is_empty() || pairs.iter().any(|(key, _)| is_known(key)) {
        return Ok(file);
    }
    let first = pairs.first().map(|(key, _)| key.escape_debug().take(40).collect::<String>());
    let reason = format!(
        "it contains no known broker setting (the first key is {:?}): check that it has \
         key=value lines and is saved as UTF-8",
        first.unwrap_or_default()
    );
    Err(SettingError::Syntax { path: path.to_owned(), reason })
}

fn split_override(given: &str) -> Result<(&str, &str), SettingError> {
    match given.split_once('=') {
        Some((key, text)) if !key.trim().is_empty() => Ok((key.trim(), text)),
        _ => Err(SettingError::Override { given: given.to_owned() }),
    }
}

#[cfg(test)]
#[path = "../load_tests.rs"]
mod tests;
