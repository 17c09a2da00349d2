//! Members that are about to leave.
//!
//! A group is deleted or reset when its consumers have ended. Whoever has just stopped them need
//! not try again: for people the command waits a moment, and then names those that stay.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client::Admin;
use ottla_client::admin::GroupMember;
use tokio::time::{Instant, sleep};

use super::Trouble;
use crate::kit::Given;

/// How long members may take to leave.
const PATIENCE: Duration = Duration::from_secs(5);
/// How often it is looked whether they have.
const LOOK: Duration = Duration::from_millis(200);

/// Waits until these groups have no members. Returns those that stay, as a sentence for each group;
/// for Kafka's scripts nothing is waited for.
pub(super) async fn wait(
    given: &Given,
    admin: &Admin,
    groups: &[String],
) -> Result<BTreeMap<String, String>, Trouble> {
    if !given.is_own() {
        return Ok(BTreeMap::new());
    }
    let (mut told, until) = (false, Instant::now() + PATIENCE);
    loop {
        let found = admin.describe_consumer_groups(groups).await;
        let found = found.map_err(|error| Trouble::of(&error))?.into_iter();
        let found = found.filter_map(|(group, described)| Some((group, described.ok()?.members)));
        let stay = found.filter(|(_, members)| !members.is_empty());
        let stay: Vec<_> = stay.map(|(group, members)| (group, names(&members))).collect();
        if stay.is_empty() || Instant::now() >= until {
            let said = |names| {
                format!(
                    "still in it: {names}. One that was killed is forgotten when its session ends, \
                     usually after 45 s"
                )
            };
            return Ok(stay.into_iter().map(|(group, names)| (group, said(names))).collect());
        }
        if !told {
            for (group, names) in &stay {
                eprintln!("waiting for members of {group} to leave: {names}");
            }
            told = true;
        }
        sleep(LOOK).await;
    }
}

/// What the members call themselves, and where they are.
fn names(members: &[GroupMember]) -> String {
    let name = |member: &GroupMember| {
        let name = member.instance_id.as_ref().unwrap_or(&member.client_id);
        format!("{name} ({})", member.host.trim_start_matches('/'))
    };
    members.iter().map(name).collect::<Vec<_>>().join(", ")
}
