//! Logs the cluster events that operators search for, derived from two consecutive images.
//!
//! One metadata entry can change thousands of partitions, so partitions with the same event and
//! cause share one line.

use std::borrow::Cow;
use std::collections::BTreeMap;

use ottla_metadata::{BrokerImage, ImageDelta, MetadataImage, PartitionImage, is_internal_topic};
use ottla_wire::base::BrokerId;

use super::event_counts::EventCounts;
use crate::capped_list::CappedList;

/// The images before and after one committed entry.
#[derive(Clone, Copy)]
pub(super) struct Change<'a> {
    pub(super) before: &'a MetadataImage,
    pub(super) after: &'a MetadataImage,
    pub(super) delta: &'a ImageDelta,
}

/// What happened to a partition, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Event {
    ReassignmentStarted,
    IsrExpanded { broker: BrokerId },
    IsrShrank { broker: BrokerId, reason: &'static str },
    LeaderChanged { reason: &'static str },
    UncleanElection,
    Offline,
    RecoveryStarted,
    AwaitingBroker { broker: BrokerId },
    ReassignmentCompleted,
    ReassignmentCancelled,
}

/// What the image says about a partition before a change, beyond its own state.
#[derive(Clone, Copy, Default)]
struct Before<'a> {
    elr: &'a [BrokerId],
    /// The unavailable replicas that a clean election needed.
    blocking: &'a [BrokerId],
    /// Whether the change may have taken the leader out of service, in a topic that allows unclean
    /// elections.
    may_fail_over_uncleanly: bool,
}

/// The partitions to which one event applies.
#[derive(Default)]
struct Affected {
    count: usize,
    listed: CappedList,
}

/// Logs an event at `$level` on the active controller, so that the cluster reports it once, and at
/// debug level on the other nodes.
macro_rules! report {
    ($is_active:expr, $level:ident, $($line:tt)+) => {
        if $is_active { tracing::$level!($($line)+) } else { tracing::debug!($($line)+) }
    };
}

