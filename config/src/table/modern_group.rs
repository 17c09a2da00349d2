//! Keys about share groups (KIP-932) and streams groups (KIP-1071).

use super::notes::{NO_JAVA, NO_WARM_UP, NOTHING_TO_SWEEP, ONE_THREAD_A_CORE};
use crate::definition::{Definition, Kind, MayBeEmpty, Rule, key};

/// The longest record lock: 12 hours, where Kafka allows one.
const MAX_LOCK_MS: i64 = 43_200_000;
const STICKY_CLASS: &str = "org.apache.kafka.coordinator.group.streams.assignor.StickyTaskAssignor";
const COMPACTED: &str = "no effect; the share state topic is compacted.";

pub(super) static KEYS: &[&[Definition]] = &[&[
    key(
        "errors.deadletterqueue.auto.create.topics.enable",
        Kind::Boolean,
        "Whether a share group's missing dead-letter topic is created.",
    )
    .default("false")
    .cluster_wide(),
    key(
        "errors.deadletterqueue.topic.name.prefix",
        Kind::String,
        "What the name of a dead-letter topic must start with; may be empty.",
    )
    .default("dlq.")
    .cluster_wide(),
    key(
        "group.share.assignment.interval.ms",
        Kind::Int,
        "Minimum delay between two assignments of a share group, if set.",
    )
    .default("1000")
    .at_least(0)
    .cluster_wide(),
    key(
        "group.share.assignor.offload.enable",
        Kind::Boolean,
        "Whether assignments are computed on a background thread.",
    )
    .default("true")
    .cluster_wide()
    .internal()
    .noted(ONE_THREAD_A_CORE),
    key("group.share.assignors", Kind::List, "The assignors a share group can use.")
        .default("simple")
        .rule(Rule::Members(&[], MayBeEmpty::No))
        .noted("no effect; share groups have one assignor."),
    key(
        "group.share.delivery.count.limit",
        Kind::Int,
        "Delivery attempts per record before it is abandoned.",
    )
    .default("5")
    .between(2, 10),
    key(
        "group.share.dlq.manager.class.name",
        Kind::String,
        "The Java class that writes dead letters.",
    )
    .default("org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager")
    .internal()
    .noted(NO_JAVA),
    key(
        "group.share.heartbeat.interval.ms",
        Kind::Int,
        "Heartbeat interval of share group members. If not set, the broker adapts it.",
    )
    .default("5000")
    .at_least(1),
    key(
        "group.share.initialize.retry.interval.ms",
        Kind::Int,
        "Backoff before initializing share state is retried.",
    )
    .default("30000")
    .at_least(1)
    .low()
    .internal()
    .noted("no effect; a failed initialization is retried sooner."),
    key(
        "group.share.max.assignment.interval.ms",
        Kind::Int,
        "The largest assignment interval a share group may set.",
    )
    .default("15000")
    .at_least(0),
    key(
        "group.share.max.delivery.count.limit",
        Kind::Int,
        "The largest delivery limit a share group may set.",
    )
    .default("10")
    .between(5, 25),
    key(
        "group.share.max.heartbeat.interval.ms",
        Kind::Int,
        "The largest heartbeat interval a share group may set.",
    )
    .default("15000")
    .at_least(1),
    key(
        "group.share.max.partition.max.record.locks",
        Kind::Int,
        "The largest number of locked records a share group may set.",
    )
    .default("4000")
    .between(2000, 10000),
    key(
        "group.share.max.record.lock.duration.ms",
        Kind::Int,
        "The longest record lock duration a share group may set.",
    )
    .default("43200000")
    .between(30000, MAX_LOCK_MS),
    key(
        "group.share.max.session.timeout.ms",
        Kind::Int,
        "The largest session timeout a share group may set.",
    )
    .default("60000")
    .at_least(1),
    key("group.share.max.share.sessions", Kind::Int, "Maximum share sessions per broker.")
        .default("2000")
        .at_least(1),
    key("group.share.max.size", Kind::Int, "Maximum members per share group.")
        .default("200")
        .between(1, 1000),
    key(
        "group.share.min.assignment.interval.ms",
        Kind::Int,
        "The smallest assignment interval a share group may set.",
    )
    .default("0")
    .at_least(0),
    key(
        "group.share.min.delivery.count.limit",
        Kind::Int,
        "The smallest delivery limit a share group may set.",
    )
    .default("2")
    .between(2, 5),
    key(
        "group.share.min.heartbeat.interval.ms",
        Kind::Int,
        "The smallest heartbeat interval a share group may set.",
    )
    .default("5000")
    .at_least(1),
    key(
        "group.share.min.partition.max.record.locks",
        Kind::Int,
        "The smallest number of locked records a share group may set.",
    )
    .default("100")
    .between(100, 2000),
    key(
        "group.share.min.record.lock.duration.ms",
        Kind::Int,
        "The shortest record lock duration a share group may set.",
    )
    .default("15000")
    .between(1000, 30000),
    key(
        "group.share.min.session.timeout.ms",
        Kind::Int,
        "The smallest session timeout a share group may set.",
    )
    .default("45000")
    .at_least(1),
    key(
        "group.share.partition.max.record.locks",
        Kind::Int,
        "How many records of a partition can be locked at once.",
    )
    .default("2000")
    .between(100, 10000),
    key(
        "group.share.persister.class.name",
        Kind::String,
        "The Java class that persists share state.",
    )
    .default("org.apache.kafka.server.share.persister.DefaultStatePersister")
    .internal()
    .noted(NO_JAVA),
    key(
        "group.share.record.lock.duration.ms",
        Kind::Int,
        "How long a delivered record stays locked.",
    )
    .default("30000")
    .between(1000, MAX_LOCK_MS),
    key(
        "group.share.session.timeout.ms",
        Kind::Int,
        "How long a share group member may miss heartbeats before it is removed.",
    )
    .default("45000")
    .at_least(1),
    key(
        "group.streams.acceptable.recovery.lag",
        Kind::Long,
        "The changelog lag at which a member counts its warm-up task as caught up.",
    )
    .default("10000")
    .at_least(0)
    .internal(),
    key(
        "group.streams.assignment.interval.ms",
        Kind::Int,
        "Minimum delay between two assignments of a streams group, if set.",
    )
    .default("1000")
    .at_least(0)
    .cluster_wide(),
    key(
        "group.streams.assignor.offload.enable",
        Kind::Boolean,
        "Whether assignments are computed on a background thread.",
    )
    .default("true")
    .cluster_wide()
    .internal()
    .noted(ONE_THREAD_A_CORE),
    key("group.streams.assignors", Kind::List, "The task assignors of streams groups.")
        .default("sticky")
        .rule(Rule::Members(&["sticky", STICKY_CLASS], MayBeEmpty::No)),
    key(
        "group.streams.heartbeat.interval.ms",
        Kind::Int,
        "Heartbeat interval of streams group members. If not set, the broker adapts it.",
    )
    .default("5000")
    .at_least(1),
    key(
        "group.streams.initial.rebalance.delay.ms",
        Kind::Int,
        "How long the first rebalance of a streams group waits for more members.",
    )
    .default("3000")
    .at_least(0),
    key(
        "group.streams.max.assignment.interval.ms",
        Kind::Int,
        "The largest assignment interval a streams group may set.",
    )
    .default("15000")
    .at_least(0),
    key(
        "group.streams.max.heartbeat.interval.ms",
        Kind::Int,
        "The largest heartbeat interval a streams group may set.",
    )
    .default("15000")
    .at_least(1),
    key(
        "group.streams.max.session.timeout.ms",
        Kind::Int,
        "The largest session timeout a streams group may set.",
    )
    .default("60000")
    .at_least(1),
    key("group.streams.max.size", Kind::Int, "Maximum members per streams group.")
        .default("2147483647")
        .at_least(1),
    key(
        "group.streams.max.standby.replicas",
        Kind::Int,
        "The largest standby replica count a streams group may set.",
    )
    .default("2")
    .at_least(0),
    key(
        "group.streams.max.warmup.replicas",
        Kind::Int,
        "The most warm-up tasks a streams group may set.",
    )
    .default("20")
    .at_least(0)
    .internal()
    .noted(NO_WARM_UP),
    key(
        "group.streams.min.assignment.interval.ms",
        Kind::Int,
        "The smallest assignment interval a streams group may set.",
    )
    .default("0")
    .at_least(0),
    key(
        "group.streams.min.heartbeat.interval.ms",
        Kind::Int,
        "The smallest heartbeat interval a streams group may set.",
    )
    .default("5000")
    .at_least(1),
    key(
        "group.streams.min.session.timeout.ms",
        Kind::Int,
        "The smallest session timeout a streams group may set.",
    )
    .default("45000")
    .at_least(1),
    key(
        "group.streams.min.task.offset.interval.ms",
        Kind::Int,
        "The smallest task offset interval a streams group may set.",
    )
    .default("15000")
    .at_least(1)
    .internal(),
    key(
        "group.streams.num.standby.replicas",
        Kind::Int,
        "How many standby replicas each task has.",
    )
    .default("0")
    .at_least(0),
    key(
        "group.streams.num.warmup.replicas",
        Kind::Int,
        "How many warm-up tasks a streams group may have.",
    )
    .default("2")
    .at_least(0)
    .internal()
    .noted(NO_WARM_UP),
    key(
        "group.streams.rack.aware.assignment.tags",
        Kind::List,
        "The client tags that members of a streams group are warned to set.",
    )
    .default("")
    .rule(Rule::Members(&[], MayBeEmpty::Yes))
    .low(),
    key(
        "group.streams.session.timeout.ms",
        Kind::Int,
        "How long a streams group member may miss heartbeats before it is removed.",
    )
    .default("45000")
    .at_least(1),
    key(
        "group.streams.task.offset.interval.ms",
        Kind::Int,
        "How often members of a streams group report the offsets of their state.",
    )
    .default("60000")
    .at_least(1)
    .internal(),
    key(
        "group.streams.topology.description.plugin.class",
        Kind::Class,
        "The Java class that stores descriptions of topologies.",
    )
    .noted(NO_JAVA),
    key(
        "share.coordinator.append.linger.ms",
        Kind::Int,
        "How long the share coordinator batches records before writing them.",
    )
    .default("-1")
    .at_least(-1)
    .noted("no effect; records are written as soon as the previous write completes."),
    key(
        "share.coordinator.cached.buffer.max.bytes",
        Kind::Int,
        "The largest write buffer the share coordinator keeps for reuse.",
    )
    .default("1048588")
    .at_least(524288)
    .cluster_wide()
    .noted("no effect; write buffers are not kept."),
    key(
        "share.coordinator.cold.partition.snapshot.interval.ms",
        Kind::Int,
        "How often idle share partitions are snapshotted.",
    )
    .default("300000")
    .at_least(1)
    .low()
    .internal()
    .noted(COMPACTED),
    key(
        "share.coordinator.load.buffer.size",
        Kind::Int,
        "Read size used when loading the share state topic.",
    )
    .default("5242880")
    .at_least(1)
    .high(),
    key(
        "share.coordinator.snapshot.update.records.per.snapshot",
        Kind::Int,
        "Share state updates between two snapshots.",
    )
    .default("500")
    .between(0, 500)
    .noted("no effect; Ottla snapshots share state on its own schedule."),
    key(
        "share.coordinator.state.topic.compression.codec",
        Kind::Int,
        "Compression of the share state topic.",
    )
    .default("0")
    .high(),
    key(
        "share.coordinator.state.topic.min.isr",
        Kind::Short,
        "min.insync.replicas of the share state topic.",
    )
    .default("2")
    .at_least(1)
    .high(),
    key(
        "share.coordinator.state.topic.num.partitions",
        Kind::Int,
        "Partition count of the share state topic.",
    )
    .default("50")
    .at_least(1)
    .high(),
    key(
        "share.coordinator.state.topic.prune.interval.ms",
        Kind::Int,
        "How often old records of the share state topic are deleted.",
    )
    .default("300000")
    .at_least(1)
    .low()
    .internal()
    .noted(COMPACTED),
    key(
        "share.coordinator.state.topic.replication.factor",
        Kind::Short,
        "Replication factor of the share state topic, capped at the broker count.",
    )
    .default("3")
    .at_least(1)
    .high(),
    key(
        "share.coordinator.state.topic.segment.bytes",
        Kind::Int,
        "The segment size of the share state topic. Ottla caps it at 16 MiB.",
    )
    .default("104857600")
    .at_least(1)
    .high(),
    key("share.coordinator.threads", Kind::Int, "Threads of the share coordinator.")
        .default("1")
        .at_least(1)
        .noted(ONE_THREAD_A_CORE),
    key("share.coordinator.write.timeout.ms", Kind::Int, "Timeout for a share coordinator write.")
        .default("5000")
        .at_least(1)
        .high(),
    key(
        "share.fetch.purgatory.purge.interval.requests",
        Kind::Int,
        "Completed share fetches between two purgatory purges.",
    )
    .default("1000")
    .noted(NOTHING_TO_SWEEP),
]];
