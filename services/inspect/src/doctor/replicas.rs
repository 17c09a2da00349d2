//! Compares the logs of in-sync replicas, which the metadata only assumes to be equal.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_client::Admin;
use ottla_log::storage::check::Severity;
use ottla_metadata::LogExtent;
use ottla_metadata::reports::{HealthRequest, ReportedLog};
use ottla_wire::base::{LeaderEpoch, Offset};

use super::report::Section;
use crate::{counted, problems};

/// The partitions that are compared at a time.
const PARTITIONS_PER_PAGE: usize = 500;
/// A follower learns of a change with its next fetch, so a difference must outlast these pauses.
const RECHECKS: [Duration; 3] = [Duration::from_secs(1); 3];
/// The most differences that are confirmed and listed.
const MAX_LISTED: usize = 20;

/// A topic and a partition index, and the ISR.
type Replicated = ((String, i32), Vec<i32>);
/// The logs of one partition, by broker.
type Logs = BTreeMap<i32, LogExtent>;

/// Reports the partitions whose in-sync replicas differ.
pub(super) async fn check(admin: &Admin, topics: &[MetadataResponseTopic], section: &mut Section) {
    let all = topics.iter().flat_map(|topic| {
        let name = topic.name.as_ref().map(|it| it.as_str()).unwrap_or_default();
        topic.partitions.iter().filter(|it| it.isr_nodes.len() > 1).map(move |it| {
            let isr = Vec::from_iter(it.isr_nodes.iter().map(|id| id.0));
            ((name.to_owned(), it.partition_index), isr)
        })
    });
    let all = Vec::from_iter(all);
    let (mut suspects, mut failed) = (Vec::new(), BTreeMap::new());
    for page in all.chunks(PARTITIONS_PER_PAGE) {
        for (partition, logs) in page.iter().zip(fetch(admin, page, &mut failed).await) {
            let start = logs.values().map(|it| it.start).max().unwrap_or_default();
            suspects.extend(difference(&logs, start).map(|what| (partition.clone(), start, what)));
        }
    }
    let mut unlisted = 0;
    for pause in RECHECKS {
        if suspects.is_empty() {
            break;
        }
        tokio::time::sleep(pause).await;
        let mut lasting = Vec::new();
        for page in suspects.chunks(PARTITIONS_PER_PAGE) {
            let partitions = Vec::from_iter(page.iter().map(|it| it.0.clone()));
            let again = page.iter().zip(fetch(admin, &partitions, &mut failed).await);
            lasting.extend(again.filter_map(|((partition, start, _), logs)| {
                Some((partition.clone(), *start, difference(&logs, *start)?))
            }));
        }
        unlisted = lasting.len().saturating_sub(MAX_LISTED);
        suspects = lasting;
    }
    for (((topic, index), _), _, what) in suspects.into_iter().take(MAX_LISTED) {
        let advice = "consumers may read other records after a change of the leader: compare them \
                      with `ottla replica-verification --once`, and have the wrong one copied \
                      again as the manual says under \"Verify replicas\"";
        section.add(Severity::Warning, format!("{topic}-{index}"), what, advice);
    }
    if unlisted > 0 {
        let what = format!("the replicas of {} differ too", counted(unlisted, "more partition"));
        section.add(Severity::Warning, "cluster", what, "");
    }
    for (id, error) in failed {
        let what = format!("its replicas were not compared with the others: {error}");
        section.add(Severity::Note, format!("broker {id}"), what, "");
    }
}

