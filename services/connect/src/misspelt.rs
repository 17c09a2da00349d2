//! Finds the keys that are probably misspelt, which would otherwise leave a default in place.
//!
//! | Key | In new settings | In stored ones |
//! |---|---|---|
//! | Resembles an exclusion or a mask that is unset | Refused | Stops the connector |
//! | One edit from another known key that is unset | Refused | Reported as ignored |
//! | Unknown, and starts with `ottla.` | Refused | Reported as ignored |
//!
//! An edit adds, drops or replaces a character, or swaps two. Letter case and the kind of separator
//! count for nothing.

use std::collections::BTreeSet;

use ottla_config::{dotted, edits_within};

use crate::plugin::Plugin;
use crate::{Config, Problem, Properties, Setting, task};

/// Real keys of other connectors and of their runtimes that are one edit from one of ours.
const LOOKALIKES: [&str; 4] = ["batch.seperator", "offset.storage.topic", "topic", "topics"];

/// The runtime's keys that have no definition.
const UNDEFINED: [&str; 6] = [
    "header.converter",
    "predicates",
    "exactly.once.support",
    "offsets.storage.topic",
    "topic.creation.default.partitions",
    "topic.creation.default.replication.factor",
];

/// The settings that leave data out, by class, each with all of its names.
const EXCLUSIONS: [(&str, &[&str]); 11] = [
    ("Postgres", &["schema.include.list", "schema.whitelist"]),
    ("Postgres", &["schema.exclude.list", "schema.blacklist"]),
    ("Postgres", &["table.include.list", "table.whitelist"]),
    ("Postgres", &["table.exclude.list", "table.blacklist"]),
    ("Postgres", &["column.include.list", "column.whitelist"]),
    ("Postgres", &["column.exclude.list", "column.blacklist"]),
    ("Postgres", &["message.prefix.include.list"]),
    ("Postgres", &["message.prefix.exclude.list"]),
    ("Postgres", &["snapshot.include.collection.list"]),
    ("JdbcSink", &["fields.whitelist", "field.include.list"]),
    ("JdbcSink", &["field.exclude.list"]),
];
/// The same for `ReplaceField`.
const FIELD_LISTS: [[&str; 2]; 2] = [["exclude", "blacklist"], ["include", "whitelist"]];
/// How the masks of the PostgreSQL source begin.
const MASKS: [&str; 3] = ["column.mask.with.", "column.mask.hash.", "column.truncate.to."];

/// No real key is this close to a protection, and a missed one leaks data.
const PROTECTION_EDITS: usize = 2;
/// How far the key may be that is suggested for an unknown `ottla.` key.
const SUGGESTION_EDITS: usize = 3;

/// Known settings, each with all of its names.
#[derive(Default)]
pub(crate) struct Known(Vec<Vec<String>>);

impl Known {
    /// Adds settings that have one name each.
    pub(crate) fn with_keys(mut self, keys: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.0.extend(keys.into_iter().map(|key| vec![key.into()]));
        self
    }

    pub(crate) fn with_settings(mut self, settings: &[Setting]) -> Self {
        self.0.extend(settings.iter().map(|it| it.names().map(str::to_owned).collect()));
        self
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flatten().map(String::as_str)
    }

    /// The name that is nearest to `key`, within `edits`.
    fn nearest(&self, key: &str, edits: usize) -> Option<&str> {
        let key = plain(key);
        let near =
            self.names().filter_map(|name| Some((edits_within(&key, &plain(name), edits)?, name)));
        near.min().map(|(_, name)| name)
    }

    /// The name that an unknown `key` stands for, if that setting has no value under any name.
    fn meant(&self, key: &str, edits: usize, written: &Properties) -> Option<&str> {
        let name = self.nearest(key, edits).filter(|_| self.names().all(|it| it != key))?;
        let settings = self.0.iter().filter(|names| names.iter().any(|it| it == name));
        settings.flatten().all(|it| value(written, it).is_empty()).then_some(name)
    }

