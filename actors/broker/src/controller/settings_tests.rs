//! Sets every dynamic key at every layer to values of all kinds. Each must be refused with its key,
//! or be described as the value that its user holds.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::protocol::StrBytes;
use ottla_config::{
    Definition, Holder, Scope, Settings, ShareConfig, TieringConfig, UNCLEAN_ELECTION,
    group_number, topic_config,
};
use ottla_metadata::{
    ConfigAlteration, ConfigOperation, ConfigRecord, ConfigResource, DecisionContext,
    MetadataImage, MetadataLevel, MetadataRecord, RegisterBrokerRecord, ResourceAlteration,
    ResourceType, alter_configs, create_topics, register_broker,
};
use ottla_wire::base::BrokerId;

use super::config_entries::{Entry, broker_entries, resource_entries, topic_entries};
use super::{RuntimeRandom, SettingsRules, settings_under};
use crate::throttle::{Side, Throttle};

const BROKER: BrokerId = BrokerId(1);
const TOPIC: &str = "t";
const TEXTS: [&str; 14] = [
    "True",
    " FALSE ",
    "0",
    "-1",
    "-5",
    "+2",
    " 20000 ",
    "2147483647",
    "9223372036854775807",
    "9223372036854775808",
    "1e6",
    "100kB",
    "",
    "non sense",
];

/// A broker and a topic, before and after one change.
#[derive(Clone)]
struct Cluster {
    rules: SettingsRules,
    image: MetadataImage,
}

impl Cluster {
    fn new() -> Self {
        let features = RegisterBrokerRecord::features_of_this_build();
        let broker = RegisterBrokerRecord { broker_id: BROKER, features, ..Default::default() };
        let mut records = register_broker(&MetadataImage::default(), broker, false, 1);
        let name = ottla_metadata::METADATA_LEVEL_FEATURE.to_owned();
        records.push(MetadataRecord::FeatureLevel { name, level: MetadataLevel::LATEST.0 });
        let empty = Self { rules: SettingsRules::default(), image: MetadataImage::default() };
        let cluster = empty.with(&records);
        let topic = CreatableTopic::default().with_name(StrBytes::from(TOPIC).into());
        let topic = topic.with_num_partitions(1).with_replication_factor(1);
        let request = CreateTopicsRequest::default().with_topics(vec![topic]);
        cluster.with(&cluster.decide(|context| create_topics(context, &request)).records)
    }

