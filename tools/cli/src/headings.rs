//! `ottla --help`: groups the commands under headings, by task.

use std::fmt::Write;

use clap::Command;

/// The headings of `ottla --help` and the commands under each. Every command appears once, and
/// within a heading the most used come first.
const HEADINGS: [(&str, &[&str]); 8] = [
    (
        "Broker",
        &[
            "start",
            "demo",
            "status",
            "stop",
            "logs",
            "config",
            "init",
            "cluster",
            "backup",
            "restore",
            "server-start",
            "server-stop",
            "mirror",
            "context",
            "install-links",
        ],
    ),
    (
        "Topics and records",
        &["topics", "consume", "produce", "schemas", "trim", "configs", "get-offsets", "cat"],
    ),
    (
        "Groups",
        &["groups", "queues", "redrive", "consumer-groups", "share-groups", "streams-groups"],
    ),
    ("Connectors", &["connect", "connect-standalone", "connect-distributed"]),
    ("Security", &["users", "acls"]),
    ("Diagnostics", &["top", "doctor", "scrub", "transactions", "log-dirs", "dump-log"]),
    (
        "Benchmarks and simulation",
        &["bench", "sim", "producer-perf-test", "consumer-perf-test", "e2e-latency"],
    ),
    (
        "Kafka's other tools",
        &[
            "console-consumer",
            "console-producer",
            "console-share-consumer",
            "share-consumer-perf-test",
            "delete-records",
            "broker-api-versions",
            "metadata-quorum",
            "features",
            "storage",
            "reassign-partitions",
            "leader-election",
            "preferred-replica-election",
            "replica-verification",
            "streams-application-reset",
            "verifiable-consumer",
            "verifiable-producer",
            "zookeeper-server-start",
            "zookeeper-server-stop",
            "zookeeper-shell",
        ],
    ),
];

/// Commands about the program itself, listed below the others.
const REST: [&str; 4] = ["completions", "man", "version", "help"];

/// Returns the command with a help template that has headings.
pub(crate) fn with_headings(line: Command) -> Command {
    let about = |name: &str| {
        let found = line.get_subcommands().find(|command| command.get_name() == name);
        found.and_then(Command::get_about).map(ToString::to_string).unwrap_or_default()
    };
    let mut text = String::from("{about}\n\n{usage-heading} {usage}\n");
    for (heading, names) in HEADINGS {
        // Writing to a `String` cannot fail.
        _ = write!(text, "\n{heading}:\n");
        let width = names.iter().map(|name| name.len()).fold(20, usize::max);
        for name in names {
            _ = writeln!(text, "  {name:<width$} {}", about(name));
        }
    }
    _ = write!(text, "\nAlso: {}\n\n{{options}}\n", REST.join(", "));
    text.push_str("\nFor help on a command: ottla topics --help\n");
    line.help_template(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_one_heading() {
        let line = super::super::command_line();
        let mut known: Vec<&str> = line.get_subcommands().map(Command::get_name).collect();
        known.push("help");
        known.sort_unstable();
        let mut listed: Vec<&str> =
            HEADINGS.iter().flat_map(|(_, names)| names.iter().copied()).chain(REST).collect();
        listed.sort_unstable();
        assert_eq!(listed, known);
        let help = with_headings(line).render_help().to_string();
        for part in ["\nTopics and records:\n  topics ", "-V, --version", "Usage: ottla"] {
            assert!(help.contains(part), "{help}");
        }
        assert!(help.lines().all(|line| line.chars().count() <= 100), "{help}");
    }
}
