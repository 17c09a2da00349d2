//! Loads the settings at startup. In rising precedence: property file, environment, `--override`.

mod environment;
mod legacy;
mod notice;
pub(crate) mod providers;

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

pub use environment::jaas_file;
pub use notice::{Notice, closest};

use self::environment::Variable;
use crate::error::SettingError;
use crate::files::{line_of, read_settings};
use crate::layers::Source;
use crate::settings::{
    Settings, definition_of, derive_listeners, invalid_values, unapplied_authorizer,
    unapplied_security,
};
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
        let file = match &sources.file {
            Some(path) => Source::new(Layer::File, Some(path), known_pairs(path)?),
            None => Source::default(),
        };
        let environment::Environment { settings, mut notices, unapplied } =
            environment::read(&sources.environment);
        let overrides = sources.overrides.iter().map(|given| split_override(given));
        let overrides = overrides.collect::<Result<Vec<_>, _>>()?;
        let layers = StaticLayers {
            file,
            environment: Source::new(Layer::Environment, None, settings),
            overrides: Source::new(Layer::Override, None, overrides),
        };
        let path = sources.file.as_deref();
        let unapplied = layers.check_unapplied(&unapplied, path);
        let mut values = Values::of([layers.file, layers.environment], layers.overrides);
        let unresolved = providers::resolve(&mut values, &sources.environment, &mut notices);
        notice::about_keys(&values, &mut notices);
        let mut unresolved = unresolved.into_iter().map(|it| LoadError::of(it, &values, path));
        if let Some(first) = unresolved.next() {
            let more = unresolved.collect();
            return Err(LoadError { beside: Box::new(Beside { more, notices }), ..first });
        }
        legacy::translate(&mut values, &mut notices);
        derive_listeners(&mut values);
        let (first, mut more) = match Settings::of(values.clone()) {
            Ok(settings) => {
                let mut unapplied = unapplied.into_iter();
                let Some(first) = unapplied.next() else {
                    notice::about_cluster(&settings, &mut notices);
                    return Ok(Loaded { settings, notices });
                };
                (first, unapplied.collect())
            }
            Err(error) => {
                let locate = |error| LoadError::of(error, &values, path);
                let more = other_errors(&error, &values).into_iter().map(locate);
                (locate(error), more.chain(unapplied).collect::<Vec<_>>())
            }
        };
        // Each key is reported once.
        let mut reported = BTreeSet::from([first.error.key().map(str::to_owned)]);
        more.retain(|other| reported.insert(other.error.key().map(str::to_owned)));
        Err(LoadError { beside: Box::new(Beside { more, notices }), ..first })
    }
}

/// The layers that are read at startup.
struct StaticLayers {
    file: Source,
    environment: Source,
    overrides: Source,
}

impl StaticLayers {
    /// The errors for security settings in the `KAFKA_CFG_*` variables. Ottla does not apply those
    /// variables, but an operator who set them expects the security that they ask for.
    fn check_unapplied(&self, variables: &[Variable], file: Option<&Path>) -> Vec<LoadError> {
        if variables.is_empty() {
            return Vec::new();
        }
        let pairs = variables.iter().map(|variable| (&variable.key, &variable.value));
        let applied = Source::new(Layer::Environment, None, pairs);
        let layers = [self.file.clone(), self.environment.clone(), applied];
        let values = Values::of(layers, self.overrides.clone());
        let locate = |error: SettingError| {
            let is_source =
                |it: &&Variable| error.key() == Some(&it.key) && !values.is_pinned(&it.key);
            match variables.iter().find(is_source) {
                Some(Variable { name, .. }) => LoadError {
                    place: Some(format!("by {name} in the environment")),
                    ..error.into()
                },
                None => LoadError::of(error, &values, file),
            }
        };
        let effective =
            Values::of([self.file.clone(), self.environment.clone()], self.overrides.clone());
        let mut errors = unapplied_authorizer(&values, &effective);
        errors.extend(unapplied_security(&effective, &values));
        let mut reported = BTreeSet::new();
        errors.retain(|error| reported.insert(error.key().map(str::to_owned)));
        errors.into_iter().map(locate).collect()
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
fn known_pairs(path: &Path) -> Result<Vec<(String, String)>, SettingError> {
    let pairs = read_settings(path)?;
    let is_known = |key: &str| {
        let is_plain = key.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it));
        // Also accept a misspelled key, or any plain dotted name: the file's format is then right,
        // and the unknown key gets its own startup notice.
        definition_of(key).is_some()
            || notice::suggest_key(key).is_some()
            || is_plain && key.contains('.')
    };
    if pairs.is_empty() || pairs.iter().any(|(key, _)| is_known(key)) {
        return Ok(pairs);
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
