//! All tests that start real brokers and clients, in one binary.

// The attribute lets clippy treat the helpers in this module as test code.
#[cfg(test)]
mod acls;
mod addresses;
mod alerts;
// The attribute lets clippy treat the helpers in this module as test code.
#[cfg(test)]
mod applications;
mod backups;
mod bad_input;
#[cfg(test)]
mod balancer;
mod bench;
#[cfg(test)]
mod bucket_owner;
mod bucket_upkeep;
mod cli;
// The attribute lets clippy treat the helpers in this module as test code.
#[cfg(test)]
mod client;
mod clients_go;
mod clients_java;
mod clients_node;
mod clients_python;
mod cluster;
#[cfg(test)]
mod cluster_defaults;
mod cluster_events;
mod cluster_faults;
mod cluster_status;
mod compaction;
mod conditional_append;
mod connection_resets;
#[cfg(test)]
mod connectors;
#[cfg(test)]
mod console;
mod container_images;
mod corruption;
mod costs;
mod crash;
#[cfg(test)]
mod cut_segments;
mod data_dirs;
#[cfg(test)]
mod dead_letters;
#[cfg(test)]
mod disaster_recovery;
mod disk_space;
mod documents;
mod downloads;
mod dropped_jobs;
mod dynamic_settings;
mod fail_closed;
mod faults;
mod features;
mod group_probe;
#[cfg(test)]
mod group_protocol;
#[cfg(test)]
mod guide;
#[cfg(test)]
mod helm_chart;
#[cfg(test)]
mod http;
mod http_limits;
mod journey;
mod kafka_tools;
mod kcat;
mod logs;
mod membership;
mod mirrors;
mod monitoring;
mod native_client;
mod native_consumer;
mod native_transactions;
#[cfg(test)]
mod newest_versions;
mod object_store;
mod offsets_topic;
// The attribute lets clippy treat the helpers in this module as test code.
#[cfg(test)]
mod old;
mod operations;
mod own_words;
#[cfg(test)]
mod packages;
mod performance_limits;
#[cfg(test)]
mod placement;
#[cfg(test)]
mod postgres;
mod power_loss;
// The attribute lets clippy treat the helpers in this module as test code.
#[cfg(test)]
mod queues;
#[cfg(test)]
mod quotas;
mod released_data;
mod relocation;
mod repair;
mod replica_recovery;
mod replicas;
mod replication;
mod resource_limits;
#[cfg(test)]
mod restore;
mod restore_points;
mod restored_voter;
mod rolling;
#[cfg(test)]
mod runbook;
mod sasl;
#[cfg(test)]
mod schemas;
mod settings;
#[cfg(test)]
mod share_state;
mod start;
mod start_ephemeral;
mod start_errors;
// The attribute lets clippy treat the helpers in this module as test code.
#[cfg(test)]
mod streams;
mod streams_groups;
mod takeover;
mod tiered;
#[cfg(test)]
mod tls;
#[cfg(test)]
mod topic_recovery;
mod transaction_coordinator;
mod transaction_tools;
mod transactions;
mod transactions_exactly_once;
mod transactions_from_kafka;
mod transactions_through_outages;
mod upgrade;
mod zookeeper;
mod zookeeper_bridge;
mod zookeeper_tutorial;