    /// Why `key` is refused among `written`, if it is.
    pub(crate) fn refusal(&self, key: &str, written: &Properties) -> Option<Problem> {
        let is_ours = plain(key).starts_with("ottla.") && self.names().all(|it| it != key);
        let meant = match is_ours {
            true => self.nearest(key, SUGGESTION_EDITS),
            false => Some(self.meant(key, 1, written)?),
        };
        let own = BTreeSet::from_iter(self.names().filter(|it| it.starts_with("ottla.")));
        let message = match meant {
            Some(name) => format!("unknown setting: write {name}, or remove it"),
            None => {
                format!("unknown setting: remove it, or use {}", Vec::from_iter(own).join(", "))
            }
        };
        Some(Problem::new(key, message))
    }
}

fn plain(key: &str) -> String {
    dotted(key.trim())
}

fn value<'a>(written: &'a Properties, key: &str) -> &'a str {
    written.get(key).map_or("", |it| it.trim())
}

/// The keys that have a value. JSON has no comments, so people disable a key with a leading `_`.
pub(crate) fn given(written: &Properties) -> impl Iterator<Item = &str> {
    let given = written.iter().filter(|(_, value)| !value.trim().is_empty());
    given.map(|(key, _)| key.as_str()).filter(|key| !key.starts_with('_'))
}

/// Whether `key` belongs to a transform that has a type. A listed one checks its own keys, and the
/// alias of another may differ from a listed one by a digit.
fn is_of_transform(key: &str, written: &Properties) -> bool {
    let sections = key.match_indices('.').map(|(at, _)| &key[..at]);
    let mut sections = sections.filter(|it| it.starts_with("transforms."));
    sections.any(|it| written.contains_key(&format!("{it}.type")))
}

/// The sections, such as `transforms.mask`, that define a transform which hides something.
fn hiding_sections(written: &Properties) -> impl Iterator<Item = &str> {
    written.iter().filter_map(|(key, class)| {
        let section = key.strip_suffix(".type")?;
        let has = |name: &&str| !value(written, &format!("{section}.{name}")).is_empty();
        let hides = ["MaskField", "DropHeaders"].iter().any(|it| class.contains(it))
            || (class.contains("ReplaceField") && FIELD_LISTS.iter().flatten().any(has));
        hides.then_some(section)
    })
}

fn listed_transforms(written: &Properties) -> impl Iterator<Item = String> {
    value(written, "transforms").split(',').map(|alias| format!("transforms.{}", alias.trim()))
}

/// The mask that `key` stands for. The source itself refuses what is wrong after a mask's start.
fn meant_mask(key: &str) -> Option<String> {
    let near = MASKS.iter().flat_map(|start| {
        let ends = start.len() - PROTECTION_EDITS..=start.len() + PROTECTION_EDITS;
        ends.filter_map(move |end| {
            let (head, rest) = key.split_at_checked(end)?;
            Some((edits_within(&plain(head), start, PROTECTION_EDITS)?, format!("{start}{rest}")))
        })
    });
    near.min().map(|(_, mask)| mask).filter(|mask| mask != key)
}

fn misspelt_protections(written: &Properties) -> Vec<Problem> {
    let class = value(written, "connector.class").rsplit('.').next().unwrap_or_default();
    let class = class.trim_end_matches("Connector");
    let mut known = Known::default();
    for (_, names) in EXCLUSIONS.iter().filter(|(owner, _)| *owner == class) {
        known.0.push(names.iter().map(|name| (*name).to_owned()).collect());
    }
    for section in listed_transforms(written) {
        if value(written, &format!("{section}.type")).contains("ReplaceField") {
            let lists = FIELD_LISTS.map(|names| names.map(|it| format!("{section}.{it}")).to_vec());
            known.0.extend(lists);
        }
    }
    let known = known.with_keys(hiding_sections(written).next().map(|_| "transforms"));
    let keys = given(written).filter(|key| !is_of_transform(key, written));
    let problems = keys.filter_map(|key| {
        let list = known.meant(key, PROTECTION_EDITS, written).map(str::to_owned);
        let mask =
            meant_mask(key).filter(|it| class == "Postgres" && value(written, it).is_empty());
        let message = format!(
            "unknown setting, so the connector would pass on what it should hide: write {}, or \
             remove it",
            list.or(mask)?
        );
        Some(Problem::new(key, message))
    });
    problems.collect()
}

