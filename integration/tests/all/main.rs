//! All tests that start real brokers and clients, in one binary.

mod addresses;
mod backups;
mod bad_input;
mod bench;
mod cli;
// The attribute lets clippy treat the helpers in this module as test code.
#[cfg(test)]
mod client;
mod clients_go;
mod clients_java;
mod clients_node;
mod clients_python;
mod cluster;
mod cluster_events;
mod cluster_faults;
mod corruption;
mod costs;
mod crash;
mod data_dirs;
mod documents;
mod dynamic_settings;
mod fail_closed;
mod faults;
mod group_probe;
mod journey;
mod kafka_tools;
mod kcat;
mod layers;
mod logs;
mod native_client;
mod native_consumer;
mod own_words;
mod packages;
mod performance_limits;
mod readme;
mod released_data;
mod relocation;
mod replica_recovery;
mod replicas;
mod resource_limits;
mod rolling;
mod settings;
mod start;
mod start_errors;
mod tidy;
mod transactions;