    fn decide<T>(&self, decide: impl FnOnce(&mut DecisionContext<'_>) -> T) -> T {
        let (image, rules, defaults) =
            (&self.image, &self.rules, self.rules.topic_defaults(&self.image, false));
        decide(&mut DecisionContext {
            image,
            broker: BROKER,
            rules,
            defaults,
            rng: &mut RuntimeRandom,
        })
    }

    fn allows_unclean(&self) -> bool {
        self.image.allows_unclean(self.image.topic(TOPIC).unwrap().id, 0)
    }

    fn with(&self, records: &[MetadataRecord]) -> Self {
        let image = self.image.apply(records).unwrap().0;
        let mut rules = self.rules.clone();
        let broker = ResourceType::Broker.code();
        let is_of_broker = |record: &MetadataRecord| match record {
            MetadataRecord::Config(config) => config.resource_type == broker,
            _ => false,
        };
        if records.iter().any(is_of_broker) {
            let settings = settings_under(&rules.settings, &image, BROKER);
            rules.dynamic = Arc::new(ArcSwap::from_pointee(settings));
        }
        Self { rules, image }
    }

    /// Stores a value as an earlier release did.
    fn with_stored(&self, resource: &ConfigResource, key: &str, text: &str) -> Self {
        self.with(&[MetadataRecord::Config(ConfigRecord {
            resource_type: resource.kind.code(),
            resource_name: resource.name.clone(),
            name: key.to_owned(),
            value: Some(text.to_owned()),
        })])
    }

    fn set(&self, resource: &ConfigResource, key: &str, text: &str) -> Result<Self, String> {
        let change = (key.to_owned(), ConfigOperation::Set(text.to_owned()));
        let request = ResourceAlteration {
            kind: resource.kind.code(),
            name: resource.name.clone(),
            alteration: Ok(ConfigAlteration::Incremental(vec![change])),
        };
        let mut decision = self.decide(|context| alter_configs(context, &[request], false));
        decision.response.remove(0).map_err(|error| error.message.unwrap_or_default())?;
        Ok(self.with(&decision.records))
    }

    fn settings(&self) -> Arc<Settings> {
        self.rules.dynamic.load_full()
    }

    fn describe(&self, resource: &ConfigResource, key: &str) -> Entry {
        let stored = self.image.config(resource).cloned().unwrap_or_default();
        let entries = match resource.kind {
            ResourceType::Topic => topic_entries(&self.settings(), &stored),
            ResourceType::Group => resource_entries(&self.settings(), Scope::Group, &stored),
            _ => broker_entries(&self.settings()),
        };
        entries.into_iter().find(|it| it.name == key).unwrap_or_else(|| panic!("{key} is missing"))
    }

    /// The value of a topic key that its log, its elections or its tiering use.
    fn held_by_topic(&self, key: &str) -> Option<String> {
        let stored = self.image.topic_config(TOPIC);
        let config = topic_config(&self.settings(), &stored);
        match key {
            UNCLEAN_ELECTION => {
                let is_allowed = self.allows_unclean();
                assert_eq!(config.unclean_leader_election_enable, is_allowed);
                Some(is_allowed.to_string())
            }
            "internal.segment.bytes" => Some(config.segment_bytes.to_string()),
            // -2 stands for the total retention
            "local.retention.ms" | "local.retention.bytes" => {
                field(&TieringConfig::of(&self.settings(), &stored), key)
            }
            _ => field(&config, key),
        }
    }

    fn held(&self, resource: &ConfigResource, key: &str) -> Option<String> {
        let (settings, stored) = (self.settings(), self.image.group_config(&resource.name));
        let throttle =
            |side| Some(Throttle::new(side).limit(&self.image, BROKER)?.rate.to_string());
        match (resource.kind, key) {
            (ResourceType::Topic, _) => self.held_by_topic(key),
            (ResourceType::Group, "share.renew.acknowledge.enable") => {
                Some(ShareConfig::of(&settings, &stored).renew_enable.to_string())
            }
            (ResourceType::Group, _) => Some(group_number(&settings, &stored, key)?.to_string()),
            (_, "leader.replication.throttled.rate") => throttle(Side::Leader),
            (_, "follower.replication.throttled.rate") => throttle(Side::Follower),
            (_, "replica.alter.log.dirs.io.max.bytes.per.second") => throttle(Side::Directories),
            _ if Settings::typed_keys().contains(&key) => field(&settings, key),
            _ => None,
        }
    }

    fn assert_holds_what_it_describes(&self, resource: &ConfigResource, key: &str, case: &str) {
        let described = self.describe(resource, key).value.unwrap_or_default();
        let Some(held) = self.held(resource, key) else { return };
        let is_same = match (held.parse::<f64>(), described.parse::<f64>()) {
            (Ok(held), Ok(described)) => held.total_cmp(&described).is_eq(),
            _ => held == described,
        };
        let is_total = key.starts_with("local.retention.") && described == "-2";
        assert!(is_same || is_total, "{case}: {key} is {held}, but is described as {described}");
    }
}

/// The number or boolean in the field of `typed` that is named after `key`.
fn field(typed: &impl std::fmt::Debug, key: &str) -> Option<String> {
    let text = format!("{typed:?}");
    let (_, rest) = text.split_once(&format!(" {}: ", key.replace('.', "_")))?;
    let value = rest.trim_start_matches("Some(").split([',', ')', ' ']).next()?;
    (value.parse::<f64>().is_ok() || value.parse::<bool>().is_ok()).then(|| value.to_owned())
}

fn walk(resource: &ConfigResource, keys: impl Iterator<Item = &'static Definition>) {
    let (cluster, topic) = (Cluster::new(), ConfigResource::topic(TOPIC));
    let mut accepted = BTreeMap::new();
    for key in keys.map(|it| it.name) {
        for text in TEXTS {
            let case = format!("{key}={text:?} for {}", resource.label());
            let changed = match cluster.set(resource, key, text) {
                Ok(changed) => changed,
                Err(reason) => {
                    assert!(reason.contains(key), "{case}: {reason}");
                    continue;
                }
            };
            *accepted.entry(key).or_insert(0) += 1;
            changed.assert_holds_what_it_describes(resource, key, &case);
            let inherits = |it: &&Definition| it.synonyms.iter().any(|it| it.name == key);
            for heir in ottla_config::topic_definitions().iter().filter(inherits) {
                changed.assert_holds_what_it_describes(&topic, heir.name, &case);
            }
        }
    }
    assert!(accepted.len() > 10, "{accepted:?}");
}

fn dynamic_broker_keys() -> impl Iterator<Item = &'static Definition> {
    let throttles = ottla_config::resource_definitions().iter();
    let throttles = throttles.filter(|it| it.scope == Scope::DynamicBroker);
    ottla_config::definitions().filter(|it| !it.refuses_updates()).chain(throttles)
}

