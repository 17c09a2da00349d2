//! The effective broker settings, typed. Fields are Kafka's key names with underscores.
//!
//! A [`Settings`] is immutable: a dynamic update builds a new one, which replaces it as a whole.

mod authorizer;
mod derive;
mod dynamic;
mod listener_keys;
mod listeners;
mod quorum;
mod remote;
mod secured_listeners;
mod security;
mod zookeeper;

use std::collections::BTreeMap;
use std::path::PathBuf;

pub use authorizer::AuthorizerSettings;
use derive::Derived;
pub(crate) use listeners::{default_host, derive_listeners, open_by_default};
pub use quorum::{QuorumSettings, Voter};
pub use remote::RemoteUrl;
pub(crate) use secured_listeners::{is_unused_security_key, secured_protocols};
use security::unsupported_security;
pub use zookeeper::ZooKeeperSettings;

use crate::definition::Definition;
use crate::error::SettingError;
use crate::layers::Source;
use crate::listener::{Listener, ProtocolMap};
use crate::values::{Layer, Values};
use crate::{log_level, placeholder, table};

/// The log level key, whose value has its own syntax.
const LOG_LEVEL: &str = "ottla.log.level";

macro_rules! settings {
    (
        keys { $($field:ident: $type:ty = $key:literal,)* }
        derived { $($(#[$doc:meta])* $made:ident: $made_type:ty,)* }
    ) => {
        /// Every setting that Ottla acts on. Fields are named as Kafka's keys.
        #[derive(Clone, Debug, PartialEq)]
        pub struct Settings {
            $(#[doc = concat!("`", $key, "`")] pub $field: $type,)*
            $($(#[$doc])* pub $made: $made_type,)*
            values: Values,
        }

        impl Settings {
            /// Parses all of `values` and validates the constraints between keys.
            pub(crate) fn of(mut values: Values) -> Result<Self, SettingError> {
                derive_listeners(&mut values);
                let derived = check_each(&values).and_then(|()| Derived::of(&values));
                let derived = derived.map_err(|error| values.attribute_error(error))?;
                Ok(Self {
                    $($field: values.read($key)?,)*
                    $($made: derived.$made,)*
                    values,
                })
            }

            /// The keys that have a typed field.
            #[must_use]
            pub fn typed_keys() -> &'static [&'static str] {
                &[$($key,)*]
            }
        }
    };
}

settings! {
    keys {
        auto_create_topics_enable: bool = "auto.create.topics.enable",
        auto_leader_rebalance_enable: bool = "auto.leader.rebalance.enable",
        broker_rack: Option<String> = "broker.rack",
        compression_gzip_level: i32 = "compression.gzip.level",
        compression_lz4_level: i32 = "compression.lz4.level",
        compression_type: String = "compression.type",
        compression_zstd_level: i32 = "compression.zstd.level",
        connections_max_idle_ms: i64 = "connections.max.idle.ms",
        controlled_shutdown_enable: bool = "controlled.shutdown.enable",
        controller_quota_window_num: i32 = "controller.quota.window.num",
        controller_quota_window_size_seconds: i32 = "controller.quota.window.size.seconds",
        default_replication_factor: i32 = "default.replication.factor",
        delete_topic_enable: bool = "delete.topic.enable",
        errors_deadletterqueue_auto_create_topics_enable: bool =
            "errors.deadletterqueue.auto.create.topics.enable",
        errors_deadletterqueue_topic_name_prefix: String =
            "errors.deadletterqueue.topic.name.prefix",
        fetch_max_bytes: i32 = "fetch.max.bytes",
        group_consumer_assignors: Vec<String> = "group.consumer.assignors",
        group_consumer_migration_policy: String = "group.consumer.migration.policy",
        group_coordinator_rebalance_protocols: Vec<String> =
            "group.coordinator.rebalance.protocols",
        group_initial_rebalance_delay_ms: i32 = "group.initial.rebalance.delay.ms",
        group_max_session_timeout_ms: i32 = "group.max.session.timeout.ms",
        group_max_size: i32 = "group.max.size",
        group_min_session_timeout_ms: i32 = "group.min.session.timeout.ms",
        group_share_max_share_sessions: i32 = "group.share.max.share.sessions",
        leader_imbalance_check_interval_seconds: i64 = "leader.imbalance.check.interval.seconds",
        log_cleaner_backoff_ms: i64 = "log.cleaner.backoff.ms",
        log_cleaner_dedupe_buffer_size: i64 = "log.cleaner.dedupe.buffer.size",
        log_cleaner_delete_retention_ms: i64 = "log.cleaner.delete.retention.ms",
        log_cleaner_enable: bool = "log.cleaner.enable",
        log_cleaner_io_buffer_load_factor: f64 = "log.cleaner.io.buffer.load.factor",
        log_cleaner_io_buffer_size: i32 = "log.cleaner.io.buffer.size",
        log_cleaner_io_max_bytes_per_second: f64 = "log.cleaner.io.max.bytes.per.second",
        log_cleaner_threads: i32 = "log.cleaner.threads",
        log_cleanup_policy: Vec<String> = "log.cleanup.policy",
        log_dir_failure_timeout_ms: i64 = "log.dir.failure.timeout.ms",
        log_flush_interval_messages: i64 = "log.flush.interval.messages",
        log_flush_offset_checkpoint_interval_ms: i32 = "log.flush.offset.checkpoint.interval.ms",
        log_flush_scheduler_interval_ms: i64 = "log.flush.scheduler.interval.ms",
        log_flush_start_offset_checkpoint_interval_ms: i32 =
            "log.flush.start.offset.checkpoint.interval.ms",
        log_index_interval_bytes: i32 = "log.index.interval.bytes",
        log_index_size_max_bytes: i32 = "log.index.size.max.bytes",
        log_initial_task_delay_ms: i64 = "log.initial.task.delay.ms",
        log_message_timestamp_after_max_ms: i64 = "log.message.timestamp.after.max.ms",
        log_message_timestamp_before_max_ms: i64 = "log.message.timestamp.before.max.ms",
        log_message_timestamp_type: String = "log.message.timestamp.type",
        log_preallocate: bool = "log.preallocate",
        log_retention_bytes: i64 = "log.retention.bytes",
        log_retention_check_interval_ms: i64 = "log.retention.check.interval.ms",
        log_segment_bytes: i32 = "log.segment.bytes",
        log_segment_delete_delay_ms: i64 = "log.segment.delete.delay.ms",
        max_connection_creation_rate: i32 = "max.connection.creation.rate",
        max_connections: i32 = "max.connections",
        max_connections_per_ip: i32 = "max.connections.per.ip",
        max_incremental_fetch_session_cache_slots: i32 =
            "max.incremental.fetch.session.cache.slots",
        max_request_partition_size_limit: i32 = "max.request.partition.size.limit",
        message_max_bytes: i32 = "message.max.bytes",
        min_insync_replicas: i32 = "min.insync.replicas",
        num_partitions: i32 = "num.partitions",
        num_recovery_threads_per_data_dir: i32 = "num.recovery.threads.per.data.dir",
        num_replica_fetchers: i32 = "num.replica.fetchers",
        offset_metadata_max_bytes: i32 = "offset.metadata.max.bytes",
        offsets_commit_timeout_ms: i32 = "offsets.commit.timeout.ms",
        offsets_load_buffer_size: i32 = "offsets.load.buffer.size",
        offsets_retention_check_interval_ms: i64 = "offsets.retention.check.interval.ms",
        offsets_retention_minutes: i32 = "offsets.retention.minutes",
        offsets_topic_compression_codec: i32 = "offsets.topic.compression.codec",
        offsets_topic_num_partitions: i32 = "offsets.topic.num.partitions",
        offsets_topic_replication_factor: i16 = "offsets.topic.replication.factor",
        offsets_topic_segment_bytes: i32 = "offsets.topic.segment.bytes",
        ottla_backup_enable: bool = "ottla.backup.enable",
        ottla_backup_interval_ms: i64 = "ottla.backup.interval.ms",
        ottla_backup_retention_ms: i64 = "ottla.backup.retention.ms",
        ottla_cluster_id: Option<String> = "ottla.cluster.id",
        ottla_cores: i32 = "ottla.cores",
        ottla_cores_min_active: i32 = "ottla.cores.min.active",
        ottla_disk_min_free_bytes: i64 = "ottla.disk.min.free.bytes",
        ottla_disk_reserve_bytes: i64 = "ottla.disk.reserve.bytes",
        ottla_http_advertised_url: Option<String> = "ottla.http.advertised.url",
        ottla_http_allowed_hosts: Option<String> = "ottla.http.allowed.hosts",
        ottla_http_export_enable: bool = "ottla.http.export.enable",
        ottla_http_listener_required: bool = "ottla.http.listener.required",
        ottla_http_login_listener_name: Option<String> = "ottla.http.login.listener.name",
        ottla_http_max_body_bytes: i32 = "ottla.http.max.body.bytes",
        ottla_http_read_only: bool = "ottla.http.read.only",
        ottla_http_session_ms: i64 = "ottla.http.session.ms",
        ottla_log_dir: Option<String> = "ottla.log.dir",
        ottla_log_files: i32 = "ottla.log.files",
        ottla_log_format: String = "ottla.log.format",
        ottla_log_level: String = "ottla.log.level",
        ottla_metadata_level_auto_upgrade: bool = "ottla.metadata.level.auto.upgrade",
        ottla_metrics_partitions: i32 = "ottla.metrics.partitions",
        ottla_missing_logs: String = "ottla.missing.logs",
        ottla_reassignment_command_rate: Option<i64> = "ottla.reassignment.command.rate",
        ottla_reassignment_rate: Option<i64> = "ottla.reassignment.rate",
        ottla_recovery_checkpoint_interval_ms: i64 = "ottla.recovery.checkpoint.interval.ms",
        ottla_remote_instance_credentials_enable: bool = "ottla.remote.instance.credentials.enable",
        ottla_remote_url: Option<String> = "ottla.remote.url",
        ottla_request_memory_bytes: i64 = "ottla.request.memory.bytes",
        ottla_scrub_bytes_per_second: i64 = "ottla.scrub.bytes.per.second",
        ottla_scrub_interval_ms: i64 = "ottla.scrub.interval.ms",
        ottla_share_memory_bytes: i64 = "ottla.share.memory.bytes",
        ottla_share_partition_max_delayed_records: i32 =
            "ottla.share.partition.max.delayed.records",
        ottla_transaction_in_doubt_resolution: String = "ottla.transaction.in.doubt.resolution",
        ottla_transactional_id_memory_bytes: i64 = "ottla.transactional.id.memory.bytes",
        ottla_unknown_logs: String = "ottla.unknown.logs",
        producer_id_expiration_check_interval_ms: i32 =
            "producer.id.expiration.check.interval.ms",
        producer_id_expiration_ms: i32 = "producer.id.expiration.ms",
        queued_max_request_bytes: i64 = "queued.max.request.bytes",
        queued_max_requests: i32 = "queued.max.requests",
        quota_window_size_seconds: i32 = "quota.window.size.seconds",
        remote_log_manager_task_interval_ms: i64 = "remote.log.manager.task.interval.ms",
        remote_log_storage_system_enable: bool = "remote.log.storage.system.enable",
        replica_fetch_max_bytes: i32 = "replica.fetch.max.bytes",
        replica_fetch_response_max_bytes: i32 = "replica.fetch.response.max.bytes",
        replica_fetch_wait_max_ms: i32 = "replica.fetch.wait.max.ms",
        replica_high_watermark_checkpoint_interval_ms: i64 =
            "replica.high.watermark.checkpoint.interval.ms",
        replica_lag_time_max_ms: i64 = "replica.lag.time.max.ms",
        request_timeout_ms: i32 = "request.timeout.ms",
        share_coordinator_load_buffer_size: i32 = "share.coordinator.load.buffer.size",
        share_coordinator_state_topic_compression_codec: i32 =
            "share.coordinator.state.topic.compression.codec",
        share_coordinator_state_topic_min_isr: i16 = "share.coordinator.state.topic.min.isr",
        share_coordinator_state_topic_num_partitions: i32 =
            "share.coordinator.state.topic.num.partitions",
        share_coordinator_state_topic_replication_factor: i16 =
            "share.coordinator.state.topic.replication.factor",
        share_coordinator_state_topic_segment_bytes: i32 =
            "share.coordinator.state.topic.segment.bytes",
        share_coordinator_write_timeout_ms: i32 = "share.coordinator.write.timeout.ms",
        socket_listen_backlog_size: i32 = "socket.listen.backlog.size",
        socket_receive_buffer_bytes: i32 = "socket.receive.buffer.bytes",
        socket_request_max_bytes: i32 = "socket.request.max.bytes",
        socket_send_buffer_bytes: i32 = "socket.send.buffer.bytes",
        transaction_abort_timed_out_transaction_cleanup_interval_ms: i32 =
            "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        transaction_max_timeout_ms: i32 = "transaction.max.timeout.ms",
        transaction_partition_verification_enable: bool =
            "transaction.partition.verification.enable",
        transaction_remove_expired_transaction_cleanup_interval_ms: i32 =
            "transaction.remove.expired.transaction.cleanup.interval.ms",
        transaction_state_log_load_buffer_size: i32 = "transaction.state.log.load.buffer.size",
        transaction_state_log_min_isr: i32 = "transaction.state.log.min.isr",
        transaction_state_log_num_partitions: i32 = "transaction.state.log.num.partitions",
        transaction_state_log_replication_factor: i16 =
            "transaction.state.log.replication.factor",
        transaction_state_log_segment_bytes: i32 = "transaction.state.log.segment.bytes",
        transactional_id_expiration_ms: i32 = "transactional.id.expiration.ms",
        unclean_leader_election_enable: bool = "unclean.leader.election.enable",
    }
    derived {
        /// This broker's id: `node.id`, else `broker.id`, else 1. With ZooKeeper and neither key,
        /// the start replaces it by the stored or a generated id.
        node_id: i32,
        /// The data directories: `log.dirs`, else `log.dir`.
        log_dirs: Vec<PathBuf>,
        /// `cordoned.log.dirs`: those of `log_dirs` that receive no new replicas.
        cordoned_log_dirs: Vec<PathBuf>,
        /// The directory for a new metadata log: `metadata.log.dir`, else the first data directory.
        metadata_log_dir: PathBuf,
        /// The listeners to open, excluding KRaft controller listeners.
        listeners: Vec<Listener>,
        /// Additional listeners that are opened only if their port is free: port 9092, when the
        /// only listener was derived from `advertised.listeners` and has another port.
        spare_listeners: Vec<Listener>,
        /// The configured KRaft controller listeners that Ottla does not open.
        controller_listeners: Vec<String>,
        /// The controller quorum settings; `None` for a standalone node.
        quorum: Option<QuorumSettings>,
        /// The authorizer, if `authorizer.class.name` is set.
        authorizer: Option<AuthorizerSettings>,
        /// The ZooKeeper ensemble, if `zookeeper.connect` is set.
        zookeeper: Option<ZooKeeperSettings>,
        /// The addresses advertised to clients, one per listener, with the hosts as configured. An
        /// empty host means this machine's name, and port 0 the port that was bound.
        advertised_listeners: Vec<Listener>,
        /// The metrics endpoint, if enabled: `ottla.metrics.listener`.
        metrics_listener: Option<Listener>,
        /// The listener of the HTTP API, if enabled: `ottla.http.listener`.
        http_listener: Option<Listener>,
        /// The security protocol of each listener name (`listener.security.protocol.map`).
        listener_security_protocol_map: ProtocolMap,
        /// The name of the inter-broker listener.
        inter_broker_listener_name: String,
        /// The segment retention time: `log.retention.ms`, `.minutes` or `.hours`; -1 is unlimited.
        log_retention_ms: i64,
        /// The age at which the active segment is rolled: `log.roll.ms` or `log.roll.hours`.
        log_roll_ms: i64,
        /// The maximum random jitter subtracted from the roll age: `log.roll.jitter.ms` or
        /// `.hours`.
        log_roll_jitter_ms: i64,
        /// How long records may stay unflushed: `log.flush.interval.ms`, else
        /// `log.flush.scheduler.interval.ms`.
        log_flush_interval_ms: i64,
        /// Per-address connection limits (`max.connections.per.ip.overrides`).
        max_connections_per_ip_overrides: BTreeMap<String, i32>,
    }
}

impl Settings {
    /// The default settings.
    #[must_use]
    pub fn defaults() -> Self {
        #[expect(clippy::expect_used, reason = "a test checks that the table's defaults are valid")]
        Self::of(Values::default()).expect("the defaults are valid")
    }

    /// Builds settings from these pairs over the defaults, as if given by `--override`.
    ///
    /// # Errors
    /// [`SettingError`] for an invalid setting, as at startup.
    pub fn with<'a>(
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, SettingError> {
        Self::of(Values::of([Source::new(Layer::Override, None, pairs)], Source::default()))
    }

    /// The connection limit key, if any, that is 0 under these settings and so prevents all clients
    /// from connecting.
    #[must_use]
    pub fn locked_by(&self) -> Option<&'static str> {
        let limits = &self.max_connections_per_ip_overrides;
        let no_address = self.max_connections_per_ip == 0 && limits.values().all(|it| *it == 0);
        // A node that is only a controller has no client listeners.
        let no_listener =
            !self.listeners.is_empty() && self.listeners.iter().all(|it| it.max_connections == 0);
        if self.max_connections == 0 || no_listener {
            Some("max.connections")
        } else if no_address {
            Some("max.connections.per.ip")
        } else {
            None
        }
    }

    /// Whether `group.coordinator.rebalance.protocols` lists `protocol`.
    #[must_use]
    pub fn enables_group_protocol(&self, protocol: &str) -> bool {
        self.group_coordinator_rebalance_protocols.iter().any(|it| it == protocol)
    }

    /// The configured values and their sources.
    #[must_use]
    pub fn values(&self) -> &Values {
        &self.values
    }

    /// The effective raw value of a key; `None` is Kafka's null.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.values.text(key)
    }

    /// The layer that supplies the effective value of a key.
    #[must_use]
    pub fn layer(&self, key: &str) -> Layer {
        self.values.given(key).map_or(Layer::Default, |(_, layer)| layer)
    }

    /// The memory budget for all in-flight requests, in bytes: `queued.max.request.bytes`, or
    /// `ottla.request.memory.bytes` when that is unlimited (-1).
    #[must_use]
    pub fn request_memory_bytes(&self) -> i64 {
        if self.queued_max_request_bytes > 0 {
            self.queued_max_request_bytes
        } else {
            self.ottla_request_memory_bytes.max(i64::from(self.socket_request_max_bytes))
        }
    }

    /// The replication factor of an internal topic: the setting, capped at the number of `brokers`
    /// so that a single node works.
    #[must_use]
    pub fn internal_replication_factor(wanted: i16, brokers: usize) -> i16 {
        wanted.min(i16::try_from(brokers).unwrap_or(i16::MAX)).max(1)
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self::defaults()
    }
}

/// Validates every configured value, including those of keys that Ottla does not act on.
fn check_each(values: &Values) -> Result<(), SettingError> {
    invalid_values(values).next().map_or(Ok(()), Err)
}

/// An error for every value that has the wrong type, is out of range, has an unresolved
/// placeholder, or asks for a security feature that Ottla lacks.
pub(crate) fn invalid_values(values: &Values) -> impl Iterator<Item = SettingError> {
    let malformed = values.every().filter_map(|(key, given)| {
        let (_, definition) = definition_of(key)?;
        let fault = definition.parse_as(key, given).err();
        fault.or_else(|| {
            let is_filter = key != LOG_LEVEL || log_level::log_filter(given).is_ok();
            (!is_filter).then(|| SettingError::invalid(key, given, log_level::ALLOWED))
        })
    });
    let unresolved = values
        .literal()
        .filter(|(key, text)| placeholder::find(text).is_some() && placeholder::must_resolve(key))
        .map(|(key, text)| {
            let reason = "placeholders are resolved only in the settings that a node starts with";
            SettingError::conflict(key, text, reason)
        });
    let authorizers = authorizer::unsupported_authorizers(values);
    unresolved.chain(malformed).chain(authorizers).chain(unsupported_security(values))
}

/// Looks up a key that may have a listener prefix. Returns the listener name, if any, and the
/// definition.
#[must_use]
pub fn definition_of(key: &str) -> Option<(Option<&str>, &'static Definition)> {
    if let Some(definition) = table::broker(key) {
        return Some((None, definition));
    }
    let (listener, rest) = key.strip_prefix("listener.name.")?.split_once('.')?;
    let plain = table::broker(rest);
    // SASL keys carry the mechanism as well: listener.name.x.plain.sasl.jaas.config
    let definition = plain.or_else(|| rest.split_once('.').and_then(|(_, key)| table::broker(key)));
    definition.map(|definition| (Some(listener), definition))
}

#[cfg(test)]
#[path = "../settings_tests.rs"]
mod tests;
