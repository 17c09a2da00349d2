//! The state of a consumer group and of its members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_wire::base::fields::Writer;
use ottla_wire::base::{HashMap, TopicId, TopicName};

use super::assignor::{Assignor, Subscriber};
use super::records;
use crate::group::modern::{
    Context, Current, Group, Keys, Kind, Member, Partition, Profile, Reader, Target,
    read_partitions, read_text, write_partitions,
};
use crate::group::state::Protocol;
use crate::group::{GroupSettings, GroupType, RecordError, Topic};

/// The key type of a pattern's topics.
pub(super) const PATTERN_KEY: i16 = 16;

/// The key type of the partition counts that Kafka 4.0 stored. It is only ever deleted.
const PARTITION_METADATA_KEY: i16 = 4;

/// What only consumer groups have.
#[derive(Debug, Default)]
pub(crate) struct Consumer {
    pub(super) patterns: BTreeMap<Arc<str>, Matches>,
    /// The names of the subscribed topics.
    names: HashMap<TopicId, TopicName>,
}

/// The topics that a pattern stands for.
#[derive(Debug, Default)]
pub(super) struct Matches {
    pub(super) topics: BTreeSet<TopicName>,
    /// The metadata version in which their search began; `None` after a load.
    pub(super) version: Option<i64>,
    /// The monotonic time before which the pattern is not matched again.
    pub(super) valid_until: u64,
    /// The name at which an unfinished search goes on.
    pub(super) next: Option<TopicName>,
}

/// What a member subscribes to.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subscription {
    pub(super) topics: Arc<BTreeSet<TopicName>>,
    pub(super) pattern: Option<Arc<str>>,
}

/// What only the members of consumer groups have.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Details {
    pub(super) subscription: Subscription,
    pub(super) assignor: Option<Arc<str>>,
    pub(super) classic: Option<Classic>,
}

/// What a member that uses the classic protocol has joined with.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Classic {
    pub(super) session_timeout_ms: i32,
    pub(super) protocols: Vec<Protocol>,
}

impl Consumer {
    fn matches(&self, subscription: &Subscription) -> Option<&BTreeSet<TopicName>> {
        Some(&self.patterns.get(subscription.pattern.as_ref()?)?.topics)
    }

    fn topics_of<'a>(&'a self, of: &'a Subscription) -> impl Iterator<Item = &'a TopicName> {
        of.topics.iter().chain(self.matches(of).into_iter().flatten())
    }
}

impl Group<Consumer> {
    /// The different subscriptions of the members, in order.
    fn distinct_subscriptions(&self) -> Vec<&Subscription> {
        let mut all: Vec<_> =
            self.members.values().map(|it| &it.profile.details.subscription).collect();
        // Nearly always they are all the same, and shared, which leaves nothing to sort.
        all.dedup();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// The assignor that most members ask for; among equals, the first of the broker's.
    pub(super) fn preferred_assignor(&self, settings: &GroupSettings) -> Assignor {
        let votes = |assignor: &Assignor| {
            let named = self.members.values().map(|it| it.profile.details.assignor.as_deref());
            named.filter(|name| *name == Some(assignor.name())).count()
        };
        settings.assignors.iter().copied().rev().max_by_key(votes).unwrap_or(Assignor::Uniform)
    }
}

impl Kind for Consumer {
    type Unit = Partition;
    type Details = Details;

    const TYPE: GroupType = GroupType::Consumer;
    const KEYS: Keys = Keys {
        epoch: 3,
        member: 5,
        target_epoch: 6,
        target: 7,
        current: 8,
        others: &[PARTITION_METADATA_KEY, PATTERN_KEY],
    };

    fn write_epoch(group: &Group<Self>, out: &mut Writer) {
        let mut hash = Writer::default();
        hash.i64(group.metadata_hash);
        out.i32(group.epoch);
        out.tagged(vec![(0, hash)]);
    }

    fn read_epoch(group: &mut Group<Self>, from: &mut Reader<'_>) -> Result<(), RecordError> {
        (group.epoch, group.metadata_hash) = (from.i32()?, 0);
        from.tagged(|tag, field| {
            if tag == 0 {
                group.metadata_hash = field.i64()?;
            }
            Ok(())
        })
    }

