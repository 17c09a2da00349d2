//! `--reset-offsets` and `--delete-offsets` of a share group.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError;
use ottla_client::Admin;
use ottla_inspect::groups::{self, GroupType};
use ottla_inspect::share_offsets;
use ottla_wire::base::Offset;
use serde_json::json;

use super::super::reset::GroupReset;
use super::super::{error, leaving, print};
use super::{ActionError, Numbers, table};
use crate::kit::{Out, ParsedArgs, Stop};

pub(super) async fn reset(
    given: &ParsedArgs,
    numbers: &Numbers,
    admin: &Admin,
    out: &mut Out,
) -> Result<(), ActionError> {
    given.require(&["group"])?;
    given.require_one(&["to-earliest", "to-latest", "to-datetime", "to-offset", "by-duration"])?;
    if given.has("export") || numbers.to_offset.is_some_and(|offset| offset < 0) {
        return Err(given.usage("a share group takes no --export and no negative offset").into());
    }
    let (group, executes) = (given.value("group")?.unwrap_or_default(), given.has("execute"));
    require_empty(given, admin, group).await?;
    let reset = GroupReset { given, numbers, admin, group, file: None };
    let partitions = match given.has("all-topics") && !given.has("topic") {
        true => share_offsets::list(admin, group).await?.into_keys().collect(),
        false => reset.named_partitions().await?,
    };
    let plan = reset.plan_for(partitions, out).await?;
    if executes && !plan.is_empty() {
        let offsets = plan.iter().map(|(at, offset)| (at.clone(), Offset(*offset))).collect();
        for (at, result) in share_offsets::alter(admin, group, &offsets).await?? {
            result.map_err(|refusal| ActionError::Failed(format!("{at}: {refusal}")))?;
        }
    }
    let rows = plan.iter().map(|(at, offset)| {
        json!({"group": group, "topic": &*at.topic, "partition": at.partition, "newOffset": offset})
    });
    let result = json!({"executed": executes, "offsets": Vec::from_iter(rows), "refused": []});
    if !given.output()?.print(&result, out)? {
        print::new_offsets(&[(group.to_owned(), plan)], out)?;
    }
    Ok(())
}

async fn require_empty(given: &ParsedArgs, admin: &Admin, group: &str) -> Result<(), ActionError> {
    let mut why = format!("Share group '{group}' is not empty.");
    if given.has("execute")
        && let Some(who) = leaving::wait(given, admin, &[group.to_owned()]).await?.get(group)
    {
        why = format!("{why} It has {who}");
    }
    match groups::describe_as(admin, group, GroupType::Share).await? {
        Ok(found) if !found.members.is_empty() => Err(Stop::error(why).into()),
        Err(it) if it.error != ResponseError::GroupIdNotFound => Err(Stop::from(it).into()),
        _ => Ok(()),
    }
}

pub(super) async fn delete_offsets(
    given: &ParsedArgs,
    admin: &Admin,
    out: &mut Out,
) -> Result<(), ActionError> {
    let group = given.value("group")?.unwrap_or_default();
    let topics = Vec::from_iter(BTreeSet::from_iter(given.values("topic")));
    let mut outcomes = match share_offsets::delete(admin, group, &topics).await? {
        Ok(outcomes) => outcomes,
        Err(refusal) => {
            error(out, &refusal.to_string())?;
            topics.iter().map(|topic| ((*topic).to_owned(), Err(refusal.clone()))).collect()
        }
    };
    outcomes.sort_by(|a, b| a.0.cmp(&b.0));
    let (mut rows, mut all) = (Vec::new(), Vec::new());
    for (topic, result) in outcomes {
        let why = result.inspect_err(|_| out.fail()).err().map(|refusal| refusal.to_string());
        all.push(json!({"topic": topic, "error": why}));
        rows.push([topic, why.map_or("Successful".to_owned(), |why| format!("Error: {why}"))]);
    }
    if !given.output()?.print(&all.into(), out)? {
        table(given, [("TOPIC", 15), ("STATUS", 0)], rows, out)?;
    }
    Ok(())
}