impl Change<'_> {
    /// Logs every event of this change. `is_active` says whether this node is the active
    /// controller, which also counts them.
    pub(super) fn log(self, is_active: bool, counts: &EventCounts) {
        if !is_active && !tracing::enabled!(tracing::Level::DEBUG) {
            return;
        }
        for id in &self.delta.changed_brokers {
            let (before, after) = (self.before.broker(*id), self.after.broker(*id));
            log_broker(before.map(|it| &**it), after.map(|it| &**it), is_active);
        }
        for (event, affected) in self.partition_events() {
            log_partitions(event, &affected, is_active);
            if is_active {
                counts.add(event, affected.count);
            }
        }
        if self.after.min_producer_id() > self.before.min_producer_id() {
            report!(
                is_active,
                warn,
                below = self.after.min_producer_id().0,
                "producer ids retired, because records of their transactions may be lost: running \
                 transactional producers may have to abort or restart"
            );
        }
    }

    /// Logs and counts only the unclean elections of this change, which may have been reported
    /// already. They can lose records, so a second report is better than none.
    pub(super) fn log_unclean_elections(self, counts: &EventCounts) {
        if let Some(affected) = self.partition_events().get(&Event::UncleanElection) {
            log_partitions(Event::UncleanElection, affected, true);
            counts.add(Event::UncleanElection, affected.count);
        }
    }

    fn partition_events(self) -> BTreeMap<Event, Affected> {
        let mut events: BTreeMap<Event, Affected> = BTreeMap::new();
        let mut changed = Cow::Borrowed(&self.delta.changed_partitions);
        if !self.delta.changed_brokers.is_empty() {
            // Fencing a replica that has not reported yet blocks a recovery without changing it.
            for it in self.after.recovering_partitions() {
                changed.to_mut().entry(it.topic).or_default().insert(it.partition);
            }
        }
        // Internal topics come last, or their 50 partitions would fill every list.
        let mut topics: Vec<_> = changed.iter().collect();
        topics.sort_by_key(|(topic, _)| is_internal_topic(topic));
        for (topic, indexes) in topics {
            let Some(id) = self.before.topic(topic).map(|topic| topic.id) else { continue };
            for index in indexes {
                let old = self.before.partition(topic, *index);
                let Some((old, new)) = old.zip(self.after.partition(topic, *index)) else {
                    continue;
                };
                let blocking = self.before.blocking_replicas(id, *index);
                let before = Before {
                    elr: self.before.elr(id, *index),
                    blocking: &blocking,
                    may_fail_over_uncleanly: self.delta.changed_brokers.contains(&old.leader)
                        && self.before.allows_unclean(id, *index),
                };
                let awaited = self.after.blocking_replicas(id, *index).into_iter();
                // Only once a live replica has reported is it clear that another could lead.
                let has_reports = |image: &MetadataImage| {
                    image.recovery(id, *index).is_some_and(|it| !it.reports.is_empty())
                };
                let is_new = |broker: &BrokerId| {
                    has_reports(self.after)
                        && !(has_reports(self.before) && blocking.contains(broker))
                };
                let awaited = awaited.filter(is_new).map(|broker| Event::AwaitingBroker { broker });
                for event in self.events_of(old, new, before).into_iter().chain(awaited) {
                    let affected = events.entry(event).or_default();
                    affected.count += 1;
                    affected.listed.add(|| format!("{topic}-{index}{}", detail(event, old, new)));
                }
            }
        }
        events
    }

    /// The events of one partition.
    fn events_of(
        self,
        old: &PartitionImage,
        new: &PartitionImage,
        before: Before<'_>,
    ) -> Vec<Event> {
        let mut events = reassignment_events(old, new);
        // A replica that enters the ISR by being elected has not caught up with anything.
        let is_elected = |id: BrokerId| id == new.leader && !may_join_and_lead(old, new, before);
        let joined = new.isr.iter().filter(|id| !old.isr.contains(id) && !is_elected(**id));
        // Nor has an ELR member that returns to the ISR because the partition goes offline.
        let joined = joined.filter(|_| new.has_leader());
        events.extend(joined.map(|&broker| Event::IsrExpanded { broker }));
        for &broker in old.isr.iter().filter(|id| !new.isr.contains(id)) {
            let reason = self.removal_reason(broker, new).unwrap_or(match broker == old.leader {
                true => "leader resigned",
                false => "follower is lagging, or reported lost data",
            });
            events.push(Event::IsrShrank { broker, reason });
        }
        if new.isr.is_empty() && !old.isr.is_empty() {
            events.push(Event::RecoveryStarted);
        } else if old.leader != new.leader {
            events.push(self.leader_event(old, new, before));
        }
        // The same entry can fence the winner of an unclean election, which stays in the ISR.
        let is_isr_replaced =
            !new.isr.is_empty() && !new.isr.iter().any(|id| was_complete(*id, old, before));
        if !new.has_leader() && is_isr_replaced && before.may_fail_over_uncleanly {
            events.push(Event::UncleanElection);
        }
        events
    }

    fn leader_event(self, old: &PartitionImage, new: &PartitionImage, before: Before<'_>) -> Event {
        if !new.has_leader() {
            return Event::Offline;
        }
        if old.isr.is_empty() && before.blocking.is_empty() {
            return Event::LeaderChanged { reason: "replica recovery: it has the most recent log" };
        }
        if !was_complete(new.leader, old, before) && !may_join_and_lead(old, new, before) {
            return Event::UncleanElection;
        }
        let is_preferred = new.replicas.first() == Some(&new.leader);
        let reason = match self.removal_reason(old.leader, new) {
            _ if !old.has_leader() => "an eligible replica came back",
            Some(reason) => reason,
            None if is_preferred && new.isr.contains(&old.leader) => "preferred leader election",
            None => "leader resigned",
        };
        Event::LeaderChanged { reason }
    }

    /// Why `broker` lost its role in a partition, if the images show it.
    fn removal_reason(self, broker: BrokerId, new: &PartitionImage) -> Option<&'static str> {
        match (self.before.broker(broker), self.after.broker(broker)) {
            _ if !new.replicas.contains(&broker) => Some("reassignment"),
            (_, None) => Some("broker unregistered"),
            (_, Some(now)) if now.fenced => Some("broker fenced"),
            (Some(was), Some(now)) if was.epoch != now.epoch => Some("broker restarted"),
            _ => None,
        }
    }
}

