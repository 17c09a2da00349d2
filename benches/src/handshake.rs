//! The handshake with a Kafka or NATS server, for the idle connection and startup benchmarks.

use crate::error::BenchError;
use crate::{nats, wire};

/// The protocol of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Kafka,
    Nats,
}

/// A connection of either protocol that has completed its handshake.
pub(crate) enum AnyClient {
    Kafka(wire::Client),
    Nats(nats::Client),
}

impl AnyClient {
    /// Connects and waits for the first response: ApiVersions or PONG.
    pub(crate) async fn connect(protocol: Protocol, address: &str) -> Result<Self, BenchError> {
        match protocol {
            Protocol::Kafka => wire::Client::connect(address).await.map(Self::Kafka),
            Protocol::Nats => nats::Client::connect(address).await.map(Self::Nats),
        }
    }

    /// Repeats the smallest request, ApiVersions or PING.
    pub(crate) async fn ping(&mut self) -> Result<(), BenchError> {
        match self {
            Self::Kafka(client) => client.api_versions().await.map(drop),
            Self::Nats(client) => client.ping().await,
        }
    }

    /// Whether the server is ready: its metadata lists brokers, or JetStream responds.
    pub(crate) async fn is_ready(&mut self) -> bool {
        match self {
            Self::Kafka(client) => {
                client.metadata(&[]).await.is_ok_and(|metadata| !metadata.nodes.is_empty())
            }
            Self::Nats(client) => client.account().await.is_ok(),
        }
    }
}
