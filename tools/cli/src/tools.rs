//! The Kafka-compatible commands, in alphabetical order, and Ottla's own shorthand commands.

use ottla_tools::cluster;
use ottla_tools::kafka::{
    acls, broker_api_versions, configs, console_consumer, console_producer, consumer_groups,
    consumer_perf_test, delete_records, dump_log, e2e_latency, features, get_offsets,
    leader_election, log_dirs, metadata_quorum, preferred_replica_election, producer_perf_test,
    reassign_partitions, replica_verification, share_consumer_perf_test, storage, topics,
    transactions, verifiable_consumer, verifiable_producer, zookeeper_shell,
};
use ottla_tools::kit::Tool;
use ottla_tools::secure::{init, users};
use ottla_tools::short::{consume, groups, produce, queues, redrive, trim};

use super::called::Invocation;
use crate::server::{connect_worker, server_start, server_stop, zookeeper};

/// The commands that can be run as `ottla NAME`, and by the names of Kafka's scripts.
pub(crate) const TOOLS: &[Tool] = &[
    acls::TOOL,
    broker_api_versions::TOOL,
    cluster::TOOL,
    configs::TOOL,
    connect_worker::DISTRIBUTED,
    connect_worker::STANDALONE,
    console_consumer::TOOL,
    console_producer::TOOL,
    console_consumer::share::TOOL,
    consumer_groups::TOOL,
    consumer_perf_test::TOOL,
    delete_records::TOOL,
    dump_log::TOOL,
    e2e_latency::TOOL,
    features::TOOL,
    get_offsets::TOOL,
    leader_election::TOOL,
    log_dirs::TOOL,
    metadata_quorum::TOOL,
    preferred_replica_election::TOOL,
    producer_perf_test::TOOL,
    reassign_partitions::TOOL,
    replica_verification::TOOL,
    server_start::TOOL,
    server_stop::TOOL,
    share_consumer_perf_test::TOOL,
    consumer_groups::share::TOOL,
    storage::TOOL,
    consumer_groups::streams_reset::TOOL,
    consumer_groups::streams::TOOL,
    topics::TOOL,
    transactions::TOOL,
    verifiable_consumer::TOOL,
    verifiable_producer::TOOL,
    zookeeper::START,
    zookeeper::STOP,
    zookeeper_shell::TOOL,
];

/// Shorthands for everyday tasks. They wrap the other commands and have no `kafka-` name.
pub(crate) const SHORT: &[Tool] = &[
    consume::TOOL,
    groups::TOOL,
    init::TOOL,
    ottla_tools::mirror::TOOL,
    produce::TOOL,
    queues::TOOL,
    redrive::TOOL,
    ottla_tools::schemas::TOOL,
    trim::TOOL,
    users::TOOL,
];

/// Kafka's scripts whose name after `ottla` belongs to a shorthand.
pub(crate) const SCRIPTS_ONLY: &[Tool] = &[ottla_tools::kafka::groups::TOOL];

/// Returns the command that this invocation names.
pub(crate) fn find(call: &Invocation) -> Option<&'static Tool> {
    let more = if call.is_native { SHORT } else { SCRIPTS_ONLY };
    TOOLS.iter().chain(more).find(|tool| tool.name == call.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_sorted_and_every_spec_is_complete() {
        assert!(TOOLS.is_sorted_by_key(|tool| tool.name));
        for tool in TOOLS.iter().chain(SHORT).chain(SCRIPTS_ONLY) {
            let spec = tool.full_spec();
            let unknown = spec.short_help.iter().find(|name| spec.option(name).is_none());
            assert_eq!(unknown, None, "{} shows an option that it does not declare", tool.name);
            let mut names: Vec<_> = spec.options.iter().flat_map(|o| o.names.clone()).collect();
            let all = names.len();
            names.sort_unstable();
            names.dedup();
            assert_eq!(names.len(), all, "{} declares an option twice", tool.name);
        }
    }
}
