//! `--describe`: shows the offsets and lag, the members or the state of groups.

use std::collections::BTreeMap;

use ottla_client::admin::{CommittedOffset, GroupDescription, GroupMember, OffsetSpec, Refusal};
use ottla_client::{Admin, ClientError};
use ottla_inspect::lag::{GroupPosition, Logs, stable_offsets};
use ottla_wire::base::{Offset, TopicPartition};
use serde_json::{Value, json};

use super::print::{self, OffsetRow};
use super::{ActionError, error, selected_groups, topics};
use crate::kit::{Out, ParsedArgs, exception, warn_if_held_back};

/// Prints the view selected by `--offsets` (the default), `--members` or `--state`.
pub(crate) async fn describe(
    given: &ParsedArgs,
    admin: &Admin,
    out: &mut Out,
) -> Result<(), ActionError> {
    let output = given.output()?;
    let verbose = given.has("verbose");
    let groups = described(given, admin, &selected_groups(given, admin).await?).await?;
    if given.has("members") {
        if output != Default::default() {
            output.print(&groups.iter().map(members_json).collect(), out)?;
            return Ok(());
        }
        for group in &groups {
            // Kafka's tool prints the header even if there are no rows.
            if should_print(group, group.members.len(), out)? {
                print::members(group, verbose, out)?;
            } else {
                print::members(
                    &GroupDescription { members: Vec::new(), ..group.clone() },
                    verbose,
                    out,
                )?;
            }
        }
        return Ok(());
    }
    if given.has("state") {
        if output != Default::default() {
            output.print(&groups.iter().map(state_json).collect(), out)?;
            return Ok(());
        }
        for group in &groups {
            if should_print(group, 1, out)? {
                print::state(group, verbose, out)?;
            }
        }
        return Ok(());
    }
    let mut tables = Vec::new();
    for group in &groups {
        let mut rows = rows(admin, group).await?;
        // Under the name of Kafka's script, the column stays Kafka's.
        if given.is_native() && rows.iter().any(|row| row.lag > Some(0)) {
            measure_lag(admin, &mut rows).await.map_err(|error| ActionError::of(&error))?;
        }
        tables.push((group, rows));
    }
    if output != Default::default() {
        output
            .print(&tables.iter().map(|(group, rows)| offsets_json(group, rows)).collect(), out)?;
        return Ok(());
    }
    for (group, rows) in &tables {
        if should_print(group, rows.len(), out)? {
            print::offsets(&group.id, rows, verbose, out)?;
        }
    }
    Ok(())
}

/// Describes groups. Under the name of Kafka's script, only consumer groups are found.
pub(super) async fn lookup(
    given: &ParsedArgs,
    admin: &Admin,
    ids: &[String],
) -> Result<Vec<(String, Result<GroupDescription, Refusal>)>, ClientError> {
    match given.is_native() {
        true => ottla_inspect::groups::describe(admin, ids).await,
        false => admin.describe_consumer_groups(ids).await,
    }
}

/// Describes the groups, sorted by id. Each must exist and commit offsets.
async fn described(
    given: &ParsedArgs,
    admin: &Admin,
    groups: &[String],
) -> Result<Vec<GroupDescription>, ActionError> {
    let found = lookup(given, admin, groups).await;
    let mut described = Vec::new();
    for (id, group) in found.map_err(|error| ActionError::of(&error))? {
        let group = group.map_err(|refusal| ActionError::Failed(exception::refused(&refusal)))?;
        if !matches!(group.protocol_type.as_str(), "" | "consumer" | "streams") {
            let kind = &group.protocol_type;
            return Err(ActionError::Failed(format!(
                "{id} is not a consumer group: its protocol type is {kind}"
            )));
        }
        described.push(group);
    }
    described.sort_by(|a, b| a.id.cmp(&b.id));
    Ok(described)
}

