//! Topic keys, and the broker keys that they fall back on.

use super::notes::{GROWING_FILES, ONE_LZ4_LEVEL};
use crate::definition::{Definition, Kind, MayBeEmpty, Rule, Scope, hours, key, minutes, same};

const TOPIC_NAME_STRATEGY: &str = "io.confluent.kafka.serializers.subject.TopicNameStrategy";
const SUBJECT_STRATEGIES: Rule = Rule::OneOf(&[
    TOPIC_NAME_STRATEGY,
    "io.confluent.kafka.serializers.subject.RecordNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
    "TopicNameStrategy",
    "RecordNameStrategy",
    "TopicRecordNameStrategy",
]);

pub(super) static KEYS: &[Definition] = &[
    key(
        "cleanup.policy",
        Kind::List,
        "Cleanup policy for old segments: delete (by retention), compact, both, or empty for none.",
    )
    .default("delete")
    .rule(Rule::Members(&["compact", "delete"], MayBeEmpty::Yes))
    .scope(Scope::Topic)
    .synonyms(&[same("log.cleanup.policy")]),
    key(
        "compression.gzip.level",
        Kind::Int,
        "The gzip level used when the broker compresses; -1 is gzip's default.",
    )
    .default("-1")
    .rule(Rule::BetweenOr(1, 9, -1))
    .scope(Scope::Topic)
    .synonyms(&[same("compression.gzip.level")]),
    key("compression.lz4.level", Kind::Int, "The lz4 level used when the broker compresses.")
        .default("9")
        .between(1, 17)
        .scope(Scope::Topic)
        .synonyms(&[same("compression.lz4.level")])
        .noted(ONE_LZ4_LEVEL),
    key(
        "compression.type",
        Kind::String,
        "How record batches are stored: as the producer sent them (producer), uncompressed, or \
         compressed with this codec.",
    )
    .default("producer")
    .rule(Rule::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]))
    .scope(Scope::Topic)
    .synonyms(&[same("compression.type")]),
    key("compression.zstd.level", Kind::Int, "The zstd level used when the broker compresses.")
        .default("3")
        .between(-131072, 22)
        .scope(Scope::Topic)
        .synonyms(&[same("compression.zstd.level")]),
    key(
        "confluent.key.schema.validation",
        Kind::Boolean,
        "Whether a key must carry the id of a schema that is registered under its subject.",
    )
    .default("false")
    .scope(Scope::Topic),
    key(
        "confluent.key.subject.name.strategy",
        Kind::String,
        "How validation names the subject of a key: by topic, by record type, or by both.",
    )
    .default(TOPIC_NAME_STRATEGY)
    .rule(SUBJECT_STRATEGIES)
    .scope(Scope::Topic),
    key(
        "confluent.value.schema.validation",
        Kind::Boolean,
        "Whether a value must carry the id of a schema that is registered under its subject.",
    )
    .default("false")
    .scope(Scope::Topic),
    key(
        "confluent.value.subject.name.strategy",
        Kind::String,
        "How validation names the subject of a value: by topic, by record type, or by both.",
    )
    .default(TOPIC_NAME_STRATEGY)
    .rule(SUBJECT_STRATEGIES)
    .scope(Scope::Topic),
    key(
        "delete.retention.ms",
        Kind::Long,
        "How long a tombstone is kept after the compaction that first sees it.",
    )
    .default("86400000")
    .at_least(0)
    .scope(Scope::Topic)
    .synonyms(&[same("log.cleaner.delete.retention.ms")]),
    key(
        "file.delete.delay.ms",
        Kind::Long,
        "Delay before the files of a deleted segment are removed from disk.",
    )
    .default("60000")
    .at_least(0)
    .scope(Scope::Topic)
    .synonyms(&[same("log.segment.delete.delay.ms")]),
    key("flush.messages", Kind::Long, "Flush (fsync) the log after this many records.")
        .default("9223372036854775807")
        .at_least(1)
        .scope(Scope::Topic)
        .synonyms(&[same("log.flush.interval.messages")]),
    key("flush.ms", Kind::Long, "How long records may stay unflushed.")
        .default("9223372036854775807")
        .at_least(0)
        .scope(Scope::Topic)
        .synonyms(&[same("log.flush.interval.ms"), same("log.flush.scheduler.interval.ms")]),
    key(
        "follower.replication.throttled.replicas",
        Kind::List,
        "Replicas throttled on the follower side: *, or partition:broker pairs.",
    )
    .default("")
    .rule(Rule::ThrottledReplicas)
    .scope(Scope::Topic),
    key("index.interval.bytes", Kind::Int, "Bytes of records between two index entries.")
        .default("4096")
        .at_least(0)
        .scope(Scope::Topic)
        .synonyms(&[same("log.index.interval.bytes")]),
    key(
        "internal.segment.bytes",
        Kind::Int,
        "Segment size for tests; may be below the usual minimum.",
    )
    .internal()
    .scope(Scope::Topic),
    key(
        "leader.replication.throttled.replicas",
        Kind::List,
        "Replicas throttled on the leader side: *, or partition:broker pairs.",
    )
    .default("")
    .rule(Rule::ThrottledReplicas)
    .scope(Scope::Topic),
    key("local.retention.bytes", Kind::Long, "How much of a tiered log stays on the broker.")
        .default("-2")
        .at_least(-2)
        .scope(Scope::Topic)
        .synonyms(&[same("log.local.retention.bytes")]),
    key("local.retention.ms", Kind::Long, "How long records of a tiered log stay on the broker.")
        .default("-2")
        .at_least(-2)
        .scope(Scope::Topic)
        .synonyms(&[same("log.local.retention.ms")]),
    key(
        "max.compaction.lag.ms",
        Kind::Long,
        "Age of a record at which its segment is rolled and compacted, whatever the dirty ratio.",
    )
    .default("9223372036854775807")
    .at_least(1)
    .scope(Scope::Topic)
    .synonyms(&[same("log.cleaner.max.compaction.lag.ms")]),
    key(
        "max.decompressed.message.bytes",
        Kind::Int,
        "Size limit for a produced record in a compressed batch, after decompression.",
    )
    .default("2147483639")
    .between(1, 2_147_483_639)
    .scope(Scope::Topic)
    .synonyms(&[same("max.decompressed.message.bytes")]),
    key("max.message.bytes", Kind::Int, "Size limit for a record batch, after compression.")
        .default("1048588")
        .at_least(0)
        .scope(Scope::Topic)
        .synonyms(&[same("message.max.bytes")]),
    key(
        "message.timestamp.after.max.ms",
        Kind::Long,
        "How far a record's timestamp may be ahead of the broker's clock.",
    )
    .default("3600000")
    .at_least(0)
    .scope(Scope::Topic)
    .synonyms(&[same("log.message.timestamp.after.max.ms")]),
    key(
        "message.timestamp.before.max.ms",
        Kind::Long,
        "How far a record's timestamp may be behind the broker's clock.",
    )
    .default("9223372036854775807")
    .at_least(0)
    .scope(Scope::Topic)
    .synonyms(&[same("log.message.timestamp.before.max.ms")]),
    key(
        "message.timestamp.type",
        Kind::String,
        "Source of record timestamps: the producer (CreateTime) or the broker (LogAppendTime).",
    )
    .default("CreateTime")
    .rule(Rule::OneOf(&["CreateTime", "LogAppendTime"]))
    .scope(Scope::Topic)
    .synonyms(&[same("log.message.timestamp.type")]),
    key(
        "min.cleanable.dirty.ratio",
        Kind::Double,
        "Uncompacted fraction of the log at which it is compacted.",
    )
    .default("0.5")
    .rule(Rule::Fraction(0.0, 1.0))
    .scope(Scope::Topic)
    .synonyms(&[same("log.cleaner.min.cleanable.ratio")]),
    key(
        "min.compaction.lag.ms",
        Kind::Long,
        "Minimum age of a record before compaction may remove it.",
    )
    .default("0")
    .at_least(0)
    .scope(Scope::Topic)
    .synonyms(&[same("log.cleaner.min.compaction.lag.ms")]),
    key(
        "min.insync.replicas",
        Kind::Int,
        "Minimum ISR size required for a write with acks=all. If unset: 2 with 3 or more replicas.",
    )
    .default("1")
    .at_least(1)
    .scope(Scope::Topic)
    .synonyms(&[same("min.insync.replicas")]),
    key(
        "ottla.backup.exclude",
        Kind::Boolean,
        "Whether the topic's records are left out of the backup. A restore brings it back empty.",
    )
    .default("false")
    .scope(Scope::Topic),
    key(
        "ottla.fsync.enable",
        Kind::Boolean,
        "Whether records are on the leader's disk before they are acknowledged with acks=all or \
         given to consumers. If false, a power loss can take them.",
    )
    .default("true")
    .scope(Scope::Topic)
    .synonyms(&[same("ottla.fsync.enable")]),
    key(
        "ottla.key.payload.validation",
        Kind::Boolean,
        "Like confluent.key.schema.validation, and the key must also match that schema.",
    )
    .default("false")
    .scope(Scope::Topic),
    key(
        "ottla.value.payload.validation",
        Kind::Boolean,
        "Like confluent.value.schema.validation, and the value must also match that schema.",
    )
    .default("false")
    .scope(Scope::Topic),
    key(
        "errors.deadletterqueue.group.enable",
        Kind::Boolean,
        "Whether share groups may write their dead letters to this topic.",
    )
    .default("false")
    .scope(Scope::Topic),
    key(
        "ottla.delayed.delivery.enable",
        Kind::Boolean,
        "Whether all share groups hold a record back until the time in its ottla.deliver.at \
         header. If not set: only queues do.",
    )
    .default("false")
    .scope(Scope::Topic),
    key(
        "ottla.queue.max.expired.bytes",
        Kind::Long,
        "How much of a partition's unfinished jobs or dead letters may be older than the default \
         retention before it refuses new records; -1 is no limit, and -2 the broker's value.",
    )
    .default("4294967296")
    .at_least(-2)
    .scope(Scope::Topic)
    .synonyms(&[same("ottla.queue.max.expired.bytes")]),
    key(
        "preallocate",
        Kind::Boolean,
        "Whether new segment files are preallocated to their full size.",
    )
    .default("false")
    .scope(Scope::Topic)
    .synonyms(&[same("log.preallocate")])
    .noted(GROWING_FILES),
    key(
        "remote.copy.lag.bytes",
        Kind::Long,
        "How many newer bytes make a closed segment due for tiering; -1 is the local retention.",
    )
    .default("-1")
    .at_least(-1)
    .scope(Scope::Topic)
    .synonyms(&[same("log.remote.copy.lag.bytes")]),
    key(
        "remote.copy.lag.ms",
        Kind::Long,
        "The age at which a closed segment is due for tiering; -1 is the local retention.",
    )
    .default("0")
    .at_least(-1)
    .scope(Scope::Topic)
    .synonyms(&[same("log.remote.copy.lag.ms")]),
    key("remote.log.copy.disable", Kind::Boolean, "Whether copying to tiered storage is stopped.")
        .default("false")
        .scope(Scope::Topic),
    key(
        "remote.log.delete.on.disable",
        Kind::Boolean,
        "Whether tiered data is deleted when tiering is switched off.",
    )
    .default("false")
    .scope(Scope::Topic),
    key("remote.storage.enable", Kind::Boolean, "Whether the topic uses tiered storage.")
        .default("false")
        .scope(Scope::Topic),
    key(
        "retention.bytes",
        Kind::Long,
        "How large a partition's log may grow before its oldest segments are deleted; \
         -1 is no limit.",
    )
    .default("-1")
    .scope(Scope::Topic)
    .synonyms(&[same("log.retention.bytes")]),
    key("retention.ms", Kind::Long, "How long segments are kept; -1 is forever.")
        .default("604800000")
        .at_least(-1)
        .scope(Scope::Topic)
        .synonyms(&[
            same("log.retention.ms"),
            minutes("log.retention.minutes"),
            hours("log.retention.hours"),
        ]),
    key("segment.bytes", Kind::Int, "Size limit for a segment file.")
        .default("1073741824")
        .at_least(1048576)
        .scope(Scope::Topic)
        .synonyms(&[same("log.segment.bytes")]),
    key(
        "segment.index.bytes",
        Kind::Int,
        "Size limit for an index file; reaching it rolls the segment.",
    )
    .default("10485760")
    .at_least(4)
    .scope(Scope::Topic)
    .synonyms(&[same("log.index.size.max.bytes")]),
    key("segment.jitter.ms", Kind::Long, "Upper bound on the random jitter taken off segment.ms.")
        .default("0")
        .at_least(0)
        .scope(Scope::Topic)
        .synonyms(&[same("log.roll.jitter.ms"), hours("log.roll.jitter.hours")]),
    key("segment.ms", Kind::Long, "Age at which a segment is rolled.")
        .default("604800000")
        .at_least(1)
        .scope(Scope::Topic)
        .synonyms(&[same("log.roll.ms"), hours("log.roll.hours")]),
    key(
        "unclean.leader.election.enable",
        Kind::Boolean,
        "Whether a replica outside the ISR may become leader, at the risk of losing records.",
    )
    .default("false")
    .scope(Scope::Topic)
    .synonyms(&[same("unclean.leader.election.enable")]),
];
