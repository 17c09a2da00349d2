//! `--describe`: the lag, the members or the state of streams groups.

use ottla_client::Admin;
use ottla_client::admin::{GroupDescription, OffsetSpec};
use ottla_client::messages::streams_group_describe_response::{
    Assignment, DescribedGroup, TaskIds,
};
use ottla_inspect::groups::{GroupType, describe_as, describe_streams};
use serde_json::{Value, json};

use super::super::ActionError;
use super::super::describe::{measure_lag, offsets_json, rows, state_json};
use super::super::print::{OffsetRow, or_nothing};
use super::super::share::table_text;
use crate::kit::{Out, Output, ParsedArgs};

/// One view of a group, as a table and as data.
struct View {
    table: String,
    data: Value,
}

pub(super) async fn describe(
    given: &ParsedArgs,
    admin: &Admin,
    ids: &[String],
    out: &mut Out,
) -> Result<(), ActionError> {
    let (output, mut all) = (given.output()?, Vec::new());
    for id in ids {
        let group = describe_as(admin, id, GroupType::Streams).await??;
        if group.members.is_empty() {
            eprintln!("Streams group '{id}' has no active members.");
        }
        let view = if given.has("members") {
            members(given, &describe_streams(admin, id).await??)
        } else if given.has("state") {
            state(given, &group)
        } else {
            offsets(given, &group, &lags(given, admin, &group).await?)
        };
        if output == Output::Table {
            out.line(view.table)?;
        }
        all.push(view.data);
    }
    output.print(&all.into(), out)?;
    Ok(())
}

/// A partition without a committed offset lags by all its records.
async fn lags(
    given: &ParsedArgs,
    admin: &Admin,
    group: &GroupDescription,
) -> Result<Vec<OffsetRow>, ActionError> {
    let mut rows = rows(admin, group).await?;
    rows.sort_by(|a, b| a.partition.cmp(&b.partition));
    if given.is_native() {
        measure_lag(admin, &mut rows).await?;
    }
    let unread = rows.iter().filter(|row| row.offset.is_none() && row.end.is_some());
    let wanted = unread.map(|row| (row.partition.clone(), OffsetSpec::Earliest)).collect();
    for (partition, start) in admin.offsets(&wanted).await? {
        if let Ok(at) = rows.binary_search_by(|row| row.partition.cmp(&partition)) {
            rows[at].lag = rows[at].end.zip(start?).map(|(end, start)| end - start.offset.0);
        }
    }
    Ok(rows)
}

fn offsets(given: &ParsedArgs, group: &GroupDescription, rows: &[OffsetRow]) -> View {
    let columns = [
        ("GROUP", 15),
        ("TOPIC", 15),
        ("PARTITION", 10),
        ("CURRENT-OFFSET", 15),
        ("LEADER-EPOCH", 15),
        ("LOG-END-OFFSET", 15),
        ("OFFSET-LAG", 0),
    ];
    let cells = rows.iter().map(|row| {
        [
            group.id.clone(),
            row.partition.topic.to_string(),
            row.partition.partition.to_string(),
            or_nothing(row.offset),
            or_nothing(row.leader_epoch),
            or_nothing(row.end),
            or_nothing(row.lag),
        ]
    });
    let table = table_text(given, columns, &["-EPOCH", "-OFFSET"], cells.collect());
    View { table, data: offsets_json(group, rows) }
}

fn state(given: &ParsedArgs, group: &GroupDescription) -> View {
    let columns = [
        ("GROUP", 15),
        ("COORDINATOR (ID)", 25),
        ("STATE", 25),
        ("GROUP-EPOCH", 15),
        ("TARGET-ASSIGNMENT-EPOCH", 25),
        ("#MEMBERS", 0),
    ];
    let node = &group.coordinator;
    let row = [
        group.id.clone(),
        format!("{}:{} ({})", node.host, node.port, node.id),
        group.state.clone(),
        or_nothing(group.epoch),
        or_nothing(group.target_epoch),
        group.members.len().to_string(),
    ];
    View { table: table_text(given, columns, &["-EPOCH"], vec![row]), data: state_json(group) }
}

fn members(given: &ParsedArgs, group: &DescribedGroup) -> View {
    let columns = [
        ("GROUP", 15),
        ("TARGET-ASSIGNMENT-EPOCH", 25),
        ("TOPOLOGY-EPOCH", 14),
        ("MEMBER", 15),
        ("MEMBER-PROTOCOL", 15),
        ("MEMBER-EPOCH", 15),
        ("PROCESS", 15),
        ("CLIENT-ID", 15),
        ("ASSIGNMENTS", 0),
    ];
    let id = group.group_id.as_str();
    let cells = group.members.iter().map(|member| {
        let target = given.has("verbose").then(|| tasks_text("TARGET-", &member.target_assignment));
        [
            id.to_owned(),
            group.assignment_epoch.to_string(),
            or_nothing(group.topology.as_ref().map(|it| it.epoch)),
            member.member_id.to_string(),
            if member.is_classic { "classic" } else { "streams" }.to_owned(),
            member.member_epoch.to_string(),
            member.process_id.to_string(),
            member.client_id.to_string(),
            tasks_text("", &member.assignment) + target.as_deref().unwrap_or_default(),
        ]
    });
    let members = group.members.iter().map(|member| {
        json!({
            "memberId": member.member_id.as_str(),
            "processId": member.process_id.as_str(),
            "clientId": member.client_id.as_str(),
            "host": member.client_host.as_str(),
            "epoch": member.member_epoch,
            "activeTasks": task_names(&member.assignment.active_tasks),
            "standbyTasks": task_names(&member.assignment.standby_tasks),
        })
    });
    let (state, members) = (group.group_state.as_str(), Vec::from_iter(members));
    View {
        table: table_text(given, columns, &["-EPOCH", "-PROTOCOL"], cells.collect()),
        data: json!({"group": id, "state": state, "members": members}),
    }
}

/// Formats tasks as `ACTIVE: 0:[1,2]; STANDBY: 1:[0]; `.
fn tasks_text(prefix: &str, tasks: &Assignment) -> String {
    let lists = [&tasks.active_tasks, &tasks.standby_tasks, &tasks.warmup_tasks];
    let mut text = String::new();
    for (role, list) in ["ACTIVE", "STANDBY", "WARMUP"].into_iter().zip(lists) {
        if !list.is_empty() {
            text += &format!("{prefix}{role}: ");
        }
        for ids in list {
            let partitions = Vec::from_iter(ids.partitions.iter().map(i32::to_string)).join(",");
            text += &format!("{}:[{partitions}]; ", ids.subtopology_id.as_str());
        }
    }
    text
}

/// Names tasks as Kafka Streams does: `0_1`.
fn task_names(list: &[TaskIds]) -> Vec<String> {
    let each = list.iter().flat_map(|ids| {
        ids.partitions
            .iter()
            .map(|partition| format!("{}_{partition}", ids.subtopology_id.as_str()))
    });
    each.collect()
}