/// Prints any notice about the group's state. Returns whether its table should be printed.
fn should_print(group: &GroupDescription, rows: usize, out: &mut Out) -> Result<bool, ActionError> {
    let id = &group.id;
    match group.state.as_str() {
        "Dead" => error(out, &format!("Consumer group '{id}' does not exist."))?,
        "Empty" => eprintln!("\nConsumer group '{id}' has no active members."),
        "PreparingRebalance" | "CompletingRebalance" | "Assigning" | "Reconciling" => {
            eprintln!("\nWarning: Consumer group '{id}' is rebalancing.");
        }
        "NotReady" => eprintln!("\nWarning: Streams group '{id}' is waiting for its topics."),
        "Stable" => {}
        other => {
            return Err(ActionError::Failed(format!("{id} is in an unknown state: {other}")));
        }
    }
    Ok(group.state != "Dead" && rows > 0)
}

/// Returns a row for every partition that is assigned to a member or has a committed offset.
pub(super) async fn rows(
    admin: &Admin,
    group: &GroupDescription,
) -> Result<Vec<OffsetRow>, ActionError> {
    let committed = admin.committed_offsets(&group.id).await;
    let committed = committed.map_err(|error| ActionError::of(&error))?;
    let assigned = group.members.iter().flat_map(|member| member.assignment.iter());
    let all: std::collections::BTreeSet<&TopicPartition> =
        assigned.chain(committed.keys()).collect();
    let ends = ends(admin, &all.into_iter().cloned().collect::<Vec<_>>()).await?;
    Ok(arranged(group, &committed, &ends))
}

/// Replaces each positive lag in `rows` with the lag to the last stable offset.
pub(super) async fn measure_lag(admin: &Admin, rows: &mut [OffsetRow]) -> Result<(), ClientError> {
    let ends = rows.iter().filter_map(|row| Some((row.partition.clone(), Offset(row.end?))));
    let ends: BTreeMap<_, _> = ends.collect();
    let position = |row: &OffsetRow| GroupPosition {
        partition: row.partition.clone(),
        committed: row.offset.map(Offset),
    };
    let positions: Vec<_> = rows.iter().map(position).collect();
    let stable_ends = stable_offsets(admin, ends.keys()).await?;
    warn_if_held_back(admin, &ends, &stable_ends).await;
    let logs = Logs::read(admin, positions.iter(), stable_ends, &ends).await?;
    for (row, position) in rows.iter_mut().zip(&positions) {
        if row.lag > Some(0) {
            row.lag = logs.lag(position).value();
        }
    }
    Ok(())
}