/// Says why a stored connector with these settings does not run: a key resembles an exclusion, an
/// include list or a mask that is unset. The values of secrets may be masked.
pub(crate) fn misspelt_protection(settings: &Properties) -> Option<Problem> {
    misspelt_protections(settings).into_iter().next()
}

/// The keys of `written` that are refused. `config` has them too, and the keys of its sections if
/// they were checked. What is `stored` already passes unless it stops the connector, so that the
/// other settings can be changed.
pub(crate) fn find(
    plugin: &Plugin,
    config: &Config,
    written: &Properties,
    stored: &Properties,
) -> Vec<Problem> {
    let known = Known::default()
        .with_settings(&plugin.all_settings())
        .with_keys(plugin.other_keys.iter().chain(&UNDEFINED).copied())
        .with_keys(task::overrides())
        .with_keys(config.section_keys());
    let names = plugin.runtime_settings().into_iter().map(|it| it.name);
    let of_runtime = Known::default()
        .with_keys(names.filter(|name| name.contains('.')))
        .with_keys(config.section_keys());
    let is_new = |key: &&str| stored.get(*key) != written.get(*key);
    let mut problems = misspelt_protections(written);
    for key in given(written).filter(is_new) {
        // An application's connector may read keys that it has not defined.
        let may_be_used = (plugin.uses_setting)(config, key) && !plain(key).starts_with("ottla.");
        let is_spared = LOOKALIKES.contains(&key)
            || is_of_transform(key, written)
            || (may_be_used && of_runtime.meant(key, 1, written).is_none())
            || problems.iter().any(|it| it.key == key);
        if !is_spared {
            problems.extend(known.refusal(key, written));
        }
    }
    for section in hiding_sections(written) {
        let key = format!("{section}.type");
        if let Some(alias) = section.strip_prefix("transforms.")
            && is_new(&&*key)
            && listed_transforms(written).all(|it| it != section)
        {
            let cure = format!("add {alias} to transforms, or remove this");
            problems.push(Problem::new(key, format!("the transform would hide nothing: {cure}")));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Plugins;
    use crate::convert::Converter;
    use crate::transform::Chain;

    const SOURCE: &str = "connector.class=io.debezium.connector.postgresql.PostgresConnector";
    const SINK: &str = "connector.class=JdbcSink";
    const DROP: &str = "transforms=drop transforms.drop.type=ReplaceField$Value";

    fn settings(text: &str) -> Properties {
        let pairs = text.split_whitespace().map(|it| it.split_once('=').unwrap_or((it, "x")));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn a_misspelt_exclusion_or_mask_stops_a_connector() {
        for (base, key, meant) in [
            (SOURCE, "column.excludes.list", "column.exclude.list"),
            (SOURCE, "columns.excluded.list", "column.exclude.list"),
            (SOURCE, "COLUMN_EXCLUDE_LIST", "column.exclude.list"),
            (SOURCE, "table.inlcude.list", "table.include.list"),
            (SOURCE, "table.whitlist", "table.whitelist"),
            (SOURCE, "columns.mask.with.12.chars", "column.mask.with.12.chars"),
            (SOURCE, "column.truncat.to.3.chars", "column.truncate.to.3.chars"),
            (SOURCE, "colum.mask.hash.SHA-1.with.salt.Aa", "column.mask.hash.SHA-1.with.salt.Aa"),
            (SINK, "fields.exclude.list", "field.exclude.list"),
            (DROP, "transform.drop.exclude", "transforms.drop.exclude"),
            (DROP, "transforms.dorp.include", "transforms.drop.include"),
            ("transforms.a.type=MaskField$Value", "transform", "transforms"),
        ] {
            let problem = misspelt_protection(&settings(&format!("{base} {key}"))).expect(key);
            assert_eq!(problem.key, key);
            assert!(problem.message.contains(&format!("write {meant},")), "{problem}");
            let corrected = settings(&format!("{base} {key} {meant}"));
            assert_eq!(misspelt_protection(&corrected), None);
        }
    }

    #[test]
    fn no_other_key_stops_a_connector() {
        for (base, keys) in [
            (SOURCE, "table.include.list column.exclude.list column.mask.with.0.chars"),
            (SOURCE, "database.include.list database.whitelist fields.exclude.list"),
            (SOURCE, "snapshot.mod ottla.nothing column.excludes.list= kölumn.mäßk.wíth.1"),
            (SOURCE, "table.include.list table.whitlist"),
            (SOURCE, "_table.whitelist _transforms _transforms.a.type=MaskField$Value"),
            (SINK, "table.whitelist column.excludes.list column.masks.with.1.chars"),
            (DROP, "transforms.drop2.type=ReplaceField$Value transforms.drop2.exclude"),
            ("transforms.a.type=Cast$Value", "transform"),
        ] {
            assert_eq!(misspelt_protection(&settings(&format!("{base} {keys}"))), None);
        }
    }

    /// The refusals of an HTTP sink that has `stored`, and gets `new` too.
    fn refusals(stored: &str, new: &str) -> String {
        let plugin = Plugins::default().find("HttpSink").unwrap();
        let written = settings(&format!("{stored} {new}"));
        let config = Config::new(&plugin.all_settings(), &written);
        Converter::new(&config, ottla_registry::Part::Value, None).unwrap();
        Chain::new(&config).unwrap();
        let problems = find(&plugin, &config, &written, &settings(stored));
        Vec::from_iter(problems.iter().map(Problem::to_string)).join("\n")
    }

    #[test]
    fn a_new_key_is_refused_with_the_likely_one() {
        for (key, advice) in [
            ("errors.tolerence", "write errors.tolerance,"),
            ("request.mehtod", "write request.method,"),
            ("batch_max_size", "write batch.max.size,"),
            ("batch.sufix", "write batch.suffix,"),
            ("value.converter.schema.enable", "write value.converter.schemas.enable,"),
            ("consumer.overide.group.id", "write consumer.override.group.id,"),
            ("ottla.workers.id", "use ottla.warnings.acknowledged, ottla.worker"),
            ("ottla.warning.acknowledge", "write ottla.warnings.acknowledged,"),
            ("ottla.nothing", "remove it"),
        ] {
            let said = refusals("", key);
            assert!(said.starts_with(key) && said.contains(advice), "{key}: {said}");
            assert_eq!(refusals(key, "tasks.max=2"), "");
        }
    }

    #[test]
    fn real_keys_and_near_misses_of_set_ones_pass() {
        let real = "batch.seperator http.ssl.trust.all.certs confluent.topic.bootstrap.servers \
                    offset.storage.topic topics.regex topic reporter.error.topic.name";
        for keys in [real, "http.url http.api.uri", "errors.tolerence="] {
            assert_eq!(refusals("", keys), "");
        }
    }

    #[test]
    fn a_new_mask_must_be_listed() {
        let mask = "transforms.a.type=MaskField$Value transforms.a.fields=card";
        assert!(refusals("", mask).contains("add a to transforms"));
        assert_eq!(refusals("", &format!("{mask} transforms=a")), "");
        assert_eq!(refusals(mask, "tasks.max=2"), "");
    }
}
