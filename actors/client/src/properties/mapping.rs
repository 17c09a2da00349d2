//! Which property sets which field of a client's configuration.

use std::sync::Arc;

use ottla_wire::record::Compression;

use super::{Properties, PropertyError};
use crate::machine::Strategy;
use crate::machine::assignor::Assignor;
use crate::{
    Acks, ClientConfig, ConsumerConfig, GroupProtocol, IsolationLevel, MembershipConfig,
    ProducerConfig, ResetPolicy, ShareConsumerConfig, Tcp,
};

/// The properties that the broker's settings replace in every protocol but the classic one.
const CLASSIC_ONLY: [&str; 3] =
    ["session.timeout.ms", "heartbeat.interval.ms", "partition.assignment.strategy"];

impl Properties {
    /// Applies the settings common to all clients. The caller handles `bootstrap.servers`.
    ///
    /// # Errors
    /// Fails if a value is invalid or requests an unsupported feature.
    pub fn client(&self, config: &mut ClientConfig) -> Result<(), PropertyError> {
        config.transport = self.security()?.over(Arc::new(Tcp));
        if let Some(id) = self.get("client.id") {
            config.client_id = id.to_owned();
        }
        self.millis("request.timeout.ms", &mut config.request_timeout)?;
        self.millis("default.api.timeout.ms", &mut config.api_timeout)?;
        self.millis("socket.connection.setup.timeout.ms", &mut config.connect_timeout)?;
        self.millis("reconnect.backoff.ms", &mut config.reconnect_backoff)?;
        self.millis("reconnect.backoff.max.ms", &mut config.reconnect_backoff_max)?;
        self.millis("retry.backoff.ms", &mut config.retry_backoff)?;
        self.millis("metadata.max.age.ms", &mut config.metadata_max_age)?;
        if let Some(create) = self.flag("allow.auto.create.topics")? {
            config.auto_create_topics = create;
        }
        Ok(())
    }

    /// Applies the producer settings, including those common to all clients.
    ///
    /// # Errors
    /// Fails if a value is invalid.
    pub fn producer(&self, config: &mut ProducerConfig) -> Result<(), PropertyError> {
        self.client(&mut config.client)?;
        self.producer_only(config)
    }

    /// Applies the settings that only producers have.
    pub fn producer_only(&self, config: &mut ProducerConfig) -> Result<(), PropertyError> {
        config.acks = match self.get("acks") {
            None => config.acks,
            Some("all" | "-1") => Acks::All,
            Some("1") => Acks::Leader,
            Some("0") => Acks::None,
            Some(other) => return Err(self.invalid("acks", other, "all, 1 or 0")),
        };
        self.read_into("buffer.memory", &mut config.buffer_memory)?;
        let batching = &mut config.batching;
        self.read_into("batch.size", &mut batching.batch_size)?;
        self.read_into("linger.ms", &mut batching.linger_ms)?;
        self.read_into("delivery.timeout.ms", &mut batching.delivery_timeout_ms)?;
        self.read_into("retries", &mut batching.retries)?;
        self.read_into("retry.backoff.ms", &mut batching.retry_backoff_ms)?;
        self.read_into("retry.backoff.max.ms", &mut batching.retry_backoff_max_ms)?;
        self.read_into("max.in.flight.requests.per.connection", &mut batching.max_in_flight)?;
        self.read_into("max.request.size", &mut batching.max_request_size)?;
        self.read_into("max.block.ms", &mut batching.max_block_ms)?;
        if let Some(name) = self.get("compression.type") {
            batching.compression = Compression::from_name(name).ok_or_else(|| {
                self.invalid("compression.type", name, "none, gzip, snappy, lz4 or zstd")
            })?;
            let level = format!("compression.{name}.level");
            batching.compression_level = self.number(&level)?.or(batching.compression_level);
        }
        if let Some(idempotent) = self.flag("enable.idempotence")? {
            batching.idempotent = idempotent;
        }
        if let Some(ignored) = self.flag("partitioner.ignore.keys")? {
            batching.ignore_keys = ignored;
        }
        if let Some(class) = self.get("partitioner.class")
            && class.ends_with("RoundRobinPartitioner")
        {
            batching.strategy = Strategy::RoundRobin;
        }
        Ok(())
    }

    /// Applies the settings that only consumers have. The caller handles `group.id`.
    ///
    /// # Errors
    /// Fails if a value is invalid.
    pub fn consumer(&self, config: &mut ConsumerConfig) -> Result<(), PropertyError> {
        let fetching = &mut config.fetching;
        self.read_into("fetch.min.bytes", &mut fetching.min_bytes)?;
        self.read_into("fetch.max.bytes", &mut fetching.max_bytes)?;
        self.read_into("max.partition.fetch.bytes", &mut fetching.partition_max_bytes)?;
        self.read_into("fetch.max.wait.ms", &mut fetching.max_wait_ms)?;
        self.read_into("max.poll.records", &mut config.max_poll_records)?;
        let fetching = &mut config.fetching;
        fetching.check_crcs = self.flag("check.crcs")?.unwrap_or(fetching.check_crcs);
        fetching.isolation = match self.get("isolation.level") {
            None => fetching.isolation,
            Some("read_committed") => IsolationLevel::ReadCommitted,
            Some("read_uncommitted") => IsolationLevel::ReadUncommitted,
            Some(other) => {
                return Err(self.invalid(
                    "isolation.level",
                    other,
                    "read_committed or read_uncommitted",
                ));
            }
        };
        if let Some(name) = self.get("auto.offset.reset") {
            fetching.reset = ResetPolicy::from_name(name)
                .map_err(|_| self.invalid("auto.offset.reset", name, "earliest, latest or none"))?;
        }
        if self.flag("enable.auto.commit")? == Some(false) {
            config.auto_commit = None;
        }
        if let Some(every) = &mut config.auto_commit {
            self.millis("auto.commit.interval.ms", every)?;
        }
        if let Some(exclude) = self.flag("exclude.internal.topics")? {
            config.exclude_internal_topics = exclude;
        }
        if let Some(group) = &mut config.group {
            self.membership(group)?;
        }
        self.check_resolved().map_err(|error| self.with_origin(&error))
    }

