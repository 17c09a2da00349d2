//! Stores the topic defaults that each node declares, and those that the cluster has agreed on.
//! The rules are in `ottla_config::ClusterDefaults`.
//!
//! A declaration is a set of registered features, which nodes of every release keep.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::base::BrokerId;

use super::image::{ConfigResource, MetadataImage, ResourceType};
use super::record::{ConfigRecord, MetadataRecord, RegisterBrokerRecord};

/// The feature of a node that declares its defaults, and the prefix of each `key=value`.
const FEATURE: &str = "ottla.defaults:";

/// The name of the agreed values' resource. It is no broker id, so no request can change them.
pub(super) const RESOURCE_NAME: &str = "cluster-defaults";

type Defaults = BTreeMap<String, String>;

pub(super) fn resource() -> ConfigResource {
    ConfigResource { kind: ResourceType::Broker, name: RESOURCE_NAME.to_owned() }
}

/// The defaults in a node's registered features; `None` if it has not declared them.
pub(super) fn declared_in(features: &[(String, i16, i16)]) -> Option<Defaults> {
    let mut lines = features.iter().filter_map(|(name, ..)| name.strip_prefix(FEATURE)).peekable();
    lines.peek()?;
    let pairs = lines.filter_map(|line| line.split_once('='));
    Some(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
}

impl RegisterBrokerRecord {
    /// Declares the topic defaults of the node's static settings.
    pub fn declare_defaults(&mut self, defaults: &Defaults) {
        let names = defaults.iter().map(|(key, value)| format!("{FEATURE}{key}={value}"));
        self.features.extend(names.chain([FEATURE.to_owned()]).map(|name| (name, 1, 1)));
    }

    pub(super) fn clear_defaults(&mut self) {
        self.features.retain(|(name, ..)| !name.starts_with(FEATURE));
    }
}

impl MetadataImage {
    /// The topic defaults that brokers have declared, by node id.
    #[must_use]
    pub fn defaults_of_brokers(&self) -> BTreeMap<i32, Defaults> {
        self.declared_defaults(true)
    }

    /// The topic defaults that controller-only nodes have declared, by node id.
    #[must_use]
    pub fn defaults_of_controllers(&self) -> BTreeMap<i32, Defaults> {
        self.declared_defaults(false)
    }

    fn declared_defaults(&self, is_broker: bool) -> BTreeMap<i32, Defaults> {
        let nodes = self.brokers().filter(|node| node.has_broker_role() == is_broker);
        nodes.filter_map(|node| Some((node.id.0, declared_in(&node.features)?))).collect()
    }

    /// Whether `broker` is down and has no replicas, as after the balancer has replaced them.
    #[must_use]
    pub fn is_retired(&self, broker: BrokerId) -> bool {
        self.broker(broker).is_some_and(|it| it.fenced) && self.topics_on(broker).next().is_none()
    }

    /// Returns the record that replaces the defaults of `broker` until it starts again.
    #[must_use]
    pub fn replace_declaration(
        &self,
        broker: BrokerId,
        defaults: &Defaults,
    ) -> Option<MetadataRecord> {
        let mut record = self.broker(broker)?.registration();
        record.clear_defaults();
        record.declare_defaults(defaults);
        Some(MetadataRecord::RegisterBroker(record))
    }

    /// Whether all brokers have declared their defaults, and an agreement may be stored. A retired
    /// one does not count, because nobody restores a broker that was already lost.
    #[must_use]
    pub fn can_agree_on_defaults(&self) -> bool {
        let mut brokers = self.brokers().filter(|node| node.has_broker_role());
        self.stores_agreed_defaults()
            && !self.is_forming()
            && brokers.all(|node| declared_in(&node.features).is_some() || self.is_retired(node.id))
    }

    /// The stored topic defaults for brokers that set none.
    #[must_use]
    pub fn agreed_defaults(&self) -> Defaults {
        self.config(&resource()).map(|it| Defaults::clone(it)).unwrap_or_default()
    }

    /// Returns the records that replace [`Self::agreed_defaults`].
    #[must_use]
    pub fn store_agreed_defaults(&self, agreed: &Defaults) -> Vec<MetadataRecord> {
        let stored = self.agreed_defaults();
        let keys: BTreeSet<_> = stored.keys().chain(agreed.keys()).collect();
        let changed = keys.into_iter().filter(|key| stored.get(*key) != agreed.get(*key));
        let records = changed.map(|key| ConfigRecord {
            resource_type: ResourceType::Broker.code(),
            resource_name: RESOURCE_NAME.to_owned(),
            name: key.clone(),
            value: agreed.get(key).cloned(),
        });
        records.map(MetadataRecord::Config).collect()
    }
}