/// Logs the settings that a rise of the metadata level has removed.
pub(super) fn log_removed_settings(before: &MetadataImage, after: &MetadataImage) {
    for (resource, key) in before.settings_removed_at(after.metadata_level()) {
        tracing::warn!(
            "{key} of {} is removed, because it has never had an effect in the form in which it \
             was stored: set it again if you want it",
            resource.label()
        );
    }
}

/// Whether a replica was known to have all committed records.
fn was_complete(replica: BrokerId, old: &PartitionImage, before: Before<'_>) -> bool {
    old.isr.contains(&replica) || before.elr.contains(&replica)
}

fn reassignment_events(old: &PartitionImage, new: &PartitionImage) -> Vec<Event> {
    let (old_target, new_target) = (old.target_replicas(), new.target_replicas());
    match (old.is_reassigning(), new.is_reassigning()) {
        (_, true) if old_target != new_target => vec![Event::ReassignmentStarted],
        (true, false) if is_reverted(old, new) => vec![Event::ReassignmentCancelled],
        (true, false) => vec![Event::ReassignmentCompleted],
        // A reassignment that copies nothing starts and completes in one entry.
        (false, false) if old_target != new_target => {
            vec![Event::ReassignmentStarted, Event::ReassignmentCompleted]
        }
        _ => Vec::new(),
    }
}

/// Whether a new leader from outside the ISR has caught up and joined it within the same entry.
///
/// That happens when a reassignment completes and removes the leader, and when an ISR change and an
/// election are committed together. An unclean election leaves its leader alone in the ISR, and can
/// complete a reassignment too.
fn may_join_and_lead(old: &PartitionImage, new: &PartitionImage, before: Before<'_>) -> bool {
    let is_handover = old.removing_replicas.contains(&old.leader)
        && !new.replicas.contains(&old.leader)
        && !before.may_fail_over_uncleanly;
    is_handover || old.has_leader() && new.isr.len() > 1
}

/// Whether `new` has exactly the replicas that `old` had before its reassignment.
fn is_reverted(old: &PartitionImage, new: &PartitionImage) -> bool {
    old.replicas.iter().all(|id| new.replicas.contains(id) != old.adding_replicas.contains(id))
}

/// The text after a partition's name in the list of an event.
fn detail(event: Event, old: &PartitionImage, new: &PartitionImage) -> String {
    let list = |ids: &[BrokerId]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    match event {
        Event::UncleanElection if !new.has_leader() => {
            format!("={}->{}", old.leader, list(&new.isr))
        }
        Event::IsrExpanded { .. } | Event::IsrShrank { .. } => format!("=[{}]", list(&new.isr)),
        Event::LeaderChanged { .. } | Event::UncleanElection if old.has_leader() => {
            format!("={}->{}", old.leader, new.leader)
        }
        Event::LeaderChanged { .. } | Event::UncleanElection => format!("=none->{}", new.leader),
        Event::Offline => format!("={}->none", old.leader),
        Event::RecoveryStarted | Event::AwaitingBroker { .. } => String::new(),
        Event::ReassignmentStarted
        | Event::ReassignmentCompleted
        | Event::ReassignmentCancelled => format!("=[{}]", list(&new.target_replicas())),
    }
}

fn log_broker(before: Option<&BrokerImage>, after: Option<&BrokerImage>, is_active: bool) {
    match (before, after) {
        (Some(was), None) => report!(is_active, info, broker = was.id.0, "broker unregistered"),
        (_, Some(now)) if now.is_placeholder() => {}
        (_, Some(now)) if before.is_none_or(|was| was.epoch != now.epoch) => {
            let reason = match before {
                None => "joined the cluster",
                Some(was) if was.is_placeholder() => "replaces a Kafka broker",
                Some(was) if was.incarnation_id != now.incarnation_id => "restarted",
                Some(_) => "was fenced while running",
            };
            let endpoints = now.endpoints.iter();
            let endpoints = endpoints.map(|it| format!("{}://{}:{}", it.name, it.host, it.port));
            let listeners = endpoints.collect::<Vec<_>>().join(",");
            let (broker, epoch) = (now.id.0, now.epoch);
            report!(is_active, info, broker, epoch, listeners, reason, "broker registered");
        }
        (Some(was), Some(now)) if now.fenced && !was.fenced => {
            report!(is_active, info, broker = now.id.0, epoch = now.epoch, "broker fenced");
        }
        _ => {}
    }
}

