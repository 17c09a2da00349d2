//! `--describe`: the start offsets and lag, the members or the state of share groups.

use ottla_client::Admin;
use ottla_client::admin::GroupDescription;
use ottla_inspect::groups::{self, GroupType};
use ottla_inspect::share_offsets;
use serde_json::{Value, json};

use super::super::describe::{members_json, state_json};
use super::super::print::{assignment, or_nothing};
use super::{ActionError, table};
use crate::kit::{Out, Output, ParsedArgs, Stop};

pub(crate) async fn describe(
    given: &ParsedArgs,
    admin: &Admin,
    mut ids: Vec<String>,
    out: &mut Out,
) -> Result<(), ActionError> {
    ids.sort_unstable();
    let (output, mut all) = (given.output()?, Vec::new());
    for id in ids {
        let mut group = groups::describe_as(admin, &id, GroupType::Share).await??;
        group.members.sort_by(|a, b| a.id.cmp(&b.id));
        if !given.has("members") && !given.has("state") {
            all.push(offsets(given, admin, &group, out).await?);
        } else if output != Output::Table {
            all.push(if given.has("state") { state_json(&group) } else { members_json(&group) });
        } else {
            if group.members.is_empty() {
                eprintln!("\nShare group '{id}' has no active members.");
            }
            let print = if given.has("state") { state } else { members };
            print(given, &group, out)?;
        }
    }
    output.print(&all.into(), out)?;
    Ok(())
}

/// Prints the table, unless another output was asked for, and returns its data.
async fn offsets(
    given: &ParsedArgs,
    admin: &Admin,
    group: &GroupDescription,
    out: &mut Out,
) -> Result<Value, ActionError> {
    let (mut rows, mut all) = (Vec::new(), Vec::new());
    for (at, it) in share_offsets::list(admin, &group.id).await? {
        if let Some(refusal) = it.error {
            eprintln!("WARN {at}: {refusal}");
            out.fail();
        }
        all.push(json!({
            "topic": &*at.topic,
            "partition": at.partition,
            "leaderEpoch": it.leader_epoch,
            "startOffset": it.start.map(|start| start.0),
            "lag": it.lag,
        }));
        rows.push([
            group.id.clone(),
            at.topic.to_string(),
            at.partition.to_string(),
            or_nothing(it.leader_epoch),
            or_nothing(it.start),
            or_nothing(it.lag),
        ]);
    }
    let columns = [
        ("GROUP", 15),
        ("TOPIC", 15),
        ("PARTITION", 10),
        ("LEADER-EPOCH", 13),
        ("START-OFFSET", 13),
        ("LAG", 0),
    ];
    if rows.is_empty() {
        out.line(format!("\nShare group '{}' has no offset information.", group.id))?;
    } else if given.output()? == Output::Table {
        table(given, columns, rows, out)?;
    }
    Ok(json!({"group": group.id, "state": group.state, "offsets": all}))
}

fn members(given: &ParsedArgs, group: &GroupDescription, out: &mut Out) -> Result<(), Stop> {
    if group.members.is_empty() {
        return Ok(());
    }
    let columns = [
        ("GROUP", 15),
        ("CONSUMER-ID", 15),
        ("HOST", 15),
        ("CLIENT-ID", 15),
        ("#PARTITIONS", 12),
        ("MEMBER-EPOCH", 13),
        ("ASSIGNMENT", 0),
    ];
    let rows = group.members.iter().map(|it| {
        [
            group.id.clone(),
            it.id.clone(),
            it.host.clone(),
            it.client_id.clone(),
            it.assignment.len().to_string(),
            or_nothing(it.epoch),
            if it.assignment.is_empty() { String::new() } else { assignment(&it.assignment) },
        ]
    });
    table(given, columns, rows.collect(), out)
}

fn state(given: &ParsedArgs, group: &GroupDescription, out: &mut Out) -> Result<(), Stop> {
    let columns = [
        ("GROUP", 15),
        ("COORDINATOR (ID)", 25),
        ("STATE", 15),
        ("GROUP-EPOCH", 12),
        ("ASSIGNMENT-EPOCH", 17),
        ("#MEMBERS", 0),
    ];
    let node = &group.coordinator;
    let row = [
        group.id.clone(),
        format!("{}:{}  ({})", node.host, node.port, node.id),
        group.state.clone(),
        or_nothing(group.epoch),
        or_nothing(group.target_epoch),
        group.members.len().to_string(),
    ];
    table(given, columns, vec![row], out)
}
