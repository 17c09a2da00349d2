//! Maps the subject of a client certificate to a user name (`ssl.principal.mapping.rules`,
//! KIP-371).
//!
//! Patterns are Java's regular expressions as far as `regex-lite` shares them. A pattern that uses
//! more is rejected, because it could otherwise map a certificate to another user than Kafka does.

use regex_lite::{Captures, Regex};

const SYNTAX: &str = "expected DEFAULT or RULE:pattern/replacement/ with an optional L or U, \
                      separated by commas";

/// A list of rules, of which the first that matches a whole subject applies.
#[derive(Debug)]
pub struct PrincipalRules {
    rules: Vec<Rule>,
}

#[derive(Debug)]
enum Rule {
    /// The subject is the user name.
    Default,
    Replace {
        whole: Regex,
        pattern: Regex,
        replacement: Vec<Part>,
        case: Option<Case>,
    },
}

#[derive(Debug)]
enum Part {
    Literal(char),
    Group(usize),
}

#[derive(Debug)]
enum Case {
    Lower,
    Upper,
}

impl PrincipalRules {
    /// Parses the rules.
    ///
    /// # Errors
    /// What is wrong with the first invalid rule.
    pub fn parse(text: &str) -> Result<Self, String> {
        let is_separator = |it: char| it == ',' || it.is_whitespace();
        let (mut rules, mut rest) = (Vec::new(), text.trim_start_matches(is_separator));
        while !rest.is_empty() {
            rules.push(Rule::parse(&mut rest)?);
            if !rest.trim_start().starts_with(',') && !rest.trim().is_empty() {
                return Err(SYNTAX.to_owned());
            }
            rest = rest.trim_start_matches(is_separator);
        }
        Ok(Self { rules })
    }

    /// The user name for a subject; `None` if no rule matches.
    #[must_use]
    pub fn apply(&self, subject: &str) -> Option<String> {
        self.rules.iter().find_map(|rule| rule.apply(subject))
    }
}

impl Rule {
    /// Parses the rule at the start of `rest`, and advances past it.
    fn parse(rest: &mut &str) -> Result<Self, String> {
        if let Some(after) = rest.strip_prefix("DEFAULT") {
            *rest = after;
            return Ok(Self::Default);
        }
        let (pattern, after) = rest.strip_prefix("RULE:").and_then(until_slash).ok_or(SYNTAX)?;
        let (replacement, after) = until_slash(after).ok_or(SYNTAX)?;
        let case = match after.chars().next() {
            Some('L') => Some(Case::Lower),
            Some('U') => Some(Case::Upper),
            _ => None,
        };
        *rest = after.get(usize::from(case.is_some())..).unwrap_or_default();
        let unsupported = |why: &str| format!("the pattern {pattern} is not supported: {why}");
        let translated = translate(pattern).map_err(unsupported)?;
        let compile =
            |text: &str| Regex::new(text).map_err(|error| unsupported(&error.to_string()));
        let (pattern, whole) = (compile(&translated)?, compile(&format!(r"\A(?:{translated})\z"))?);
        let replacement = parse_replacement(replacement, &pattern)
            .ok_or_else(|| format!("the replacement {replacement} has a $ that names no group"))?;
        Ok(Self::Replace { whole, pattern, replacement, case })
    }

    fn apply(&self, subject: &str) -> Option<String> {
        let Self::Replace { whole, pattern, replacement, case } = self else {
            return Some(subject.to_owned());
        };
        let name = whole.is_match(subject).then(|| replace_all(pattern, replacement, subject))?;
        Some(match case {
            Some(Case::Lower) => name.to_lowercase(),
            Some(Case::Upper) => name.to_uppercase(),
            None => name,
        })
    }
}

/// Splits at the first slash that has no backslash before it.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|character: char| {
        let is_end = character == '/' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_end
    })
}

/// Rewrites or rejects what `regex-lite` would accept with another meaning than Java's.
fn translate(pattern: &str) -> Result<String, &'static str> {
    let (mut out, mut in_class, mut after_quantifier) = (String::new(), false, false);
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => match characters.next() {
                // In Java these are literals, not word boundaries.
                Some(literal @ ('<' | '>')) => out.push(literal),
                escaped => out.extend(std::iter::once('\\').chain(escaped)),
            },
            '+' if after_quantifier => return Err("it has a possessive quantifier"),
            '[' if in_class => return Err("it has a nested character class"),
            _ => {
                in_class = character == '[' || in_class && character != ']';
                out.push(character);
            }
        }
        after_quantifier = !in_class && matches!(character, '*' | '+' | '?' | '}');
    }
    Ok(out)
}

