//! Keys about replicas and leaders.

use super::notes::{ONE_BROKER, TWO_MOVES};
use crate::definition::{Definition, Kind, key};

pub(super) static KEYS: &[&[Definition]] = &[
    &[
        key(
            "num.replica.alter.log.dirs.threads",
            Kind::Int,
            "How many threads move replicas between directories.",
        )
        .high()
        .noted(TWO_MOVES),
        key("replica.fetch.max.bytes", Kind::Int, "How much a follower fetches of one partition.")
            .default("1048576")
            .at_least(0),
        key(
            "replica.fetch.response.max.bytes",
            Kind::Int,
            "How much one fetch of a follower returns.",
        )
        .default("10485760")
        .at_least(0),
        key("replica.fetch.wait.max.ms", Kind::Int, "How long a follower's fetch may wait.")
            .default("500")
            .high(),
        key(
            "replica.lag.time.max.ms",
            Kind::Long,
            "How long a follower may lag before it leaves the in-sync replicas.",
        )
        .default("30000")
        .high(),
        key(
            "auto.leader.rebalance.enable",
            Kind::Boolean,
            "Whether leadership goes back to preferred replicas by itself.",
        )
        .default("true")
        .high(),
        key(
            "leader.imbalance.check.interval.seconds",
            Kind::Long,
            "How often it is checked whether leaders are spread evenly.",
        )
        .default("300")
        .at_least(1)
        .high(),
        key(
            "replica.high.watermark.checkpoint.interval.ms",
            Kind::Long,
            "How often high watermarks are saved.",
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
            "Over how many connections a broker fetches from each leader, 64 at most. A change \
             counts from the next start.",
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
            "How much must be there before a follower's fetch is answered.",
        )
        .default("1")
        .high(),
        key(
            "replica.socket.receive.buffer.bytes",
            Kind::Int,
            "The receive buffer of connections between replicas.",
        )
        .default("65536")
        .high(),
        key(
            "replica.socket.timeout.ms",
            Kind::Int,
            "How long a request between replicas may take."
        )
        .default("30000")
        .high(),
        key(
            "replication.quota.window.num",
            Kind::Int,
            "How many samples replication quotas look back on.",
        )
        .default("11")
        .at_least(1)
        .low(),
        key("replication.quota.window.size.seconds", Kind::Int, "The length of one such sample.")
            .default("1")
            .at_least(1)
            .low(),
    ),
];
