//! Selects topics like Kafka's `IncludeList` regular expression, except that an exact topic name
//! matches only that topic.
//!
//! Most topic names are also valid regular expressions: read as one, `pay.v1` matches `pay-v1` and
//! `payXv1` too. So each `|`-separated alternative of the pattern that is a valid topic name is
//! first looked up as a name. It is used as a regular expression only if the command is read-only
//! and no topic has that name.

use ottla_metadata::{is_internal_topic, validate_topic_name};
use regex::Regex;

use crate::kit::Stop;

/// A filter that selects the topics a command applies to.
#[derive(Debug)]
pub(crate) struct Filter {
    /// The `|`-separated alternatives of the `--topic` pattern, or `None` to match every topic.
    words: Option<Vec<Alternative>>,
    exclude_internal: bool,
}

/// One `|`-separated alternative of the `--topic` pattern.
#[derive(Debug)]
struct Alternative {
    /// The alternative's text, if it is a valid topic name.
    name: Option<String>,
    /// The regular expression, or `None` if only the exact name matches.
    pattern: Option<Regex>,
}

impl Filter {
    /// Parses a `--topic` pattern: a comma means "or", spaces are ignored, and surrounding quotes
    /// are dropped. Without a pattern, every topic matches.
    ///
    /// # Errors
    /// Fails if the pattern is not a valid regular expression.
    pub(crate) fn new(pattern: Option<&str>, exclude_internal: bool) -> Result<Self, Stop> {
        let Some(pattern) = pattern else { return Ok(Self { words: None, exclude_internal }) };
        let pattern = pattern.trim().replace(',', "|").replace(' ', "");
        let pattern = pattern.trim_matches(['"', '\'']);
        let invalid = |_| Stop::error(format!("{pattern} is not a regular expression"));
        // Validate the whole pattern before splitting it at `|`: each alternative may be valid
        // although the whole is not.
        whole(pattern).map_err(invalid)?;
        let word = |word: &str| {
            let name = validate_topic_name(word).is_ok().then(|| word.to_owned());
            Ok(Alternative { name, pattern: Some(whole(word).map_err(invalid)?) })
        };
        let words = alternatives(pattern).into_iter().map(word).collect::<Result<_, Stop>>()?;
        Ok(Self { words: Some(words), exclude_internal })
    }

    /// Where an alternative of the pattern equals the name of one of `topics`, makes it match only
    /// that topic instead of acting as a regular expression.
    pub(crate) fn prefer_names<'a>(&mut self, topics: impl IntoIterator<Item = &'a str>) {
        let topics: std::collections::BTreeSet<&str> = topics.into_iter().collect();
        for word in self.words.iter_mut().flatten() {
            if word.name.as_deref().is_some_and(|name| topics.contains(name)) {
                word.pattern = None;
            }
        }
    }

    /// Makes each alternative of the pattern that is a valid topic name match only that name, even
    /// if no such topic exists. Otherwise, deleting `pay.v1` a second time would read it as a
    /// regular expression and delete `pay-v1`.
    pub(crate) fn only_names(&mut self) {
        for word in self.words.iter_mut().flatten().filter(|word| word.name.is_some()) {
            word.pattern = None;
        }
    }

    /// Whether the topic matches.
    pub(crate) fn allows(&self, name: &str) -> bool {
        let internal = is_internal_topic(name);
        let means = |word: &Alternative| match &word.pattern {
            Some(pattern) => pattern.is_match(name),
            None => word.name.as_deref() == Some(name),
        };
        self.words.as_ref().is_none_or(|words| words.iter().any(means))
            && !(internal && self.exclude_internal)
    }
}

fn whole(pattern: &str) -> Result<Regex, regex::Error> {
    Regex::new(&format!("^(?:{pattern})$"))
}

/// Splits a regular expression at each `|` that is outside groups, classes and escapes.
fn alternatives(pattern: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let (mut from, mut depth, mut class, mut escaped) = (0, 0usize, false, false);
    for (at, c) in pattern.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '[' => class = true,
            ']' => class = false,
            '(' if !class => depth += 1,
            ')' if !class => depth = depth.saturating_sub(1),
            '|' if !class && depth == 0 => {
                parts.push(pattern.get(from..at).unwrap_or_default());
                from = at + 1;
            }
            _ => {}
        }
    }
    parts.push(pattern.get(from..).unwrap_or_default());
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowed(pattern: Option<&str>, exclude_internal: bool) -> Vec<&'static str> {
        let filter = Filter::new(pattern, exclude_internal).expect("a pattern");
        let all = ["a", "ab", "__consumer_offsets"].into_iter();
        all.filter(|name| filter.allows(name)).collect()
    }

    #[test]
    fn a_pattern_matches_the_full_name() {
        assert_eq!(allowed(Some("a"), false), ["a"]);
        assert_eq!(allowed(Some("a.*"), false), ["a", "ab"]);
        assert_eq!(allowed(Some("'ab, a'"), false), ["a", "ab"]);
        assert_eq!(allowed(None, false).len(), 3);
        assert_eq!(allowed(None, true), ["a", "ab"]);
        assert_eq!(allowed(Some("__.*"), true), [""; 0]);
        for bad in ["[", "a(b,c", "a,b)"] {
            let said = Filter::new(Some(bad), false).expect_err("no pattern");
            let bad = bad.replace(',', "|");
            assert_eq!(said.message(), Some(&*format!("{bad} is not a regular expression")));
        }
    }

    #[test]
    fn a_name_means_the_topic_that_has_it() {
        let topics = ["pay.v1", "pay-v1", "payXv1", "x.1", "x-1"];
        let meant = |pattern: &str, change: fn(&mut Filter)| {
            let mut filter = Filter::new(Some(pattern), false).expect("a pattern");
            change(&mut filter);
            topics.into_iter().filter(|name| filter.allows(name)).collect::<Vec<_>>()
        };
        let read: fn(&mut Filter) = |filter| filter.prefer_names(["pay.v1", "x.1"]);
        let change: fn(&mut Filter) = Filter::only_names;
        for (how, loose) in [(read, 3), (change, 0)] {
            assert_eq!(meant("pay.v1", how), ["pay.v1"]);
            assert_eq!(meant("pay.v1,x.1", how), ["pay.v1", "x.1"]);
            assert_eq!(meant("pay.v1|x[.-]1", how), ["pay.v1", "x.1", "x-1"]);
            assert_eq!(meant("pay.v.", how).len(), loose);
            assert_eq!(meant("pay.*", how), ["pay.v1", "pay-v1", "payXv1"]);
            assert_eq!(meant(r"pay\.v1", how), ["pay.v1"]);
            assert_eq!(meant("(pay.v1|x.1)", how).len(), 5);
        }
    }

    #[test]
    fn alternatives_are_split_outside_of_groups() {
        assert_eq!(alternatives("a|b(c|d)|[|]|\\|e|"), ["a", "b(c|d)", "[|]", "\\|e", ""]);
    }
}
