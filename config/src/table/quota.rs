//! Keys about quotas and metrics.

use super::notes::{NO_JAVA, NO_REPORTERS, NO_SAMPLES};
use crate::definition::{Definition, Kind, MayBeEmpty, Rule, key};

pub(super) static KEYS: &[&[Definition]] = &[
    &[key(
        "client.quota.callback.class",
        Kind::Class,
        "A Java class that determines client quotas.",
    )
    .low()
    .noted(NO_JAVA)],
    noted!(
        NO_SAMPLES,
        key(
            "alter.log.dirs.replication.quota.window.num",
            Kind::Int,
            "Sample count for the quota on moving replicas between log directories.",
        )
        .default("11")
        .at_least(1)
        .low(),
        key(
            "alter.log.dirs.replication.quota.window.size.seconds",
            Kind::Int,
            "Sample length for the log directory move quota.",
        )
        .default("1")
        .at_least(1)
        .low(),
    ),
    &[
        key(
            "controller.quota.window.num",
            Kind::Int,
            "How many windows' worth of its controller mutation quota a client may use at once.",
        )
        .default("11")
        .at_least(1)
        .low(),
        key(
            "controller.quota.window.size.seconds",
            Kind::Int,
            "The length of a window of the controller mutation quota.",
        )
        .default("1")
        .at_least(1)
        .low(),
        key("quota.window.num", Kind::Int, "Sample count for client quotas.")
            .default("11")
            .at_least(1)
            .low()
            .noted(NO_SAMPLES),
        key(
            "quota.window.size.seconds",
            Kind::Int,
            "The length of a window of the byte rate and request quotas. A client that was idle \
             may use one window's worth at once.",
        )
        .default("1")
        .at_least(1)
        .low(),
    ],
    noted!(
        NO_REPORTERS,
        key(
            "kafka.metrics.polling.interval.secs",
            Kind::Int,
            "Polling interval of legacy metrics reporters.",
        )
        .default("10")
        .at_least(1)
        .low(),
        key("kafka.metrics.reporters", Kind::List, "Java classes that report legacy metrics.")
            .default("")
            .rule(Rule::Members(&[], MayBeEmpty::Yes))
            .low(),
        key("metric.reporters", Kind::List, "Java classes that report metrics.")
            .default("org.apache.kafka.common.metrics.JmxReporter")
            .rule(Rule::Members(&[], MayBeEmpty::Yes))
            .low()
            .cluster_wide(),
        key("metrics.num.samples", Kind::Int, "Sample count for each metric.")
            .default("2")
            .at_least(1)
            .low(),
        key("metrics.recording.level", Kind::String, "Level of detail of recorded metrics.")
            .default("INFO")
            .low(),
        key("metrics.sample.window.ms", Kind::Long, "Sample length for metrics.")
            .default("30000")
            .at_least(1)
            .low(),
        key("telemetry.max.bytes", Kind::Int, "Size limit for one client telemetry push.")
            .default("1048576")
            .at_least(1)
            .low(),
    ),
];
