//! Finds the settings of a connector that have no effect. Published configurations are full of
//! settings that only tune the Java connectors, so these are reported and not refused.

use std::collections::BTreeSet;

use crate::plugin::Plugin;
use crate::task::Task;
use crate::{Config, Properties, Setting};

/// The keys of `written` that have no effect on `task`, which must have been checked.
pub(crate) fn find(plugin: &Plugin, task: &Task, written: &Properties) -> BTreeSet<String> {
    let unknown = task.config.unknown_keys();
    let given = written.iter().filter(|(_, value)| !value.is_empty()).map(|(key, _)| key);
    given.filter(|key| unknown.contains(*key) || !is_used(plugin, task, key)).cloned().collect()
}

fn is_used(plugin: &Plugin, task: &Task, key: &str) -> bool {
    let config = &task.config;
    let is_source = !plugin.is_sink();
    let has_dead_letters = task.dead_letter_topic().is_some();
    let is_below = |prefix: &str| key.strip_prefix(prefix).is_some_and(|it| it.starts_with('.'));
    let is_in_section = |prefix: &str, names: Vec<&str>| {
        names.iter().any(|name| is_below(&format!("{prefix}.{name}")))
    };
    match key {
        "header.converter" | "predicates" => true,
        "offsets.storage.topic" | "exactly.once.support" => is_source,
        "producer.override.acks" => ["all", "-1"].contains(&config.string(key)),
        "errors.deadletterqueue.context.headers.enable" if is_source => false,
        _ if is_below("errors.deadletterqueue") && !has_dead_letters => false,
        _ if Setting::is_among(&plugin.runtime_settings(), key) => true,
        _ if is_below("key.converter") || is_below("value.converter") => true,
        _ if is_below("consumer.override") => !is_source,
        _ if is_below("producer.override") => is_source || has_dead_letters,
        _ if is_below("transforms") => is_in_section("transforms", config.list("transforms")),
        _ if is_below("predicates") => is_in_section("predicates", predicates(config)),
        _ if is_below("topic.creation") => {
            let groups = [config.list("topic.creation.groups"), vec!["default"]].concat();
            is_source && is_in_section("topic.creation", groups)
        }
        _ => (plugin.uses_setting)(config, key),
    }
}

/// The predicates that a transform refers to.
fn predicates(config: &Config) -> Vec<&str> {
    let of_transform = |alias| config.get(&format!("transforms.{alias}.predicate"));
    config.list("transforms").into_iter().filter_map(of_transform).map(str::trim).collect()
}
