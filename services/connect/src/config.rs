//! The settings of a connector as its code sees them.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use regex::Regex;

use crate::allowed::Allowed;
use crate::setting::Kind;
use crate::{Error, Problem, Properties, Result, Setting};

/// The whole keys that converters and transforms have noted.
#[derive(Default)]
struct Noted {
    /// Those that they understand.
    known: BTreeSet<String>,
    /// Those that they were given, and do not understand.
    unknown: BTreeSet<String>,
}

/// Checked settings, with their defaults and without placeholders.
#[derive(Clone, Default)]
pub struct Config {
    values: Properties,
    /// What precedes the keys of a section in the connector's settings.
    prefix: String,
    /// `None` for a connector that the operator has configured.
    pub(crate) allowed: Option<Arc<Allowed>>,
    /// What must not appear in a message.
    pub(crate) secrets: Vec<String>,
    /// All sections share this.
    noted: Arc<Mutex<Noted>>,
}

impl Config {
    /// Applies the aliases and defaults of `settings` without checking the values, for tests.
    pub fn new(
        settings: &[Setting],
        pairs: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Self {
        let values = pairs.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        let mut config = Self { values, ..Self::default() };
        config.define(settings);
        config
    }

    /// Applies aliases and defaults, and checks the values.
    pub(crate) fn define(&mut self, settings: &[Setting]) -> Vec<Problem> {
        let mut problems = Vec::new();
        for setting in settings {
            let key = setting.names().find(|it| self.get(it).is_some()).unwrap_or(setting.name);
            let value = self.get(key).or(setting.default).map(|value| {
                let value = if setting.kind == Kind::Password { value } else { value.trim() };
                let choice = setting.choices.iter().find(|it| it.eq_ignore_ascii_case(value));
                choice.map_or(value, |it| it).to_owned()
            });
            let given = value.as_deref().filter(|it| !it.is_empty());
            problems.extend(setting.objection(given).map(|it| self.problem(key, it)));
            if let Some(path) = given.filter(|_| setting.kind == Kind::Path) {
                problems
                    .extend(self.check_path(path.as_ref()).err().map(|it| self.problem(key, it)));
            }
            self.values.extend(value.map(|value| (setting.name.to_owned(), value)));
        }
        problems
    }

    /// The settings whose keys start with `prefix` and a dot, without those.
    pub(crate) fn section(&self, prefix: &str) -> Self {
        let prefix = format!("{prefix}.");
        let pairs = self.iter().filter_map(|(key, it)| Some((key.strip_prefix(&prefix)?, it)));
        let (values, allowed) = (Self::new(&[], pairs).values, self.allowed.clone());
        Self {
            values,
            prefix: self.prefix.clone() + &prefix,
            allowed,
            secrets: Vec::new(),
            noted: Arc::clone(&self.noted),
        }
    }

    /// Like [`Self::define`], but stops at the first problem.
    pub(crate) fn checked(mut self, settings: &[Setting]) -> Result<Self, Problem> {
        self.define(settings).into_iter().next().map_or(Ok(self), Err)
    }

    /// Notes the keys of this section that are not in `settings` and have none of `prefixes`.
    pub(crate) fn note_unknown(&self, settings: &[Setting], prefixes: &[&'static str]) {
        let Ok(mut noted) = self.noted.lock() else { return };
        let whole = prefixes.iter().copied().filter(|it| !it.ends_with('.'));
        let known = settings.iter().flat_map(Setting::names).chain(whole);
        noted.known.extend(known.map(|key| self.prefix.clone() + key));
        for key in self.values.keys() {
            if !Setting::is_among(settings, key) && !prefixes.iter().any(|it| key.starts_with(it)) {
                noted.unknown.insert(self.prefix.clone() + key);
            }
        }
    }

    /// What [`Self::note_unknown`] has found in all sections.
    pub(crate) fn unknown_keys(&self) -> BTreeSet<String> {
        self.noted.lock().map(|it| it.unknown.clone()).unwrap_or_default()
    }

    /// The keys that [`Self::note_unknown`] was told of, in all sections.
    pub(crate) fn section_keys(&self) -> BTreeSet<String> {
        self.noted.lock().map(|it| it.known.clone()).unwrap_or_default()
    }

    pub(crate) fn problem(&self, key: &str, message: impl fmt::Display) -> Problem {
        Problem::new(self.prefix.clone() + key, message)
    }

    /// Compiles `pattern`, from the setting `key`, to match whole names.
    pub(crate) fn regex(&self, key: &str, pattern: &str) -> Result<Regex, Problem> {
        Regex::new(&format!("^(?:{pattern})$")).map_err(|error| self.problem(key, error))
    }

    /// Whether a sink with these settings reads `topic`.
    pub(crate) fn subscribes_to(&self, topic: &str) -> Result<bool, Problem> {
        Ok(match self.get("topics.regex") {
            Some(pattern) => self.regex("topics.regex", pattern)?.is_match(topic),
            None => self.list("topics").contains(&topic),
        })
    }

    /// Checks the paths among the settings of a TLS client.
    pub(crate) fn check_locations(&self) -> Result<(), Problem> {
        let mut paths = self.iter().filter(|(key, it)| key.ends_with("location") && !it.is_empty());
        paths.try_for_each(|(key, path)| {
            self.check_path(path.trim().as_ref()).map_err(|error| self.problem(key, error))
        })
    }

    /// The connector's name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.string("name")
    }

    /// A value, unless it is missing or empty.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.written(key).filter(|it| !it.is_empty())
    }

    /// A value, even if it is empty.
    pub(crate) fn written(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    /// A value, or the empty string.
    #[must_use]
    pub fn string(&self, key: &str) -> &str {
        self.get(key).unwrap_or_default()
    }

    /// The value of a [`Setting::int`], or 0.
    #[must_use]
    pub fn int(&self, key: &str) -> i64 {
        self.string(key).parse().unwrap_or(0)
    }

    /// The value of a [`Setting::int`] in milliseconds; zero if it is missing or negative.
    pub(crate) fn millis(&self, key: &str) -> Duration {
        Duration::from_millis(self.int(key).try_into().unwrap_or(0))
    }

    /// The value of a [`Setting::boolean`], or false.
    #[must_use]
    pub fn boolean(&self, key: &str) -> bool {
        self.string(key).eq_ignore_ascii_case("true")
    }

    /// The items of a [`Setting::list`].
    #[must_use]
    pub fn list(&self, key: &str) -> Vec<&str> {
        self.string(key).split(',').map(str::trim).filter(|it| !it.is_empty()).collect()
    }

    /// All keys with their values, including those without a definition.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Checks a path that does not come from a [`Setting::path`].
    ///
    /// # Errors
    /// The operator has not allowed it.
    pub fn check_path(&self, path: &Path) -> Result<()> {
        self.allowed.as_ref().map_or(Ok(()), |it| it.check_path(path).map_err(Error::fatal))
    }
}

/// Omits the values, which may hold passwords.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}
