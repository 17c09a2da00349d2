//! Checks the consumer groups of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_client::admin::GroupFilter;
use ottla_client::{Admin, ClientError, Transport};
use ottla_coordinator::group::{Lag, LagOffsets};
use ottla_log::storage::check::Severity;

use super::report::Section;
use crate::counted;
use crate::groups::GroupType;
use crate::hidden::NOT_DESCRIBABLE;
use crate::lag::LagSample;
use crate::sample::{self, Sample, Selection};

/// A rebalance that is still in progress after this long is reported.
const REBALANCE: Duration = Duration::from_secs(3);
/// A consumer group whose lag is below this many records is not checked for a growing lag.
const MIN_LAG: i64 = 1_000;
/// The waits before the second and third measurement of consumer lag. The short one rules out most
/// groups; the long one gives every consumer time to commit (`auto.commit.interval.ms`).
const SAMPLE_DELAYS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(5)];

/// Reports groups that are stuck in a rebalance, have a growing or unknown lag, never commit, or
/// have committed offsets beyond the log end.
pub(super) async fn check(
    admin: &Admin,
    transport: &dyn Transport,
) -> Result<Section, ClientError> {
    let mut section = Section::new("groups");
    let all = match admin.list_groups().await {
        Err(ClientError::TimedOut) => {
            section.summary = "cannot be listed".to_owned();
            let advice = "check the replicas of __consumer_offsets";
            section.add(Severity::Warning, "cluster", "a coordinator does not answer", advice);
            return Ok(section);
        }
        listed => listed?,
    };
    section.summary = counted(all.len(), "group");
    let mut visible = BTreeSet::new();
    if !all.is_empty() {
        let first = take(admin, transport, Selection::All, None).await?;
        unchecked(&first, &mut section);
        ahead_of_logs(&first, &mut section);
        unknown_lag(&first, &mut section);
        super::queues::check(admin, &first, &mut section).await;
        not_ready(&first, &mut section);
        progress(admin, transport, &first, &mut section).await?;
        // Without its groups, the sample does not tell which of them are hidden.
        let ids = all.iter().filter(|_| first.has_groups).map(|it| it.group_id.as_str());
        visible.extend(ids.filter(|id| !first.hidden_groups.contains(*id)));
    }
    let mut before = rebalancing(admin).await?;
    before.retain(|id| visible.contains(id.as_str()));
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

/// Takes a sample that does not grow with the groups' offsets. `first` is what it is compared with.
async fn take(
    admin: &Admin,
    transport: &dyn Transport,
    selection: Selection<'_>,
    first: Option<&Sample>,
) -> Result<Sample, ClientError> {
    sample::take_reduced(admin, transport, selection, &mut |page| keep_examples(page, first)).await
}

/// Of a group's partitions in one topic that no check tells apart, keeps only the first.
fn keep_examples(page: &mut LagSample, first: Option<&Sample>) {
    for group in page.groups.values_mut() {
        let mut seen = BTreeSet::new();
        group.committed.retain(|at, offset| {
            let is_beyond_end = page.ends.get(at).is_some_and(|end| *end < *offset);
            let end = first.and_then(|it| it.stable_ends.get(at).copied());
            let behind = Lag::of(LagOffsets { committed: Some(*offset), start: None, end });
            seen.insert((at.topic.clone(), is_beyond_end, behind.value().map(i64::signum)))
        });
        let mut seen = BTreeSet::new();
        group.partitions.retain(|at, it| it.lag.uncommitted > 0 && seen.insert(at.topic.clone()));
    }
}

async fn rebalancing(admin: &Admin) -> Result<BTreeSet<String>, ClientError> {
    let states =
        ["PreparingRebalance", "CompletingRebalance", "Reconciling"].map(String::from).into();
    let filter = GroupFilter { states, ..GroupFilter::default() };
    let groups = admin.list_groups_with(&filter).await?;
    Ok(groups.iter().map(|group| group.group_id.as_str().to_owned()).collect())
}

/// Reports the groups that fall behind or do not commit, which takes several samples to tell.
async fn progress(
    admin: &Admin,
    transport: &dyn Transport,
    first: &Sample,
    section: &mut Section,
) -> Result<(), ClientError> {
    let mut suspects: Vec<_> =
        first.groups.keys().filter(|id| lag(id, first).records >= MIN_LAG).collect();
    let mut silent: Vec<_> =
        first.groups.keys().filter(|id| uncommitted_topic(id, first).is_some()).collect();
    let mut last = None;
    for pause in SAMPLE_DELAYS {
        let ids: BTreeSet<_> = suspects.iter().chain(&silent).map(|id| id.as_str()).collect();
        if ids.is_empty() {
            break;
        }
        tokio::time::sleep(pause).await;
        let now = take(admin, transport, Selection::Only(&ids), Some(first)).await?;
        suspects.retain(|id| falls_behind(id, first, &now));
        silent.retain(|id| uncommitted_topic(id, &now).is_some());
        last = Some(now);
    }
    let Some(last) = last else { return Ok(()) };
    for id in silent {
        let topic = uncommitted_topic(id, &last).unwrap_or_default();
        let what = format!("has members, but no committed offset for {topic}: its lag is unknown");
        let advice = "unless it has just started or stores its offsets elsewhere, a member may \
                      hang on its first record: see the members' logs";
        section.add(Severity::Warning, id.as_str(), what, advice);
    }
    for id in suspects {
        let (from, to) = (lag(id, first), lag(id, &last));
        let seconds = (last.at - first.at).as_secs();
        let what =
            format!("is falling behind: its lag grew from {from} to {to} records in {seconds} s");
        let advice = format!("start or add consumers; `ottla groups {id}` shows the assignments");
        section.add(Severity::Warning, id.as_str(), what, advice);
    }
    Ok(())
}

/// Finds a topic with records that the members of a group consume without having committed in any
/// of its partitions.
fn uncommitted_topic<'a>(id: &str, sample: &'a Sample) -> Option<&'a str> {
    let group = sample.groups.get(id).filter(|it| it.members > 0 && it.error.is_none())?;
    // The console consumer makes up such a group, and does not commit for it.
    if group.kind == GroupType::Share || id.starts_with("console-consumer-") {
        return None;
    }
    let committed: BTreeSet<_> = group.committed.keys().map(|at| &at.topic).collect();
    let unknown = group.partitions.iter().filter(|(_, it)| it.lag.uncommitted > 0);
    unknown.map(|(at, _)| &at.topic).find(|topic| !committed.contains(topic)).map(|it| &**it)
}

