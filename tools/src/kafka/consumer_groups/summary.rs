//! One summary line per group: its state, member count and lag.

use futures_util::future::try_join_all;
use ottla_client::Admin;
use serde_json::{Value, json};

use super::{ActionError, describe, listing};
use crate::kit::{Out, Output, ParsedArgs, left, widest};

/// The summary of one group.
struct Row {
    group: String,
    state: String,
    members: usize,
    /// The total lag, or `None` if the group has no committed offsets.
    lag: Option<i64>,
}

/// Prints all groups, highest lag first.
pub(super) async fn print(
    given: &ParsedArgs,
    admin: &Admin,
    out: &mut Out,
) -> Result<(), ActionError> {
    let output = given.output()?;
    let groups = describe::described(admin, &listing::names(admin).await?).await?;
    let rows = groups.into_iter().map(|group| async move {
        let lags: Vec<i64> =
            describe::rows(admin, &group).await?.iter().filter_map(|row| row.lag()).collect();
        let lag = (!lags.is_empty()).then(|| lags.iter().sum());
        Ok::<_, ActionError>(Row {
            members: group.members.len(),
            group: group.id,
            state: group.state,
            lag,
        })
    });
    let mut rows = try_join_all(rows).await?;
    // Hide the empty groups that consumers with a generated group id leave behind for a while.
    rows.retain(|row| row.members > 0 || row.lag.is_some());
    rows.sort_by(|a, b| b.lag.cmp(&a.lag).then_with(|| a.group.cmp(&b.group)));
    if output == Output::Table {
        return Ok(table(&rows).iter().try_for_each(|line| out.line(line))?);
    }
    let all = rows.iter().map(|row| {
        json!({"group": row.group, "state": row.state, "members": row.members, "lag": row.lag})
    });
    output.print(&all.collect::<Value>(), out)?;
    Ok(())
}

fn table(rows: &[Row]) -> Vec<String> {
    let width = widest(rows.iter().map(|row| row.group.as_str()), 5);
    let line = |group: &str, state: &str, members: &str, lag: &str| {
        format!("{} {state:<19} {members:>7} {lag:>12}", left(group, width))
    };
    let mut lines = vec![line("GROUP", "STATE", "MEMBERS", "LAG")];
    lines.extend(rows.iter().map(|row| {
        let lag = row.lag.map_or("-".to_owned(), |lag| lag.to_string());
        line(&row.group, &row.state, &row.members.to_string(), &lag)
    }));
    lines
}
