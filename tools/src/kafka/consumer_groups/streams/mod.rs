//! `kafka-streams-groups`: lists, describes and deletes streams groups, resets or deletes their
//! offsets, and deletes their internal topics.

mod change;
mod describe;

use ottla_inspect::groups::GroupType;

use super::options::{self, Numbers};
use super::share::{ACTIONS, list, selected};
use super::{ActionError, admin, report_outcome};
use crate::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool, block_on, warn_if_stale};

/// The definition of `ottla streams-groups`, also run as `kafka-streams-groups`.
pub const TOOL: Tool = Tool {
    name: "streams-groups",
    about: "List, describe and delete streams groups, and reset their offsets",
    actions: &super::actions::common_and::<8>(&[
        Action::deletes(
            "--execute --delete-internal-topic",
            "Reset the offsets and delete {delete-internal-topic}",
        ),
        Action::deletes(
            "--execute --delete-all-internal-topics",
            "Reset the offsets and delete all internal topics",
        ),
    ]),
    spec,
    run,
};

const STATES: [&str; 6] = ["Stable", "Dead", "Empty", "Assigning", "Reconciling", "NotReady"];

fn spec() -> Spec {
    let spec = Spec::joptsimple()
        .example("--describe --group shop --members --bootstrap-server localhost:9092")
        .examples(&["--delete --group shop --delete-all-internal-topics"])
        .short_help(&[
            "list",
            "describe",
            "group",
            "members",
            "state",
            "reset-offsets",
            "all-input-topics",
            "to-earliest",
            "execute",
            "delete",
            "delete-all-internal-topics",
            "bootstrap-server",
        ])
        .verbs(&ACTIONS, "group")
        .implicit(options::implicit_options)
        .bootstrap()
        .required()
        .command_config()
        .value("timeout", Kind::Long, "ms", "How long to wait for the brokers.")
        .default("30000")
        .flag("list", "List the group ids.")
        .flag("describe", "Show the lag of groups.")
        .flag("delete", "Delete groups with all their offsets.")
        .flag("delete-offsets", "Delete the offsets that --group has committed for input topics.")
        .flag("reset-offsets", "Reset the offsets of a group without members; see --to-...")
        .value("group", Kind::Text, "id", "The streams group (application.id); repeatable.")
        .flag("all-groups", "Every streams group.")
        .value("input-topic", Kind::Text, "t:0,1", "An input topic or its partitions; repeatable.")
        // The code that this command shares with `consumer-groups` looks for that name.
        .hidden_alias("topic")
        .flag("all-input-topics", "Every input topic for which the group has committed offsets.")
        .value("delete-internal-topic", Kind::Text, "t", "After a reset, delete this; repeatable.")
        .flag("delete-all-internal-topics", "Also delete the changelog and repartition topics.");
    options::reset_options(spec)
        .flag("offsets", "With --describe: show the lag (the default).")
        .flag("members", "With --describe: show the members and their tasks.")
        .value("state", Kind::Text, "stable,empty", "Show the state; with --list, also a filter.")
        .optional()
        .flag("verbose", "With --describe: show more columns.")
        .output()
}

fn check(given: &ParsedArgs) -> Result<(), Stop> {
    given.require_one(&ACTIONS)?;
    let resets = given.has("reset-offsets");
    if resets && !given.is_native() {
        given.require_one(&["execute", "dry-run"])?;
    }
    if given.has("delete-offsets") || resets && !given.has("from-file") {
        given.require_one(&["input-topic", "all-input-topics"])?;
    }
    given.exclude("delete", &["input-topic", "all-input-topics"])?;
    for (option, needs) in [
        ("execute", &["reset-offsets"][..]),
        ("dry-run", &["reset-offsets"]),
        ("delete-internal-topic", &["execute"]),
        ("delete-all-internal-topics", &["execute", "delete"]),
    ] {
        if given.has(option) && !needs.iter().any(|other| given.has(other)) {
            return Err(given.usage(&format!("--{option} needs --{}", needs.join(" or --"))));
        }
    }
    match given.has("delete-offsets") {
        true => given.require(&["bootstrap-server", "group"]),
        false => options::check(given),
    }
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    check(given)?;
    match block_on(act(given, out)) {
        // Unlike Kafka's other group tools, this one then exits with 1.
        Err(ActionError::Failed(why)) => Err(Stop::error(why)),
        done => report_outcome(done, given, out),
    }
}

async fn act(given: &ParsedArgs, out: &mut Out) -> Result<(), ActionError> {
    let numbers = &Numbers::read(given)?;
    let admin = &admin(given, numbers)?;
    warn_if_stale(admin, out).await;
    if given.has("list") {
        return list(GroupType::Streams, &STATES, given, admin, out).await;
    }
    let ids = selected(GroupType::Streams, given, admin).await?;
    if given.has("describe") {
        describe::describe(given, admin, &ids, out).await
    } else if given.has("delete") {
        change::delete_groups(given, admin, ids, out).await
    } else if given.has("reset-offsets") {
        change::reset(given, numbers, admin, &ids, out).await
    } else {
        change::delete_offsets(given, admin, out).await
    }
}
