//! Configuration shared by all kinds of client.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};

use super::security::Security;
use super::transport::{Tcp, Transport};
use crate::machine::Endpoint;

/// The settings that producers, consumers and admin clients share, with Kafka's defaults.
#[derive(Clone)]
pub struct ClientConfig {
    /// The bootstrap servers: one or more `host:port` (`bootstrap.servers`).
    pub bootstrap: Vec<String>,
    /// The client id sent with each request (`client.id`).
    pub client_id: String,
    /// How long to wait for a response (`request.timeout.ms`).
    pub request_timeout: Duration,
    /// The timeout for establishing a connection (`socket.connection.setup.timeout.ms`).
    pub connect_timeout: Duration,
    /// The initial backoff before reconnecting to a broker (`reconnect.backoff.ms`).
    pub reconnect_backoff: Duration,
    /// The maximum reconnect backoff (`reconnect.backoff.max.ms`).
    pub reconnect_backoff_max: Duration,
    /// The backoff before a request is retried (`retry.backoff.ms`).
    pub retry_backoff: Duration,
    /// The age at which metadata is refreshed (`metadata.max.age.ms`).
    pub metadata_max_age: Duration,
    /// Whether a metadata request may create a missing topic (`allow.auto.create.topics`).
    pub auto_create_topics: bool,
    /// The total time allowed for a call, including retries (`default.api.timeout.ms`).
    pub api_timeout: Duration,
    /// The transport that opens connections.
    pub transport: Arc<dyn Transport>,
}

impl ClientConfig {
    /// Returns the defaults with these bootstrap servers: a comma-separated list of `host:port`.
    #[must_use]
    pub fn new(bootstrap: &str) -> Self {
        Self {
            bootstrap: bootstrap.split(',').map(|address| address.trim().to_owned()).collect(),
            client_id: "ottla".to_owned(),
            request_timeout: Duration::from_secs(30),
            connect_timeout: Duration::from_secs(10),
            reconnect_backoff: Duration::from_millis(50),
            reconnect_backoff_max: Duration::from_secs(1),
            retry_backoff: Duration::from_millis(100),
            metadata_max_age: Duration::from_secs(300),
            auto_create_topics: true,
            api_timeout: Duration::from_secs(60),
            transport: Arc::new(Tcp),
        }
    }

    /// Protects the connections of the current transport with TLS or SASL.
    #[must_use]
    pub fn with_security(mut self, security: &Security) -> Self {
        self.transport = security.over(self.transport);
        self
    }

    /// An id for a member that chooses its own (KIP-1082). In an engine it names the engine's run,
    /// so that the next run removes the member after a crash.
    pub(crate) fn new_member_id(&self) -> String {
        let suffix = self.transport.local_node().map(|node| node.id_suffix()).unwrap_or_default();
        BASE64_URL_SAFE_NO_PAD.encode(ottla_runtime::new_id().as_bytes()) + suffix.as_str()
    }

    /// The bootstrap addresses that parse as `host:port`. An IPv6 host is written in brackets.
    pub(crate) fn endpoints(&self) -> impl Iterator<Item = Endpoint> {
        self.bootstrap.iter().filter_map(|address| {
            let (host, port) = address.rsplit_once(':')?;
            let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
            Some(Endpoint { host, port: port.parse().ok()? }).filter(|e| !e.host.is_empty())
        })
    }
}

impl fmt::Debug for ClientConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientConfig")
            .field("bootstrap", &self.bootstrap)
            .field("client_id", &self.client_id)
            .finish_non_exhaustive()
    }
}
