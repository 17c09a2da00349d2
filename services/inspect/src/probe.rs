//! Finds out which brokers respond, and whether the controller quorum has a leader.

use std::io::ErrorKind;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_client::{Admin, ClientError, Route, Transport};
use ottla_wire::base::{BrokerId, host_and_port};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

/// A quorum voter is reported as unresponsive if its last fetch is more than this much older than
/// the most recent fetch of any voter.
pub const UNRESPONSIVE_MS: i64 = 5_000;
/// How long a broker may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for a DescribeQuorum response.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the quorum may be without a leader before it counts as lost, to allow for an election.
const ELECTION: Duration = Duration::from_millis(1_500);
/// The interval between two probes during an election.
const RETRY: Duration = Duration::from_millis(100);

/// The message for a cluster whose metadata quorum has no majority.
pub const NO_QUORUM: &str =
    "controller quorum lost: a majority of the voters is unreachable; start those that are down";

/// Whether this DescribeQuorum error means that the quorum has no majority.
pub fn is_without_quorum(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused(ResponseError::NotLeaderOrFollower))
}

/// Whether the cluster reports that its controller quorum has no leader, for longer than an
/// election takes. False if it does not say, like a Kafka with ZooKeeper or one that denies
/// DescribeQuorum to this client.
pub async fn is_quorum_lost(admin: &Admin) -> bool {
    let deadline = Instant::now() + ELECTION;
    loop {
        match timeout(QUORUM_TIMEOUT, admin.describe_quorum()).await {
            Ok(Err(error)) if is_without_quorum(&error) => {}
            _ => return false,
        }
        if Instant::now() >= deadline {
            return true;
        }
        sleep(RETRY).await;
    }
}

/// Checks that an address accepts TCP connections.
///
/// # Errors
/// Returns why the connection failed.
pub async fn reach(address: &str) -> Result<(), String> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(match error.kind() {
            ErrorKind::ConnectionRefused => "connection refused".to_owned(),
            // Resolver errors have neither their own kind nor an OS error number.
            _ if error.raw_os_error().is_none() => format!("cannot resolve host {host}"),
            _ => error.to_string(),
        }),
        Err(_) => Err(format!("no connection within {} s", CONNECT_TIMEOUT.as_secs())),
    }
}

/// Returns the ApiVersions response, with the features, of the broker that `route` selects.
pub async fn api_versions(admin: &Admin, route: Route) -> Result<ApiVersionsResponse, ClientError> {
    let request = ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("ottla"))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
    let response = admin.ask(route, request).await?;
    ClientError::check(response.error_code)?;
    Ok(response)
}

/// The finalized level of the feature `name`, if the response has one.
pub fn finalized_level(response: &ApiVersionsResponse, name: &str) -> Option<i16> {
    response.finalized_features.iter().find(|it| &*it.name == name).map(|it| it.max_version_level)
}

/// Checks that a client with this transport can connect to a broker. A client inside a node does
/// not use the advertised address, which need not even resolve there.
pub(crate) async fn reach_broker(
    transport: &dyn Transport,
    broker: &DescribeClusterBroker,
) -> Result<(), String> {
    let id = BrokerId(broker.broker_id.0);
    match transport.local_node() {
        None => reach(&host_and_port(&broker.host, broker.port)).await,
        Some(node) if node.id() == id => Ok(()),
        Some(node) => {
            let opened = timeout(CONNECT_TIMEOUT, node.open(id, "ottla-probe", CONNECT_TIMEOUT));
            let opened = opened.await.unwrap_or(Err(ClientError::TimedOut));
            opened.map(drop).map_err(|error| error.to_string())
        }
    }
}