/// Says which groups the other checks leave out.
fn unchecked(sample: &Sample, section: &mut Section) {
    let advice = "repeat the check once all brokers and coordinators respond";
    if !sample.has_groups {
        section.add(Severity::Note, "cluster", "the groups' offsets were not checked", advice);
    }
    if let count @ 1.. = sample.hidden_groups.len() {
        let what = format!("the checks leave out {} {NOT_DESCRIBABLE}", counted(count, "group"));
        let advice = "for a full check, run this as a user with Describe on all groups and topics";
        section.add(Severity::Note, "cluster", what, advice);
    }
    let mut by_error = BTreeMap::<_, (&str, usize)>::new();
    for (id, group) in &sample.groups {
        if let Some(error) = &group.error {
            by_error.entry(error.to_string()).or_insert((id, 0)).1 += 1;
        }
    }
    for (error, (first, count)) in by_error {
        let groups = counted(count, "group");
        let what = format!("the offsets of {groups} were not checked, including {first}: {error}");
        section.add(Severity::Note, "cluster", what, advice);
    }
}

/// Reports groups with committed offsets beyond the log end, as after a restore. They may skip new
/// records.
fn ahead_of_logs(sample: &Sample, section: &mut Section) {
    for (id, group) in &sample.groups {
        let beyond = group.committed.iter().find_map(|(at, offset)| {
            let end = sample.ends.get(at).filter(|end| *end < offset)?;
            Some(format!(
                "has committed offset {} of {at}, beyond the log end offset {}",
                offset.0, end.0
            ))
        });
        if let Some(what) = beyond {
            let advice =
                "records were lost, or the data is from an older backup: reset the group's offsets";
            section.add(Severity::Warning, id.as_str(), what, advice);
        }
    }
}

