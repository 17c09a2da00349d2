//! `kafka-groups`: lists groups of all types. It runs only under the script's name, because
//! `ottla groups` is a different command.

use kafka_protocol::messages::list_groups_response::ListedGroup;

use crate::kit::java::{hash_order, string_hash};
use crate::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool, block_on, left, widest};

/// The definition of `kafka-groups`.
pub const TOOL: Tool = Tool {
    name: "groups",
    about: "List groups of all types",
    actions: &[Action::reads("")],
    spec,
    run,
};

const TYPES: [&str; 4] = ["Classic", "Consumer", "Share", "Streams"];

fn spec() -> Spec {
    Spec::joptsimple()
        .example("--list --bootstrap-server localhost:9092")
        .bootstrap()
        .required()
        .command_config()
        .flag("list", "List each group with its type and protocol.")
        .value("group-type", Kind::Text, "type", "Only classic, consumer, share or streams.")
        .value("protocol", Kind::Text, "name", "Only this protocol type, such as connect.")
        .flag("consumer", "Only consumer groups, of either rebalance protocol.")
        .flag("share", "Only share groups.")
        .flag("streams", "Only streams groups.")
}

fn type_named(name: &str) -> Option<&'static str> {
    TYPES.into_iter().find(|known| known.eq_ignore_ascii_case(name))
}

fn cells(group: &ListedGroup) -> [&str; 3] {
    let kind = group.group_type.as_str();
    [group.group_id.as_str(), type_named(kind).unwrap_or(kind), group.protocol_type.as_str()]
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    given.require(&["bootstrap-server", "list"])?;
    given.exclude("consumer", &["group-type", "protocol", "share", "streams"])?;
    given.exclude("share", &["group-type", "protocol", "streams"])?;
    given.exclude("streams", &["group-type", "protocol"])?;
    let flag = ["share", "streams"].into_iter().find(|flag| given.has(flag));
    let unknown = || given.usage(&format!("--group-type must be one of {}", TYPES.join(", ")));
    let only_type = given.value("group-type")?.or(flag);
    let only_type = only_type.map(|name| type_named(name).ok_or_else(unknown)).transpose()?;
    let only_protocol = given.value("protocol")?;
    let groups = block_on(async { Ok::<_, Stop>(given.admin()?.list_groups().await?) })?;
    let groups = hash_order(16, groups, |group| string_hash(&group.group_id));
    let mut rows: Vec<_> = groups.iter().map(cells).collect();
    rows.retain(|&[_, kind, protocol]| {
        only_type.is_none_or(|only| only == kind)
            && only_protocol.is_none_or(|only| only == protocol)
            && (!given.has("consumer") || matches!(protocol, "" | "consumer"))
    });
    let width = widest(rows.iter().flatten().copied(), 20);
    let line = |cells: [&str; 3]| cells.map(|cell| left(cell, width)).join(" ");
    out.line(line(["GROUP", "TYPE", "PROTOCOL"]))?;
    rows.into_iter().try_for_each(|row| out.line(line(row) + " "))
}
