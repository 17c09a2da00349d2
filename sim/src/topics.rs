//! The topics of the workloads.

use ottla_client::admin::NewTopic;
use ottla_metadata::{CONSUMER_OFFSETS, TRANSACTION_STATE, is_internal_topic};
use ottla_wire::base::TopicPartition;

use crate::run_config::RunConfig;
use crate::workload::Workload;

/// The plain topic, which every run has.
pub(crate) const TOPIC: &str = "t";
pub(crate) const PARTITIONS: i32 = 3;
/// The compacted topic.
pub(crate) const COMPACTED: &str = "c";
pub(crate) const COMPACTED_PARTITIONS: i32 = 2;
/// The topic that every transaction writes to. It keeps all records, and so shows each outcome.
pub(crate) const OUTPUT: &str = "x";
/// The number of transactional ids. Each has a partition of `__transaction_state` to itself, and
/// commits the group offset of one partition of the output topic.
pub(crate) const TRANSACTIONAL_IDS: i32 = 2;
/// The number of partitions of `__consumer_offsets`.
pub(crate) const OFFSETS_PARTITIONS: i32 = 2;

pub(crate) fn partitions_of(topic: &str, count: i32) -> Vec<TopicPartition> {
    (0..count).map(|at| TopicPartition::new(topic, at)).collect()
}

/// Returns the partitions of the plain topic.
pub(crate) fn partitions() -> Vec<TopicPartition> {
    partitions_of(TOPIC, PARTITIONS)
}

/// Returns the partitions whose records are entered in the ledger.
pub(crate) fn ledger_partitions(config: &RunConfig) -> Vec<TopicPartition> {
    let mut all = Vec::new();
    if config.runs(Workload::Compaction) {
        all.extend(partitions_of(COMPACTED, COMPACTED_PARTITIONS));
    }
    if config.runs(Workload::Transactions) {
        all.extend(partitions_of(OUTPUT, TRANSACTIONAL_IDS));
    }
    all
}

/// Returns the partitions that producers write to.
pub(crate) fn user_partitions(config: &RunConfig) -> Vec<TopicPartition> {
    [partitions(), ledger_partitions(config)].concat()
}

/// Returns the partitions that producers or their coordinators write to.
pub(crate) fn all_partitions(config: &RunConfig) -> Vec<TopicPartition> {
    let mut all = user_partitions(config);
    all.extend(partitions_of(CONSUMER_OFFSETS, OFFSETS_PARTITIONS));
    if config.runs(Workload::Transactions) {
        all.extend(partitions_of(TRANSACTION_STATE, TRANSACTIONAL_IDS));
    }
    all
}

pub(crate) fn is_compacted(partition: &TopicPartition) -> bool {
    &*partition.topic == COMPACTED || is_internal_topic(&partition.topic)
}

/// Returns the topics to create for a run.
pub(crate) fn new_topics(config: &RunConfig) -> Vec<NewTopic> {
    let with = |mut topic: NewTopic, settings: &[(&str, &str)]| {
        let settings = settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        topic.configs.extend(settings);
        topic
    };
    // Rolling by time fsyncs a log every few seconds, which would leave little to a power loss.
    let mut topics = vec![with(NewTopic::new(TOPIC, PARTITIONS), &[("segment.ms", "604800000")])];
    if config.runs(Workload::Compaction) {
        let settings = [("cleanup.policy", "compact"), ("segment.ms", "1500")];
        topics.push(with(NewTopic::new(COMPACTED, COMPACTED_PARTITIONS), &settings));
    }
    if config.runs(Workload::Transactions) {
        topics.push(with(NewTopic::new(OUTPUT, TRANSACTIONAL_IDS), &[("retention.bytes", "-1")]));
    }
    topics
}
