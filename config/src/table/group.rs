//! Keys about consumer groups and committed offsets.

use super::notes::ONE_THREAD_A_CORE;
use crate::definition::{Definition, Kind, MayBeEmpty, Rule, key};

pub(super) static KEYS: &[&[Definition]] = &[
    &[
        key(
            "group.coordinator.append.linger.ms",
            Kind::Int,
            "How long the group coordinator batches records before writing them.",
        )
        .default("-1")
        .at_least(-1)
        .noted("no effect; records are written as soon as the previous write completes."),
        key(
            "group.coordinator.cached.buffer.max.bytes",
            Kind::Int,
            "The largest write buffer the group coordinator keeps for reuse.",
        )
        .default("1048588")
        .at_least(524288)
        .cluster_wide()
        .noted("no effect; write buffers are not kept."),
        key(
            "group.coordinator.rebalance.protocols",
            Kind::List,
            "Whether consumer and streams groups are enabled. The other types always are.",
        )
        .default("classic,consumer,streams")
        .rule(Rule::Members(&["consumer", "classic", "share", "streams"], MayBeEmpty::No)),
        key(
            "group.initial.rebalance.delay.ms",
            Kind::Int,
            "How long the first rebalance of an empty group waits for more members. If not set, \
             a standalone broker does not wait.",
        )
        .default("3000"),
        key(
            "group.max.session.timeout.ms",
            Kind::Int,
            "Upper limit on the session timeout that a member may request.",
        )
        .default("1800000"),
        key("group.max.size", Kind::Int, "Maximum members per group.")
            .default("2147483647")
            .at_least(1),
        key(
            "group.min.session.timeout.ms",
            Kind::Int,
            "Lower limit on the session timeout that a member may request.",
        )
        .default("6000"),
        key(
            "offset.metadata.max.bytes",
            Kind::Int,
            "Size limit for the metadata string of a committed offset.",
        )
        .default("4096")
        .high(),
        key(
            "offsets.commit.timeout.ms",
            Kind::Int,
            "How long a commit waits for the replicas of the offsets topic.",
        )
        .default("5000")
        .at_least(1)
        .high(),
        key(
            "offsets.load.buffer.size",
            Kind::Int,
            "Read size used when a coordinator loads the offsets topic.",
        )
        .default("5242880")
        .at_least(1)
        .high(),
        key(
            "offsets.retention.check.interval.ms",
            Kind::Long,
            "Interval between checks for expired committed offsets.",
        )
        .default("600000")
        .at_least(1)
        .high(),
        key(
            "offsets.retention.minutes",
            Kind::Int,
            "How long committed offsets are kept once their group is empty. If not set: also \
             for as long as they lie within their partition's log.",
        )
        .default("10080")
        .at_least(1)
        .high(),
        key(
            "offsets.topic.compression.codec",
            Kind::Int,
            "Compression of the offsets topic: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd.",
        )
        .default("0")
        .high(),
        key("offsets.topic.num.partitions", Kind::Int, "Partition count of the offsets topic.")
            .default("50")
            .at_least(1)
            .high(),
        key(
            "offsets.topic.replication.factor",
            Kind::Short,
            "Replication factor of the offsets topic, capped at the broker count.",
        )
        .default("3")
        .at_least(1)
        .high(),
        key(
            "offsets.topic.segment.bytes",
            Kind::Int,
            "The segment size of the offsets topic. Ottla caps it at 16 MiB.",
        )
        .default("104857600")
        .at_least(1)
        .high(),
        key(
            "group.consumer.assignment.interval.ms",
            Kind::Int,
            "Minimum delay between two assignments of a consumer group, if set.",
        )
        .default("1000")
        .at_least(0)
        .cluster_wide(),
        key(
            "group.consumer.assignor.offload.enable",
            Kind::Boolean,
            "Whether assignments are computed on a background thread.",
        )
        .default("true")
        .cluster_wide()
        .internal()
        .noted(ONE_THREAD_A_CORE),
        key(
            "group.consumer.assignors",
            Kind::List,
            "Broker-side assignors available to consumer groups.",
        )
        .default("uniform,range")
        .rule(Rule::Members(&[], MayBeEmpty::No)),
        key(
            "group.consumer.heartbeat.interval.ms",
            Kind::Int,
            "Heartbeat interval of consumer group members. If not set, the broker adapts it.",
        )
        .default("5000")
        .at_least(1),
        key(
            "group.consumer.max.assignment.interval.ms",
            Kind::Int,
            "The largest assignment interval a group may set.",
        )
        .default("15000")
        .at_least(0),
        key(
            "group.consumer.max.heartbeat.interval.ms",
            Kind::Int,
            "The largest heartbeat interval a group may set.",
        )
        .default("15000")
        .at_least(1),
        key(
            "group.consumer.max.session.timeout.ms",
            Kind::Int,
            "The largest session timeout a group may set.",
        )
        .default("60000")
        .at_least(1),
        key("group.consumer.max.size", Kind::Int, "Maximum members per consumer group.")
            .default("2147483647")
            .at_least(1),
        key(
            "group.consumer.migration.policy",
            Kind::String,
            "Whether groups may migrate between the classic and the consumer protocol.",
        )
        .default("bidirectional")
        .rule(Rule::OneOfAnyCase(&["DISABLED", "DOWNGRADE", "UPGRADE", "BIDIRECTIONAL"])),
        key(
            "group.consumer.min.assignment.interval.ms",
            Kind::Int,
            "The smallest assignment interval a group may set.",
        )
        .default("0")
        .at_least(0),
        key(
            "group.consumer.min.heartbeat.interval.ms",
            Kind::Int,
            "The smallest heartbeat interval a group may set.",
        )
        .default("5000")
        .at_least(1),
        key(
            "group.consumer.min.session.timeout.ms",
            Kind::Int,
            "The smallest session timeout a group may set.",
        )
        .default("45000")
        .at_least(1),
        key(
            "group.consumer.regex.refresh.interval.ms",
            Kind::Int,
            "How often subscription patterns are matched against the topics again.",
        )
        .default("600000")
        .at_least(10000)
        .internal()
        .noted("no effect; patterns are matched again when the metadata changes."),
        key(
            "group.consumer.session.timeout.ms",
            Kind::Int,
            "How long a consumer group member may miss heartbeats before it is removed.",
        )
        .default("45000")
        .at_least(1),
    ],
    noted!(
        ONE_THREAD_A_CORE,
        key(
            "group.coordinator.background.threads",
            Kind::Int,
            "Background threads of the group coordinator.",
        )
        .default("2")
        .at_least(1)
        .high(),
        key("group.coordinator.threads", Kind::Int, "Threads of the group coordinator.")
            .default("4")
            .at_least(1)
            .high(),
    ),
];