/// Reports streams groups that get no tasks.
fn not_ready(sample: &Sample, section: &mut Section) {
    for (id, _) in sample.groups.iter().filter(|(_, group)| group.state == "NotReady") {
        let advice = "a topic is missing or has the wrong partition count: see the members' logs";
        section.add(Severity::Warning, id.as_str(), "its topology is not ready", advice);
    }
}

/// Reports groups that consume partitions whose log end no leader reports.
fn unknown_lag(sample: &Sample, section: &mut Section) {
    for (id, group) in sample.groups.iter().filter(|(_, group)| group.lag.unavailable > 0) {
        let unavailable = counted(group.lag.unavailable, "unavailable partition");
        let what = format!("its lag is {}: it consumes {unavailable}", group.lag);
        section.add(Severity::Warning, id.as_str(), what, "");
    }
}

/// Whether a group is falling behind: its lag grew from `first` to `last`, and not merely because
/// its next commit is due.
fn falls_behind(id: &str, first: &Sample, last: &Sample) -> bool {
    lag(id, last).records > lag(id, first).records && !last.has_caught_up_with(id, first)
}

/// The lag without the records that a queue delays on purpose.
fn lag(id: &str, sample: &Sample) -> Lag {
    let lag = sample.groups.get(id).map_or(Lag::UNKNOWN, |group| group.lag);
    let delayed = sample.queues.get(id).and_then(|queue| queue.delayed).unwrap_or(0);
    Lag { records: (lag.records - delayed).max(0), ..lag }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[test]
    fn only_a_group_slower_than_its_producers_falls_behind() {
        let look = |end, committed| {
            sample::example(Instant::now().into_std(), &[(0, end)], &[(0, committed)])
        };
        let first = look(5_000, 1_000);
        assert!(falls_behind("g", &first, &look(9_000, 2_000)));
        assert!(!falls_behind("g", &first, &look(5_000, 1_000)), "no new records");
        assert!(!falls_behind("g", &first, &look(11_000, 6_000)), "its next commit is due");
    }

    #[test]
    fn a_reduced_sample_is_small_and_gives_the_same_findings() {
        let look = |committed: &[(i32, i64)], first: Option<&Sample>| {
            let ends =
                Vec::from_iter((0..50).map(|at| (at, if first.is_some() { 20 } else { 10 })));
            let mut sample = sample::example(Instant::now().into_std(), &ends, committed);
            let (groups, ends) = (sample.groups, sample.ends.clone());
            let mut page = LagSample { groups, ends, ..LagSample::default() };
            keep_examples(&mut page, first);
            sample.groups = page.groups;
            let group = sample.groups.get_mut("g").unwrap();
            assert!(group.committed.len() + group.partitions.len() <= 2);
            group.members = 1;
            sample
        };
        let all_but = |odd| Vec::from_iter((0..50).map(|at| (at, if at == 30 { odd } else { 10 })));
        let first = look(&all_but(11), None);
        let mut section = Section::new("groups");
        ahead_of_logs(&first, &mut section);
        assert_eq!(section.findings.len(), 1);
        assert!(falls_behind("g", &first, &look(&all_but(9), Some(&first))));
        assert!(!falls_behind("g", &first, &look(&all_but(10), Some(&first))));
        assert_eq!(uncommitted_topic("g", &look(&[], None)), Some("t"));
        assert_eq!(uncommitted_topic("g", &look(&[(30, 1)], None)), None);
    }

    #[test]
    fn members_that_have_committed_nothing_for_a_topic_with_records_are_found() {
        let is_found = |members, end, committed: &[(i32, i64)]| {
            let now = Instant::now().into_std();
            let mut sample = sample::example(now, &[(0, end), (1, end)], committed);
            sample.groups.get_mut("g").unwrap().members = members;
            uncommitted_topic("g", &sample) == Some("t")
        };
        assert!(is_found(1, 500, &[]));
        assert!(!is_found(0, 500, &[]), "no members");
        assert!(!is_found(1, 0, &[]), "no records");
        assert!(!is_found(1, 500, &[(0, 7)]), "one partition has had no new records");
    }
}
