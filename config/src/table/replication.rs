//! Keys about replicas and leaders.

use super::notes::{ONE_BROKER, TWO_MOVES};
use crate::definition::{Definition, Kind, key};

pub(super) static KEYS: &[&[Definition]] = &[
    &[
        key(
            "num.replica.alter.log.dirs.threads",
            Kind::Int,
            "Threads that move replicas between log directories.",
        )
        .high()
        .noted(TWO_MOVES),
        key(
            "replica.fetch.max.bytes",
            Kind::Int,
            "Bytes that a follower fetches per partition. If it is not set, a lagging replica may \
             fetch up to 8 MiB.",
        )
        .default("1048576")
        .at_least(0),
        key(
            "replica.fetch.response.max.bytes",
            Kind::Int,
            "Size limit for one follower fetch response.",
        )
        .default("10485760")
        .at_least(0),
        key(
            "replica.fetch.wait.max.ms",
            Kind::Int,
            "How long a follower's fetch may wait for records.",
        )
        .default("500")
        .high(),
        key(
            "replica.lag.time.max.ms",
            Kind::Long,
            "How long a follower may lag before it is removed from the ISR.",
        )
        .default("30000")
        .high(),
        key(
            "auto.leader.rebalance.enable",
            Kind::Boolean,
            "Whether leadership returns to preferred replicas automatically.",
        )
        .default("true")
        .high(),
        key(
            "leader.imbalance.check.interval.seconds",
            Kind::Long,
            "Interval between checks for leader imbalance.",
        )
        .default("300")
        .at_least(1)
        .high(),
        key(
            "replica.high.watermark.checkpoint.interval.ms",
            Kind::Long,
            "How often high watermarks are checkpointed.",
        )
        .default("5000")
        .high(),
        key(
            "replica.selector.class",
            Kind::String,
            "Which replica consumers read from: the leader, or with RackAwareReplicaSelector one \
             in their own rack (client.rack).",
        ),
        key(
            "num.replica.fetchers",
            Kind::Int,
            "Fetcher connections from a broker to each leader, at most 64. If it is not set, \
             their number follows the load, and lagging replicas have their own. A change takes \
             effect after a restart.",
        )
        .default("1")
        .at_least(1)
        .high()
        .cluster_wide(),
    ],
    noted!(
        ONE_BROKER,
        key(
            "replica.fetch.backoff.ms",
            Kind::Int,
            "How long a follower waits after a failed fetch."
        )
        .default("1000")
        .at_least(0),
        key(
            "replica.fetch.min.bytes",
            Kind::Int,
            "Bytes that must be available before a follower's fetch returns.",
        )
        .default("1")
        .high(),
        key(
            "replica.socket.receive.buffer.bytes",
            Kind::Int,
            "Socket receive buffer of replication connections.",
        )
        .default("65536")
        .high(),
        key("replica.socket.timeout.ms", Kind::Int, "Timeout for replication requests.")
            .default("30000")
            .high(),
        key("replication.quota.window.num", Kind::Int, "Sample count for replication quotas.",)
            .default("11")
            .at_least(1)
            .low(),
        key(
            "replication.quota.window.size.seconds",
            Kind::Int,
            "Sample length for replication quotas."
        )
        .default("1")
        .at_least(1)
        .low(),
    ),
];
