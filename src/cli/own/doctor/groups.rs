//! Checks the consumer groups of a cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_client::admin::GroupFilter;
use ottla_client::{Admin, ClientError};
use ottla_log::storage::check::Severity;
use ottla_tools::kit::counted;

use super::report::Section;
use crate::cli::own::top::sample::{self, Sample};

/// A rebalance that is still in progress after this long is reported.
const REBALANCE: Duration = Duration::from_secs(3);
/// A consumer group whose lag is below this many records is not checked for a growing lag.
const MIN_LAG: i64 = 1_000;
/// The waits before the second and third measurement of consumer lag. The short one rules out most
/// groups; the long one gives every consumer time to commit (`auto.commit.interval.ms`).
const SAMPLE_DELAYS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(5)];

/// Reports groups that are stuck in a rebalance, have a growing lag, or have committed offsets
/// beyond the log end.
pub(super) async fn check(admin: &Admin) -> Result<Section, ClientError> {
    let mut section = Section::new("groups");
    let all = admin.list_groups().await?;
    section.summary = counted(all.len(), "group");
    if !all.is_empty() {
        let first = sample::take(admin).await?;
        ahead_of_logs(admin, &first, &mut section).await?;
        falling_behind(admin, first, &mut section).await?;
    }
    let before = rebalancing(admin).await?;
    if before.is_empty() {
        return Ok(section);
    }
    tokio::time::sleep(REBALANCE).await;
    let now = rebalancing(admin).await?;
    for group in before.intersection(&now) {
        let what = format!("has been rebalancing for more than {} s", REBALANCE.as_secs());
        let advice = "a member is not rejoining: check max.poll.interval.ms and the member's log";
        section.add(Severity::Warning, group.as_str(), what, advice);
    }
    Ok(section)
}

async fn rebalancing(admin: &Admin) -> Result<BTreeSet<String>, ClientError> {
    let states = vec!["PreparingRebalance".to_owned(), "CompletingRebalance".to_owned()];
    let filter = GroupFilter { states, ..GroupFilter::default() };
    let groups = admin.list_groups_with(&filter).await?;
    Ok(groups.iter().map(|group| group.group_id.as_str().to_owned()).collect())
}

async fn falling_behind(
    admin: &Admin,
    first: Sample,
    section: &mut Section,
) -> Result<(), ClientError> {
    let mut suspects: Vec<_> =
        first.groups.keys().filter(|id| lag(id, &first, &first) >= MIN_LAG).collect();
    let mut last = first.clone();
    for pause in SAMPLE_DELAYS {
        if suspects.is_empty() {
            break;
        }
        tokio::time::sleep(pause).await;
        last = sample::take(admin).await?;
        suspects.retain(|id| falls_behind(id, &first, &last));
    }
    for id in suspects {
        let (from, to) = (lag(id, &first, &first), lag(id, &last, &last));
        let seconds = (last.at - first.at).as_secs();
        let what =
            format!("is falling behind: its lag grew from {from} to {to} records in {seconds} s");
        let advice = format!("start or add consumers; `ottla groups {id}` shows the assignments");
        section.add(Severity::Warning, id.as_str(), what, advice);
    }
    Ok(())
}

/// Reports groups with committed offsets beyond the log end, as after a restore. They may skip new
/// records.
async fn ahead_of_logs(
    admin: &Admin,
    look: &Sample,
    section: &mut Section,
) -> Result<(), ClientError> {
    let beyond = |id: &str, ends: &Sample| {
        let mut offsets = look.groups.get(id)?.committed.iter();
        offsets.find_map(|(at, offset)| {
            let end = ends.ends.get(at).filter(|end| **end < offset.0)?;
            Some(format!(
                "has committed offset {} of {at}, beyond the log end offset {end}",
                offset.0
            ))
        })
    };
    if look.groups.keys().all(|id| beyond(id, look).is_none()) {
        return Ok(());
    }
    // Confirm against newer end offsets. A sample reads the end offsets before the committed
    // offsets, so a commit made in between only appears to be beyond the log end.
    let later = sample::take(admin).await?;
    for id in look.groups.keys() {
        if let Some(what) = beyond(id, &later) {
            let advice =
                "records were lost, or the data is from an older backup: reset the group's offsets";
            section.add(Severity::Warning, id.as_str(), what, advice);
        }
    }
    Ok(())
}

/// Whether a group is falling behind: its lag grew from `first` to `last`, and its commits in
/// `last` have not even reached the end offsets of `first`. The second condition is needed because
/// the lag of a group that keeps up also grows between two commits.
fn falls_behind(id: &str, first: &Sample, last: &Sample) -> bool {
    lag(id, last, last) > lag(id, first, first) && lag(id, last, first) > 0
}

/// Returns the lag of a group's commits in one sample against the end offsets in another.
fn lag(id: &str, committed: &Sample, ends: &Sample) -> i64 {
    let offsets = committed.groups.get(id).into_iter().flat_map(|group| &group.committed);
    offsets.filter_map(|(at, offset)| Some((ends.ends.get(at)? - offset.0).max(0))).sum()
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn only_a_group_that_reads_less_than_comes_falls_behind() {
        let look = |end, committed| sample::example(Instant::now(), &[(0, end)], &[(0, committed)]);
        let first = look(5_000, 1_000);
        assert!(falls_behind("g", &first, &look(9_000, 2_000)));
        assert!(!falls_behind("g", &first, &look(5_000, 1_000)), "no new records");
        assert!(!falls_behind("g", &first, &look(11_000, 6_000)), "its next commit is due");
    }
}
