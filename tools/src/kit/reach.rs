//! Says which address is at fault when a command waits for brokers: it need not be the one that was
//! typed. Whoever answers there sends every client on, to the addresses of
//! `advertised.listeners`.

use std::cell::RefCell;
use std::io::ErrorKind;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use ottla_client::{Admin, ClientConfig, ClientError};
use ottla_wire::base::host_and_port;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// A command that is done by then has no need of an explanation.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long a connection or an answer may take.
const LIMIT: Duration = Duration::from_secs(3);

thread_local! {
    /// The cluster that the command talks to.
    static CLUSTER: RefCell<Option<ClientConfig>> = const { RefCell::new(None) };
}

/// From now on the command talks to this cluster.
pub fn note(config: &ClientConfig) {
    CLUSTER.set(Some(config.clone()));
}

/// Looks for addresses at fault if the command takes long.
pub(super) async fn explain() {
    sleep(PATIENCE).await;
    let Some(mut config) = CLUSTER.take() else { return };
    config.api_timeout = LIMIT;
    config.request_timeout = LIMIT;
    config.connect_timeout = LIMIT;
    let addresses = config.bootstrap.join(",");
    let Ok(admin) = Admin::start(config) else { return };
    let cluster = match admin.describe_cluster().await {
        Ok(cluster) => cluster,
        Err(ClientError::TimedOut | ClientError::Disconnected) => {
            return eprintln!("WARN {addresses} {NO_BROKER}; still trying");
        }
        // whoever cannot be reached at all is named by the command itself
        Err(_) => return,
    };
    for broker in &cluster.brokers {
        if let Err(why) = reach(&host_and_port(&broker.host, broker.port)).await {
            eprintln!("WARN {}", told(broker, &why));
        }
    }
    if admin.describe_quorum().await.is_err_and(|error| is_without_quorum(&error)) {
        eprintln!("WARN {NO_QUORUM}");
    }
}

/// What is said of an address at which something else may listen.
const NO_BROKER: &str = "does not answer as a broker does: it hangs, or the port is not one for \
                         PLAINTEXT clients";

/// What is said of a cluster that can agree on nothing.
pub const NO_QUORUM: &str =
    "most voters of the metadata quorum do not answer: start those that are down";

/// Whether that is what a question about the quorum was answered with.
pub fn is_without_quorum(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused(ResponseError::NotLeaderOrFollower))
}

/// That nobody answers where a broker is said to be.
fn told(broker: &DescribeClusterBroker, why: &str) -> String {
    let (id, address) = (broker.broker_id.0, host_and_port(&broker.host, broker.port));
    format!(
        "cannot connect to {address}: {why}. Clients are told to go there: start broker {id}, or \
         correct advertised.listeners of broker {id}"
    )
}

/// Whether somebody listens at an address.
///
/// # Errors
/// Why nobody can be reached there.
pub async fn reach(address: &str) -> Result<(), String> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    match timeout(LIMIT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(match error.kind() {
            ErrorKind::ConnectionRefused => "connection refused".to_owned(),
            // the resolver has no kind of its own, and no number either
            _ if error.raw_os_error().is_none() => format!("nobody knows the host {host}"),
            _ => error.to_string(),
        }),
        Err(_) => Err(format!("no connection within {} s", LIMIT.as_secs())),
    }
}

/// Whether a text has the form `host:port`.
///
/// # Errors
/// It has not: what to write instead.
pub fn check_form(address: &str) -> Result<(), String> {
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    if port.is_some() && !address.contains("://") {
        return Ok(());
    }
    let plain = address.rsplit_once("://").map(|(_, address)| address.trim_matches('/'));
    let wanted = plain.filter(|it| it.contains(':')).unwrap_or("host:port, as localhost:9092");
    Err(format!("'{address}' is not an address; write {wanted}"))
}
