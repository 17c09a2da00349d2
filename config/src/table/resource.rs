//! Keys of groups, clients, addresses, metrics subscriptions, and replication quotas.

use super::notes::{NO_REPORTERS, NO_WARM_UP, ONE_THREAD_A_CORE};
use crate::definition::{Definition, Kind, MayBeEmpty, Rule, Scope, key, same};

pub(super) static KEYS: &[Definition] = &[
    key("consumer_byte_rate", Kind::Long, "The client's fetch quota, in bytes per second.")
        .default("9223372036854775807")
        .scope(Scope::Client),
    key(
        "controller_mutation_rate",
        Kind::Double,
        "How many partitions per second the client may create or delete.",
    )
    .default("2.147483647E9")
    .scope(Scope::Client),
    key("producer_byte_rate", Kind::Long, "The client's produce quota, in bytes per second.")
        .default("9223372036854775807")
        .scope(Scope::Client),
    key(
        "request_percentage",
        Kind::Double,
        "The percentage of a thread's time that the client's requests may use.",
    )
    .default("2.147483647E9")
    .scope(Scope::Client),
    key(
        "connection_creation_rate",
        Kind::Int,
        "Limit on new connections per second from the address.",
    )
    .default("2147483647")
    .at_least(0)
    .scope(Scope::Ip)
    .noted("no effect yet; connection rates are not limited."),
    key(
        "follower.replication.throttled.rate",
        Kind::Long,
        "Fetch rate limit for throttled followers, in bytes per second.",
    )
    .default("9223372036854775807")
    .at_least(0)
    .cluster_wide()
    .scope(Scope::DynamicBroker),
    key(
        "leader.replication.throttled.rate",
        Kind::Long,
        "Send rate limit for throttled leaders, in bytes per second.",
    )
    .default("9223372036854775807")
    .at_least(0)
    .cluster_wide()
    .scope(Scope::DynamicBroker),
    key(
        "replica.alter.log.dirs.io.max.bytes.per.second",
        Kind::Long,
        "Rate limit for moving replicas between log directories, in bytes per second.",
    )
    .default("9223372036854775807")
    .at_least(0)
    .cluster_wide()
    .scope(Scope::DynamicBroker),
    key(
        "consumer.assignment.interval.ms",
        Kind::Int,
        "Minimum delay between two assignments, if set.",
    )
    .default("1000")
    .at_least(0)
    .scope(Scope::Group)
    .synonyms(&[same("group.consumer.assignment.interval.ms")]),
    key(
        "consumer.assignor.offload.enable",
        Kind::Boolean,
        "Whether assignments are computed on a background thread.",
    )
    .default("true")
    .internal()
    .scope(Scope::Group)
    .synonyms(&[same("group.consumer.assignor.offload.enable")])
    .noted(ONE_THREAD_A_CORE),
    key(
        "consumer.heartbeat.interval.ms",
        Kind::Int,
        "Heartbeat interval of the consumer group's members. If not set, the broker adapts it.",
    )
    .default("5000")
    .at_least(1)
    .scope(Scope::Group)
    .synonyms(&[same("group.consumer.heartbeat.interval.ms")]),
    key(
        "consumer.session.timeout.ms",
        Kind::Int,
        "How long a member of the consumer group may miss heartbeats before it is removed.",
    )
    .default("45000")
    .at_least(1)
    .scope(Scope::Group)
    .synonyms(&[same("group.consumer.session.timeout.ms")]),
    key(
        "errors.deadletterqueue.copy.record.enable",
        Kind::Boolean,
        "Whether a dead letter has the key and value of its record.",
    )
    .default("false")
    .scope(Scope::Group),
    key(
        "errors.deadletterqueue.topic.name",
        Kind::String,
        "The topic for records that are rejected or reach the delivery limit.",
    )
    .default("")
    .scope(Scope::Group),
    key("ottla.share.backoff.max.ms", Kind::Int, "The backoff stops doubling at this length.")
        .default("900000")
        .at_least(0)
        .scope(Scope::Group),
    key(
        "ottla.share.backoff.ms",
        Kind::Int,
        "The wait before a record's second delivery. It doubles with each further one.",
    )
    .default("0")
    .at_least(0)
    .scope(Scope::Group),
    key(
        "ottla.share.key.order.enable",
        Kind::Boolean,
        "Whether a record waits until the earlier ones with its key are finished.",
    )
    .default("false")
    .scope(Scope::Group),
    key(
        "share.assignment.interval.ms",
        Kind::Int,
        "Minimum delay between two assignments of the share group, if set.",
    )
    .default("1000")
    .at_least(0)
    .scope(Scope::Group)
    .synonyms(&[same("group.share.assignment.interval.ms")]),
    key(
        "share.assignor.offload.enable",
        Kind::Boolean,
        "Whether assignments are computed on a background thread.",
    )
    .default("true")
    .internal()
    .scope(Scope::Group)
    .synonyms(&[same("group.share.assignor.offload.enable")])
    .noted(ONE_THREAD_A_CORE),
    key("share.auto.offset.reset", Kind::String, "Start position of a share group without state.")
        .default("latest")
        .rule(Rule::ShareOffsetReset)
        .scope(Scope::Group),
    key(
        "share.delivery.count.limit",
        Kind::Int,
        "Delivery attempts per record before it is abandoned.",
    )
    .default("5")
    .at_least(2)
    .scope(Scope::Group)
    .synonyms(&[same("group.share.delivery.count.limit")]),
    key(
        "share.heartbeat.interval.ms",
        Kind::Int,
        "Heartbeat interval of the share group's members. If not set, the broker adapts it.",
    )
    .default("5000")
    .at_least(1)
    .scope(Scope::Group)
    .synonyms(&[same("group.share.heartbeat.interval.ms")]),
    key(
        "share.isolation.level",
        Kind::String,
        "Whether records of open and aborted transactions are delivered.",
    )
    .default("read_uncommitted")
    .rule(Rule::OneOf(&["read_committed", "read_uncommitted"]))
    .scope(Scope::Group),
    key(
        "share.partition.max.record.locks",
        Kind::Int,
        "How many records of a partition can be locked at once.",
    )
    .default("2000")
    .at_least(100)
    .scope(Scope::Group)
    .synonyms(&[same("group.share.partition.max.record.locks")]),
    key("share.record.lock.duration.ms", Kind::Int, "How long a delivered record stays locked.")
        .default("30000")
        .at_least(1000)
        .scope(Scope::Group)
        .synonyms(&[same("group.share.record.lock.duration.ms")]),
    key("share.renew.acknowledge.enable", Kind::Boolean, "Whether a record lock can be renewed.")
        .default("true")
        .scope(Scope::Group),
    key(
        "share.session.timeout.ms",
        Kind::Int,
        "How long a member of the share group may miss heartbeats before it is removed.",
    )
    .default("45000")
    .at_least(1)
    .scope(Scope::Group)
    .synonyms(&[same("group.share.session.timeout.ms")]),
    key(
        "streams.acceptable.recovery.lag",
        Kind::Long,
        "The changelog lag at which a member counts its warm-up task as caught up.",
    )
    .default("10000")
    .at_least(0)
    .internal()
    .scope(Scope::Group)
    .synonyms(&[same("group.streams.acceptable.recovery.lag")]),
    key(
        "streams.assignment.interval.ms",
        Kind::Int,
        "Minimum delay between two assignments of the streams group, if set.",
    )
    .default("1000")
    .at_least(0)
    .scope(Scope::Group)
    .synonyms(&[same("group.streams.assignment.interval.ms")]),
    key("streams.assignor.name", Kind::String, "The task assignor of the streams group.")
        .rule(Rule::OneOf(&["sticky"]))
        .scope(Scope::Group),
    key(
        "streams.assignor.offload.enable",
        Kind::Boolean,
        "Whether assignments are computed on a background thread.",
    )
    .default("true")
    .internal()
    .scope(Scope::Group)
    .synonyms(&[same("group.streams.assignor.offload.enable")])
    .noted(ONE_THREAD_A_CORE),
    key(
        "streams.heartbeat.interval.ms",
        Kind::Int,
        "Heartbeat interval of the streams group's members. If not set, the broker adapts it.",
    )
    .default("5000")
    .at_least(1)
    .scope(Scope::Group)
    .synonyms(&[same("group.streams.heartbeat.interval.ms")]),
    key(
        "streams.initial.rebalance.delay.ms",
        Kind::Int,
        "How long the first rebalance waits for more members.",
    )
    .default("3000")
    .at_least(0)
    .scope(Scope::Group)
    .synonyms(&[same("group.streams.initial.rebalance.delay.ms")]),
    key("streams.num.standby.replicas", Kind::Int, "How many standby replicas each task has.")
        .default("0")
        .at_least(0)
        .scope(Scope::Group)
        .synonyms(&[same("group.streams.num.standby.replicas")]),
    key(
        "streams.num.warmup.replicas",
        Kind::Int,
        "How many warm-up tasks a streams group may have.",
    )
    .default("2")
    .at_least(0)
    .internal()
    .noted(NO_WARM_UP)
    .scope(Scope::Group)
    .synonyms(&[same("group.streams.num.warmup.replicas")]),
    key(
        "streams.rack.aware.assignment.tags",
        Kind::List,
        "The client tags that members of a streams group are warned to set.",
    )
    .default("")
    .rule(Rule::Members(&[], MayBeEmpty::Yes))
    .low()
    .scope(Scope::Group)
    .synonyms(&[same("group.streams.rack.aware.assignment.tags")]),
    key(
        "streams.session.timeout.ms",
        Kind::Int,
        "How long a member of the streams group may miss heartbeats before it is removed.",
    )
    .default("45000")
    .at_least(1)
    .scope(Scope::Group)
    .synonyms(&[same("group.streams.session.timeout.ms")]),
    key(
        "streams.task.offset.interval.ms",
        Kind::Int,
        "How often members of a streams group report the offsets of their state.",
    )
    .default("60000")
    .at_least(1)
    .internal()
    .scope(Scope::Group)
    .synonyms(&[same("group.streams.task.offset.interval.ms")]),
    key("interval.ms", Kind::Int, "How often clients push their metrics.")
        .default("300000")
        .scope(Scope::ClientMetrics)
        .noted(NO_REPORTERS),
    key("match", Kind::List, "Which clients the subscription is for, as name=pattern.")
        .default("")
        .rule(Rule::Members(&[], MayBeEmpty::Yes))
        .scope(Scope::ClientMetrics)
        .noted(NO_REPORTERS),
    key("metrics", Kind::List, "Name prefixes of the requested metrics.")
        .default("")
        .rule(Rule::Members(&[], MayBeEmpty::Yes))
        .scope(Scope::ClientMetrics)
        .noted(NO_REPORTERS),
];