    /// Reads `group.protocol` and `group.remote.assignor`. Call it after [`Self::consumer`].
    ///
    /// # Errors
    /// Fails if the protocol is unknown.
    pub fn group_protocol(&self) -> Result<GroupProtocol, PropertyError> {
        self.group_protocol_or(GroupProtocol::Classic)
    }

    pub(crate) fn group_protocol_or(
        &self,
        default: GroupProtocol,
    ) -> Result<GroupProtocol, PropertyError> {
        let protocol = match self.choice("group.protocol", "classic", "consumer")? {
            Some(false) => GroupProtocol::Classic,
            Some(true) => GroupProtocol::Consumer,
            None => default,
        };
        if protocol == GroupProtocol::Classic {
            return Ok(protocol);
        }
        self.mark_classic_unused();
        let assignor = self.get("group.remote.assignor").filter(|name| !name.is_empty());
        Ok(assignor.map_or(protocol, |name| GroupProtocol::ConsumerWithAssignor(name.to_owned())))
    }

    pub(crate) fn mark_classic_unused(&self) {
        self.used.borrow_mut().retain(|key| !CLASSIC_ONLY.contains(&key.as_str()));
    }

    /// Applies the settings that only share consumers have. The caller handles `group.id`.
    ///
    /// # Errors
    /// Fails if a value is invalid.
    pub fn share_consumer(&self, config: &mut ShareConsumerConfig) -> Result<(), PropertyError> {
        self.read_into("fetch.min.bytes", &mut config.min_bytes)?;
        self.read_into("fetch.max.bytes", &mut config.max_bytes)?;
        self.millis("fetch.max.wait.ms", &mut config.max_wait)?;
        self.read_into("max.poll.records", &mut config.max_poll_records)?;
        self.millis("max.poll.interval.ms", &mut config.max_poll_interval)?;
        config.check_crcs = self.flag("check.crcs")?.unwrap_or(config.check_crcs);
        config.rack = self.get("client.rack").map(str::to_owned).or(config.rack.take());
        let limited = self.choice("share.acquire.mode", "batch_optimized", "record_limit")?;
        config.record_limit = limited.unwrap_or(config.record_limit);
        let implicit = self.choice("share.acknowledgement.mode", "explicit", "implicit")?;
        config.implicit_acknowledgement = implicit.unwrap_or(config.implicit_acknowledgement);
        self.check_resolved().map_err(|error| self.with_origin(&error))
    }

    /// Returns whether a property with two possible values has the second.
    fn choice(&self, key: &str, first: &str, second: &str) -> Result<Option<bool>, PropertyError> {
        match self.get(key) {
            None => Ok(None),
            Some(text) if text.eq_ignore_ascii_case(first) => Ok(Some(false)),
            Some(text) if text.eq_ignore_ascii_case(second) => Ok(Some(true)),
            Some(text) => Err(self.invalid(key, text, &format!("{first} or {second}"))),
        }
    }

    fn membership(&self, config: &mut MembershipConfig) -> Result<(), PropertyError> {
        config.instance_id =
            self.get("group.instance.id").map(str::to_owned).or(config.instance_id.take());
        config.rack = self.get("client.rack").map(str::to_owned).or(config.rack.take());
        self.read_into("session.timeout.ms", &mut config.session_timeout_ms)?;
        self.read_into("heartbeat.interval.ms", &mut config.heartbeat_interval_ms)?;
        self.read_into("max.poll.interval.ms", &mut config.max_poll_interval_ms)?;
        self.read_into("retry.backoff.ms", &mut config.retry_backoff_ms)?;
        if let Some(names) = self.get("partition.assignment.strategy") {
            let assignor = |name: &str| {
                // Accept Kafka's class name or librdkafka's short name.
                let name = name.trim().rsplit('.').next().unwrap_or_default();
                let name = name.strip_suffix("Assignor").unwrap_or(name).to_ascii_lowercase();
                match name.as_str() {
                    "range" => Ok(Assignor::Range),
                    "roundrobin" => Ok(Assignor::RoundRobin),
                    "sticky" => Ok(Assignor::Sticky),
                    "cooperativesticky" | "cooperative-sticky" => Ok(Assignor::CooperativeSticky),
                    _ => {
                        let known =
                            "one or more of range, roundrobin, sticky and cooperative-sticky";
                        Err(self.invalid("partition.assignment.strategy", names, known))
                    }
                }
            };
            config.assignors = names.split(',').map(assignor).collect::<Result<_, _>>()?;
        }
        Ok(())
    }
}
