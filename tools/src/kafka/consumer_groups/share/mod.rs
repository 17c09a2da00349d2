//! `kafka-share-groups`: lists, describes and deletes share groups, and resets or deletes their
//! start offsets. Exit codes follow `kafka-consumer-groups`.

mod change;
pub(super) mod describe;

use kafka_protocol::messages::list_groups_response::ListedGroup;
use ottla_client::Admin;
use ottla_inspect::groups::{GroupType, type_named};
use serde_json::json;

use super::options::{self, Numbers};
use super::{ActionError, admin, delete, error, listing, report_outcome, selected_groups};
use crate::kit::java::{hash_order, string_hash};
use crate::kit::{Kind, Out, ParsedArgs, Spec, Stop, Tool, block_on, left, warn_if_stale, widest};

/// The definition of `ottla share-groups`, also run as `kafka-share-groups`.
pub const TOOL: Tool = Tool {
    name: "share-groups",
    about: "List, describe and delete share groups, and reset their offsets",
    actions: &super::actions::COMMON,
    spec,
    run,
};

pub(super) const ACTIONS: [&str; 5] =
    ["list", "describe", "delete", "reset-offsets", "delete-offsets"];

fn spec() -> Spec {
    Spec::joptsimple()
        .example("--describe --group workers --bootstrap-server localhost:9092")
        .examples(&["--reset-offsets --group workers --topic jobs --to-earliest --execute"])
        .verbs(&ACTIONS, "group")
        .implicit(options::implicit_options)
        .bootstrap()
        .required()
        .command_config()
        .value("timeout", Kind::Long, "ms", "How long to wait for the brokers.")
        .default("30000")
        .flag("list", "List the group ids.")
        .flag("describe", "Show the start offsets and lag of groups.")
        .flag("delete", "Delete groups with their delivery state.")
        .flag("delete-offsets", "Delete the delivery state of --group in --topic.")
        .flag("reset-offsets", "Move the start offsets of a group without members; see --to-...")
        .value("group", Kind::Text, "id", "The share group; repeatable.")
        .flag("all-groups", "With --describe or --delete: every share group.")
        .value("topic", Kind::Text, "t:0,1", "A topic or, for a reset, partitions; repeatable.")
        .flag("all-topics", "With --reset-offsets: every topic in which the group has state.")
        .flag("to-earliest", "Reset to the earliest offset.")
        .flag("to-latest", "Reset to the latest offset, which empties the queue.")
        .value("to-datetime", Kind::Text, "2026-01-31T18:30:00.000", "Reset to this time, in UTC.")
        .value("to-offset", Kind::Long, "offset", "Reset to this offset.")
        .ottla_only()
        .value("by-duration", Kind::Text, "PT2H", "Reset to this long ago.")
        .ottla_only()
        .flag("execute", "With --reset-offsets: store the new offsets.")
        .flag("dry-run", "With --reset-offsets: only show the new offsets.")
        .flag("offsets", "With --describe: show offsets and lag (the default).")
        .flag("members", "With --describe: show the group's members.")
        .value("state", Kind::Text, "stable,empty", "Show the state; with --list, also a filter.")
        .optional()
        .flag("verbose", "With --describe: show the epochs too.")
        .output()
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    given.require(&["bootstrap-server"])?;
    given.require_one(&ACTIONS)?;
    if given.has("reset-offsets") && !given.is_native() {
        given.require_one(&["execute", "dry-run"])?;
    }
    options::check(given)?;
    let done = block_on(async {
        let numbers = Numbers::read(given)?;
        act(given, &numbers, &admin(given, &numbers)?, out).await
    });
    match done {
        Err(ActionError::Failed(why)) => {
            error(out, &format!("Executing share group command failed due to: {why}"))
        }
        done => report_outcome(done, given, out),
    }
}