/// Parses Java's syntax: `$1`, `${name}` and backslash escapes. As in Kafka, a number for which
/// there is no group is literal text.
fn parse_replacement(text: &str, pattern: &Regex) -> Option<Vec<Part>> {
    let (mut parts, mut characters) = (Vec::new(), text.chars().peekable());
    let digit = |character: &char| character.to_digit(10).map(|digit| digit as usize);
    while let Some(character) = characters.next() {
        parts.push(match character {
            '\\' => Part::Literal(characters.next()?),
            '$' if characters.next_if_eq(&'{').is_some() => {
                let name: String = characters.by_ref().take_while(|it| *it != '}').collect();
                Part::Group(pattern.capture_names().position(|it| it == Some(&name))?)
            }
            '$' if digit(characters.peek()?)? < pattern.captures_len() => {
                let mut group = digit(&characters.next()?)?;
                while let Some(next) = characters.peek().and_then(digit)
                    && group * 10 + next < pattern.captures_len()
                {
                    group = group * 10 + next;
                    characters.next();
                }
                Part::Group(group)
            }
            literal => Part::Literal(literal),
        });
    }
    Some(parts)
}

/// Java's `replaceAll`, which unlike Rust's also finds an empty match right after another match.
fn replace_all(pattern: &Regex, replacement: &[Part], subject: &str) -> String {
    let (mut out, mut copied, mut from) = (String::new(), 0, Some(0));
    while let Some(groups) = from.and_then(|from| pattern.captures_at(subject, from))
        && let Some(found) = groups.get(0)
    {
        out.push_str(subject.get(copied..found.start()).unwrap_or_default());
        expand(replacement, &groups, &mut out);
        copied = found.end();
        let next = subject.get(copied..).and_then(|rest| rest.chars().next());
        from = if found.is_empty() { next.map(|it| copied + it.len_utf8()) } else { Some(copied) };
    }
    out + subject.get(copied..).unwrap_or_default()
}

fn expand(replacement: &[Part], groups: &Captures<'_>, out: &mut String) {
    for part in replacement {
        match part {
            Part::Literal(character) => out.push(*character),
            Part::Group(number) => out.push_str(groups.get(*number).map_or("", |it| it.as_str())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(rules: &str, subject: &str) -> Option<String> {
        PrincipalRules::parse(rules).unwrap().apply(subject)
    }

    #[test]
    fn the_first_rule_that_matches_the_whole_subject_applies() {
        let rules = "RULE:^CN=(.*?),OU=Services.*$/$1/L, RULE:CN=(\\w+),OU=(\\w+)/$1@$2/U,DEFAULT";
        assert_eq!(map(rules, "CN=Billing,OU=Services,O=A").unwrap(), "billing");
        assert_eq!(map(rules, "CN=ann,OU=sales").unwrap(), "ANN@SALES");
        assert_eq!(map(rules, "CN=ann,OU=sales,O=A").unwrap(), "CN=ann,OU=sales,O=A");
        assert_eq!(map("RULE:CN=(a)/$1/", "CN=ab"), None);
    }

    #[test]
    fn replacements_follow_java() {
        assert_eq!(map(r"RULE:CN=(.*)\/(.*)/$2\/$1x$3$10/", "CN=a/b").unwrap(), "b/ax$3a0");
        assert_eq!(map("RULE:CN=(?<user>.*)/${user}/", "CN=ann").unwrap(), "ann");
        assert_eq!(map("RULE:.*/x/", "CN=ann").unwrap(), "xx");
        assert_eq!(map(r"RULE:CN=\<([a+]+)\>/$1/", "CN=<a+>").unwrap(), "a+");
    }

    #[test]
    fn invalid_rules_and_patterns_beyond_the_common_syntax_are_rejected() {
        for rules in [
            "default",
            "DEFAULT/L",
            "RULE:a/b",
            "RULE:a/b/LU",
            "RULE:a/$/",
            "RULE:a)(b/c/",
            "RULE:CN=(.*+)/$1/",
            "RULE:(?=a)a/b/",
            "RULE:[a[b]]/c/",
            r"RULE:\p{Alpha}/b/",
            r"RULE:(a)\1/b/",
        ] {
            assert!(PrincipalRules::parse(rules).is_err(), "{rules}");
        }
    }
}
