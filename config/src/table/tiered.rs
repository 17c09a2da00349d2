//! Keys about tiered storage (KIP-405).

use super::notes::BUILT_IN_TIERING;
use crate::definition::{Definition, Kind, Rule, key};

pub(super) static KEYS: &[&[Definition]] = &[HONOURED, WITHOUT_EFFECT];

const HONOURED: &[Definition] = &[
    key("log.local.retention.bytes", Kind::Long, "How much of a tiered log stays on this broker.")
        .default("-2")
        .at_least(-2)
        .cluster_wide(),
    key(
        "log.local.retention.ms",
        Kind::Long,
        "How long records of a tiered log stay on this broker.",
    )
    .default("-2")
    .at_least(-2)
    .cluster_wide(),
    key(
        "log.remote.copy.lag.bytes",
        Kind::Long,
        "How many newer bytes make a closed segment due for tiering; -1 is the local retention.",
    )
    .default("-1")
    .at_least(-1)
    .cluster_wide(),
    key(
        "log.remote.copy.lag.ms",
        Kind::Long,
        "The age at which a closed segment is due for tiering; -1 is the local retention.",
    )
    .default("0")
    .at_least(-1)
    .cluster_wide(),
    key("remote.fetch.max.wait.ms", Kind::Int, "How long a fetch waits for tiered storage.")
        .default("500")
        .at_least(1)
        .cluster_wide(),
    key(
        "remote.list.offsets.request.timeout.ms",
        Kind::Long,
        "How long an offset lookup waits for tiered storage.",
    )
    .default("30000")
    .at_least(1)
    .cluster_wide(),
    key(
        "remote.log.manager.fetch.max.bytes.per.second",
        Kind::Long,
        "Fetch rate limit from tiered storage, in bytes per second.",
    )
    .default("9223372036854775807")
    .at_least(1)
    .cluster_wide(),
    key(
        "remote.log.manager.task.interval.ms",
        Kind::Long,
        "Interval between tiered storage tasks.",
    )
    .default("30000")
    .at_least(1)
    .low(),
    key(
        "remote.log.storage.system.enable",
        Kind::Boolean,
        "Whether topics may be tiered. If it is not set, ottla.remote.url turns it on.",
    )
    .default("false"),
    key(
        "ottla.remote.read.cache.bytes",
        Kind::Long,
        "Memory for records that were downloaded from tiered storage, including read-ahead. If it \
         is not set, it grows with the readers, to a sixteenth of the machine's memory or 1 GiB.",
    )
    .default("25165824")
    .at_least(8_388_608),
    key(
        "ottla.remote.upload.memory.bytes",
        Kind::Long,
        "The most memory for uploads in flight, of 16 MiB each. If it is not set, it grows with \
         the backlog, to a sixteenth of the machine's memory or 1 GiB.",
    )
    .default("33554432")
    .at_least(16_777_216),
];

