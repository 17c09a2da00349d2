//! The input of a takeover: a broker's settings and logs.

use std::collections::BTreeMap;

use ottla_log::storage::start::{ImportHints, UnknownLogsPolicy};
use ottla_metadata::ConfigRules;
use ottla_wire::base::{BrokerId, TopicId, TopicPartition};

/// A broker whose log directories were last used by Kafka.
pub struct KafkaBroker {
    /// Its id.
    pub id: BrokerId,
    /// Its id and advertised address, which tell it from any other process.
    pub name: String,
    /// The cluster id in its directories or settings. Kafka stores none there before 2.4.
    pub cluster_id: Option<String>,
    /// Its logs.
    pub logs: BTreeMap<TopicPartition, KafkaLog>,
    /// `delete.topic.enable`.
    pub may_delete_topics: bool,
    /// `ottla.unknown.logs`.
    pub unknown_logs: UnknownLogsPolicy,
    /// Whether `ottla.missing.logs` lets it start without some of its logs.
    pub allows_missing_logs: bool,
    /// Whether `authorizer.class.name` is set.
    pub has_authorizer: bool,
    /// Whether a listener uses SASL.
    pub has_sasl: bool,
    /// `quota.producer.default` and `quota.consumer.default`, under the keys of those quotas.
    pub default_quotas: BTreeMap<String, String>,
    /// `zookeeper.connect`, for the commands in refusals.
    pub connect: String,
    /// Validates settings.
    pub rules: Box<dyn ConfigRules + Send>,
    /// Makes the ids that Kafka lacks.
    pub new_id: fn() -> TopicId,
}

impl KafkaBroker {
    pub(super) fn allows_unknown_logs(&self) -> bool {
        self.unknown_logs != UnknownLogsPolicy::Refuse
    }
}

/// What the files of one log say.
#[derive(Clone, Copy, Debug, Default)]
pub struct KafkaLog {
    /// The topic id, which Kafka stores from 2.8 on.
    pub topic_id: Option<TopicId>,
    /// The last leader epoch and the highest producer id.
    pub hints: ImportHints,
}
