//! The clients that are connected to a broker. The report travels as JSON.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

const MAX_CLIENTS: usize = 5_000;

/// The connected clients, the busiest first.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientReport {
    /// One entry for each identity.
    pub clients: Vec<ReportedClient>,
    /// Whether some are left out, because there are too many.
    pub truncated: bool,
}

/// What the connections of one client have in common.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientIdentity {
    /// The first `client.id` that it has sent.
    pub client_id: Option<String>,
    /// `None` until it has completed a required login.
    pub principal: Option<String>,
    /// Its IP address.
    pub host: String,
    /// The name and version of its library (KIP-511).
    pub software: Option<String>,
    /// `None` for a client that runs inside a node.
    pub listener: Option<String>,
}

/// The open connections of one client. Counts cover only these.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReportedClient {
    /// Who it is.
    #[serde(flatten)]
    pub identity: ClientIdentity,
    /// The brokers that it is connected to.
    pub brokers: BTreeSet<i32>,
    /// The number of connections.
    pub connections: u64,
    /// The number of requests.
    pub requests: u64,
    /// The size of the requests' bodies.
    pub request_bytes: u64,
    /// Whether it has sent a Produce request.
    pub produces: bool,
    /// Whether it has sent a Fetch or ShareFetch request.
    pub fetches: bool,
    /// The age of its oldest connection.
    pub connected_ms: u64,
    /// The time since bytes were last read or written.
    pub idle_ms: u64,
}

impl ClientReport {
    /// The tagged field of DescribeCluster that asks for the report, and carries it.
    pub const TAG: i32 = 1_021;

    /// Sums up the entries that have the same identity.
    #[must_use]
    pub fn of(mut clients: Vec<ReportedClient>) -> Self {
        clients.sort_by(|one, other| one.identity.cmp(&other.identity));
        clients.dedup_by(|next, total| {
            let is_same = next.identity == total.identity;
            if is_same {
                total.add(next);
            }
            is_same
        });
        clients.sort_by_key(|client| Reverse(client.requests));
        let truncated = clients.len() > MAX_CLIENTS;
        clients.truncate(MAX_CLIENTS);
        Self { clients, truncated }
    }
}

impl ReportedClient {
    fn add(&mut self, other: &Self) {
        self.brokers.extend(&other.brokers);
        self.connections += other.connections;
        self.requests += other.requests;
        self.request_bytes += other.request_bytes;
        self.produces |= other.produces;
        self.fetches |= other.fetches;
        self.connected_ms = self.connected_ms.max(other.connected_ms);
        self.idle_ms = self.idle_ms.min(other.idle_ms);
    }
}
