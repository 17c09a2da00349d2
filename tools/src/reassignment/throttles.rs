//! Reassignment throttles (`--throttle`): sets and removes the same broker and topic settings as
//! Kafka's tools.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::Admin;
use ottla_client::admin::{ConfigChange, ResourceKind};

use super::spread::Placement;
use crate::kit::{Out, Stop, exception};

const RATES: [&str; 2] =
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
const REPLICAS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// The setting that throttles moves between a broker's log directories.
const BETWEEN_DIRS: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

async fn alter(
    admin: &Admin,
    kind: ResourceKind,
    name: &str,
    changes: &[ConfigChange],
) -> Result<(), Stop> {
    let done = admin.alter_configs(kind, name, changes).await?;
    done.map_err(|refusal| Stop::error(format!("{name}: {}", exception::refused(&refusal))))
}

/// The replicas of partitions before and after a reassignment.
#[derive(Clone, Copy)]
pub(crate) struct Reassignment<'a> {
    pub(crate) before: &'a Placement,
    pub(crate) after: &'a Placement,
}

/// Throttles the reassignment to `rate` bytes per second, both from and to each broker.
pub(crate) async fn set(
    admin: &Admin,
    reassignment: Reassignment<'_>,
    rate: i64,
    out: &mut Out,
) -> Result<(), Stop> {
    let mut topics: BTreeMap<&str, [Vec<String>; 2]> = BTreeMap::new();
    let mut brokers = BTreeSet::<i32>::new();
    for (at, targets) in reassignment.after {
        let sources = reassignment.before.get(at).map_or(&[][..], Vec::as_slice);
        let new = targets.iter().filter(|id| !sources.contains(id));
        let [leaders, followers] = topics.entry(&at.topic).or_default();
        let pair = |id: &i32| format!("{}:{id}", at.partition);
        leaders.extend(sources.iter().map(pair));
        followers.extend(new.map(pair));
        brokers.extend(sources.iter().chain(targets));
    }
    for (topic, replicas) in &topics {
        let named = REPLICAS.iter().zip(replicas).filter(|(_, pairs)| !pairs.is_empty());
        let changes: Vec<_> =
            named.map(|(key, pairs)| ConfigChange::Set((*key).into(), pairs.join(","))).collect();
        alter(admin, ResourceKind::Topic, topic, &changes).await?;
    }
    // A broker's settings are changed through that broker, and one that is down copies nothing.
    let live = admin.describe_cluster().await?.brokers;
    brokers.retain(|id| live.iter().any(|broker| broker.broker_id.0 == *id));
    let changes = RATES.map(|key| ConfigChange::Set(key.into(), rate.to_string()));
    for broker in &brokers {
        alter(admin, ResourceKind::Broker, &broker.to_string(), &changes).await?;
    }
    out.line(format!("Copies are held to {rate} B/s, from and to each broker"))
}

/// Throttles moves between log directories to `rate` bytes per second on each of these brokers.
pub(crate) async fn set_for_dirs(
    admin: &Admin,
    brokers: &BTreeSet<i32>,
    rate: i64,
    out: &mut Out,
) -> Result<(), Stop> {
    let change = [ConfigChange::Set(BETWEEN_DIRS.into(), rate.to_string())];
    for broker in brokers {
        alter(admin, ResourceKind::Broker, &broker.to_string(), &change).await?;
    }
    out.line(format!("Copies between log directories are held to {rate} B/s on each broker"))
}

/// For each of these topics that has throttled replicas, returns the brokers that they are on.
/// Topics that are throttled with `*`, which no reassignment sets, are left out.
pub(crate) async fn throttled_brokers(
    admin: &Admin,
    topics: &BTreeSet<String>,
) -> Result<BTreeMap<String, BTreeSet<i32>>, Stop> {
    let names: Vec<String> = topics.iter().cloned().collect();
    let settings = admin.describe_configs(ResourceKind::Topic, &names, false).await?;
    let throttled = names.into_iter().zip(settings).filter_map(|(topic, entries)| {
        // An error means that the topic has been deleted.
        let entries = entries.ok()?;
        let lists = entries.iter().filter(|entry| REPLICAS.contains(&entry.name.as_str()));
        let pairs = lists.filter_map(|entry| entry.value.as_deref()).flat_map(|it| it.split(','));
        let ids = pairs.filter_map(|pair| pair.split_once(':')?.1.trim().parse().ok());
        let ids: BTreeSet<i32> = ids.collect();
        (!ids.is_empty()).then_some((topic, ids))
    });
    Ok(throttled.collect())
}

/// Removes all throttles from these topics and from all brokers.
pub(crate) async fn clear(
    admin: &Admin,
    topics: &BTreeSet<String>,
    out: &mut Out,
) -> Result<(), Stop> {
    let brokers = admin.describe_cluster().await?.brokers;
    let brokers: BTreeSet<i32> = brokers.iter().map(|broker| broker.broker_id.0).collect();
    let names = brokers.iter().map(ToString::to_string).collect::<Vec<_>>();
    let (count, listed) = (brokers.len(), names.join(","));
    out.line(format!("Clearing broker-level throttles on broker{} {listed}", s(count)))?;
    let rates = RATES.into_iter().chain([BETWEEN_DIRS]);
    let changes: Vec<_> = rates.map(|key| ConfigChange::Delete(key.into())).collect();
    for broker in &names {
        alter(admin, ResourceKind::Broker, broker, &changes).await?;
    }
    clear_topics(admin, topics, out).await
}

/// The plural ending for this count.
fn s(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

/// Removes the throttles from these topics, and leaves the brokers' rates in place.
pub(crate) async fn clear_topics(
    admin: &Admin,
    topics: &BTreeSet<String>,
    out: &mut Out,
) -> Result<(), Stop> {
    let listed = topics.iter().map(String::as_str).collect::<Vec<_>>().join(",");
    out.line(format!("Clearing topic-level throttles on topic{} {listed}", s(topics.len())))?;
    let changes = REPLICAS.map(|key| ConfigChange::Delete(key.into()));
    for topic in topics {
        alter(admin, ResourceKind::Topic, topic, &changes).await?;
    }
    Ok(())
}