/// Returns the latest offset of each partition that has a leader.
async fn ends(
    admin: &Admin,
    partitions: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, i64>, ActionError> {
    let wrapped = |error: ClientError| ActionError::of(&error);
    let names = partitions.iter().map(|partition| &*partition.topic);
    let described = topics::describe(admin, names).await.map_err(wrapped)?;
    let mut wanted = BTreeMap::new();
    for partition in partitions {
        // A deleted topic has no end offset, but the group may still have committed offsets for it.
        let Some(Ok(found)) = described.get(&*partition.topic) else { continue };
        if found.contains(&(partition.partition, true)) {
            wanted.insert(partition.clone(), OffsetSpec::Latest);
        }
    }
    let mut ends = BTreeMap::new();
    for (partition, found) in admin.offsets(&wanted).await.map_err(wrapped)? {
        if let Some(found) = found.map_err(wrapped)? {
            ends.insert(partition, found.offset.0);
        }
    }
    Ok(ends)
}

/// Orders the rows as Kafka does: members with the most partitions first, unassigned partitions
/// last.
fn arranged(
    group: &GroupDescription,
    committed: &BTreeMap<TopicPartition, CommittedOffset>,
    ends: &BTreeMap<TopicPartition, i64>,
) -> Vec<OffsetRow> {
    let row = |partition: &TopicPartition, member: Option<&GroupMember>| {
        let found = committed.get(partition);
        let (offset, end) = (found.map(|found| found.offset.0), ends.get(partition).copied());
        OffsetRow {
            partition: partition.clone(),
            leader_epoch: found.and_then(|found| found.leader_epoch),
            offset,
            end,
            lag: print::lag_between(offset, end),
            member: member.map(|m| (m.id.clone(), m.host.clone(), m.client_id.clone())),
        }
    };
    let mut members: Vec<&GroupMember> = group.members.iter().collect();
    members.sort_by_key(|member| std::cmp::Reverse(member.assignment.len()));
    let mut rows = Vec::new();
    let mut read = std::collections::BTreeSet::new();
    for member in members {
        let mut partitions: Vec<&TopicPartition> = member.assignment.iter().collect();
        partitions.sort_unstable();
        for partition in partitions {
            read.insert(partition);
            rows.push(row(partition, Some(member)));
        }
    }
    let unread = committed.keys().filter(|partition| !read.contains(partition));
    rows.extend(unread.map(|partition| row(partition, None)));
    rows
}

pub(super) fn offsets_json(group: &GroupDescription, rows: &[OffsetRow]) -> Value {
    let offsets = rows.iter().map(|row| {
        let member = row.member.as_ref();
        json!({
            "topic": &*row.partition.topic,
            "partition": row.partition.partition,
            "leaderEpoch": row.leader_epoch,
            "currentOffset": row.offset,
            "logEndOffset": row.end,
            "lag": row.lag,
            "consumerId": member.map(|(id, ..)| id),
            "host": member.map(|(_, host, _)| host),
            "clientId": member.map(|(.., client)| client),
        })
    });
    json!({"group": group.id, "state": group.state, "offsets": offsets.collect::<Vec<_>>()})
}

pub(crate) fn members_json(group: &GroupDescription) -> Value {
    let named = |partitions: &[TopicPartition]| -> Vec<String> {
        partitions.iter().map(ToString::to_string).collect()
    };
    let members = group.members.iter().map(|member| {
        json!({
            "consumerId": member.id,
            "groupInstanceId": member.instance_id,
            "host": member.host,
            "clientId": member.client_id,
            "epoch": member.epoch,
            "assignment": named(&member.assignment),
            "targetAssignment": member.target.as_deref().map(named),
        })
    });
    json!({"group": group.id, "state": group.state, "members": members.collect::<Vec<_>>()})
}

pub(crate) fn state_json(group: &GroupDescription) -> Value {
    let node = &group.coordinator;
    json!({
        "group": group.id,
        "coordinator": {"id": node.id, "host": node.host, "port": node.port},
        "assignmentStrategy": group.assignor,
        "state": group.state,
        "groupEpoch": group.epoch,
        "targetAssignmentEpoch": group.target_epoch,
        "members": group.members.len(),
    })
}

#[cfg(test)]
mod tests {
    use ottla_client::admin::Node;

    use super::*;

    fn member(id: &str, partitions: &[(&str, i32)]) -> GroupMember {
        GroupMember {
            id: id.to_owned(),
            instance_id: None,
            client_id: "c".to_owned(),
            host: "/127.0.0.1".to_owned(),
            epoch: None,
            assignment: partitions.iter().map(|(t, p)| TopicPartition::new(*t, *p)).collect(),
            target: None,
            upgraded: None,
        }
    }

    #[test]
    fn busy_members_come_first_and_unassigned_partitions_last() {
        let group = GroupDescription {
            id: "g".to_owned(),
            is_consumer: false,
            state: "Stable".to_owned(),
            protocol_type: "consumer".to_owned(),
            assignor: "range".to_owned(),
            epoch: None,
            target_epoch: None,
            coordinator: Node { id: 1, host: "h".to_owned(), port: 1 },
            members: vec![
                member("idle", &[]),
                member("one", &[("t", 0)]),
                member("two", &[("t", 2), ("a", 1)]),
            ],
        };
        let at = TopicPartition::new;
        let found =
            CommittedOffset { offset: Offset(4), leader_epoch: Some(1), metadata: String::new() };
        let committed = BTreeMap::from([(at("t", 0), found.clone()), (at("t", 1), found)]);
        let ends = BTreeMap::from([(at("t", 0), 6), (at("t", 2), 1)]);
        let rows = arranged(&group, &committed, &ends);
        let shown: Vec<_> = rows
            .iter()
            .map(|row| {
                (row.partition.to_string(), row.member.as_ref().map(|m| m.0.as_str()), row.lag)
            })
            .collect();
        assert_eq!(
            shown,
            [
                ("a-1".to_owned(), Some("two"), None),
                ("t-2".to_owned(), Some("two"), None),
                ("t-0".to_owned(), Some("one"), Some(2)),
                ("t-1".to_owned(), None, None),
            ]
        );
    }
}
