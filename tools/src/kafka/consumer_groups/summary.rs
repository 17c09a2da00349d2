//! One summary line per group: its state, member count and lag, and more for a queue.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_client::Admin;
use ottla_inspect::groups::{
    Described, GroupType, describe_listed, is_of_connect_workers, type_named,
};
use ottla_inspect::hidden::NOT_DESCRIBABLE;
use ottla_inspect::lag::{GroupSample, LagQuery};
use ottla_inspect::queues::{self, Queue};
use serde_json::{Value, json};

use super::ActionError;
use crate::kit::{Out, ParsedArgs, Stop, counted, left, warn_if_held_back, warn_if_stale, widest};

/// The summary of one group.
struct Row {
    id: String,
    group: GroupSample,
    queue: Option<Queue>,
}

impl Row {
    fn topics(&self) -> BTreeSet<&str> {
        self.group.partitions.keys().map(|at| &*at.topic).collect()
    }

    fn json(&self) -> Value {
        let Self { id, group, queue } = self;
        json!({
            "group": id,
            "state": group.state,
            "members": group.members,
            "lag": group.lag.value(),
            "lagIsExact": group.lag.unknown_partitions() == 0,
            "type": group.kind.name(),
            "queue": queue.as_ref().map(Queue::json),
        })
    }
}

/// Prints all groups.
pub(super) async fn print(
    given: &ParsedArgs,
    admin: &Admin,
    out: &mut Out,
) -> Result<(), ActionError> {
    let rows = measure(admin, None, out).await?;
    Ok(given.report(&rows.iter().map(Row::json).collect(), &table(&rows).join("\n"), out)?)
}

/// Lists or describes the share groups. A name selects the group, or else the groups of the topic.
pub(crate) async fn queues(given: &ParsedArgs, out: &mut Out) -> Result<(), ActionError> {
    let admin = given.admin()?;
    warn_if_stale(&admin, out).await;
    let mut rows = measure(&admin, Some(GroupType::Share), out).await?;
    if let Some(name) = given.value("group")?.or(given.value("topic")?) {
        let is_group = rows.iter().any(|row| row.id == name);
        rows.retain(|row| if is_group { row.id == name } else { row.topics().contains(name) });
        if rows.is_empty() {
            return Err(Stop::error(format!("there is no queue {name}: see `ottla queues`")).into());
        }
    }
    if given.has("describe") {
        let ids = rows.into_iter().map(|row| row.id).collect();
        return super::share::describe::describe(given, &admin, ids, out).await;
    }
    let topics = rows.iter().map(|row| Vec::from_iter(row.topics()).join(","));
    let lines = table(&rows).into_iter().zip(["TOPICS".to_owned()].into_iter().chain(topics));
    let lines: Vec<_> = lines.map(|(line, topics)| format!("{line} {topics}")).collect();
    let all = rows.iter().map(|row| {
        let mut queue = row.json();
        queue["topics"] = json!(row.topics());
        queue
    });
    Ok(given.report(&all.collect(), &lines.join("\n"), out)?)
}

/// Measures the groups: those with an unknown lag come first, then the others by descending lag.
async fn measure(
    admin: &Admin,
    only: Option<GroupType>,
    out: &mut Out,
) -> Result<Vec<Row>, ActionError> {
    let mut listed = admin.list_groups().await?;
    listed.retain(|it| only.is_none_or(|kind| type_named(&it.group_type) == kind));
    // Classic groups of other protocols, such as Connect's workers, consume nothing.
    listed.retain(|it| {
        matches!(it.protocol_type.as_str(), "" | "consumer")
            || type_named(&it.group_type) != GroupType::Classic
    });
    let Described { mut groups, hidden } = describe_listed(admin, &listed).await?;
    if !hidden.is_empty() {
        eprintln!("WARN this leaves out {} {NOT_DESCRIBABLE}", counted(hidden.len(), "group"));
    }
    if let failed @ 1.. = listed.len() - groups.len() - hidden.len() {
        eprintln!("WARN {} could not be described", counted(failed, "group"));
        out.fail();
    }
    groups.retain(|group| !is_of_connect_workers(group));
    let topics = admin.list_topics().await.map_err(|error| ActionError::of(&error))?;
    let down = &BTreeSet::new();
    let query = LagQuery { groups: &groups, topics: &topics, down, all_ends: false };
    let sample = query.measure(admin).await.map_err(|error| ActionError::of(&error))?;
    if let Some(error) = sample.groups.values().find_map(|group| group.error.as_ref()) {
        return Err(ActionError::of(error));
    }
    warn_of_offline_groups(&topics, out);
    warn_if_held_back(admin, &sample.ends, &sample.stable_ends).await;
    let mut queues = queues::measure(admin, &sample.groups, &topics, &|_, _| true).await;
    let rows = sample.groups.into_iter();
    let mut rows: Vec<_> =
        rows.map(|(id, group)| Row { queue: queues.remove(&id), id, group }).collect();
    // Hide the empty groups that consumers with a generated group id leave behind for a while.
    rows.retain(|row| {
        row.group.members > 0 || !row.group.committed.is_empty() || row.queue.is_some()
    });
    rows.sort_by_key(|row| Reverse(row.group.lag.value().unwrap_or(i64::MAX)));
    Ok(rows)
}

/// Warns if the list is incomplete: no broker lists the groups of an offline offsets partition.
fn warn_of_offline_groups(topics: &[MetadataResponseTopic], out: &mut Out) {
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
    lines.extend(rows.iter().map(|Row { id, group, .. }| {
        line(id, &group.state, &group.members.to_string(), &group.lag.to_string())
    }));
    // Further columns appear only with the groups that need them, as scripts parse this table.
    if rows.iter().any(|row| row.group.kind != GroupType::Classic) {
        let kinds = ["TYPE"].into_iter().chain(rows.iter().map(|row| row.group.kind.name()));
        lines.iter_mut().zip(kinds).for_each(|(line, kind)| *line += &format!(" {kind:>9}"));
    }
    if rows.iter().any(|row| row.queue.is_some()) {
        let cells = rows.iter().map(|row| row.queue.clone().unwrap_or_default().cells());
        let cells = [Queue::TITLES.map(str::to_owned)].into_iter().chain(cells);
        for (line, [oldest, in_flight, delayed, dead]) in lines.iter_mut().zip(cells) {
            *line += &format!(" {oldest:>7} {in_flight:>9} {delayed:>8} {dead:>12}");
        }
    }
    lines
}
