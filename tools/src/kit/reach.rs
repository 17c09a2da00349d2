//! Finds out which address is unreachable when a command is kept waiting for brokers. That need not
//! be the address that the user typed, because the bootstrap broker redirects clients to the
//! `advertised.listeners`.

use std::cell::{Cell, RefCell};
use std::io::ErrorKind;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use ottla_client::{
    Admin, ClientConfig, ClientError, Connection, STARTUP_PROBE_CLIENT_ID, STARTUP_TAG, Transport,
};
use ottla_inspect::probe::{is_quorum_lost, reach};
use ottla_wire::base::host_and_port;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::local_start::allow_for_start;
use super::stale::warn_of_lost_quorum;

/// How long a command may run before the cluster's addresses are probed to explain the delay.
const DIAGNOSIS_DELAY: Duration = Duration::from_secs(1);
/// The connect and request timeout when probing the cluster's addresses.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The same for asking a node why it is still starting. It is silent for its first second.
const STARTUP_PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);

thread_local! {
    /// The client configuration of the cluster that the command uses.
    static CLUSTER: RefCell<Option<ClientConfig>> = const { RefCell::new(None) };
    /// Whether that configuration is known to use no TLS.
    pub(super) static IS_PLAINTEXT: Cell<bool> = const { Cell::new(false) };
}

/// Records which cluster the command uses, so that `explain` can probe its addresses if the command
/// takes long. Also makes the client wait briefly for a local broker that is starting.
pub fn remember_cluster(config: &mut ClientConfig) {
    CLUSTER.set(Some(config.clone()));
    allow_for_start(config);
}

/// Warns about unreachable addresses if the command is taking long.
pub(super) async fn explain() {
    sleep(DIAGNOSIS_DELAY).await;
    let Some(mut config) = CLUSTER.take() else { return };
    config.api_timeout = PROBE_TIMEOUT;
    config.request_timeout = PROBE_TIMEOUT;
    config.connect_timeout = PROBE_TIMEOUT;
    let addresses = config.bootstrap.join(",");
    let probes = config.bootstrap.iter().map(|address| startup_delay(&*config.transport, address));
    let delays = join_all(probes).await;
    for (address, delay) in config.bootstrap.iter().zip(&delays) {
        if let Some(delay) = delay {
            eprintln!("WARN {address} is starting: {delay}; still trying");
        }
    }
    let bootstrap = config.bootstrap.clone();
    let Ok(admin) = Admin::start(config) else { return };
    let cluster = match admin.describe_cluster().await {
        Ok(cluster) => cluster,
        Err(_) if delays.iter().any(Option::is_some) => return,
        Err(ClientError::TimedOut | ClientError::Disconnected) => {
            let probes = bootstrap.iter().map(|address| speaks_tls(address));
            if IS_PLAINTEXT.get() && !join_all(probes).await.contains(&false) {
                eprintln!(
                    "{addresses} needs TLS: pass --command-config with its security.protocol"
                );
                // Retrying cannot help, and nothing has been sent.
                std::process::exit(1);
            }
            return eprintln!("WARN {addresses} {NO_BROKER}; still trying");
        }
        Err(error @ ClientError::Connect { kind: ErrorKind::InvalidData, .. }) => {
            return eprintln!("WARN {error}; still trying");
        }
        // The command itself reports a cluster that cannot be reached at all.
        Err(_) => return,
    };
    for broker in &cluster.brokers {
        if let Err(why) = reach(&host_and_port(&broker.host, broker.port)).await {
            eprintln!("WARN {}", unreachable_message(broker, &why));
        }
    }
    if is_quorum_lost(&admin).await {
        warn_of_lost_quorum();
    }
}

/// Whether the address answers an empty ClientHello with a TLS alert.
async fn speaks_tls(address: &str) -> bool {
    const EMPTY_CLIENT_HELLO: [u8; 9] = [0x16, 3, 1, 0, 4, 1, 0, 0, 0];
    const ALERT_RECORD: u16 = 0x1503;
    let probe = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(&EMPTY_CLIENT_HELLO).await?;
        stream.read_u16().await
    };
    matches!(timeout(DIAGNOSIS_DELAY, probe).await, Ok(Ok(ALERT_RECORD)))
}

/// What the node at this client address waits for, if it is an Ottla node that is still starting.
pub async fn startup_delay(transport: &dyn Transport, address: &str) -> Option<String> {
    let (host, port) = address.rsplit_once(':')?;
    let (host, port) = (host.trim_matches(['[', ']']), port.parse().ok()?);
    let limit = STARTUP_PROBE_TIMEOUT;
    let probe = Connection::connect(transport, host, port, STARTUP_PROBE_CLIENT_ID, limit);
    let connection = timeout(limit, probe).await.ok()?.ok()?;
    let text = String::from_utf8_lossy(connection.tagged_field(STARTUP_TAG)?);
    Some(text.replace(char::is_control, " "))
}

/// The warning for an address at which some other service may be listening.
const NO_BROKER: &str = "does not respond like a broker: it hangs, the port is not a client \
                         listener, or it needs another security.protocol";

/// Builds the warning for a broker whose advertised address is unreachable.
fn unreachable_message(broker: &DescribeClusterBroker, why: &str) -> String {
    let (id, address) = (broker.broker_id.0, host_and_port(&broker.host, broker.port));
    format!(
        "cannot connect to {address}: {why}. This is the advertised address: start broker {id}, \
         or correct advertised.listeners of broker {id}"
    )
}

/// Checks that an address has the form `host:port`.
///
/// # Errors
/// Returns a message that suggests the correct form.
pub fn check_address(address: &str) -> Result<(), String> {
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    if port.is_some() && !address.contains("://") {
        return Ok(());
    }
    let plain = address.rsplit_once("://").map(|(_, address)| address.trim_matches('/'));
    let wanted = plain.filter(|it| it.contains(':')).unwrap_or("host:port, such as localhost:9092");
    Err(format!("'{address}' is not an address; write {wanted}"))
}
