//! `ottla mirror`: copies another cluster with its offsets, and moves over to the copy.
//!
//! | file | actions |
//! |---|---|
//! | `configure` | `create`, `update`, `pause` and `resume` |
//! | `adopt` | `create --adopt` |
//! | `status` | `list` and `status` |
//! | `verify` | `verify` |
//! | `cut_over` | `promote`, `failover` and `delete` |

mod adopt;
mod configure;
mod cut_over;
mod status;
mod verify;

use ottla_client::Admin;
use ottla_inspect::Error;
use serde_json::Value;

use crate::kit::verbs::list_by_default;
use crate::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool, block_on, check_address};

/// The definition of `ottla mirror`.
pub const TOOL: Tool = Tool {
    name: "mirror",
    about: "Copy a live Kafka or Ottla cluster with its offsets, and move in",
    actions: &[
        Action::reads("--list"),
        Action::reads("--status"),
        Action::reads("--verify"),
        Action::routine("--create").previews(),
        Action::changes("--create --acls", "Create mirror {name} and copy ACLs").previews(),
        Action::deletes_matches("--create --adopt").previews(),
        Action::changes("--update", "Change mirror {name}"),
        Action::interrupts("--pause", "Pause mirror {name}"),
        Action::interrupts("--resume", "Resume mirror {name}"),
        Action::changes("--promote", "Promote mirror {name}").previews(),
        Action::changes("--failover", "Fail over mirror {name}"),
        Action::deletes(
            "--delete",
            "Delete mirror {name} and make its topics writable as they are",
        ),
    ],
    spec,
    run,
};

const ACTIONS: &[&str] = &[
    "list", "create", "status", "verify", "update", "pause", "resume", "promote", "failover",
    "delete",
];

/// The options that only some actions take.
const OPTIONS: [(&str, &[&str]); 15] = [
    ("from", &["create", "update", "verify"]),
    ("from-config", &["create", "update", "verify"]),
    ("topic", &["create", "update", "verify", "resume", "promote", "failover"]),
    ("exclude-topic", &["create", "update"]),
    ("group", &["create", "update"]),
    ("exclude-group", &["create", "update"]),
    ("acls", &["create", "update"]),
    ("narrow-acls", &["create"]),
    ("no-acls", &["update"]),
    ("replication-factor", &["create", "update"]),
    ("throttle", &["create", "update"]),
    ("dry-run", &["create", "promote"]),
    ("ignore", &["create", "promote"]),
    ("adopt", &["create"]),
    ("timeout", &["create", "promote", "failover", "delete"]),
];

fn spec() -> Spec {
    Spec::joptsimple()
        .example("create old --from kafka:9092 --dry-run")
        .examples(&["create old --from kafka:9092", "status old", "promote old --topic orders"])
        .verbs(ACTIONS, "name")
        .implicit(list_by_default)
        .flag("list", "List the mirrors.")
        .flag("create", "Copy the topics and group offsets of --from, and keep copying.")
        .flag("status", "Show the lag of each topic, and any problems.")
        .flag("verify", "Read both clusters, and fail if their records differ.")
        .flag("update", "Change any option of a mirror.")
        .flag("pause", "Stop copying for now.")
        .flag("resume", "Continue copying. With --topic, accept what that topic has missed.")
        .flag("promote", "Wait until the source is idle and copied, then allow writes.")
        .flag("failover", "Allow writes now, without the source. Aborts open transactions.")
        .flag("delete", "Remove the mirror. Its topics stay, and fail over if not promoted.")
        .value("name", Kind::Text, "name", "The mirror.")
        .value("from", Kind::Text, "host:port", "The source's bootstrap servers. It is only read.")
        .value("from-config", Kind::File, "path", "Its TLS and SASL settings, as a client's.")
        .value("topic", Kind::Text, "regex", "Only these topics; repeatable.")
        .hidden_alias("topics")
        .value("exclude-topic", Kind::Text, "regex", "Not these topics; repeatable.")
        .value("group", Kind::Text, "regex", "Only the offsets of these groups; repeatable.")
        .value("exclude-group", Kind::Text, "regex", "Not those of these groups; repeatable.")
        .flag("adopt", "Continue the topics here that share the source's history.")
        .flag("acls", "Copy ACLs too.")
        .flag("narrow-acls", "If an ACL covers local topics, copy it for the mirrored ones only.")
        .flag("no-acls", "Stop copying ACLs.")
        .value("replication-factor", Kind::Integer, "count", "Instead of the source's.")
        .value("throttle", Kind::Text, "bytes/s", "A limit such as 50MB, or 0 for none.")
        .flag("dry-run", "Only show what would be copied, or what prevents a promotion.")
        .value(
            "ignore",
            Kind::Text,
            "obstacle",
            "Create or promote despite it, as in writes:orders.",
        )
        .value("timeout", Kind::Text, "time", "How long to wait, such as 30s. Default: 5m.")
        .bootstrap()
        .command_config()
        .output()
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    given.require_one(ACTIONS)?;
    let action = *ACTIONS.iter().find(|it| given.has(it)).unwrap_or(&"list");
    for (option, _) in OPTIONS.iter().filter(|(_, actions)| !actions.contains(&action)) {
        given.exclude(action, &[option])?;
    }
    given.exclude("list", &["name"])?;
    if action != "list" && !given.has("name") {
        return Err(given.usage(&format!("name the mirror: ottla mirror {action} NAME")));
    }
    for address in given.value("from")?.into_iter().flat_map(|all| all.split(',')) {
        check_address(address.trim()).map_err(|why| Stop::error(format!("--from: {why}")))?;
    }
    let name = given.value("name")?.unwrap_or_default();
    let report = block_on(async {
        let command = Command { given, admin: given.admin()?, name };
        match action {
            "list" => command.list().await,
            "create" => command.create().await,
            "status" => command.status().await,
            "verify" => command.verify().await,
            "update" => command.update().await,
            "pause" => command.set_paused(true).await,
            "resume" => command.set_paused(false).await,
            "promote" => command.promote().await,
            "failover" => command.failover().await,
            _ => command.delete().await,
        }
    })?;
    given.report(&report.value, &printable(&report.lines), out)?;
    if report.has_failed { Err(Stop::Exit(1)) } else { Ok(()) }
}

/// The result of an action.
struct Report {
    /// The result for `--output`.
    value: Value,
    /// The same as text.
    lines: Vec<String>,
    has_failed: bool,
}

struct Command<'a> {
    given: &'a ParsedArgs,
    admin: Admin,
    /// The mirror's name.
    name: &'a str,
}

impl Command<'_> {
    /// The regular expressions of an option. Commas separate them, except in one like `a{1,3}`.
    fn patterns(&self, option: &str) -> Vec<String> {
        let mut patterns = Vec::new();
        for value in self.given.values(option) {
            match value.contains('{') {
                true => patterns.push(value.to_owned()),
                false => patterns.extend(value.split(',').map(|it| it.trim().to_owned())),
            }
        }
        patterns
    }
}

/// Shows a broker's sentence without the name of its error code, which was not made for mirrors.
fn explained(error: Error) -> Stop {
    match &error {
        Error::Refused(refusal) => match &refusal.message {
            Some(message) => Stop::error(message),
            None => Stop::error(refusal),
        },
        _ => Stop::error(&error),
    }
}

/// Joins lines, and keeps names from another cluster from controlling the terminal.
fn printable(lines: &[String]) -> String {
    Vec::from_iter(lines.iter().map(|line| crate::kit::printable(line))).join("\n")
}
