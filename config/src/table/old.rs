//! Keys that exist only in Kafka releases before 4.0.

use crate::definition::{Definition, Kind, old, translated, zookeeper};

const NO_PROTOCOL_VERSION: &str =
    "no effect; clients and brokers negotiate versions automatically.";
const NO_FORMAT_VERSION: &str = "no effect; records are always written in message format 2.";
const NO_BROKER_QUOTA: &str = "no effect, except that a takeover imports it as the default \
     quota of client ids; set quotas with ottla configs.";
const NO_ENCODER: &str =
    "no effect; dynamic settings are kept in the metadata log, which needs no password encoder.";
const NO_HANDOVER: &str = "no effect; controlled shutdown transfers leadership without retries.";
const ALWAYS_NEW: &str = "no effect; there is only one group coordinator.";

pub(super) static KEYS: &[Definition] = &[
    translated(
        "zookeeper.connect",
        Kind::String,
        "The ZooKeeper servers in which brokers find each other, as host:port,host:port/chroot.",
    ),
    translated(
        "zookeeper.connection.timeout.ms",
        Kind::Int,
        "How long a new broker waits for a ZooKeeper on loopback before it starts alone.",
    ),
    translated("zookeeper.session.timeout.ms", Kind::Int, "The ZooKeeper session timeout."),
    translated("port", Kind::Int, "The port to listen on; now part of listeners.")
        .default("9092")
        .between(0, 65_535),
    translated("host.name", Kind::String, "The host to listen on; now part of listeners.")
        .default(""),
    translated(
        "advertised.host.name",
        Kind::String,
        "The host advertised to clients; now part of advertised.listeners.",
    ),
    translated(
        "advertised.port",
        Kind::Int,
        "The port advertised to clients; now part of advertised.listeners.",
    )
    .between(0, 65_535),
    translated(
        "log.message.timestamp.difference.max.ms",
        Kind::Long,
        "How far a record's timestamp may be from the broker's clock; now two keys, one for each \
         direction.",
    )
    .at_least(0),
    old(
        "inter.broker.protocol.version",
        Kind::String,
        "The protocol version used between brokers.",
        NO_PROTOCOL_VERSION,
    ),
    old(
        "log.message.format.version",
        Kind::String,
        "The release whose record format was written.",
        NO_FORMAT_VERSION,
    ),
    old(
        "log.message.downconversion.enable",
        Kind::Boolean,
        "Whether records were down-converted for old consumers.",
        "no effect; records are always converted for old consumers.",
    ),
    old(
        "offsets.commit.required.acks",
        Kind::Short,
        "The acks required for an offset commit.",
        "no effect; an offset commit always waits for the whole ISR.",
    ),
    translated(
        "broker.id.generation.enable",
        Kind::Boolean,
        "Whether a new broker with zookeeper.connect and without an id gets one from ZooKeeper.",
    )
    .default("true"),
    translated("reserved.broker.max.id", Kind::Int, "Generated broker ids are above this number.")
        .default("1000"),
    old(
        "control.plane.listener.name",
        Kind::String,
        "The listener between controller and brokers.",
        "no effect; the controller is part of this process.",
    ),
    old(
        "controlled.shutdown.max.retries",
        Kind::Int,
        "Retry limit for controlled shutdown.",
        NO_HANDOVER,
    ),
    old(
        "controlled.shutdown.retry.backoff.ms",
        Kind::Long,
        "Backoff between controlled shutdown retries.",
        NO_HANDOVER,
    ),
    old(
        "leader.imbalance.per.broker.percentage",
        Kind::Int,
        "The tolerated leader imbalance per broker.",
        "no effect; all preferred leaders are restored, see \
         leader.imbalance.check.interval.seconds.",
    ),
    old(
        "metadata.log.segment.min.bytes",
        Kind::Int,
        "The smallest size of a metadata segment in tests.",
        "no effect; Ottla snapshots the metadata log on its own schedule.",
    ),
    old(
        "quota.producer.default",
        Kind::Long,
        "Default produce quota, in bytes per second.",
        NO_BROKER_QUOTA,
    ),
    old(
        "quota.consumer.default",
        Kind::Long,
        "Default fetch quota, in bytes per second.",
        NO_BROKER_QUOTA,
    ),
    old(
        "auto.include.jmx.reporter",
        Kind::Boolean,
        "Whether the JMX reporter was included automatically.",
        "no effect; Ottla has no JMX.",
    ),
    old(
        "delegation.token.master.key",
        Kind::Password,
        "The secret of delegation tokens under its older name.",
        "no effect yet; delegation tokens are not supported.",
    ),
    old(
        "password.encoder.secret",
        Kind::Password,
        "The secret that dynamic passwords were encrypted with.",
        NO_ENCODER,
    ),
    old(
        "password.encoder.old.secret",
        Kind::Password,
        "The previous password encoder secret.",
        NO_ENCODER,
    ),
    old(
        "password.encoder.keyfactory.algorithm",
        Kind::String,
        "The password encoder's key derivation algorithm.",
        NO_ENCODER,
    ),
    old(
        "password.encoder.cipher.algorithm",
        Kind::String,
        "The password encoder's cipher.",
        NO_ENCODER,
    ),
    old("password.encoder.key.length", Kind::Int, "The password encoder's key length.", NO_ENCODER),
    old(
        "password.encoder.iterations",
        Kind::Int,
        "The key derivation iteration count.",
        NO_ENCODER,
    ),
    old(
        "group.coordinator.new.enable",
        Kind::Boolean,
        "Whether the rewritten group coordinator was used.",
        ALWAYS_NEW,
    ),
    old(
        "group.share.enable",
        Kind::Boolean,
        "Whether share groups could be used.",
        "no effect; share groups are always enabled.",
    ),
    old(
        "group.share.max.groups",
        Kind::Short,
        "Maximum number of share groups.",
        "no effect; share groups are not counted.",
    ),
    old(
        "eligible.leader.replicas.enable",
        Kind::Boolean,
        "Whether eligible leader replicas (KIP-966) were kept.",
        "no effect; a partition's leader always comes from its in-sync replicas.",
    ),
    old(
        "unstable.metadata.versions.enable",
        Kind::Boolean,
        "Whether unstable metadata versions could be used.",
        "no effect; Ottla has no unstable metadata versions.",
    ),
];