const WITHOUT_EFFECT: &[Definition] = noted!(
    BUILT_IN_TIERING,
    key(
        "follower.fetch.last.tiered.offset.enable",
        Kind::Boolean,
        "Whether a new follower starts at the last offset in tiered storage.",
    )
    .default("false")
    .cluster_wide(),
    key(
        "remote.log.index.file.cache.total.size.bytes",
        Kind::Long,
        "Cache size for indexes fetched from tiered storage.",
    )
    .default("1073741824")
    .at_least(1)
    .low()
    .cluster_wide(),
    key(
        "remote.log.index.file.cache.ttl.ms",
        Kind::Long,
        "How long an unused remote index stays cached."
    )
    .default("900000")
    .at_least(-1)
    .low()
    .internal(),
    key(
        "remote.log.manager.copier.thread.pool.size",
        Kind::Int,
        "How many threads copy segments to tiered storage.",
    )
    .default("10")
    .at_least(1)
    .cluster_wide(),
    key(
        "remote.log.manager.copy.max.bytes.per.second",
        Kind::Long,
        "Upload rate limit to tiered storage, in bytes per second.",
    )
    .default("9223372036854775807")
    .at_least(1)
    .cluster_wide(),
    key(
        "remote.log.manager.copy.quota.window.num",
        Kind::Int,
        "Sample count for the tiered storage copy quota.",
    )
    .default("11")
    .at_least(1),
    key(
        "remote.log.manager.copy.quota.window.size.seconds",
        Kind::Int,
        "Sample length for the tiered storage copy quota.",
    )
    .default("1")
    .at_least(1),
    key(
        "remote.log.manager.expiration.thread.pool.size",
        Kind::Int,
        "How many threads delete expired segments from tiered storage.",
    )
    .default("10")
    .at_least(1)
    .cluster_wide(),
    key(
        "remote.log.manager.fetch.quota.window.num",
        Kind::Int,
        "Sample count for the tiered storage fetch quota.",
    )
    .default("11")
    .at_least(1),
    key(
        "remote.log.manager.fetch.quota.window.size.seconds",
        Kind::Int,
        "Sample length for the tiered storage fetch quota.",
    )
    .default("1")
    .at_least(1),
    key(
        "remote.log.manager.follower.thread.pool.size",
        Kind::Int,
        "Threads that serve follower replicas of tiered partitions.",
    )
    .default("2")
    .at_least(1)
    .cluster_wide(),
    key(
        "remote.log.manager.task.retry.backoff.max.ms",
        Kind::Long,
        "Maximum backoff before a tiered storage task is retried.",
    )
    .default("30000")
    .at_least(1)
    .low()
    .internal(),
    key(
        "remote.log.manager.task.retry.backoff.ms",
        Kind::Long,
        "Initial backoff before a tiered storage task is retried.",
    )
    .default("500")
    .at_least(1)
    .low()
    .internal(),
    key(
        "remote.log.manager.task.retry.jitter",
        Kind::Double,
        "Random jitter on the task retry backoff.",
    )
    .default("0.2")
    .rule(Rule::Fraction(0.0, 0.5))
    .low()
    .internal(),
    key(
        "remote.log.manager.thread.pool.size",
        Kind::Int,
        "Threads for general tiered storage tasks.",
    )
    .default("2")
    .at_least(1),
    key(
        "remote.log.metadata.custom.metadata.max.bytes",
        Kind::Int,
        "Size limit for a storage plugin's custom metadata per segment.",
    )
    .default("128")
    .at_least(0)
    .low(),
    key(
        "remote.log.metadata.manager.class.name",
        Kind::String,
        "The Java class that tracks remote segment metadata.",
    )
    .default(
        "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager",
    )
    .rule(Rule::NonEmptyText),
    key(
        "remote.log.metadata.manager.class.path",
        Kind::String,
        "Class path of the remote metadata manager."
    ),
    key(
        "remote.log.metadata.manager.impl.prefix",
        Kind::String,
        "Prefix of the remote metadata manager's settings.",
    )
    .default("rlmm.config.")
    .rule(Rule::NonEmptyText),
    key(
        "remote.log.metadata.manager.listener.name",
        Kind::String,
        "The listener that the remote metadata manager connects to.",
    )
    .rule(Rule::NonEmptyText),
    key(
        "remote.log.reader.max.pending.tasks",
        Kind::Int,
        "How many reads from tiered storage may wait.",
    )
    .default("100")
    .at_least(1),
    key("remote.log.reader.threads", Kind::Int, "How many threads read from tiered storage.")
        .default("10")
        .at_least(1)
        .cluster_wide(),
    key(
        "remote.log.storage.manager.class.name",
        Kind::String,
        "The Java class that stores remote segments.",
    )
    .rule(Rule::NonEmptyText),
    key(
        "remote.log.storage.manager.class.path",
        Kind::String,
        "Class path of the remote storage manager."
    ),
    key(
        "remote.log.storage.manager.impl.prefix",
        Kind::String,
        "Prefix of the remote storage manager's settings.",
    )
    .default("rsm.config.")
    .rule(Rule::NonEmptyText),
);
