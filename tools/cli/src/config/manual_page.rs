//! `ottla config --output markdown`: generates the manual's settings reference.
//!
//! Each setting that has an effect gets a row. Kafka's other settings are listed by name only.

use std::collections::BTreeSet;

use ottla_config::{
    Definition, Kind, Scope, Standing, definitions, resource_definitions, topic_definitions,
};

const HEAD: &str = "\
# All settings

What you can set for a broker and for a topic, with the defaults. [Configure](../configure.md) \
shows where to set it.

A star (\\*) marks what can be changed while the broker runs, with `ottla configs --alter`. The \
other settings need a restart.

This page is written by `ottla config --output markdown`.
";
const TOPICS: &str = "\
For one topic: `ottla configs --alter --topic NAME --add-config KEY=VALUE`. Without a value of its \
own, a topic follows the broker.
";
const GROUPS: &str = "\
For one group: `ottla configs --alter --group NAME --add-config KEY=VALUE`. Without a value of its \
own, a group follows the broker's `group.KEY`. The broker's `min` and `max` settings bound it.
";
const OTHERS: &str = "\
Ottla reads and checks them, so that a file written for Kafka can be used as it is. \
`ottla config --all` says for each why it does nothing.
";
const UNSUPPORTED: &str = "\
These turn on a protection that Ottla lacks. Any value but the default stops the start.
";

/// Renders the page. It depends only on this release, not on any configuration.
pub(crate) fn page() -> String {
    let broker = sorted(definitions().collect());
    let topic = sorted(topic_definitions().iter().collect());
    let group =
        sorted(resource_definitions().iter().filter(|one| one.scope == Scope::Group).collect());
    let all = || broker.iter().chain(&topic).copied();
    [
        HEAD,
        "\n## Brokers\n\n",
        &table(&broker, Definition::applies_while_running),
        "\n## Topics\n\n",
        TOPICS,
        "\n",
        &table(&topic, |_| false),
        "\n## Groups\n\n",
        GROUPS,
        "\n",
        &table(&group, |_| false),
        "\n## Not supported\n\n",
        UNSUPPORTED,
        "\n",
        &names(all().filter(|one| is_unsupported(one))),
        "\n",
        "\n## Without effect\n\n",
        OTHERS,
        "\n",
        &names(all().filter(|one| has_no_effect(one))),
        "\n",
    ]
    .concat()
}

/// Sorts the settings by name, and leaves out Kafka's internal ones that have no effect.
fn sorted(mut all: Vec<&'static Definition>) -> Vec<&'static Definition> {
    all.retain(|one| !one.internal || one.standing == Standing::Honoured);
    all.sort_unstable_by_key(|one| one.name);
    all
}

fn has_no_effect(one: &Definition) -> bool {
    matches!(one.standing, Standing::Noted(_) | Standing::Old(_) | Standing::ZooKeeper)
        && !is_unsupported(one)
}

fn is_unsupported(one: &Definition) -> bool {
    one.is_unsupported_protection()
        || ["zookeeper.set.acl", "zookeeper.ssl.client.enable"].contains(&one.name)
}

/// Lists the settings by name, sorted and without duplicates.
fn names<'a>(all: impl Iterator<Item = &'a Definition>) -> String {
    let names: BTreeSet<String> = all.map(|one| format!("`{}`", one.name)).collect();
    Vec::from_iter(names).join(", ")
}

fn table(all: &[&Definition], changes: impl Fn(&Definition) -> bool) -> String {
    let mut text = "| setting | default | |\n|---|---|---|\n".to_owned();
    for one in
        all.iter().filter(|one| matches!(one.standing, Standing::Honoured | Standing::Translated))
    {
        let star = if changes(one) { "\\*" } else { "" };
        // Escape the table's cell separator.
        let doc = one.doc.replace('|', "\\|");
        text.push_str(&format!("| `{}`{star} | {} | {doc} |\n", one.name, default(one)));
    }
    text
}

/// Formats the default value for readers.
fn default(one: &Definition) -> String {
    match one.default {
        None | Some("") => String::new(),
        Some(_) if one.kind == Kind::Password => String::new(),
        // The maximum integers mean "unlimited".
        Some("2147483647" | "9223372036854775807") => "no limit".to_owned(),
        Some(text) => format!("`{}`", text.replace(',', ", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settings_that_apply_while_running_are_starred() {
        let page = page();
        assert!(page.contains("| `max.connections`\\* |"));
        for key in [
            "listeners",
            "listener.security.protocol.map",
            "num.recovery.threads.per.data.dir",
            "num.replica.fetchers",
            "ssl.client.auth",
        ] {
            assert!(page.contains(&format!("| `{key}` |")), "{key}");
        }
    }

    #[test]
    fn settings_with_an_effect_are_not_listed_as_without() {
        let page = page();
        let (rest, idle) = page.split_once("## Without effect").expect("the section");
        for key in [
            "authorizer.class.name",
            "controller.quorum.bootstrap.servers",
            "controller.quorum.voters",
            "log.initial.task.delay.ms",
            "process.roles",
            "zookeeper.connect",
        ] {
            let key = format!("`{key}`");
            assert!(rest.contains(&key) && !idle.contains(&key), "{key}");
        }
    }
}
