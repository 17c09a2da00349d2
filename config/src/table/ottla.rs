//! Ottla's own keys.

use crate::definition::{Definition, Kind, Rule, key};

pub(super) static KEYS: &[Definition] = &[
    key(
        "ottla.backup.enable",
        Kind::Boolean,
        "Whether all topics and the metadata are continuously copied to ottla.remote.url. Give all \
         nodes the same value. The last restore points expire only if it is set to false.",
    )
    .default("false"),
    key(
        "ottla.backup.interval.ms",
        Kind::Long,
        "How often a restore point is taken, if anything has changed.",
    )
    .default("10000")
    .between(100, 86_400_000),
    key(
        "ottla.backup.retention.ms",
        Kind::Long,
        "How far back a restore is possible. While backup is on, the newest point never expires.",
    )
    .default("604800000")
    .at_least(1000),
    key(
        "ottla.balancer.dead.broker.ms",
        Kind::Long,
        "How long a broker must be down before the balancer replaces its replicas.",
    )
    .default("900000")
    .at_least(0)
    .cluster_wide(),
    key(
        "ottla.balancer.excluded.topics",
        Kind::String,
        "The topics that the balancer never moves, separated by commas. A name may end in a star.",
    )
    .cluster_wide(),
    key("ottla.balancer.interval.ms", Kind::Long, "How often the balancer checks the cluster.")
        .default("10000")
        .between(100, 86_400_000)
        .cluster_wide(),
    key(
        "ottla.balancer.max.disk.percent",
        Kind::Int,
        "How full the balancer makes a disk. It goes further only where other programs fill the \
         disk, and the logs can still double.",
    )
    .default("80")
    .between(1, 100)
    .cluster_wide(),
    key(
        "ottla.balancer.mode",
        Kind::String,
        "Which replicas move by themselves. off: none. heal: those on dead brokers, in shared \
         racks and on full disks. balance: also those that fill new brokers and disks. If not \
         set: heal in a new cluster, off in one that was upgraded or taken over.",
    )
    .rule(Rule::OneOf(&["off", "heal", "balance"]))
    .cluster_wide(),
    key(
        "ottla.balancer.settle.ms",
        Kind::Long,
        "How long the balancer waits after a broker has started. Capped at \
         ottla.balancer.dead.broker.ms.",
    )
    .default("20000")
    .at_least(0)
    .cluster_wide(),
    key(
        "ottla.cluster.id",
        Kind::String,
        "The cluster id, used when a data directory is new. If not set: a random id. The \
         environment variable CLUSTER_ID also sets it.",
    )
    .rule(Rule::NonEmptyText),
    key(
        "ottla.connect.allowed.paths",
        Kind::String,
        "The files and directories that connectors may read and write, separated by commas. If \
         not set: none.",
    ),
    key(
        "ottla.connect.allowed.variables",
        Kind::String,
        "The environment variables that connector settings may refer to, separated by commas. A \
         name may end in a star. If not set: none.",
    ),
    key(
        "ottla.connect.secret",
        Kind::Password,
        "The key that encrypts the passwords of connectors, the same on all nodes. If not set: a \
         random key, stored as a cluster-wide setting at first use.",
    )
    .cluster_wide(),
    key(
        "ottla.controller.plaintext.fallback",
        Kind::Boolean,
        "Whether a controller listener that uses SSL also accepts and makes PLAINTEXT \
         connections. Set it only while a running cluster changes to TLS.",
    )
    .default("false"),
    key(
        "ottla.cores",
        Kind::Int,
        "How many CPU cores the broker uses, with one thread each; 0 means all available cores.",
    )
    .default("0")
    .between(0, 1024),
    key(
        "ottla.cores.min.active",
        Kind::Int,
        "The fewest threads onto which the work of all cores is packed under low load, which \
         saves wake-ups. The number of cores, or more, keeps every thread active.",
    )
    .default("1")
    .between(1, 1024),
    key(
        "ottla.disk.min.free.bytes",
        Kind::Long,
        "When a log directory's disk has less free space than this, writes are rejected until \
         space recovers; reads and deletes continue. Capped at a sixteenth of the disk.",
    )
    .default("67108864")
    .at_least(0),
    key(
        "ottla.disk.reserve.bytes",
        Kind::Long,
        "Size of the file ottla.reserve in each log directory. It reserves space for the \
         broker's essential writes when other programs fill the disk. Capped at a sixteenth of \
         the disk.",
    )
    .default("8388608")
    .at_least(0),
    key(
        "ottla.fsync.enable",
        Kind::Boolean,
        "Whether records are on the leader's disk before they are acknowledged with acks=all or \
         given to consumers. If false, a power loss can take them. A topic may override it.",
    )
    .default("true")
    .cluster_wide(),
    key(
        "ottla.http.advertised.url",
        Kind::String,
        "The URL at which clients reach this node's HTTP server, with a proxy's prefix, for the \
         base_uri of consumer instances. If not set: taken from each request.",
    ),
    key(
        "ottla.http.allowed.hosts",
        Kind::String,
        "Further names by which HTTP clients address this node, separated by commas; * allows \
         all. IP addresses, names without a dot and the node's own names are always allowed, \
         and with logins every name is.",
    ),
    key(
        "ottla.http.export.enable",
        Kind::Boolean,
        "Whether the HTTP API and the console offer a topic's records as a file.",
    )
    .default("true"),
    key(
        "ottla.http.listener",
        Kind::String,
        "Address of the console, the schema registry and the HTTP API, as http://host:port; with \
         https:// it uses TLS, as the listener HTTP. If not set: disabled, but ottla start \
         without a property file or security settings uses http://127.0.0.1:8081.",
    ),
    key(
        "ottla.http.listener.required",
        Kind::Boolean,
        "Whether startup fails if the port of ottla.http.listener is taken. If false, the broker \
         warns and runs without HTTP.",
    )
    .default("true"),
    key(
        "ottla.http.login.listener.name",
        Kind::String,
        "The SASL listener whose users and tokens are valid over HTTP. If not set: the first one, \
         with the inter-broker listener last.",
    )
    .rule(Rule::NonEmptyText),
    key("ottla.http.max.body.bytes", Kind::Int, "The largest body of an HTTP request.")
        .default("16777216")
        .between(1024, 1_073_741_824),
    key(
        "ottla.http.oidc.audience",
        Kind::String,
        "The audience of the identity provider's access tokens with which programs log in over \
         HTTP. If not set: none is accepted.",
    ),
    key(
        "ottla.http.oidc.client.id",
        Kind::String,
        "The console's client id at the identity provider.",
    ),
    key(
        "ottla.http.oidc.client.secret",
        Kind::Password,
        "That client's secret. If not set: a public client.",
    ),
    key(
        "ottla.http.oidc.groups.claim",
        Kind::String,
        "The claim that lists a user's groups, which ACLs name as Group:NAME. If not set: nobody \
         is in a group.",
    ),
    key(
        "ottla.http.oidc.issuer",
        Kind::String,
        "The URL of an OpenID Connect provider, for single sign-on to the console.",
    ),
    key("ottla.http.oidc.scope", Kind::String, "The scopes that single sign-on requests.")
        .default("openid profile email"),
    key(
        "ottla.http.oidc.truststore.location",
        Kind::String,
        "A PEM file of CAs for the provider. If not set: the system's.",
    ),
    key(
        "ottla.http.oidc.user.claim",
        Kind::String,
        "The claim of the ID token that names the user.",
    )
    .default("sub")
    .rule(Rule::NonEmptyText),
    key("ottla.http.oidc.user.prefix", Kind::String, "What precedes that claim in the user name."),
    key(
        "ottla.http.read.only",
        Kind::Boolean,
        "Whether this node rejects every HTTP request that would change something.",
    )
    .default("false"),
    key("ottla.http.session.ms", Kind::Long, "How long a login to the console lasts.")
        .default("28800000")
        .at_least(1000),
    key(
        "ottla.http.session.secret",
        Kind::Password,
        "The key that signs sessions of single sign-on, the same on all nodes. If not set: a \
         random key, stored as a cluster-wide setting at first use.",
    )
    .cluster_wide(),
    key(
        "ottla.jaas.file",
        Kind::String,
        "The JAAS file for SASL listeners that have no sasl.jaas.config. The option \
         -Djava.security.auth.login.config in KAFKA_OPTS also sets it.",
    )
    .rule(Rule::NonEmptyText),
    key(
        "ottla.log.dir",
        Kind::String,
        "Directory where the broker also writes its own log, one file per day. If not set: no \
         files; with -daemon: LOG_DIR, or logs.",
    )
    .rule(Rule::NonEmptyText),
    key(
        "ottla.log.files",
        Kind::Int,
        "How many files to keep in ottla.log.dir. The oldest is deleted on rotation.",
    )
    .default("14")
    .between(1, 10_000),
    key("ottla.log.format", Kind::String, "Format of the broker's own log: text or json.")
        .default("text")
        .rule(Rule::OneOf(&["text", "json"])),
    key(
        "ottla.log.level",
        Kind::String,
        "Level of the broker's own log: error, warn, info, debug, trace, or directives in \
         RUST_LOG syntax. RUST_LOG overrides it.",
    )
    .default("info")
    .cluster_wide(),
    key(
        "ottla.metadata.level.auto.upgrade",
        Kind::Boolean,
        "Whether the cluster raises its metadata level by itself once all nodes support a higher \
         one.",
    )
    .default("true"),
    key(
        "ottla.metrics.listener",
        Kind::String,
        "HTTP address for Prometheus metrics and health checks, as host:port or :port; with \
         https:// in front it uses TLS, as the listener METRICS. If not set: disabled. Anyone who \
         can connect can read topic and group names.",
    ),
    key(
        "ottla.metrics.partitions",
        Kind::Int,
        "Limit on the partitions, and on the group offsets, that metrics report individually. \
         Above it, metrics are aggregated by topic and group, and only problems are reported \
         individually.",
    )
    .default("250")
    .between(0, 1_000_000),
    key(
        "ottla.missing.logs",
        Kind::String,
        "What startup does when logs listed in the metadata are missing. refuse: fail to start. \
         recreate (or make-anew): create those partitions again, empty. Set it for a single \
         start, with --override.",
    )
    .default("refuse")
    .rule(Rule::OneOf(&["refuse", "recreate", "make-anew"])),
    key(
        "ottla.reassignment.command.rate",
        Kind::Long,
        "Written by --throttle of ottla cluster balance and decommission. It overrides \
         ottla.reassignment.rate until their reassignments have completed.",
    )
    .at_least(1)
    .cluster_wide(),
    key(
        "ottla.reassignment.rate",
        Kind::Long,
        "The bytes per second that each broker sends, and receives, for replicas that are being \
         added. If not set: 50 MB for the balancer's moves, and no limit for others.",
    )
    .at_least(1)
    .cluster_wide(),
    key(
        "ottla.reassignment.saved.throttles",
        Kind::String,
        "Written by ottla cluster balance and decommission: the throttles that they restore when \
         their reassignments have completed.",
    )
    .cluster_wide(),
    key(
        "ottla.recovery.checkpoint.interval.ms",
        Kind::Long,
        "How often a log that is written to is fsynced in the background, so that the start after \
         a crash need not read it again. Busy logs wait a sixth as long, and nearly idle ones ten \
         times.",
    )
    .default("60000")
    .at_least(1),
    key(
        "ottla.remote.instance.credentials.enable",
        Kind::Boolean,
        "Whether the EC2 instance metadata service is asked for credentials if the environment \
         names none.",
    )
    .default("false"),
    key(
        "ottla.remote.url",
        Kind::String,
        "The store for backups and tiered storage, the same on all nodes: s3://bucket/prefix or \
         file:///directory. Credentials, region and endpoint come from the AWS variables.",
    ),
    key(
        "ottla.request.memory.bytes",
        Kind::Long,
        "Memory budget in bytes for all in-flight requests and their responses, when \
         queued.max.request.bytes sets no limit. Connections wait while it is exhausted. \
         Unless set, it rises to 1/32 of the memory of a large machine or container.",
    )
    .default("268435456")
    .at_least(1_048_576),
    key(
        "ottla.scram.bootstrap.file",
        Kind::String,
        "A file with hashed SCRAM credentials, which are created at startup if the cluster has \
         never had any. If not set: the file that ottla storage format --add-scram writes.",
    )
    .rule(Rule::NonEmptyText),
    key(
        "ottla.scrub.bytes.per.second",
        Kind::Long,
        "The rate at which the scrubber reads this broker's logs to find damage.",
    )
    .default("8388608")
    .at_least(1)
    .cluster_wide(),
    key(
        "ottla.scrub.interval.ms",
        Kind::Long,
        "The pause between two passes of the scrubber; 0 leaves only those of ottla scrub.",
    )
    .default("86400000")
    .at_least(0)
    .cluster_wide(),
    key(
        "ottla.scram.bootstrap.users",
        Kind::Password,
        "SCRAM users as name=password, separated by commas, which are created at startup if the \
         cluster has never had any.",
    ),
    key(
        "ottla.share.memory.bytes",
        Kind::Long,
        "Memory budget in bytes for the unfinished records that the queues of a broker track.",
    )
    .default("268435456")
    .at_least(1)
    .cluster_wide(),
    key(
        "ottla.queue.max.expired.bytes",
        Kind::Long,
        "How much of a partition's unfinished jobs or dead letters may be older than the default \
         retention before it refuses new records; -1 is no limit. A topic may override it.",
    )
    .default("4294967296")
    .at_least(-1)
    .cluster_wide(),
    key(
        "ottla.share.partition.max.delayed.records",
        Kind::Int,
        "How many delayed records a share group tracks per partition before it stops reading.",
    )
    .default("2000000")
    .at_least(1)
    .cluster_wide(),
    key(
        "ottla.transaction.in.doubt.resolution",
        Kind::String,
        "What happens to a transaction whose outcome a loss of writes has left in doubt: wait, \
         commit, abort, or recorded (as its coordinator has decided, after Kafka was killed).",
    )
    .default("wait")
    .rule(Rule::OneOf(&["wait", "commit", "abort", "recorded"]))
    .cluster_wide(),
    key(
        "ottla.transactional.id.memory.bytes",
        Kind::Long,
        "Memory budget in bytes for the transactional ids of the cluster, divided evenly among \
         the partitions of the transaction topic. New ids beyond it are rejected.",
    )
    .default("2147483648")
    .at_least(1),
    key(
        "ottla.unknown.logs",
        Kind::String,
        "What startup does with logs whose topics are not in the metadata. refuse: fail to \
         start. import (or take-in): make them topics. quarantine (or set-aside): rename their \
         directories. Set it for a single start, with --override.",
    )
    .default("refuse")
    .rule(Rule::OneOf(&["refuse", "import", "quarantine", "take-in", "set-aside"])),
    key(
        "ottla.zookeeper.allow.unauthorized.writes",
        Kind::Boolean,
        "Whether zookeeper.connect may be set together with an authorizer. Changes that tools \
         write to ZooKeeper are then applied without any check of the ACLs.",
    )
    .default("false"),
];
