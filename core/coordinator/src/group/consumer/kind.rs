//! The state of a consumer group and of its members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_wire::base::{HashMap, TopicId, TopicName};
use ottla_wire::messages::field::{Explicit, Field};

use super::assignor::{Assignor, Subscriber};
use super::records;
use crate::group::layouts::{
    CONSUMER_KEYS, ConsumerEpochValue, PATTERN_KEY, PatternValue, TargetValue,
};
use crate::group::modern::{
    Context, Current, Group, Keys, Kind, Member, Partition, Profile, Target, decode,
    read_partitions, write_partitions,
};
use crate::group::state::Protocol;
use crate::group::{GroupSettings, GroupType, RecordError, Topic};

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
    /// The metadata version of the last search; `None` after a load.
    pub(super) version: Option<i64>,
    /// The monotonic time before which the pattern is not matched again.
    pub(super) valid_until: u64,
    /// The sorted names of all topics at the last search.
    pub(super) names: Arc<[TopicName]>,
    /// Those that the pattern has yet to be matched against.
    pub(super) untested: BTreeSet<TopicName>,
    /// Those that it matches, whoever may describe them.
    pub(super) matched: BTreeSet<TopicName>,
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
    const KEYS: Keys = CONSUMER_KEYS;

    fn write_epoch(group: &Group<Self>) -> impl Field {
        ConsumerEpochValue {
            epoch: group.epoch,
            metadata_hash: Explicit(Some(group.metadata_hash)),
        }
    }

    fn read_epoch(group: &mut Group<Self>, body: &[u8]) -> Result<(), RecordError> {
        let value: ConsumerEpochValue = decode(body)?;
        group.epoch = value.epoch;
        group.metadata_hash = value.metadata_hash.0.unwrap_or(0);
        Ok(())
    }

    fn write_member(profile: &Profile<Details>) -> impl Field {
        records::write_member(profile)
    }

    fn read_member(body: &[u8]) -> Result<Profile<Details>, RecordError> {
        records::read_member(body)
    }

    fn write_target(units: &BTreeSet<Partition>) -> impl Field {
        TargetValue { topic_partitions: write_partitions(units) }
    }

    fn read_target(body: &[u8]) -> Result<BTreeSet<Partition>, RecordError> {
        Ok(read_partitions(decode::<TargetValue>(body)?.topic_partitions).collect())
    }

    fn write_current(current: &Current<Partition>) -> impl Field {
        records::write_current(current)
    }

    fn read_current(body: &[u8]) -> Result<Current<Partition>, RecordError> {
        records::read_current(body)
    }

    fn read_other(
        &mut self,
        key: i16,
        name: Option<&str>,
        value: Option<&[u8]>,
    ) -> Result<(), RecordError> {
        let Some(pattern) = name.filter(|_| key == PATTERN_KEY) else { return Ok(()) };
        if let Some(body) = value {
            let topics: BTreeSet<_> = decode::<PatternValue>(body)?.topics.into_iter().collect();
            let matches = Matches { matched: topics.clone(), topics, ..Matches::default() };
            self.patterns.insert(pattern.into(), matches);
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
