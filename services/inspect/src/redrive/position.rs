//! Protects the group whose offsets record how far a group's dead letters were redriven. It never
//! has members, so it looks like a leftover.

use ottla_client::Admin;
use ottla_client::admin::OffsetSpec;
use ottla_config::redriven_group;

use crate::queues::dead_letter_topic;
use crate::{Error, counted, groups, lag};

/// The name of the obstacle to deleting the position of a redrive.
pub const REDRIVE_POSITION: &str = "redrive-position";

/// Fails with [`REDRIVE_POSITION`] if, without the offsets of `group`, redriven dead
/// letters would be redriven again. What the caller may not read counts as in use.
pub async fn check_position_deletion(
    admin: &Admin,
    group: &str,
    ignored: &[&str],
) -> Result<(), Error> {
    let Some(owner) = redriven_group(group) else { return Ok(()) };
    // The deletion reports why the group cannot be reached.
    let positions = admin.group_offsets(group).await.unwrap_or_default();
    if positions.is_empty() || is_gone(admin, owner).await {
        return Ok(());
    }
    let starts = lag::offsets(admin, positions.keys(), OffsetSpec::Earliest).await;
    let starts = starts.unwrap_or_default();
    let passed = positions.iter().map(|(at, it)| it.0 - starts.get(at).map_or(0, |start| start.0));
    let passed: usize = passed.filter_map(|count| usize::try_from(count).ok()).sum();
    if passed == 0 {
        return Ok(());
    }
    let why = format!(
        "the group {group} records how far the dead letters of {owner} were redriven: without it, \
         the next redrive would repeat up to {}",
        counted(passed, "record")
    );
    Error::obstacle(REDRIVE_POSITION, why, ignored)
}

/// Whether there is neither such a group, nor a dead-letter topic under its name.
async fn is_gone(admin: &Admin, group: &str) -> bool {
    let described = groups::describe(admin, &[group.to_owned()]).await;
    described.is_ok_and(|all| all.iter().all(|(_, found)| groups::is_absent(found)))
        && matches!(dead_letter_topic(admin, group).await, Ok(None))
}
