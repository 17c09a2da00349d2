//! Which topics are meant: Kafka's `IncludeList` of a regular expression, in which a name means the
//! topic that has it.
//!
//! Most names are expressions too, and `pay.v1` as one also stands for `pay-v1` and `payXv1`. So a
//! word of which a name may consist is looked up first, and counts as an expression only where
//! nothing is changed and no topic is called so.

use ottla_metadata::{is_internal_topic, validate_topic_name};
use regex::Regex;

use crate::kit::Stop;

/// The topics that a command is about.
#[derive(Debug)]
pub(crate) struct Filter {
    /// None for every topic.
    words: Option<Vec<Word>>,
    exclude_internal: bool,
}

/// One alternative of what was given.
#[derive(Debug)]
struct Word {
    /// The topic, if that is how one may be called.
    name: Option<String>,
    /// None where only the topic of that name is meant.
    pattern: Option<Regex>,
}

impl Filter {
    /// A pattern as `--topic` takes it: a comma means "or", blanks do not count, quotes around it
    /// are dropped; without one every topic is meant.
    ///
    /// # Errors
    /// It is no regular expression.
    pub(crate) fn new(pattern: Option<&str>, exclude_internal: bool) -> Result<Self, Stop> {
        let Some(pattern) = pattern else { return Ok(Self { words: None, exclude_internal }) };
        let pattern = pattern.trim().replace(',', "|").replace(' ', "");
        let pattern = pattern.trim_matches(['"', '\'']);
        let invalid = |_| Stop::error(format!("{pattern} is not a regular expression"));
        // as a whole: a part may be right where the whole is not
        whole(pattern).map_err(invalid)?;
        let word = |word: &str| {
            let name = validate_topic_name(word).is_ok().then(|| word.to_owned());
            Ok(Word { name, pattern: Some(whole(word).map_err(invalid)?) })
        };
        let words = alternatives(pattern).into_iter().map(word).collect::<Result<_, Stop>>()?;
        Ok(Self { words: Some(words), exclude_internal })
    }

    /// From here on a word that is the name of one of these topics means that one alone.
    pub(crate) fn prefer_names<'a>(&mut self, topics: impl IntoIterator<Item = &'a str>) {
        let topics: std::collections::BTreeSet<&str> = topics.into_iter().collect();
        for word in self.words.iter_mut().flatten() {
            if word.name.as_deref().is_some_and(|name| topics.contains(name)) {
                word.pattern = None;
            }
        }
    }

    /// From here on a word that may be a name is nothing else, whether there is such a topic or
    /// not: who deletes a topic for the second time does not mean its neighbours.
    pub(crate) fn only_names(&mut self) {
        for word in self.words.iter_mut().flatten().filter(|word| word.name.is_some()) {
            word.pattern = None;
        }
    }

    /// Whether the topic is meant.
    pub(crate) fn allows(&self, name: &str) -> bool {
        let internal = is_internal_topic(name);
        let means = |word: &Word| match &word.pattern {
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

/// The parts of a regular expression between the `|` that stand in no group, class or escape.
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
    fn a_pattern_means_the_whole_name() {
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
    fn alternatives_are_cut_outside_of_groups() {
        assert_eq!(alternatives("a|b(c|d)|[|]|\\|e|"), ["a", "b(c|d)", "[|]", "\\|e", ""]);
    }
}
