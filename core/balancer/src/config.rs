//! The balancer's settings, which must not depend on the node that runs it.
//!
//! A cluster-wide dynamic value decides. Otherwise the values in the nodes' files do, which each
//! node registers. Where those differ, the one that moves less applies.

use std::collections::BTreeSet;

use ottla_config::Settings;
use ottla_metadata::{BrokerImage, ConfigResource, MetadataImage};

const MODE: &str = "ottla.balancer.mode";
const DEAD_BROKER_MS: &str = "ottla.balancer.dead.broker.ms";
const SETTLE_MS: &str = "ottla.balancer.settle.ms";
const INTERVAL_MS: &str = "ottla.balancer.interval.ms";
const EXCLUDED_TOPICS: &str = "ottla.balancer.excluded.topics";
pub(crate) const MAX_DISK_PERCENT: &str = "ottla.balancer.max.disk.percent";

/// The longest time between rounds while replicas are moving.
pub(crate) const BUSY_INTERVAL_MS: u64 = 1_000;

/// Which replicas move. Each mode includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mode {
    /// None.
    #[default]
    Off,
    /// Those on dead brokers, in shared racks and on full disks.
    Heal,
    /// Those on cordoned brokers, and those that even out brokers and disks.
    Balance,
}

impl Mode {
    /// The value of `ottla.balancer.mode`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Heal => "heal",
            Self::Balance => "balance",
        }
    }

    fn parse(text: &str) -> Self {
        [Self::Heal, Self::Balance].into_iter().find(|it| it.name() == text).unwrap_or(Self::Off)
    }
}

/// The settings in effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    /// Which replicas move.
    pub mode: Mode,
    pub(crate) dead_broker_ms: u64,
    pub(crate) settle_ms: u64,
    pub(crate) interval_ms: u64,
    pub(crate) max_disk_percent: u64,
    excluded_topics: BTreeSet<String>,
}

impl Config {
    /// The features by which a node registers the values in its static settings.
    pub fn features(settings: &Settings) -> impl Iterator<Item = (String, i16, i16)> {
        let keys =
            [MODE, DEAD_BROKER_MS, SETTLE_MS, INTERVAL_MS, EXCLUDED_TOPICS, MAX_DISK_PERCENT];
        keys.into_iter().filter_map(|key| {
            let (text, _) = settings.values().given(key)?;
            Some((format!("{key}={text}"), 1, 1))
        })
    }

    /// Reads the settings from the metadata.
    #[must_use]
    pub fn of(image: &MetadataImage) -> Self {
        let default_mode = if image.heals_by_default() { Mode::Heal } else { Mode::Off };
        let dead_broker_ms = longest(image, DEAD_BROKER_MS);
        let excluded = values(image, EXCLUDED_TOPICS).into_iter().flat_map(|it| it.split(','));
        Self {
            mode: values(image, MODE).into_iter().map(Mode::parse).min().unwrap_or(default_mode),
            dead_broker_ms,
            settle_ms: longest(image, SETTLE_MS).min(dead_broker_ms),
            interval_ms: longest(image, INTERVAL_MS).min(dead_broker_ms.max(BUSY_INTERVAL_MS)),
            max_disk_percent: number(image, MAX_DISK_PERCENT, u64::min),
            excluded_topics: excluded.map(|name| name.trim().to_owned()).collect(),
        }
    }

    pub(crate) fn excludes(&self, topic: &str) -> bool {
        self.excluded_topics.iter().any(|name| match name.strip_suffix('*') {
            Some(prefix) => topic.starts_with(prefix),
            None => topic == name,
        })
    }
}

/// The longest time that is set for `key`, or else its default.
fn longest(image: &MetadataImage, key: &str) -> u64 {
    number(image, key, u64::max)
}

/// The number that `choose` prefers among those that are set for `key`, or else its default.
fn number(image: &MetadataImage, key: &str, choose: fn(u64, u64) -> u64) -> u64 {
    let definition = ottla_config::broker(key).expect("the key is defined");
    let parse = |text: &str| definition.parse(text).ok()?.to_string().parse::<u64>().ok();
    let set = values(image, key).into_iter().filter_map(parse).reduce(choose);
    set.or_else(|| parse(definition.default?)).expect("the key has a default")
}

/// The values of `key` that count. Those of fenced brokers do only if no other node has one, so
/// that a lost broker does not keep an old value in force.
fn values<'a>(image: &'a MetadataImage, key: &str) -> Vec<&'a str> {
    let dynamic = |resource| Some(image.config(&resource)?.get(key)?.trim());
    if let Some(value) = dynamic(ConfigResource::all_brokers()) {
        return vec![value];
    }
    let value_of = |node: &'a BrokerImage| {
        let mut names = node.features.iter().map(|(name, ..)| name);
        let registered = names.find_map(|name| name.strip_prefix(key)?.strip_prefix('='));
        dynamic(ConfigResource::broker(node.id)).or(registered.map(str::trim))
    };
    let running = image.brokers().filter(|it| !it.fenced || !it.has_broker_role());
    let found: Vec<_> = running.filter_map(|it| value_of(it)).collect();
    if found.is_empty() { image.brokers().filter_map(|it| value_of(it)).collect() } else { found }
}
