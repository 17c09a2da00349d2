//! `RegexRouter` and `TimestampRouter`.

use regex::Regex;

use super::timestamp::DateFormat;
use super::{Built, checked};
use crate::{Config, Error, Problem, Setting, Text};

/// Renames the topics that match a pattern.
pub(super) struct Router {
    pattern: Regex,
    replacement: String,
    /// The last name and its result, because records come in runs.
    last: Option<(Text, Option<Text>)>,
}

impl Router {
    /// Takes the keys of the pattern and of a replacement in Java's syntax.
    pub(super) fn new(config: &Config, pattern: &str, key: &str) -> Result<Self, Problem> {
        let pattern = config.regex(pattern, config.string(pattern))?;
        let (mut replacement, mut chars) = (String::new(), config.string(key).chars());
        while let Some(next) = chars.next() {
            let group = match next {
                '$' => match chars.next() {
                    Some('{') => chars.by_ref().take_while(|it| *it != '}').collect(),
                    digit => String::from_iter(digit),
                },
                _ => {
                    let literal = if next == '\\' { chars.next() } else { Some(next) };
                    replacement += &String::from_iter(literal).replace('$', "$$");
                    continue;
                }
            };
            let mut groups = pattern.capture_names().enumerate();
            if !groups.any(|(index, name)| name == Some(&group) || group.parse() == Ok(index)) {
                return Err(config.problem(key, format!("the pattern has no group {group:?}")));
            }
            replacement += &format!("${{{group}}}");
        }
        Ok(Self { pattern, replacement, last: None })
    }

    pub(super) fn route(&mut self, name: &Text) -> Text {
        self.route_matching(name).unwrap_or_else(|| name.clone())
    }

    /// The new name, if the pattern matches.
    pub(super) fn route_matching(&mut self, name: &Text) -> Option<Text> {
        self.last.take_if(|(last, _)| last != name);
        let replace = || Text::from(&*self.pattern.replace(name, &self.replacement));
        let routed = || (name.clone(), self.pattern.is_match(name).then(replace));
        self.last.get_or_insert_with(routed).1.clone()
    }
}

pub(super) fn by_regex(config: Config) -> Built {
    const SETTINGS: &[Setting] = &[
        Setting::string("regex", "A pattern for whole topic names.").required(),
        Setting::string("replacement", "The new name, with $1 for the first group.").required(),
    ];
    let mut router = Router::new(&checked(config, SETTINGS)?, "regex", "replacement")?;
    Ok(Box::new(move |record, _| {
        record.topic = router.route(&record.topic);
        Ok(true)
    }))
}

pub(super) fn by_timestamp(config: Config) -> Built {
    const SETTINGS: &[Setting] = &[
        Setting::string("topic.format", "").default("${topic}-${timestamp}"),
        Setting::string("timestamp.format", "").default("yyyyMMdd"),
    ];
    let config = checked(config, SETTINGS)?;
    let template = config.string("topic.format").to_owned();
    let format = DateFormat::new(&config, "timestamp.format")?;
    Ok(Box::new(move |record, _| {
        let time = record.timestamp.ok_or_else(|| Error::bad_record("the record has no time"))?;
        let name = template.replace("${timestamp}", &format.print(time)?);
        record.topic = name.replace("${topic}", &record.topic).into();
        Ok(true)
    }))
}
