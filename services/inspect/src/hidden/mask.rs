//! Takes hidden names out of the texts that brokers report.
//!
//! A topic may be called `logs` or `broker`, so a word alone is no evidence. A name counts as
//! mentioned if it is a whole text or all of it before a colon, if it has a partition's index, if
//! it follows `topic`, `group` or `as`, or if it cannot be an English word.

use std::collections::BTreeSet;

use ottla_metadata::is_internal_topic;

use super::{Hidden, PLACEHOLDER};

impl Hidden {
    /// Masks the hidden names in `texts`, which are about one subject: a name that one of them
    /// mentions is replaced in all. The names of internal topics are no secret, and stay.
    pub fn mask<'a>(&self, texts: impl IntoIterator<Item = &'a mut String>) {
        let mut texts = Vec::from_iter(texts);
        let mentioned = texts.iter().flat_map(|text| self.mentioned_in(text));
        let mentioned: BTreeSet<String> = mentioned.map(str::to_owned).collect();
        // A name comes after those that it begins, as `orders` after `orders-1`.
        for name in mentioned.iter().rev() {
            for text in &mut texts {
                **text = without(text, name);
            }
        }
    }

    /// Returns one text with its hidden names masked.
    pub fn masked(&self, mut text: String) -> String {
        self.mask([&mut text]);
        text
    }

    fn mentioned_in<'a>(&self, text: &'a str) -> Vec<&'a str> {
        let is_secret = |name: &&str| self.has_topic(name) && !is_internal_topic(name);
        // A group id may have any character.
        let id = text.strip_prefix("group ").and_then(|rest| rest.split(": ").next());
        let mut found = Vec::from_iter(id.filter(|id| self.has_group(id)));
        let mut previous = "";
        for word in text.split(|it| !is_in_name(it)).filter(|it| !it.is_empty()) {
            let word = if self.has_topic(word) { word } else { word.trim_end_matches('.') };
            let is_name = matches!(previous, "topic" | "Topic" | "as")
                || (text.split(':').next() == Some(word) && word != "cluster")
                || (word.contains(['.', '_', '-']) && word.contains(char::is_alphabetic));
            found.extend(is_name.then_some(word).filter(is_secret));
            let is_id = matches!(previous, "group" | "Group");
            found.extend(Some(word).filter(|id| is_id && self.has_group(id)));
            let splits = word.match_indices('-').map(|(at, _)| word.split_at(at));
            found.extend(splits.filter(|it| is_index(it.1)).map(|it| it.0).filter(is_secret));
            previous = word;
        }
        found
    }
}

fn is_in_name(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '.' | '_' | '-')
}

/// Whether `rest` makes a partition or its directory of the name before it, as `-0` and
/// `-0.ID-stray` do.
fn is_index(rest: &str) -> bool {
    let Some(index) = rest.strip_prefix('-') else { return false };
    let after = index.trim_start_matches(|it: char| it.is_ascii_digit());
    after.len() < index.len() && (after.starts_with('.') || !after.starts_with(is_in_name))
}

/// Replaces `name` wherever it is not part of a longer name.
fn without(text: &str, name: &str) -> String {
    let (mut masked, mut copied) = (String::new(), 0);
    for (at, _) in text.match_indices(name) {
        let (before, rest) = text.split_at(at);
        let after = rest.strip_prefix(name).unwrap_or_default();
        let ends = is_index(after) || !after.trim_start_matches('.').starts_with(is_in_name);
        if ends && !before.ends_with(is_in_name) {
            masked.extend([before.get(copied..).unwrap_or_default(), PLACEHOLDER]);
            copied = at + name.len();
        }
    }
    masked + text.get(copied..).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hidden() -> Hidden {
        let topics = ["payroll", "logs", "cluster", "1", "dlq.pay", "__consumer_offsets"];
        Hidden {
            other_topics: topics.map(str::to_owned).into(),
            groups: ["orders", "night shift"].map(str::to_owned).into(),
            ..Hidden::default()
        }
    }

    #[test]
    fn hidden_names_are_masked_in_all_their_forms() {
        for (text, expected) in [
            ("payroll", "(hidden)"),
            ("logs: differs", "(hidden): differs"),
            ("refuses payroll-10 and t-0.", "refuses (hidden)-10 and t-0."),
            ("as /data/payroll-0.8f3a-stray", "as /data/(hidden)-0.8f3a-stray"),
            ("in topic logs.", "in topic (hidden)."),
            ("dlq.pay holds 2, dlq.payments 3", "(hidden) holds 2, dlq.payments 3"),
            ("to Read Topic payroll, Deny", "to Read Topic (hidden), Deny"),
            ("topics such as payroll are", "topics such as (hidden) are"),
            ("group orders lags", "group (hidden) lags"),
            ("group night shift", "group (hidden)"),
        ] {
            assert_eq!(hidden().masked(text.to_owned()), expected);
        }
        let mut texts = ["broker 1 payroll-0", "run `ottla trim payroll`"].map(str::to_owned);
        hidden().mask(&mut texts);
        assert_eq!(texts, ["broker 1 (hidden)-0", "run `ottla trim (hidden)`"]);
    }

    #[test]
    fn ordinary_words_and_visible_names_stay() {
        for text in [
            "cluster",
            "see `ottla logs` on broker 1.",
            "payroll-eu-0, payroll-1-0 and old.payroll-0",
            "orders-0 has the name of a hidden group",
            "__consumer_offsets-3",
        ] {
            assert_eq!(hidden().masked(text.to_owned()), text);
        }
    }
}
