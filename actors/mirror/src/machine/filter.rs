//! Selects topics and groups by name.

use ottla_metadata::ApiError;
use ottla_metadata::mirror::NameFilter;
use regex_lite::{Regex, RegexBuilder};

use crate::refusal;

/// The most patterns in one list.
const MAX_PATTERNS: usize = 1_000;
/// The most memory for one compiled pattern.
const MAX_PATTERN_BYTES: usize = 64 << 10;

/// A compiled [`NameFilter`].
pub(crate) struct Filter {
    include: Vec<Regex>,
    exclude: Vec<Regex>,
}

impl Filter {
    pub(crate) fn new(filter: &NameFilter) -> Result<Self, ApiError> {
        Ok(Self { include: compile(&filter.include)?, exclude: compile(&filter.exclude)? })
    }

    pub(crate) fn selects(&self, name: &str) -> bool {
        let matches = |patterns: &[Regex]| patterns.iter().any(|it| it.is_match(name));
        (self.include.is_empty() || matches(&self.include)) && !matches(&self.exclude)
    }
}

/// Compiles patterns that each match a whole name.
pub(crate) fn compile(patterns: &[String]) -> Result<Vec<Regex>, ApiError> {
    if patterns.len() > MAX_PATTERNS {
        return Err(refusal(format!("a filter can have at most {MAX_PATTERNS} patterns")));
    }
    let compile_one = |pattern: &String| {
        let whole = format!("^(?:{pattern})$");
        let built = RegexBuilder::new(&whole).size_limit(MAX_PATTERN_BYTES).build();
        built.map_err(|error| refusal(format!("'{pattern}' is not a regular expression: {error}")))
    };
    patterns.iter().map(compile_one).collect()
}
