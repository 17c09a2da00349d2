//! The rules by which a source creates its topics (KIP-158).

use ottla_client::admin::NewTopic;
use regex::Regex;

use crate::{Config, Problem, Setting};

const SETTINGS: &[Setting] = &[
    Setting::int("partitions", "").range(-1, i32::MAX as i64),
    Setting::int("replication.factor", "").range(-1, i16::MAX as i64),
];

struct Group {
    include: Regex,
    exclude: Regex,
    settings: Config,
}

pub(super) struct Rules {
    default: Config,
    groups: Vec<Group>,
}

impl Rules {
    pub(super) fn new(config: &Config) -> Result<Self, Problem> {
        let section = |name| config.section(&format!("topic.creation.{name}")).checked(SETTINGS);
        let groups = config.list("topic.creation.groups").into_iter().map(|name| {
            let settings = section(name)?;
            let any_of = |key| settings.regex(key, &settings.list(key).join("|"));
            Ok(Group { include: any_of("include")?, exclude: any_of("exclude")?, settings })
        });
        Ok(Self { groups: groups.collect::<Result<_, Problem>>()?, default: section("default")? })
    }

    pub(super) fn topic(&self, name: &str) -> NewTopic {
        let group =
            self.groups.iter().find(|it| it.include.is_match(name) && !it.exclude.is_match(name));
        let mut topic = NewTopic::new(name, -1);
        for (key, value) in
            self.default.iter().chain(group.iter().flat_map(|it| it.settings.iter()))
        {
            match key {
                "include" | "exclude" => {}
                "partitions" => topic.partitions = value.parse().unwrap_or(-1),
                "replication.factor" => topic.replication_factor = value.parse().unwrap_or(-1),
                _ => _ = topic.configs.insert(key.to_owned(), value.to_owned()),
            }
        }
        topic
    }
}
