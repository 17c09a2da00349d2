//! `ottla --help` shows the everyday commands, and `ottla --help-all` groups all of them by task.

use std::fmt::Write;

use clap::Command;

/// The lines of `ottla --help`, which must fit a terminal of 80 by 24.
const EVERYDAY: [(&str, &str); 15] = [
    ("start, stop", "Run a broker on this machine"),
    ("status, logs", "Check that broker"),
    ("demo", "Explore a small shop in the console"),
    ("topics", "List, create, describe and delete topics"),
    ("produce, consume", "Write and read records"),
    ("groups, rewind", "Show consumer lag, and read again or skip ahead"),
    ("queues, redrive", "Create job queues, and retry their dead letters"),
    ("schemas", "Register and check schemas"),
    ("connect", "Move data from and to PostgreSQL, files and HTTP"),
    ("configs", "Show and change the settings of topics and brokers"),
    ("users, acls", "Manage logins and rights"),
    ("top, doctor", "Watch a cluster, and find out what is wrong"),
    ("cluster, mirror", "Run several brokers, or copy another cluster"),
    ("backup, restore", "Take restore points, and return to one"),
    ("context", "Name the clusters that you connect to"),
];

/// The headings of `ottla --help-all` and the commands under each. Every command appears once, and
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
        &[
            "groups",
            "rewind",
            "queues",
            "redrive",
            "consumer-groups",
            "share-groups",
            "streams-groups",
        ],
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

/// Returns the command with the short help.
pub(crate) fn with_everyday_commands(line: Command) -> Command {
    let rows = EVERYDAY.map(|(names, about)| format!("  {names:<18} {about}\n")).concat();
    line.help_template(format!(
        "{{about}}\n\n\
         Usage: ottla COMMAND [VERB] [NAME] [OPTIONS], as in: ottla topics create orders\n\n\
         {rows}\n\
         Common options:      -b HOST:PORT, --context NAME, --output json\n\
         Help on a command:   ottla topics --help\n\
         All commands:        ottla --help-all\n"
    ))
}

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
    fn the_short_help_fits_one_screen() {
        let line = super::super::command_line();
        for name in EVERYDAY.iter().flat_map(|(names, _)| names.split(", ")) {
            assert!(line.find_subcommand(name).is_some(), "{name}");
        }
        let help = with_everyday_commands(line).render_help().to_string();
        assert!(help.lines().count() < 24 && help.lines().all(|it| it.len() <= 80), "{help}");
    }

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