pub(super) async fn act(
    given: &ParsedArgs,
    numbers: &Numbers,
    admin: &Admin,
    out: &mut Out,
) -> Result<(), ActionError> {
    if given.has("reset-offsets") {
        return change::reset(given, numbers, admin, out).await;
    }
    if given.has("delete-offsets") {
        return change::delete_offsets(given, admin, out).await;
    }
    warn_if_stale(admin, out).await;
    if given.has("list") {
        return list(GroupType::Share, &["Stable", "Dead", "Empty"], given, admin, out).await;
    }
    let ids = selected(GroupType::Share, given, admin).await?;
    match given.has("describe") {
        true => describe::describe(given, admin, ids, out).await,
        false => delete::groups_of(GroupType::Share, ids, given, admin, out).await.map(drop),
    }
}

/// The groups of `--group` or `--all-groups`.
pub(super) async fn selected(
    kind: GroupType,
    given: &ParsedArgs,
    admin: &Admin,
) -> Result<Vec<String>, ActionError> {
    Ok(match given.has("all-groups") {
        true => listed(kind, admin).await?.iter().map(|it| it.group_id.to_string()).collect(),
        false => selected_groups(given, admin).await?,
    })
}

/// Lists the groups of one type in the order of Kafka's tool.
async fn listed(kind: GroupType, admin: &Admin) -> Result<Vec<ListedGroup>, ActionError> {
    let mut groups = admin.list_groups().await?;
    groups.retain(|group| type_named(&group.group_type) == kind);
    Ok(hash_order(16, groups, |group| string_hash(&group.group_id)))
}

pub(super) async fn list(
    kind: GroupType,
    states: &[&str],
    given: &ParsedArgs,
    admin: &Admin,
    out: &mut Out,
) -> Result<(), ActionError> {
    let states = listing::named(given.value("state")?, states, "state")?;
    let groups = listed(kind, admin).await?;
    let mut rows: Vec<_> =
        groups.iter().map(|it| [it.group_id.as_str(), it.group_state.as_str()]).collect();
    rows.retain(|[_, state]| states.is_empty() || states.iter().any(|it| it == state));
    let all = rows.iter().map(|[id, state]| json!({"group": id, "state": state}));
    if given.output()?.print(&all.collect(), out)? {
        return Ok(());
    }
    if !given.has("state") {
        return Ok(rows.iter().try_for_each(|[id, _]| out.line(id))?);
    }
    rows.insert(0, ["GROUP", "STATE"]);
    let width = widest(rows.iter().map(|[id, _]| *id), 15);
    Ok(rows.iter().try_for_each(|[id, state]| out.line(format!("{} {state}", left(id, width))))?)
}

/// Prints an empty line and a table. Only `--verbose` shows the epochs.
fn table<const N: usize>(
    given: &ParsedArgs,
    columns: [(&str, usize); N],
    rows: Vec<[String; N]>,
    out: &mut Out,
) -> Result<(), Stop> {
    out.line(format!("\n{}", table_text(given, columns, &["-EPOCH"], rows)))
}

/// A column is a title with its minimum width. Titles that end in one of `verbose` need that flag.
pub(super) fn table_text<const N: usize>(
    given: &ParsedArgs,
    columns: [(&str, usize); N],
    verbose: &[&str],
    mut rows: Vec<[String; N]>,
) -> String {
    rows.insert(0, columns.map(|(title, _)| title.to_owned()));
    let mut lines = vec![String::new(); rows.len()];
    for (index, (title, min)) in columns.into_iter().enumerate() {
        if verbose.iter().any(|end| title.ends_with(end)) && !given.has("verbose") {
            continue;
        }
        let cells = rows.iter().map(|row| row[index].as_str());
        let width = if index + 1 < N { widest(cells.clone(), min) + 1 } else { 0 };
        lines.iter_mut().zip(cells).for_each(|(line, cell)| line.push_str(&left(cell, width)));
    }
    lines.join("\n")
}
