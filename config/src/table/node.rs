//! Keys about the node, the cluster and its metadata.

use super::notes::{FINISHED, ONE_BROKER, ONE_VOTER, OWN_SNAPSHOTS};
use crate::definition::{Definition, Kind, MayBeEmpty, Rule, key};

pub(super) static KEYS: &[&[Definition]] = &[
    &[
        key(
            "broker.id",
            Kind::Int,
            "This broker's id, under its pre-KRaft name; must equal node.id if both are set.",
        )
        .default("-1")
        .high(),
        key(
            "broker.rack",
            Kind::String,
            "This broker's rack, for rack-aware replica placement and fetching from a nearby \
             replica.",
        ),
        key(
            "config.providers",
            Kind::List,
            "Names of the config providers that resolve ${name:path:key} in other settings. \
             config.providers.NAME.class selects Kafka's environment, file or directory provider.",
        )
        .default("")
        .rule(Rule::Members(&[], MayBeEmpty::Yes))
        .low()
        .cluster_wide(),
        key(
            "controller.listener.names",
            Kind::List,
            "Names of the controller listeners. The first is opened if other nodes may join.",
        )
        .rule(Rule::Members(&[], MayBeEmpty::No))
        .high(),
        key(
            "controller.quorum.bootstrap.servers",
            Kind::List,
            "The controllers that a node of a cluster contacts first, as host:port. An \
             alternative to controller.quorum.voters.",
        )
        .default("")
        .rule(Rule::Members(&[], MayBeEmpty::Yes))
        .high(),
        key(
            "controller.quorum.voters",
            Kind::List,
            "The voters of a cluster's controller quorum, as id@host:port.",
        )
        .default("")
        .rule(Rule::Members(&[], MayBeEmpty::Yes))
        .high(),
        key(
            "metadata.log.dir",
            Kind::String,
            "Directory of the metadata log. If not set: the entry of log.dirs that already \
             holds it, or else the first entry.",
        )
        .high(),
        key("node.id", Kind::Int, "This node's id in the cluster.").default("1").at_least(0).high(),
        key(
            "process.roles",
            Kind::List,
            "This node's roles in a cluster: broker, controller, or both.",
        )
        .default("broker,controller")
        .rule(Rule::Members(&["broker", "controller"], MayBeEmpty::No))
        .high(),
        key("server.max.startup.time.ms", Kind::Long, "Timeout for broker startup.")
            .default("9223372036854775807")
            .at_least(0)
            .internal()
            .noted("no effect; startup takes as long as loading the logs does."),
        key(
            "broker.heartbeat.interval.ms",
            Kind::Int,
            "Interval between a broker's heartbeats to the controller.",
        )
        .default("2000")
        .noted("no effect; broker heartbeats are exchanged ten times per second."),
        key(
            "broker.session.timeout.ms",
            Kind::Int,
            "How long a broker may miss heartbeats before it is fenced and others take over its \
             partitions, and how long it serves without a controller. A killed broker is fenced at \
             once. Values below 2000 are raised to 2000.",
        )
        .default("9000"),
        key(
            "controlled.shutdown.enable",
            Kind::Boolean,
            "Whether a broker transfers leadership before it stops (controlled shutdown).",
        )
        .default("true"),
    ],
    noted!(
        ONE_BROKER,
        key(
            "controller.socket.timeout.ms",
            Kind::Int,
            "Timeout for requests between the controller and brokers.",
        )
        .default("30000"),
        key(
            "initial.broker.registration.timeout.ms",
            Kind::Int,
            "How long a starting broker tries to register with the controller.",
        )
        .default("60000"),
    ),
    noted!(
        ONE_VOTER,
        key(
            "controller.performance.always.log.threshold.ms",
            Kind::Long,
            "Duration above which a controller event is always logged.",
        )
        .default("2000")
        .at_least(0)
        .internal(),
        key(
            "controller.performance.sample.period.ms",
            Kind::Long,
            "How often the controller's performance is sampled.",
        )
        .default("60000")
        .at_least(100)
        .internal(),
        key(
            "controller.quorum.append.linger.ms",
            Kind::Int,
            "How long metadata records are batched before they are written.",
        )
        .default("25")
        .at_least(0),
        key(
            "controller.quorum.auto.join.enable",
            Kind::Boolean,
            "Whether a new controller becomes a voter automatically.",
        )
        .default("false")
        .low(),
        key(
            "controller.quorum.election.backoff.max.ms",
            Kind::Int,
            "Maximum backoff after an election without a winner.",
        )
        .default("1000")
        .at_least(0)
        .high(),
        key(
            "controller.quorum.election.timeout.ms",
            Kind::Int,
            "How long a candidate waits for votes.",
        )
        .default("1000")
        .at_least(0)
        .high(),
        key(
            "controller.quorum.fetch.max.bytes",
            Kind::Int,
            "Size limit for one metadata fetch between controllers.",
        )
        .default("1048576")
        .at_least(1)
        .low(),
        key(
            "controller.quorum.fetch.snapshot.max.bytes",
            Kind::Int,
            "Size limit for one snapshot fetch between controllers.",
        )
        .default("1048576")
        .at_least(1)
        .low(),
        key(
            "controller.quorum.fetch.timeout.ms",
            Kind::Int,
            "How long a voter waits to hear from the leader before starting an election.",
        )
        .default("2000")
        .at_least(0)
        .high(),
        key(
            "controller.quorum.request.timeout.ms",
            Kind::Int,
            "Timeout for requests between controllers.",
        )
        .default("2000")
        .at_least(0),
        key(
            "controller.quorum.retry.backoff.ms",
            Kind::Int,
            "Backoff before a request between controllers is retried.",
        )
        .default("20")
        .at_least(0)
        .low(),
        key(
            "metadata.max.idle.interval.ms",
            Kind::Int,
            "How often an idle controller writes a record.",
        )
        .default("500")
        .at_least(0)
        .low(),
    ),
    noted!(
        OWN_SNAPSHOTS,
        key(
            "internal.metadata.delete.delay.millis",
            Kind::Long,
            "Delay before old metadata files are removed.",
        )
        .default("60000")
        .low()
        .internal(),
        key(
            "internal.metadata.log.segment.bytes",
            Kind::Int,
            "The size of a metadata segment in tests.",
        )
        .low()
        .internal(),
        key(
            "internal.metadata.max.batch.size.in.bytes",
            Kind::Int,
            "Size limit for a batch of metadata records.",
        )
        .default("8388608")
        .low()
        .internal(),
        key(
            "metadata.log.max.record.bytes.between.snapshots",
            Kind::Long,
            "Bytes of metadata records between two snapshots.",
        )
        .default("20971520")
        .at_least(1)
        .high(),
        key(
            "metadata.log.max.snapshot.interval.ms",
            Kind::Long,
            "The longest time between two metadata snapshots.",
        )
        .default("3600000")
        .at_least(0)
        .high(),
        key("metadata.log.segment.bytes", Kind::Int, "Size limit for a metadata segment.")
            .default("1073741824")
            .at_least(8388608)
            .high(),
        key("metadata.log.segment.ms", Kind::Long, "Age at which a metadata segment is rolled.")
            .default("604800000")
            .high(),
        key(
            "metadata.max.retention.bytes",
            Kind::Long,
            "How much of the metadata log is kept before a snapshot.",
        )
        .default("104857600")
        .high(),
        key(
            "metadata.max.retention.ms",
            Kind::Long,
            "How long the metadata log is kept before a snapshot.",
        )
        .default("604800000")
        .high(),
    ),
    noted!(
        FINISHED,
        key(
            "unstable.api.versions.enable",
            Kind::Boolean,
            "Whether unstable API versions are offered.",
        )
        .default("false")
        .high()
        .internal(),
        key(
            "unstable.feature.versions.enable",
            Kind::Boolean,
            "Whether unstable feature versions can be enabled.",
        )
        .default("false")
        .high()
        .internal(),
    ),
];
