//! Explains offline partitions: which brokers they wait for, and the ways out.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::admin::{PartitionDescription, TopicDescription};
use ottla_log::storage::check::Severity;
use ottla_wire::base::TopicPartition;

use super::report::Section;
use crate::state::some_of;

/// The advice for a broker that is down.
pub(super) fn start_or_replace(id: i32) -> String {
    format!(
        "start it. If it is gone for good, start a replacement with node.id={id} and empty log \
         directories. Only if the other brokers suffice for every topic's replication factor can \
         `ottla cluster decommission {id}` remove it instead"
    )
}

/// Why a partition has no leader. Partitions with the same cause share one finding.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Cause {
    /// The brokers that are down and may have the partition's most complete log.
    awaited: BTreeSet<i32>,
    /// Whether a running broker has a replica, which an unclean election could choose.
    has_live_replica: bool,
}

impl Cause {
    fn of(partition: &PartitionDescription, live: &BTreeSet<i32>) -> Self {
        let elrs = [&partition.eligible_leaders, &partition.last_eligible_leaders];
        let complete = partition.isr.iter().chain(elrs.into_iter().flatten().flatten());
        let is_down = |id: &i32| !live.contains(id);
        let mut awaited: BTreeSet<i32> = complete.copied().filter(is_down).collect();
        if awaited.is_empty() {
            // No replica is known to be complete, so any absent one may be the best.
            awaited.extend(partition.replicas.iter().copied().filter(is_down));
        }
        Self { awaited, has_live_replica: !partition.replicas.iter().all(is_down) }
    }
}

/// Reports the partitions without a leader. `live` are the unfenced brokers, and `controllers` the
/// nodes without the broker role.
pub(super) fn check(
    topics: &[TopicDescription],
    live: &BTreeSet<i32>,
    controllers: &BTreeSet<i32>,
    section: &mut Section,
) {
    let mut offline: BTreeMap<Cause, Vec<TopicPartition>> = BTreeMap::new();
    for topic in topics {
        for partition in topic.partitions.iter().filter(|partition| partition.leader.is_none()) {
            let at = TopicPartition::new(topic.name.as_str(), partition.partition);
            offline.entry(Cause::of(partition, live)).or_default().push(at);
        }
    }
    let may_merge = offline.keys().any(|cause| cause.awaited.is_empty());
    for (cause, mut partitions) in offline {
        partitions.sort_by_key(|at| ottla_metadata::is_internal_topic(&at.topic));
        if let Some(id) = cause.awaited.intersection(controllers).next() {
            let what = format!("is offline: it waits for node {id}, which is only a controller");
            let advice = format!("give node {id} the broker role back in process.roles");
            section.add(
                Severity::Error,
                some_of(partitions.iter()).unwrap_or_default(),
                what,
                advice,
            );
        } else {
            report(&cause, &partitions, may_merge, section);
        }
    }
}

/// `may_merge` says that other partitions may be in a merge, which an unclean election would end.
fn report(cause: &Cause, partitions: &[TopicPartition], may_merge: bool, section: &mut Section) {
    let Some((first, others)) = partitions.split_first() else { return };
    let also = match others.len() {
        0 => String::new(),
        more => format!(" (and so do {more} more partitions)"),
    };
    let ids: Vec<_> = cause.awaited.iter().map(ToString::to_string).collect();
    let Some(id) = ids.first() else {
        let what = format!("is offline: it has no leader although its brokers run{also}");
        let advice = "check the logs of the brokers that host it: a log directory may have failed, \
                      or a merge after a power loss may be waiting for another partition, for the \
                      upgrade of a node, or for ottla.transaction.in.doubt.resolution";
        return section.add(Severity::Error, first.to_string(), what, advice);
    };
    let brokers = format!("broker{} {}", if ids.len() > 1 { "s" } else { "" }, ids.join(", "));
    let what = format!("is offline: it has no leader and waits for {brokers}{also}");
    let mut advice = format!(
        "start {brokers}. If the data there is gone for good, start a broker with the same node.id \
         and empty log directories"
    );
    if cause.has_live_replica {
        let partitions = match also.is_empty() || may_merge {
            true => format!("--topic {} --partition {}", first.topic, first.partition),
            false => "--all-topic-partitions".to_owned(),
        };
        advice += &format!(
            ". Without a replacement, first wait replica.lag.time.max.ms, after which a mere crash \
             is recovered from anyway. Then accept the loss of records that no other broker has \
             with `ottla leader-election --election-type unclean {partitions}` and, if enough \
             brokers remain, run `ottla cluster decommission {id}`"
        );
    }
    section.add(Severity::Error, first.to_string(), what, advice);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offline_partition_names_the_brokers_that_it_waits_for() {
        let awaited = |isr: &[i32], elr: &[i32], live: &[i32]| {
            let partition = PartitionDescription {
                partition: 0,
                leader: None,
                replicas: vec![1, 2, 3],
                isr: isr.to_vec(),
                eligible_leaders: Some(elr.to_vec()),
                last_eligible_leaders: None,
            };
            Vec::from_iter(Cause::of(&partition, &live.iter().copied().collect()).awaited)
        };
        assert_eq!(awaited(&[2], &[], &[1]), [2], "3 is down too, but incomplete");
        assert_eq!(awaited(&[], &[2, 3], &[1]), [2, 3]);
        assert_eq!(awaited(&[], &[], &[1, 2]), [3]);
        assert!(awaited(&[2], &[], &[1, 2, 3]).is_empty());
    }
}
