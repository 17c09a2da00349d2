//! Keys about listeners, connections and requests.

use super::notes::{ONE_BROKER, ONE_THREAD_A_CORE};
use crate::definition::{Definition, Kind, MayBeEmpty, Rule, key};

pub(super) static KEYS: &[&[Definition]] = &[
&[
key(
        "advertised.listeners",
        Kind::List,
        "The addresses advertised to clients, as NAME://host:port. If not set: those of \
         listeners. Without a host, local clients get localhost and others get this machine's \
         name.",
    )
    .rule(Rule::Members(&[], MayBeEmpty::No))
    .high(),
key(
        "connections.max.idle.ms",
        Kind::Long,
        "How long a connection may be idle before it is closed.",
    )
    .default("600000"),
key("early.start.listeners", Kind::List, "Listeners opened before the authorizer is ready.")
        .rule(Rule::Members(&[], MayBeEmpty::Yes))
        .high()
        .noted("no effect; only the controller listener is served before the ACLs are loaded."),
key(
        "inter.broker.listener.name",
        Kind::String,
        "The listener for traffic between brokers. If not set: the one for \
         security.inter.broker.protocol.",
    ),
key(
        "listener.security.protocol.map",
        Kind::String,
        "The security protocol of each listener name, as NAME:PROTOCOL.",
    )
    .default("SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT")
    .low()
    .per_broker(),
key(
        "listeners",
        Kind::List,
        "Where the broker listens, as NAME://host:port. No host means every interface, port 0 \
         any free port. If not set: the names and ports of advertised.listeners, or else port \
         9092, on every interface only in the image or if the settings name another machine.",
    )
    .default("PLAINTEXT://localhost:9092")
    .rule(Rule::Members(&[], MayBeEmpty::No))
    .high()
    .per_broker(),
key(
        "max.connection.creation.rate",
        Kind::Int,
        "Limit on new connections per second.",
    )
    .default("2147483647")
    .at_least(0)
    .cluster_wide(),
key("max.connections", Kind::Int, "Limit on open connections.")
        .default("2147483647")
        .at_least(0)
        .cluster_wide(),
key("max.connections.per.ip", Kind::Int, "Limit on open connections per client address.")
        .default("2147483647")
        .at_least(0)
        .cluster_wide(),
key(
        "max.connections.per.ip.overrides",
        Kind::String,
        "Per-address connection limits, as address:count.",
    )
    .default("")
    .cluster_wide(),
key(
        "queued.max.request.bytes",
        Kind::Long,
        "Memory budget in bytes for all in-flight requests; -1 uses ottla.request.memory.bytes.",
    )
    .default("-1"),
key("queued.max.requests", Kind::Int, "How many requests may wait for a thread.")
        .default("500")
        .at_least(1)
        .high()
        .noted(
            "no effect; requests queue on their connections, bounded by memory \
             (queued.max.request.bytes).",
        ),
key(
        "request.timeout.ms",
        Kind::Int,
        "Timeout for requests that the broker itself sends.",
    )
    .default("30000")
    .high()
    .noted("no effect; inter-broker requests have their own timeouts."),
key(
        "socket.listen.backlog.size",
        Kind::Int,
        "How many connections may wait to be accepted; at least 4096.",
    )
    .default("50")
    .at_least(1),
key(
        "socket.receive.buffer.bytes",
        Kind::Int,
        "Socket receive buffer size; -1, or not set, uses the OS default.",
    )
    .default("102400")
    .high(),
key(
        "socket.request.max.bytes",
        Kind::Int,
        "Size limit for a request; a larger one closes its connection.",
    )
    .default("104857600")
    .at_least(1)
    .high(),
key(
        "socket.send.buffer.bytes",
        Kind::Int,
        "Socket send buffer size; -1 uses the OS default. If not set, Ottla also uses the OS \
         default, except for local consumers, which get a small buffer.",
    )
    .default("102400")
    .high(),
],
noted!(ONE_THREAD_A_CORE,
key("num.io.threads", Kind::Int, "Threads that process requests.")
        .default("8")
        .at_least(1)
        .high()
        .cluster_wide(),
key("num.network.threads", Kind::Int, "Threads for network I/O.")
        .default("3")
        .at_least(1)
        .high()
        .cluster_wide(),
),
noted!(ONE_BROKER,
key(
        "socket.connection.setup.timeout.max.ms",
        Kind::Long,
        "Maximum timeout for the broker's outgoing connection attempts.",
    )
    .default("30000"),
key(
        "socket.connection.setup.timeout.ms",
        Kind::Long,
        "Timeout for the broker's outgoing connection attempts.",
    )
    .default("10000"),
),
];