/// Fetches the comparable logs of each partition. A broker that has `failed` is not asked again.
async fn fetch(
    admin: &Admin,
    partitions: &[Replicated],
    failed: &mut BTreeMap<i32, String>,
) -> Vec<Logs> {
    let mut by_broker = BTreeMap::<i32, (Vec<_>, Vec<_>)>::new();
    for (position, (name, isr)) in partitions.iter().enumerate() {
        for id in isr.iter().filter(|id| !failed.contains_key(id)) {
            let (positions, names) = by_broker.entry(*id).or_default();
            positions.push(position);
            names.push(name.clone());
        }
    }
    let each = by_broker.into_iter().map(|(id, (positions, names))| async move {
        let request = HealthRequest::Logs(names);
        (id, positions, problems::ask::<Vec<Option<ReportedLog>>>(admin, id, &request).await)
    });
    let mut all = vec![Logs::new(); partitions.len()];
    for (id, positions, response) in join_all(each).await {
        let logs = response.unwrap_or_else(|error| {
            failed.insert(id, error.to_string());
            None
        });
        for (position, log) in positions.into_iter().zip(logs.unwrap_or_default()) {
            // Each replica of a tiered or compacted log removes records at its own pace.
            let log = log.filter(|it| !it.is_tiered && !it.is_compacted);
            if let Some((logs, log)) = all.get_mut(position).zip(log) {
                logs.insert(id, log.extent);
            }
        }
    }
    all
}

/// Describes how `logs` differ. Each must have reached `start`, which one of them had earlier: the
/// present start offsets may differ merely because retention has just advanced one.
fn difference(logs: &Logs, start: Offset) -> Option<String> {
    let (first, newest) = logs.iter().max_by_key(|(_, it)| it.start)?;
    if let Some((id, log)) = logs.iter().find(|(_, it)| it.start < start.min(newest.start)) {
        return Some(format!(
            "its in-sync replicas differ: the log starts at offset {} on broker {id}, and at {} on \
             broker {first}",
            log.start, newest.start
        ));
    }
    let committed = logs.values().map(|it| it.high_watermark.min(it.end)).min()?;
    let changes = logs.values().flat_map(|log| &log.epochs).map(|it| it.start.max(newest.start));
    changes.filter(|offset| *offset < committed).find_map(|offset| {
        let mut known = logs.iter().filter_map(|(id, log)| Some((id, epoch_at(log, offset)?)));
        let (id, epoch) = known.next()?;
        let (other_id, other) = known.find(|(_, other)| *other != epoch)?;
        Some(format!(
            "its in-sync replicas differ: offset {offset} has leader epoch {} on broker {id}, and \
             {} on broker {other_id}",
            epoch.0, other.0
        ))
    })
}

/// `None` if the record is older than the epochs that the log reports.
fn epoch_at(log: &LogExtent, offset: Offset) -> Option<LeaderEpoch> {
    log.epochs.iter().rfind(|it| it.start <= offset).map(|it| it.epoch)
}

#[cfg(test)]
mod tests {
    use ottla_metadata::EpochStart;

    use super::*;

    /// A log that is committed up to offset 50, and ends at 60.
    fn log(start: i64, epochs: &[(i32, i64)]) -> LogExtent {
        let epochs = epochs
            .iter()
            .map(|(epoch, start)| EpochStart { epoch: LeaderEpoch(*epoch), start: Offset(*start) });
        LogExtent {
            start: Offset(start),
            end: Offset(60),
            high_watermark: Offset(50),
            epochs: epochs.collect(),
            ..LogExtent::default()
        }
    }

    fn compared(first: LogExtent, second: LogExtent, start: i64) -> String {
        difference(&[(1, first), (2, second)].into(), Offset(start)).unwrap_or_default()
    }

    #[test]
    fn a_replica_must_reach_the_start_offset_that_another_had_earlier() {
        let logs = |start| compared(log(10, &[(0, 10)]), log(20, &[(0, 20)]), start);
        assert!(logs(20).contains("offset 10 on broker 1, and at 20 on broker 2"), "{}", logs(20));
        assert_eq!(logs(10), "");
    }

    #[test]
    fn only_the_epochs_of_committed_records_that_both_report_are_compared() {
        let with = |epochs| compared(log(0, &[(0, 0), (2, 30)]), log(0, epochs), 0);
        assert_eq!(with(&[(0, 0), (2, 30)]), "");
        assert_eq!(with(&[(2, 30)]), "", "the older epochs are not reported");
        assert_eq!(with(&[(0, 0), (2, 30), (3, 55)]), "", "not committed");
        let split = with(&[(0, 0), (1, 30), (2, 40)]);
        assert!(split.contains("offset 30 has leader epoch 2 on broker 1, and 1 on"), "{split}");
    }
}
