//! Debezium's lists of regular expressions: they match whole names and ignore case.

use std::collections::BTreeSet;

use ottla_connect::{Config, Problem};
use regex::RegexSet;

const START: &str = "(?is)^(?:";
const END: &str = ")$";

pub(super) struct Patterns(RegexSet);

impl Patterns {
    /// Compiles the comma-separated `list` of the setting `key`.
    pub(super) fn new(key: &str, list: &str) -> Result<Self, Problem> {
        // A comma that is escaped or inside `{1,2}` belongs to its expression.
        let (mut previous, mut in_braces) = (' ', false);
        let parts = list.split(|c| {
            in_braces = c == '{' || (in_braces && c != '}');
            std::mem::replace(&mut previous, c) != '\\' && c == ',' && !in_braces
        });
        let parts = parts.map(str::trim).filter(|it| !it.is_empty());
        let set = RegexSet::new(parts.map(|it| format!("{START}{it}{END}")));
        set.map(Self).map_err(|error| Problem::new(key, error))
    }

    pub(super) fn of(config: &Config, key: &str) -> Result<Self, Problem> {
        Self::new(key, config.string(key))
    }

    pub(super) fn matches(&self, name: &str) -> bool {
        self.0.is_match(name)
    }

    /// The expressions, as they were written, that match none of `names`.
    pub(super) fn unmatched(&self, names: &[String]) -> Vec<&str> {
        let matched = BTreeSet::from_iter(names.iter().flat_map(|it| self.0.matches(it)));
        let rest = self.0.patterns().iter().enumerate().filter(|(at, _)| !matched.contains(at));
        rest.filter_map(|(_, it)| it.strip_prefix(START)?.strip_suffix(END)).collect()
    }

    /// Whether the list matches `name`, or is empty.
    pub(super) fn allows(&self, name: &str) -> bool {
        self.0.is_empty() || self.matches(name)
    }
}

/// The settings `SUBJECT.include.list` and `SUBJECT.exclude.list`.
pub(super) struct Filter {
    pub(super) include: Patterns,
    exclude: Patterns,
}

impl Filter {
    pub(super) fn of(config: &Config, subject: &str) -> Result<Self, Problem> {
        let list = |kind| Patterns::of(config, &format!("{subject}.{kind}.list"));
        Ok(Self { include: list("include")?, exclude: list("exclude")? })
    }

    pub(super) fn is_set(&self) -> bool {
        !self.include.0.is_empty() || !self.exclude.0.is_empty()
    }

    pub(super) fn allows(&self, name: &str) -> bool {
        self.include.allows(name) && !self.exclude.matches(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_match_whole_names_in_any_case() {
        let list = Patterns::new("key", r"public.a|public.b, logs_\d{1,2},x\,y").unwrap();
        assert!(["Public.A", "logs_12", "x,y"].iter().all(|it| list.matches(it)));
        assert!(!["public.ab", "logs_123", "x"].iter().any(|it| list.matches(it)));
    }
}