macro_rules! zookeeper_keys {
    ($($name:literal: $kind:ident, $doc:literal;)*) => {
        pub(super) static ZOOKEEPER: &[Definition] =
            &[$(zookeeper($name, Kind::$kind, $doc),)*];
    };
}

zookeeper_keys! {
    "zookeeper.sync.time.ms": Int, "How far a ZooKeeper follower could lag.";
    "zookeeper.set.acl": Boolean, "Whether znodes were protected by ACLs.";
    "zookeeper.max.in.flight.requests": Int, "The limit on in-flight ZooKeeper requests.";
    "zookeeper.clientCnxnSocket": String, "The ZooKeeper client's socket class.";
    "zookeeper.metadata.migration.enable": Boolean, "Whether metadata migrated to KRaft.";
    "zookeeper.metadata.migration.min.batch.size": Int, "The minimum migration batch size.";
    "zookeeper.ssl.client.enable": Boolean, "Whether connections used TLS.";
    "zookeeper.ssl.keystore.location": String, "The TLS key store file.";
    "zookeeper.ssl.keystore.password": Password, "The key store password.";
    "zookeeper.ssl.keystore.type": String, "The key store format.";
    "zookeeper.ssl.truststore.location": String, "The TLS trust store file.";
    "zookeeper.ssl.truststore.password": Password, "The trust store password.";
    "zookeeper.ssl.truststore.type": String, "The trust store format.";
    "zookeeper.ssl.protocol": String, "The TLS version used.";
    "zookeeper.ssl.enabled.protocols": List, "The TLS versions allowed.";
    "zookeeper.ssl.cipher.suites": List, "The ciphers allowed.";
    "zookeeper.ssl.endpoint.identification.algorithm": String, "How host names were verified.";
    "zookeeper.ssl.crl.enable": Boolean, "Whether revocation lists were checked.";
    "zookeeper.ssl.ocsp.enable": Boolean, "Whether OCSP checks were enabled.";
}