#[test]
fn every_key_of_a_topic_or_a_group_is_refused_or_held() {
    walk(&ConfigResource::topic(TOPIC), ottla_config::topic_definitions().iter());
    let group = ConfigResource { kind: ResourceType::Group, name: "g".to_owned() };
    walk(&group, ottla_config::resource_definitions().iter().filter(|it| it.scope == Scope::Group));
}

#[test]
#[ignore = "full"]
fn every_key_of_the_cluster_or_a_broker_is_refused_or_held() {
    walk(&ConfigResource::all_brokers(), dynamic_broker_keys());
    walk(&ConfigResource::broker(BROKER), dynamic_broker_keys());
}

#[test]
fn an_old_value_blocks_nothing_and_waits_until_it_is_set_again() {
    let (topic, broker) = (ConfigResource::topic(TOPIC), ConfigResource::broker(BROKER));
    let rate = "leader.replication.throttled.rate";
    let old = Cluster::new()
        .with_stored(&topic, UNCLEAN_ELECTION, "True")
        .with_stored(&topic, "flush.ms", "soon")
        .with_stored(&broker, rate, "100kB");
    let changed = old.set(&topic, "retention.ms", "5").unwrap();
    let changed = changed.set(&broker, "log.retention.ms", "5").unwrap();
    for (resource, key, text) in [(&topic, UNCLEAN_ELECTION, "True"), (&broker, rate, "100kB")] {
        changed.assert_holds_what_it_describes(resource, key, text);
        let shown = changed.describe(resource, key).layers.remove(0).value;
        assert_eq!(shown, Some(format!("{text} (inactive)")));
        let notices = changed.image.setting_notices(resource);
        assert!(notices.iter().any(|it| it.is_warning && it.what.starts_with(key)), "{notices:?}");
    }
    assert!(!changed.allows_unclean());
    assert!(changed.set(&topic, UNCLEAN_ELECTION, "True").unwrap().allows_unclean());
    assert!(changed.set(&broker, rate, "-1").err().is_some_and(|it| it.contains(rate)));
}

#[test]
fn whatever_is_stored_for_a_broker_is_described() {
    let padded = ConfigResource { kind: ResourceType::Broker, name: "01".to_owned() };
    for key in ["listener.name.plaintext.max.connections", "a.plug.in", "ottla.scrub.interval.ms"] {
        let entry = Cluster::new().set(&padded, key, "9").unwrap().describe(&padded, key);
        assert_eq!(entry.source, super::config_entries::source::DYNAMIC_BROKER, "{key}");
        assert_eq!(entry.value.is_some(), Holder::Broker.definition(key).is_some());
    }
}
