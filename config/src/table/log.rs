//! Keys about logs, topics, and the records in them.

use super::notes::{
    GROWING_FILES, NO_JAVA, NOTHING_TO_SWEEP, ONE_BROKER, ONE_LZ4_LEVEL, ONE_THREAD_A_CORE,
};
use crate::definition::{Definition, Kind, MayBeEmpty, Rule, key};

pub(super) static KEYS: &[&[Definition]] = &[
    &[
        key(
            "auto.create.topics.enable",
            Kind::Boolean,
            "Whether a missing topic is created when a client first requests it.",
        )
        .default("true")
        .high(),
        key("background.threads", Kind::Int, "Threads for background work.")
            .default("10")
            .at_least(1)
            .high()
            .cluster_wide()
            .noted(ONE_THREAD_A_CORE),
        key(
            "compression.gzip.level",
            Kind::Int,
            "The gzip level used when the broker compresses; -1 is gzip's default.",
        )
        .default("-1")
        .rule(Rule::BetweenOr(1, 9, -1))
        .cluster_wide(),
        key("compression.lz4.level", Kind::Int, "The lz4 level used when the broker compresses.")
            .default("9")
            .between(1, 17)
            .cluster_wide()
            .noted(ONE_LZ4_LEVEL),
        key(
            "compression.type",
            Kind::String,
            "How record batches are stored: as the producer sent them (producer), uncompressed, \
             or compressed with this codec.",
        )
        .default("producer")
        .rule(Rule::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]))
        .high()
        .cluster_wide(),
        key("compression.zstd.level", Kind::Int, "The zstd level used when the broker compresses.")
            .default("3")
            .between(-131072, 22)
            .cluster_wide(),
        key(
            "cordoned.log.dirs",
            Kind::List,
            "Log directories that receive no new replicas; * for the whole broker.",
        )
        .default("")
        .rule(Rule::Members(&[], MayBeEmpty::Yes))
        .per_broker(),
        key(
            "default.replication.factor",
            Kind::Int,
            "Replication factor of topics created without one. If unset: the number of brokers, up \
             to 3.",
        )
        .default("1"),
        key("delete.topic.enable", Kind::Boolean, "Whether topics can be deleted.")
            .default("true")
            .high(),
        key(
            "fetch.max.bytes",
            Kind::Int,
            "Size limit for one fetch response, whatever the client requests.",
        )
        .default("57671680")
        .at_least(1024),
        key("log.cleanup.policy", Kind::List, "The default cleanup.policy of topics.")
            .default("delete")
            .rule(Rule::Members(&["compact", "delete"], MayBeEmpty::Yes))
            .cluster_wide(),
        key(
            "log.dir",
            Kind::List,
            "The data directory, if log.dirs is not set. Ottla defaults to data in the working \
             directory.",
        )
        .default("data")
        .rule(Rule::Members(&[], MayBeEmpty::No))
        .high(),
        key(
            "log.dirs",
            Kind::List,
            "The data directories, separated by commas. If not set: log.dir.",
        )
        .rule(Rule::Members(&[], MayBeEmpty::No))
        .high(),
        key(
            "log.flush.interval.messages",
            Kind::Long,
            "Flush (fsync) a log after this many records.",
        )
        .default("9223372036854775807")
        .at_least(1)
        .high()
        .cluster_wide(),
        key(
            "log.flush.interval.ms",
            Kind::Long,
            "How long records may stay unflushed. If not set: log.flush.scheduler.interval.ms.",
        )
        .high()
        .cluster_wide(),
        key(
            "log.flush.offset.checkpoint.interval.ms",
            Kind::Int,
            "How often recovery points are checkpointed.",
        )
        .default("60000")
        .at_least(0)
        .high(),
        key(
            "log.flush.scheduler.interval.ms",
            Kind::Long,
            "Interval between checks for logs that are due for a flush.",
        )
        .default("9223372036854775807")
        .high(),
        key(
            "log.flush.start.offset.checkpoint.interval.ms",
            Kind::Int,
            "How often log start offsets are checkpointed.",
        )
        .default("60000")
        .at_least(0)
        .high(),
        key("log.index.interval.bytes", Kind::Int, "Bytes of records between two index entries.")
            .default("4096")
            .at_least(0)
            .cluster_wide(),
        key(
            "log.index.size.max.bytes",
            Kind::Int,
            "Size limit for an index file; reaching it rolls the segment.",
        )
        .default("10485760")
        .at_least(4)
        .cluster_wide(),
        key(
            "log.initial.task.delay.ms",
            Kind::Long,
            "Delay after startup before the first retention check.",
        )
        .default("30000")
        .at_least(0)
        .low()
        .internal(),
        key(
            "log.message.timestamp.after.max.ms",
            Kind::Long,
            "How far a record's timestamp may be ahead of the broker's clock.",
        )
        .default("3600000")
        .at_least(0)
        .cluster_wide(),
        key(
            "log.message.timestamp.before.max.ms",
            Kind::Long,
            "How far a record's timestamp may be behind the broker's clock.",
        )
        .default("9223372036854775807")
        .at_least(0)
        .cluster_wide(),
        key(
            "log.message.timestamp.type",
            Kind::String,
            "Source of record timestamps: the producer (CreateTime) or the broker (LogAppendTime).",
        )
        .default("CreateTime")
        .rule(Rule::OneOf(&["CreateTime", "LogAppendTime"]))
        .cluster_wide(),
        key(
            "log.preallocate",
            Kind::Boolean,
            "Whether new segment files are preallocated to their full size.",
        )
        .default("false")
        .cluster_wide()
        .noted(GROWING_FILES),
        key(
            "log.retention.bytes",
            Kind::Long,
            "How large a partition's log may grow before its oldest segments are deleted; \
             -1 is no limit.",
        )
        .default("-1")
        .high()
        .cluster_wide(),
        key(
            "log.retention.check.interval.ms",
            Kind::Long,
            "Interval between retention checks for deletable segments.",
        )
        .default("300000")
        .at_least(1),
        key(
            "log.retention.hours",
            Kind::Int,
            "How many hours segments are kept, when neither log.retention.ms nor .minutes \
             is set.",
        )
        .default("168")
        .high(),
        key(
            "log.retention.minutes",
            Kind::Int,
            "How many minutes segments are kept, when log.retention.ms is not set.",
        )
        .high(),
        key(
            "log.retention.ms",
            Kind::Long,
            "How many milliseconds segments are kept; -1 is forever. If not set: \
             log.retention.minutes, then .hours.",
        )
        .high()
        .cluster_wide(),
        key(
            "log.roll.hours",
            Kind::Int,
            "Roll a new segment after this many hours, if log.roll.ms is not set.",
        )
        .default("168")
        .at_least(1)
        .high(),
        key(
            "log.roll.jitter.hours",
            Kind::Int,
            "Upper bound in hours on the random jitter taken off the roll time, if \
             log.roll.jitter.ms is not set.",
        )
        .default("0")
        .at_least(0)
        .high(),
        key(
            "log.roll.jitter.ms",
            Kind::Long,
            "Upper bound on the random jitter taken off log.roll.ms, so that segments do not \
             all roll together.",
        )
        .high()
        .cluster_wide(),
        key(
            "log.roll.ms",
            Kind::Long,
            "Roll a new segment after this many milliseconds. If not set: log.roll.hours.",
        )
        .high()
        .cluster_wide(),
        key("log.segment.bytes", Kind::Int, "Size limit for a segment file.")
            .default("1073741824")
            .at_least(1048576)
            .high()
            .cluster_wide(),
        key(
            "log.segment.delete.delay.ms",
            Kind::Long,
            "Delay before the files of a deleted segment are removed from disk.",
        )
        .default("60000")
        .at_least(0)
        .high()
        .cluster_wide(),
        key(
            "max.incremental.fetch.session.cache.slots",
            Kind::Int,
            "Capacity of the fetch session cache.",
        )
        .default("1000")
        .at_least(0),
        key(
            "max.request.partition.size.limit",
            Kind::Int,
            "Partition limit for one DescribeTopicPartitions response.",
        )
        .default("2000")
        .at_least(1),
        key(
            "max.decompressed.message.bytes",
            Kind::Int,
            "Size limit for a produced record in a compressed batch, after decompression.",
        )
        .default("2147483639")
        .between(1, 2_147_483_639)
        .cluster_wide(),
        key("message.max.bytes", Kind::Int, "Size limit for a record batch, after compression.")
            .default("1048588")
            .at_least(0)
            .high()
            .cluster_wide(),
        key(
            "min.insync.replicas",
            Kind::Int,
            "Minimum ISR size required for a write with acks=all. If unset: 2 for topics with 3 or \
             more replicas.",
        )
        .default("1")
        .at_least(1)
        .high()
        .cluster_wide(),
        key("num.partitions", Kind::Int, "Partition count of topics created without one.")
            .default("1")
            .at_least(1),
        key(
            "num.recovery.threads.per.data.dir",
            Kind::Int,
            "Threads that open and recover logs, per data directory.",
        )
        .default("2")
        .at_least(1)
        .high()
        .cluster_wide(),
        key(
            "producer.id.expiration.check.interval.ms",
            Kind::Int,
            "Interval between checks for expired producer ids.",
        )
        .default("600000")
        .at_least(1)
        .low()
        .internal()
        .noted("no effect; producer ids are expired during the retention check."),
        key(
            "producer.id.expiration.ms",
            Kind::Int,
            "How long the state of an idle idempotent producer is kept.",
        )
        .default("86400000")
        .at_least(1)
        .low()
        .cluster_wide(),
        key(
            "unclean.leader.election.enable",
            Kind::Boolean,
            "Whether a replica outside the ISR may become leader, at the risk of losing \
             records. Files enable it only if all that set it agree.",
        )
        .default("false")
        .high()
        .cluster_wide(),
    ],
    noted!(
        NO_JAVA,
        key(
            "alter.config.policy.class.name",
            Kind::Class,
            "A Java class that may reject configuration changes.",
        )
        .low(),
        key(
            "create.topic.policy.class.name",
            Kind::Class,
            "A Java class that may reject new topics."
        )
        .low(),
    ),
    noted!(
        NOTHING_TO_SWEEP,
        key(
            "delete.records.purgatory.purge.interval.requests",
            Kind::Int,
            "Completed DeleteRecords requests between two purgatory purges.",
        )
        .default("1"),
        key(
            "fetch.purgatory.purge.interval.requests",
            Kind::Int,
            "Completed fetch requests between two purgatory purges.",
        )
        .default("1000"),
        key(
            "producer.purgatory.purge.interval.requests",
            Kind::Int,
            "Completed produce requests between two purgatory purges.",
        )
        .default("1000"),
    ),
    &[
        key(
            "log.cleaner.backoff.ms",
            Kind::Long,
            "How long the log cleaner sleeps when it has nothing to compact.",
        )
        .default("15000")
        .at_least(0)
        .cluster_wide(),
        key(
            "log.cleaner.dedupe.buffer.size",
            Kind::Long,
            "Memory limit that all cleaner threads share; three quarters are for the key maps.",
        )
        .default("134217728")
        .cluster_wide(),
        key(
            "log.cleaner.delete.retention.ms",
            Kind::Long,
            "How long a tombstone is kept in a compacted topic.",
        )
        .default("86400000")
        .at_least(0)
        .cluster_wide(),
        key("log.cleaner.enable", Kind::Boolean, "Whether the log cleaner runs.").default("true"),
        key(
            "log.cleaner.io.buffer.load.factor",
            Kind::Double,
            "Maximum load factor of the cleaner's key map.",
        )
        .default("0.9")
        .cluster_wide(),
        key(
            "log.cleaner.io.buffer.size",
            Kind::Int,
            "Memory that all cleaner threads share for I/O buffers.",
        )
        .default("524288")
        .at_least(0)
        .cluster_wide(),
        key(
            "log.cleaner.io.max.bytes.per.second",
            Kind::Double,
            "I/O throttle of the log cleaner, in bytes per second.",
        )
        .default("1.7976931348623157E308")
        .cluster_wide(),
        key(
            "log.cleaner.max.compaction.lag.ms",
            Kind::Long,
            "How long a record may stay uncompacted before its log must be compacted.",
        )
        .default("9223372036854775807")
        .at_least(1)
        .cluster_wide(),
        key(
            "log.cleaner.min.cleanable.ratio",
            Kind::Double,
            "Uncompacted fraction of a log at which it is compacted.",
        )
        .default("0.5")
        .rule(Rule::Fraction(0.0, 1.0))
        .cluster_wide(),
        key(
            "log.cleaner.min.compaction.lag.ms",
            Kind::Long,
            "Minimum age of a record before compaction may remove it.",
        )
        .default("0")
        .at_least(0)
        .cluster_wide(),
        key("log.cleaner.threads", Kind::Int, "How many logs are compacted at a time.")
            .default("1")
            .at_least(0)
            .cluster_wide(),
    ],
    noted!(
        ONE_BROKER,
        key(
            "log.dir.failure.timeout.ms",
            Kind::Long,
            "How long a broker may be unable to report a failed directory before it stops.",
        )
        .default("30000")
        .at_least(1)
        .low(),
        key(
            "unclean.leader.election.interval.ms",
            Kind::Long,
            "Interval between checks whether an unclean election is needed.",
        )
        .default("300000")
        .at_least(1)
        .internal(),
    ),
];
