//! One summary line per group: its state, member count and lag.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_client::Admin;
use ottla_inspect::lag::{GroupSample, LagQuery};
use serde_json::{Value, json};

use super::{ActionError, describe, listing};
use crate::kit::{Out, Output, ParsedArgs, counted, left, warn_if_held_back, widest};

/// The summary of one group.
struct Row {
    id: String,
    group: GroupSample,
}

/// Prints all groups: those with an unknown lag first, then by descending lag.
pub(super) async fn print(
    given: &ParsedArgs,
    admin: &Admin,
    out: &mut Out,
) -> Result<(), ActionError> {
    let output = given.output()?;
    let groups = describe::described(admin, &listing::names(admin).await?).await?;
    let topics = admin.list_topics().await.map_err(|error| ActionError::of(&error))?;
    let down = &BTreeSet::new();
    let query = LagQuery { groups: &groups, topics: &topics, down, all_ends: false };
    let sample = query.measure(admin).await.map_err(|error| ActionError::of(&error))?;
    if let Some(error) = sample.groups.values().find_map(|group| group.error.as_ref()) {
        return Err(ActionError::of(error));
    }
    warn_of_hidden_groups(&topics, out);
    warn_if_held_back(admin, &sample.ends, &sample.stable_ends).await;
    let mut rows: Vec<_> = sample.groups.into_iter().map(|(id, group)| Row { id, group }).collect();
    // Hide the empty groups that consumers with a generated group id leave behind for a while.
    rows.retain(|row| row.group.members > 0 || !row.group.committed.is_empty());
    rows.sort_by_key(|row| Reverse(row.group.lag.value().unwrap_or(i64::MAX)));
    if output == Output::Table {
        return Ok(table(&rows).iter().try_for_each(|line| out.line(line))?);
    }
    let all = rows.iter().map(|Row { id, group }| {
        json!({
            "group": id,
            "state": group.state,
            "members": group.members,
            "lag": group.lag.value(),
            "lagIsExact": group.lag.unknown_partitions() == 0,
        })
    });
    output.print(&all.collect::<Value>(), out)?;
    Ok(())
}

/// Warns if the list is incomplete: no broker lists the groups of an offline offsets partition.
fn warn_of_hidden_groups(topics: &[MetadataResponseTopic], out: &mut Out) {
    const TOPIC: &str = "__consumer_offsets";
    let offsets =
        topics.iter().filter(|it| it.name.as_ref().is_some_and(|it| it.as_str() == TOPIC));
    let offline = offsets.flat_map(|it| &it.partitions).filter(|it| it.leader_id.0 < 0).count();
    if offline > 0 {
        let offline = counted(offline, "offline partition");
        eprintln!("WARN {TOPIC} has {offline}: the groups stored there are not listed");
        out.fail();
    }
}

fn table(rows: &[Row]) -> Vec<String> {
    let width = widest(rows.iter().map(|row| row.id.as_str()), 5);
    let line = |group: &str, state: &str, members: &str, lag: &str| {
        format!("{} {state:<19} {members:>7} {lag:>12}", left(group, width))
    };
    let mut lines = vec![line("GROUP", "STATE", "MEMBERS", "LAG")];
    lines.extend(rows.iter().map(|Row { id, group }| {
        line(id, &group.state, &group.members.to_string(), &group.lag.to_string())
    }));
    lines
}
