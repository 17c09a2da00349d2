//! Reassignment throttles (`--throttle`): sets and removes the same broker and topic settings as
//! Kafka's tools.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::Admin;
use ottla_client::admin::{ConfigChange, ResourceKind};
use ottla_placement::Placement;

use crate::kit::{Out, Stop, exception};

pub(super) const RATES: [&str; 2] =
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
pub(super) const REPLICAS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// The leader's and the follower's throttle setting, by topic or broker. An unset one is empty.
pub(crate) type Throttles = BTreeMap<String, [String; 2]>;

/// The setting that throttles moves between a broker's log directories.
const BETWEEN_DIRS: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

pub(super) async fn alter(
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

/// Throttles the reassignment to `rate` bytes per second, both from and to each broker. The
/// replicas that `kept` lists for a topic stay throttled.
pub(crate) async fn set(
    admin: &Admin,
    reassignment: Reassignment<'_>,
    rate: i64,
    kept: &Throttles,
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
    for (topic, replicas) in topics {
        let kept = kept.get(topic).cloned().unwrap_or_default();
        let mut changes = Vec::new();
        for ((key, mut pairs), kept) in REPLICAS.into_iter().zip(replicas).zip(kept) {
            if !pairs.is_empty() && kept != "*" {
                pairs.retain(|pair| !kept.split(',').any(|it| it.trim() == pair));
                pairs.extend((!kept.is_empty()).then_some(kept));
                changes.push(ConfigChange::Set(key.into(), pairs.join(",")));
            }
        }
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

/// Removes all throttles from these topics and from all brokers.
pub(crate) async fn clear(
    admin: &Admin,
    topics: &BTreeSet<String>,
    out: &mut Out,
) -> Result<(), Stop> {
    let brokers = admin.describe_cluster().await?.brokers;
    clear_on(admin, &brokers.iter().map(|broker| broker.broker_id.0).collect(), topics, out).await
}

/// Removes all throttles from these brokers and topics.
pub(crate) async fn clear_on(
    admin: &Admin,
    brokers: &BTreeSet<i32>,
    topics: &BTreeSet<String>,
    out: &mut Out,
) -> Result<(), Stop> {
    let names = brokers.iter().map(ToString::to_string).collect::<Vec<_>>();
    let (count, listed) = (brokers.len(), names.join(","));
    out.line(format!("Clearing broker-level throttles on broker{} {listed}", s(count)))?;
    let rates = RATES.into_iter().chain([BETWEEN_DIRS]);
    let changes: Vec<_> = rates.map(|key| ConfigChange::Delete(key.into())).collect();
    for broker in &names {
        alter(admin, ResourceKind::Broker, broker, &changes).await?;
    }
    let listed = topics.iter().map(String::as_str).collect::<Vec<_>>().join(",");
    out.line(format!("Clearing topic-level throttles on topic{} {listed}", s(topics.len())))?;
    let changes = REPLICAS.map(|key| ConfigChange::Delete(key.into()));
    for topic in topics {
        alter(admin, ResourceKind::Topic, topic, &changes).await?;
    }
    Ok(())
}

/// The plural ending for this count.
fn s(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}
