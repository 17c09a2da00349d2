//! The topics of the workloads.

use ottla_client::admin::NewTopic;
use ottla_metadata::{CONSUMER_OFFSETS, InternalTopic, SHARE_GROUP_STATE, TRANSACTION_STATE};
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
/// The topic of the slow consumers, with as many partitions as the plain one.
pub(crate) const BACKLOG: &str = "b";
/// The topic of the share group.
pub(crate) const QUEUE: &str = "q";
pub(crate) const QUEUE_PARTITIONS: i32 = 2;
/// How long a record of the queue stays locked.
pub(crate) const LOCK_MS: u64 = 2_000;
/// The dead-letter topic of the queue, with one partition.
pub(crate) const DEAD_LETTERS: &str = "dlq.q";
/// The number of partitions of `__consumer_offsets`, and of `__share_group_state`.
pub(crate) const OFFSETS_PARTITIONS: i32 = 2;
/// The settings of a topic whose closed segments are only in the bucket.
pub(crate) const TIERED: [(&str, &str); 2] =
    [("remote.storage.enable", "true"), ("local.retention.bytes", "1")];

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
    let mut all = [partitions(), ledger_partitions(config)].concat();
    if config.has_backlog {
        all.extend(partitions_of(BACKLOG, PARTITIONS));
    }
    if config.runs(Workload::Queues) {
        all.extend(partitions_of(QUEUE, QUEUE_PARTITIONS));
        all.extend(partitions_of(DEAD_LETTERS, 1));
    }
    all
}

/// Returns the partitions that producers or their coordinators write to.
pub(crate) fn all_partitions(config: &RunConfig) -> Vec<TopicPartition> {
    let mut all = user_partitions(config);
    all.extend(partitions_of(CONSUMER_OFFSETS, OFFSETS_PARTITIONS));
    if config.runs(Workload::Transactions) {
        all.extend(partitions_of(TRANSACTION_STATE, TRANSACTIONAL_IDS));
    }
    if config.runs(Workload::Queues) {
        all.extend(partitions_of(SHARE_GROUP_STATE, OFFSETS_PARTITIONS));
    }
    all
}

pub(crate) fn is_compacted(partition: &TopicPartition) -> bool {
    &*partition.topic == COMPACTED
        || InternalTopic::find(&partition.topic).is_some_and(|topic| topic.is_compacted)
}

pub(crate) fn with_settings(mut topic: NewTopic, settings: &[(&str, &str)]) -> NewTopic {
    let settings = settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    topic.configs.extend(settings);
    topic
}

/// Returns the topics to create for a run.
pub(crate) fn new_topics(config: &RunConfig) -> Vec<NewTopic> {
    // Rolling by time fsyncs a log every few seconds, which would leave little to a power loss.
    let plain = with_settings(NewTopic::new(TOPIC, PARTITIONS), &[("segment.ms", "604800000")]);
    let mut topics = vec![if config.has_bucket { with_settings(plain, &TIERED) } else { plain }];
    if config.runs(Workload::Compaction) {
        let settings = [("cleanup.policy", "compact"), ("segment.ms", "1500")];
        topics.push(with_settings(NewTopic::new(COMPACTED, COMPACTED_PARTITIONS), &settings));
    }
    if config.runs(Workload::Transactions) {
        topics.push(with_settings(
            NewTopic::new(OUTPUT, TRANSACTIONAL_IDS),
            &[("retention.bytes", "-1")],
        ));
    }
    if config.has_backlog {
        topics
            .push(with_settings(NewTopic::new(BACKLOG, PARTITIONS), &[("retention.bytes", "-1")]));
    }
    if config.runs(Workload::Queues) {
        let keeps_all = ("retention.bytes", "-1");
        let delays = [("ottla.delayed.delivery.enable", "true"), keeps_all];
        topics.push(with_settings(NewTopic::new(QUEUE, QUEUE_PARTITIONS), &delays));
        topics.push(with_settings(NewTopic::new(DEAD_LETTERS, 1), &[keeps_all]));
    }
    topics
}