    fn write_member(profile: &Profile<Details>, out: &mut Writer) {
        records::write_member(profile, out);
    }

    fn read_member(from: &mut Reader<'_>) -> Result<Profile<Details>, RecordError> {
        records::read_member(from)
    }

    fn write_target(units: &BTreeSet<Partition>, out: &mut Writer) {
        write_partitions(out, units);
        out.no_tagged();
    }

    fn read_target(from: &mut Reader<'_>) -> Result<BTreeSet<Partition>, RecordError> {
        read_partitions(from)
    }

    fn write_current(current: &Current<Partition>, out: &mut Writer) {
        records::write_current(current, out);
    }

    fn read_current(from: &mut Reader<'_>) -> Result<Current<Partition>, RecordError> {
        records::read_current(from)
    }

    fn read_other(
        &mut self,
        key: i16,
        name: Option<&str>,
        value: Option<&mut Reader<'_>>,
    ) -> Result<(), RecordError> {
        let Some(pattern) = name.filter(|_| key == PATTERN_KEY) else { return Ok(()) };
        if let Some(from) = value {
            let topics = from.list(read_text)?.into_iter().collect();
            self.patterns.insert(pattern.into(), Matches { topics, ..Matches::default() });
        } else {
            self.patterns.remove(pattern);
        }
        Ok(())
    }

    fn subscribed_topics(group: &Group<Self>) -> BTreeSet<TopicName> {
        let subscriptions = group.distinct_subscriptions().into_iter();
        subscriptions.flat_map(|it| group.kind.topics_of(it)).cloned().collect()
    }

    fn assign(group: &Group<Self>, cx: &Context<'_>) -> Option<Target<Partition>> {
        let distinct = group.distinct_subscriptions();
        let topics: Vec<&Topic> = group.topics.values().collect();
        let position = |name: &TopicName| topics.binary_search_by(|it| it.name.cmp(name)).ok();
        let subscriptions: Vec<BTreeSet<usize>> = distinct
            .iter()
            .map(|it| group.kind.topics_of(it).filter_map(position).collect())
            .collect();
        let mut members: Vec<&Member<Self>> = group.members.values().collect();
        // Static members come first, so that their ranges do not depend on their member ids.
        members.sort_by_key(|&it| (it.profile.instance_id.is_none(), &it.profile.instance_id));
        let subscribers = members.iter().map(|member| Subscriber {
            subscription: distinct.partition_point(|it| **it < member.profile.details.subscription),
            previous: &member.target,
        });
        let subscribers: Vec<_> = subscribers.collect();
        let assigned =
            group.preferred_assignor(cx.settings).assign(&topics, &subscriptions, &subscribers);
        Some(members.iter().map(|member| Arc::clone(&member.id)).zip(assigned).collect())
    }

    fn refresh(group: &mut Group<Self>, cx: &mut Context<'_>) -> bool {
        group.kind.names = group.topics.values().map(|it| (it.id, Arc::clone(&it.name))).collect();
        let mut unused: BTreeSet<Arc<str>> = group.kind.patterns.keys().cloned().collect();
        for pattern in
            group.members.values().flat_map(|it| &it.profile.details.subscription.pattern)
        {
            unused.remove(pattern);
        }
        for pattern in unused {
            group.kind.patterns.remove(&pattern);
            group.erase(cx, PATTERN_KEY, Some(&pattern));
        }
        false
    }

    fn affects_assignment(old: &Profile<Details>, new: &Profile<Details>) -> bool {
        let (old, new) = (&old.details, &new.details);
        old.subscription != new.subscription || old.assignor != new.assignor
    }

    fn wants(group: &Group<Self>, member: &Member<Self>, (topic, _): &Partition) -> bool {
        let subscription = &member.profile.details.subscription;
        group.kind.names.get(topic).is_some_and(|name| {
            subscription.topics.contains(name)
                || group.kind.matches(subscription).is_some_and(|topics| topics.contains(name))
        })
    }

    fn unit_of(_: &Group<Self>, _: &str, partition: Partition) -> Option<Partition> {
        Some(partition)
    }

    fn classic_session_ms(details: &Details) -> Option<i32> {
        details.classic.as_ref().map(|classic| classic.session_timeout_ms)
    }
}
