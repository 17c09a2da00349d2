//! Waits for group members that are about to leave.
//!
//! A group can be deleted, or its offsets reset, only after its consumers have left. The `ottla`
//! commands wait briefly for that, so that a user who has just stopped the consumers need not
//! retry, and then list any remaining members.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client::Admin;
use ottla_client::admin::GroupMember;
use tokio::time::{Instant, sleep};

use super::ActionError;
use crate::kit::ParsedArgs;

/// How long to wait for members to leave.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often to poll the group.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Waits until these groups are empty. Returns a message about the remaining members of each group.
/// Does not wait when invoked by a Kafka script name.
pub(crate) async fn wait(
    given: &ParsedArgs,
    admin: &Admin,
    groups: &[String],
) -> Result<BTreeMap<String, String>, ActionError> {
    if !given.is_native() {
        return Ok(BTreeMap::new());
    }
    let (mut told, until) = (false, Instant::now() + LEAVE_TIMEOUT);
    loop {
        let found = ottla_inspect::groups::describe(admin, groups).await;
        let found = found.map_err(|error| ActionError::of(&error))?.into_iter();
        let found = found.filter_map(|(group, described)| Some((group, described.ok()?.members)));
        let remaining = found.filter(|(_, members)| !members.is_empty());
        let remaining: Vec<_> =
            remaining.map(|(group, members)| (group, names(&members))).collect();
        if remaining.is_empty() || Instant::now() >= until {
            let said = |names| {
                format!(
                    "remaining members: {names}. A killed member is removed when its session \
                     times out, usually after 45 s"
                )
            };
            return Ok(remaining.into_iter().map(|(group, names)| (group, said(names))).collect());
        }
        if !told {
            for (group, names) in &remaining {
                eprintln!("waiting for members of {group} to leave: {names}");
            }
            told = true;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Formats the members' names and hosts.
fn names(members: &[GroupMember]) -> String {
    let name = |member: &GroupMember| {
        let name = member.instance_id.as_ref().unwrap_or(&member.client_id);
        format!("{name} ({})", member.host.trim_start_matches('/'))
    };
    members.iter().map(name).collect::<Vec<_>>().join(", ")
}
