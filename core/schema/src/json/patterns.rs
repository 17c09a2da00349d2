//! A limit on the regular expressions of a schema, of which a short one can compile to megabytes.

use std::collections::BTreeSet;

use jsonschema::PatternOptions;
use serde_json::{Value, json};

use crate::error::{Result, fail};
use crate::memory::children;

/// The engine's own limit for one compiled pattern.
const MAX_PATTERN_BYTES: usize = 10 << 20;
/// A pattern that compiles to less is not counted.
const SMALL_PATTERN_BYTES: usize = 8 << 10;

/// Fails if the compiled patterns of `documents` would take more than `max_bytes`.
pub(super) fn check<'a>(
    documents: impl Iterator<Item = &'a Value>,
    max_bytes: usize,
) -> Result<()> {
    let mut patterns = BTreeSet::new();
    documents.for_each(|json| collect(json, &mut patterns));
    let mut bytes = 0;
    for pattern in patterns {
        bytes += min_compiled_bytes(pattern);
        if bytes > max_bytes {
            return fail("the patterns are invalid or too large: use maxLength instead of {1,n}");
        }
        // A pattern takes up to twice its lower bound, and is compiled for both directions.
        crate::budget::reserve(4 * bytes)?;
    }
    Ok(())
}

fn collect<'a>(json: &'a Value, patterns: &mut BTreeSet<&'a str>) {
    patterns.extend(json["pattern"].as_str());
    if let Some(properties) = json["patternProperties"].as_object() {
        patterns.extend(properties.keys().map(String::as_str));
    }
    children(json).for_each(|child| collect(child, patterns));
}

/// The engine does not report a pattern's size, so this doubles its limit until the pattern fits.
fn min_compiled_bytes(pattern: &str) -> usize {
    let schema = json!({"pattern": pattern});
    let exceeds = |limit: usize| {
        let engine = PatternOptions::fancy_regex().size_limit(limit);
        jsonschema::options().with_pattern_options(engine).build(&schema).is_err()
    };
    let limits = std::iter::successors(Some(SMALL_PATTERN_BYTES), |limit| Some(limit * 2));
    limits.take_while(|&limit| limit < MAX_PATTERN_BYTES && exceeds(limit)).last().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_patterns_count_with_their_compiled_size() {
        let fits = |pattern: fn(usize) -> String| {
            let schemas: Vec<_> = (0..20).map(|it| json!({"pattern": pattern(it)})).collect();
            check(schemas.iter(), 256 << 10).is_ok()
        };
        assert!(fits(|number| format!("[a-z]+x{number}")));
        assert!(fits(|_| "^[a-z]{1,1000}x".to_owned()));
        assert!(!fits(|number| format!("^[a-z]{{1,1000}}x{number}")));
    }
}
