//! Keys about transactions.

use crate::definition::{Definition, Kind, key};

pub(super) static KEYS: &[&[Definition]] = &[
    &[
        key(
            "transaction.abort.timed.out.transaction.cleanup.interval.ms",
            Kind::Int,
            "How often a leader looks for hanging transactions, at most every 10 seconds. Other \
             transactions are aborted when their own timeout ends.",
        )
        .default("10000")
        .at_least(1)
        .low(),
        key(
            "transaction.max.timeout.ms",
            Kind::Int,
            "Upper limit on the timeout that a transaction may request.",
        )
        .default("900000")
        .at_least(1)
        .high(),
        key(
            "transaction.partition.verification.enable",
            Kind::Boolean,
            "Whether each write is verified to belong to an open transaction.",
        )
        .default("true")
        .low()
        .cluster_wide(),
        key(
            "transaction.remove.expired.transaction.cleanup.interval.ms",
            Kind::Int,
            "How often expired transactional ids are removed.",
        )
        .default("3600000")
        .at_least(1)
        .low(),
        key(
            "transaction.state.log.load.buffer.size",
            Kind::Int,
            "Read size used when loading the transaction topic.",
        )
        .default("5242880")
        .at_least(1)
        .high(),
        key(
            "transaction.state.log.min.isr",
            Kind::Int,
            "min.insync.replicas of the transaction topic, capped at its replica count.",
        )
        .default("2")
        .at_least(1)
        .high(),
        key(
            "transaction.state.log.num.partitions",
            Kind::Int,
            "Partition count of the transaction topic.",
        )
        .default("50")
        .at_least(1)
        .high(),
        key(
            "transaction.state.log.replication.factor",
            Kind::Short,
            "Replication factor of the transaction topic, capped at the broker count.",
        )
        .default("3")
        .at_least(1)
        .high(),
        key(
            "transaction.state.log.segment.bytes",
            Kind::Int,
            "The segment size of the transaction topic. Ottla caps it at 16 MiB.",
        )
        .default("104857600")
        .at_least(1)
        .high(),
        key(
            "transactional.id.expiration.ms",
            Kind::Int,
            "How long an unused transactional id is remembered.",
        )
        .default("604800000")
        .at_least(1)
        .high(),
    ],
    noted!(
        "no effect; a write waits for the previous transaction instead of retrying.",
        key(
            "add.partitions.to.txn.retry.backoff.max.ms",
            Kind::Int,
            "Maximum backoff before adding a partition to a transaction is retried.",
        )
        .default("100")
        .at_least(0)
        .high(),
        key(
            "add.partitions.to.txn.retry.backoff.ms",
            Kind::Int,
            "Initial backoff before adding a partition to a transaction is retried.",
        )
        .default("20")
        .at_least(1)
        .high(),
    ),
    noted!(
        "no effect yet; two-phase commit (KIP-939) is not supported.",
        key(
            "transaction.two.phase.commit.enable",
            Kind::Boolean,
            "Whether transactions may be part of a two-phase commit.",
        )
        .default("false")
        .low(),
    ),
];