fn log_partitions(event: Event, affected: &Affected, is_active: bool) {
    let (count, partitions) = (affected.count, affected.listed.text().unwrap_or_default());
    match event {
        Event::IsrExpanded { broker: BrokerId(broker) } => {
            let reason = "follower caught up";
            report!(is_active, info, broker, reason, count, partitions, "ISR expanded");
        }
        Event::IsrShrank { broker: BrokerId(broker), reason } => {
            report!(is_active, info, broker, reason, count, partitions, "ISR shrank");
        }
        Event::LeaderChanged { reason } => {
            report!(is_active, info, reason, count, partitions, "leader changed");
        }
        Event::UncleanElection => {
            let reason = "unclean election: acknowledged records may be lost";
            report!(is_active, warn, reason, count, partitions, "leader changed");
        }
        Event::Offline => {
            let reason = "no replica in the ISR or ELR is available";
            report!(is_active, warn, reason, count, partitions, "partitions offline");
        }
        Event::RecoveryStarted => {
            let reason = "the last ISR member may have lost records, so the logs are compared";
            report!(is_active, info, reason, count, partitions, "replica recovery started");
        }
        Event::AwaitingBroker { broker: BrokerId(broker) } => report!(
            is_active,
            warn,
            broker,
            count,
            partitions,
            "partitions wait for a broker that may have records the others lack: start it, or \
             give those records up with `ottla leader-election --election-type unclean --topic \
             TOPIC --partition NUMBER` for each"
        ),
        Event::ReassignmentStarted => {
            report!(is_active, info, count, partitions, "reassignment started");
        }
        Event::ReassignmentCompleted => {
            report!(is_active, info, count, partitions, "reassignment completed");
        }
        Event::ReassignmentCancelled => {
            report!(is_active, info, count, partitions, "reassignment cancelled");
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::{
        MetadataRecord, PartitionRecord, RegisterBrokerRecord, ReplicaRecovery, ReplicaReport,
        TopicRecord,
    };
    use ottla_wire::base::{LeaderEpoch, TopicId};

    use super::*;

    fn ids(ids: &[i32]) -> Vec<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    fn partition(replicas: &[i32], adding: &[i32], removing: &[i32]) -> PartitionImage {
        PartitionImage {
            leader: BrokerId(replicas[0]),
            leader_epoch: LeaderEpoch(0),
            partition_epoch: 0,
            replicas: ids(replicas),
            isr: ids(&replicas[..1]),
            removing_replicas: ids(removing),
            adding_replicas: ids(adding),
            isr_exits: Vec::new(),
            log_bounds: Vec::new(),
            leader_recovery_state: 0,
            directories: Vec::new(),
        }
    }

    #[test]
    fn the_end_of_a_reassignment_is_a_completion_or_a_cancellation() {
        let (start, moving) = (partition(&[1, 2], &[], &[]), partition(&[1, 3, 2], &[3], &[2]));
        let done = partition(&[1, 3], &[], &[]);
        assert_eq!(reassignment_events(&start, &moving), [Event::ReassignmentStarted]);
        assert_eq!(reassignment_events(&moving, &moving), []);
        assert_eq!(reassignment_events(&moving, &done), [Event::ReassignmentCompleted]);
        assert_eq!(reassignment_events(&moving, &start), [Event::ReassignmentCancelled]);
        let reordered = reassignment_events(&start, &partition(&[2, 1], &[], &[]));
        assert_eq!(reordered, [Event::ReassignmentStarted, Event::ReassignmentCompleted]);
    }

    #[test]
    fn fencing_a_replica_that_has_not_reported_names_it_as_awaited() {
        let register = |id, fenced| {
            let (broker_id, broker_epoch) = (BrokerId(id), i64::from(fenced));
            let record =
                RegisterBrokerRecord { broker_id, broker_epoch, fenced, ..Default::default() };
            MetadataRecord::RegisterBroker(record)
        };
        let topic_id = TopicId::from_u128(7);
        let reports = vec![ReplicaReport { replica: BrokerId(1), log: None }];
        let recovering = PartitionRecord {
            isr: Vec::new(),
            leader: BrokerId(-1),
            leader_epoch: LeaderEpoch(1),
            partition_epoch: 1,
            directories: vec![uuid::Uuid::nil(); 2],
            recovery: Some(ReplicaRecovery { awaited: ids(&[2]), reports, ..Default::default() }),
            ..PartitionRecord::new(topic_id, 0, ids(&[1, 2]))
        };
        let topic = MetadataRecord::Topic(TopicRecord { name: "t".into(), topic_id });
        let records =
            [register(1, false), register(2, false), topic, MetadataRecord::Partition(recovering)];
        let (before, _) = MetadataImage::default().apply(&records).unwrap();
        let (after, delta) = before.apply(&[register(2, true)]).unwrap();
        let events = Change { before: &before, after: &after, delta: &delta }.partition_events();
        let awaited = Event::AwaitingBroker { broker: BrokerId(2) };
        assert_eq!(events.into_keys().collect::<Vec<_>>(), [awaited]);
    }

    #[test]
    fn no_follower_catches_up_when_its_partition_goes_offline() {
        let (image, delta) = (MetadataImage::default(), ImageDelta::default());
        let change = Change { before: &image, after: &image, delta: &delta };
        let old = partition(&[1, 2], &[], &[]);
        let new = PartitionImage { leader: BrokerId(-1), isr: ids(&[1, 2]), ..old.clone() };
        assert_eq!(change.events_of(&old, &new, Before::default()), [Event::Offline]);
    }

    #[test]
    fn a_replica_that_joins_the_isr_and_is_elected_in_one_entry_leads_cleanly() {
        let (image, delta) = (MetadataImage::default(), ImageDelta::default());
        let change = Change { before: &image, after: &image, delta: &delta };
        let new = PartitionImage { isr: ids(&[2, 1]), ..partition(&[1, 2], &[], &[]) };
        let old = PartitionImage { leader: BrokerId(2), isr: ids(&[2]), ..new.clone() };
        let events = change.events_of(&old, &new, Before::default());
        assert!(
            matches!(events[..], [Event::IsrExpanded { .. }, Event::LeaderChanged { .. }]),
            "{events:?}"
        );
    }

    #[test]
    fn a_leader_from_outside_the_isr_and_elr_is_an_unclean_election() {
        let (image, delta) = (MetadataImage::default(), ImageDelta::default());
        let change = Change { before: &image, after: &image, delta: &delta };
        let (old, new) = (partition(&[1, 2], &[], &[]), partition(&[2, 1], &[], &[]));
        assert_eq!(change.leader_event(&old, &new, Before::default()), Event::UncleanElection);
        let clean =
            change.leader_event(&old, &new, Before { elr: &ids(&[2]), ..Before::default() });
        assert!(matches!(clean, Event::LeaderChanged { .. }), "{clean:?}");

        let recovering = PartitionImage { leader: BrokerId(-1), isr: Vec::new(), ..old };
        let compared = change.leader_event(&recovering, &new, Before::default());
        assert!(matches!(compared, Event::LeaderChanged { .. }), "{compared:?}");
        let forced = Before { blocking: &ids(&[1]), ..Before::default() };
        assert_eq!(change.leader_event(&recovering, &new, forced), Event::UncleanElection);

        let moving = PartitionImage { replicas: ids(&[3, 1]), ..partition(&[1], &[3], &[1]) };
        let handover = change.leader_event(&moving, &partition(&[3], &[], &[]), Before::default());
        assert_eq!(handover, Event::LeaderChanged { reason: "reassignment" });
        let failed = Before { may_fail_over_uncleanly: true, ..Before::default() };
        let events = change.events_of(&moving, &partition(&[3], &[], &[]), failed);
        let removed = Event::IsrShrank { broker: BrokerId(1), reason: "reassignment" };
        assert_eq!(events, [Event::ReassignmentCompleted, removed, Event::UncleanElection]);
        let fenced = PartitionImage { leader: BrokerId(-1), ..partition(&[3], &[], &[]) };
        let events = change.events_of(&moving, &fenced, failed);
        assert!(events.ends_with(&[Event::Offline, Event::UncleanElection]), "{events:?}");
    }
}
