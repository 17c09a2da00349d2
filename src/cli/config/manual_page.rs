//! `ottla config --output markdown`: generates the manual's settings reference.
//!
//! Each setting that has an effect gets a row. Kafka's other settings are listed by name only.

use ottla_config::{Definition, Kind, Standing, Update, definitions, topic_definitions};

const HEAD: &str = "\
# All settings

What you can set for a broker and for a topic, with the defaults. [Configure](configure.md) shows \
where to set it.

A star (\\*) marks what can be changed while the broker runs, with `ottla configs --alter`. The \
other settings need a restart.

This page is written by `ottla config --output markdown`.
";
const TOPICS: &str = "\
For one topic: `ottla configs --alter --topic NAME --add-config KEY=VALUE`. Without a value of its \
own, a topic follows the broker.
";
const OTHERS: &str = "\
Ottla reads and checks them, so that a file written for Kafka can be used as it is. \
`ottla config --all` says for each why it does nothing.
";

/// Settings for cluster discovery, which have no effect on a standalone broker.
const IN_CLUSTERS: [&str; 3] =
    ["controller.quorum.bootstrap.servers", "controller.quorum.voters", "process.roles"];

/// Renders the page. It depends only on this release, not on any configuration.
pub(crate) fn page() -> String {
    let broker = sorted(definitions().collect());
    let topic = sorted(topic_definitions().iter().collect());
    let changes = |one: &Definition| one.update != Update::ReadOnly;
    let mut idle: Vec<&Definition> =
        broker.iter().copied().filter(|one| has_no_effect(one)).collect();
    idle.extend(topic.iter().filter(|one| has_no_effect(one)));
    let mut names: Vec<String> = idle.iter().map(|one| format!("`{}`", one.name)).collect();
    names.sort_unstable();
    names.dedup();
    [
        HEAD,
        "\n## Brokers\n\n",
        &table(&broker, changes),
        "\n## Topics\n\n",
        TOPICS,
        "\n",
        &table(&topic, |_| false),
        "\n## Without effect\n\n",
        OTHERS,
        "\n",
        &names.join(", "),
        "\n",
    ]
    .concat()
}

/// Returns the public (non-internal) settings, sorted by name.
fn sorted(mut all: Vec<&'static Definition>) -> Vec<&'static Definition> {
    all.retain(|one| !one.internal);
    all.sort_unstable_by_key(|one| one.name);
    all
}

fn has_no_effect(one: &Definition) -> bool {
    matches!(one.standing, Standing::Noted(_)) && !IN_CLUSTERS.contains(&one.name)
}

fn table(all: &[&Definition], changes: impl Fn(&Definition) -> bool) -> String {
    let mut text = "| setting | default | |\n|---|---|---|\n".to_owned();
    let works =
        |one: &&&Definition| one.standing == Standing::Honoured || IN_CLUSTERS.contains(&one.name);
    for one in all.iter().filter(works) {
        let star = if changes(one) { "\\*" } else { "" };
        // Escape the table's cell separator.
        let mut doc = one.doc.replace('|', "\\|");
        if IN_CLUSTERS.contains(&one.name) {
            doc.push_str(" For [clusters](clusters.md).");
        }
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
