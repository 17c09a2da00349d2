//! The `--throttle` of a command against Kafka. It sets Kafka's throttles, and afterwards
//! restores the operator's own.
//!
//! The replaced values are saved in a cluster-wide setting before anything changes, so that a
//! repeated command restores them after an interrupted one.

use std::collections::BTreeSet;

use ottla_client::Admin;
use ottla_client::admin::{ConfigChange, ConfigSource, ResourceKind};
use serde_json::json;

use super::throttles::{self, RATES, REPLICAS, Reassignment, Throttles, alter};
use crate::kit::{Out, Stop};

const SAVED: &str = "ottla.reassignment.saved.throttles";

/// The throttles from before the command.
struct Saved {
    brokers: Throttles,
    /// Only the topics that had a throttle.
    topics: Throttles,
}

/// Sets a reassignment throttle and undoes it.
pub(super) struct LegacyThrottle<'a> {
    admin: &'a Admin,
    saved: Option<Saved>,
}

impl<'a> LegacyThrottle<'a> {
    pub(super) fn new(admin: &'a Admin) -> Self {
        Self { admin, saved: None }
    }

    /// Throttles the reassignment to `rate` bytes per second.
    pub(super) async fn set(
        &mut self,
        reassignment: Reassignment<'_>,
        rate: i64,
        out: &mut Out,
    ) -> Result<(), Stop> {
        let mut saved = match self.take_saved().await? {
            Some(saved) => saved,
            None => Saved { brokers: Throttles::new(), topics: self.throttled_topics().await? },
        };
        for (broker, rates) in self.broker_rates().await? {
            saved.brokers.entry(broker).or_insert(rates);
        }
        let text = json!([saved.brokers, saved.topics]).to_string();
        alter(self.admin, ResourceKind::Broker, "", &[ConfigChange::Set(SAVED.into(), text)])
            .await?;
        throttles::set(self.admin, reassignment, rate, &self.saved.insert(saved).topics, out).await
    }

    /// Restores the throttles of all topics that are not `moving`, and those of the brokers unless
    /// such a topic still needs them.
    pub(super) async fn undo(
        &mut self,
        moving: &BTreeSet<String>,
        out: &mut Out,
    ) -> Result<(), Stop> {
        let Some(saved) = self.take_saved().await? else { return Ok(()) };
        let mut is_needed = false;
        for (topic, current) in self.throttled_topics().await? {
            let mut before = saved.topics.get(&topic).cloned().unwrap_or_default();
            // No command sets `*`, so the operator has.
            for (before, current) in before.iter_mut().zip(&current).filter(|it| it.1 == "*") {
                before.clone_from(current);
            }
            if before != current && moving.contains(&topic) {
                is_needed = true;
            } else if before != current {
                self.restore(ResourceKind::Topic, &topic, &before).await?;
            }
        }
        if is_needed {
            self.saved = Some(saved);
            return out.line("The throttle stays in place for other reassignments in progress");
        }
        for broker in self.broker_rates().await?.keys() {
            if let Some(before) = saved.brokers.get(broker) {
                self.restore(ResourceKind::Broker, broker, before).await?;
            }
        }
        alter(self.admin, ResourceKind::Broker, "", &[ConfigChange::Delete(SAVED.into())]).await?;
        out.line("Removed the throttle of the reassignments")
    }

    /// What this command or an interrupted one has saved.
    async fn take_saved(&mut self) -> Result<Option<Saved>, Stop> {
        if self.saved.is_some() {
            return Ok(self.saved.take());
        }
        let all =
            self.admin.describe_configs(ResourceKind::Broker, &[String::new()], false).await?;
        let entry = all.into_iter().flatten().flatten().find(|it| it.name == SAVED);
        // Kafka hides the value of a setting that it does not know. Nothing is undone then.
        let parsed = entry.and_then(|it| serde_json::from_str(&it.value?).ok());
        Ok(parsed.map(|(brokers, topics)| Saved { brokers, topics }))
    }

    async fn broker_rates(&self) -> Result<Throttles, Stop> {
        let brokers = self.admin.describe_cluster().await?.brokers;
        let ids = brokers.iter().map(|broker| broker.broker_id.0.to_string());
        self.read(ResourceKind::Broker, ids.collect()).await
    }

    async fn throttled_topics(&self) -> Result<Throttles, Stop> {
        let topics = self.admin.list_topics().await?;
        let names = topics.iter().filter_map(|it| Some(it.name.as_ref()?.as_str().to_owned()));
        let mut throttles = self.read(ResourceKind::Topic, names.collect()).await?;
        throttles.retain(|_, lists| lists.iter().any(|list| !list.is_empty()));
        Ok(throttles)
    }

    /// Reads the throttles that are set on the resources themselves. Deleted topics are omitted.
    async fn read(&self, kind: ResourceKind, names: Vec<String>) -> Result<Throttles, Stop> {
        let settings = self.admin.describe_configs(kind, &names, false).await?;
        let throttles = names.into_iter().zip(settings).filter_map(|(name, entries)| {
            let mut entries = entries.ok()?;
            entries.retain(|it| [ConfigSource::TOPIC, ConfigSource::BROKER].contains(&it.source));
            let value = |key: &str| entries.iter().find(|it| it.name == key)?.value.clone();
            Some((name, keys(kind).map(|key| value(key).unwrap_or_default())))
        });
        Ok(throttles.collect())
    }

    async fn restore(
        &self,
        kind: ResourceKind,
        name: &str,
        values: &[String; 2],
    ) -> Result<(), Stop> {
        let changes =
            keys(kind).into_iter().zip(values).map(|(key, value)| match value.is_empty() {
                true => ConfigChange::Delete(key.into()),
                false => ConfigChange::Set(key.into(), value.clone()),
            });
        alter(self.admin, kind, name, &changes.collect::<Vec<_>>()).await
    }
}

fn keys(kind: ResourceKind) -> [&'static str; 2] {
    if kind == ResourceKind::Topic { REPLICAS } else { RATES }
}
