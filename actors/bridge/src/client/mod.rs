//! A ZooKeeper client with the few requests that the bridge needs. They are those of ZooKeeper 3.4,
//! which Kafka shipped until 2.3 and every later server understands. It connects through a
//! [`Transport`], so it works without sockets too.
//!
//! The crate `zookeeper-client` does not fit: inside a multi it creates znodes with `create2`,
//! which 3.4 lacks, and the bridge must create a znode and its receipt atomically.

mod codec;
mod session;
mod single;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::Transport;
use ottla_runtime::{random, timeout};
pub use ottla_wire::zookeeper::{Acl, Stat};
use parking_lot::Mutex;
pub use session::Session;
pub use single::{CreateMode, RequestError};

use self::codec::Credentials;
use crate::znode::ZkError;

const DEFAULT_PORT: u16 = 2181;

/// How long one server may take to open a session.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The ensemble and the chroot that a value of `zookeeper.connect` names.
pub struct Ensemble {
    connect: String,
    session_timeout: Duration,
    transport: Arc<dyn Transport>,
    /// The last session, which the next connection resumes.
    last: Arc<Mutex<Credentials>>,
}

impl Ensemble {
    /// Takes `host:port,host:port/chroot`. An invalid value is reported when connecting.
    pub fn new(connect: &str, session_timeout: Duration, transport: Arc<dyn Transport>) -> Self {
        Self { connect: connect.to_owned(), session_timeout, transport, last: Arc::default() }
    }

    /// The value that the ensemble was created with.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.connect
    }

    /// The hosts that `connect` names, without brackets; none if it is invalid.
    #[must_use]
    pub fn hosts(connect: &str) -> Vec<&str> {
        parse(connect).into_iter().flat_map(|(servers, _)| servers).map(|(host, _)| host).collect()
    }

    /// Whether every server of `connect` is named by a loopback address or as `localhost`.
    #[must_use]
    pub fn is_loopback(connect: &str) -> bool {
        let is_local = |host: &&str| {
            host.eq_ignore_ascii_case("localhost")
                || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
        };
        let hosts = Self::hosts(connect);
        !hosts.is_empty() && hosts.iter().all(is_local)
    }

    /// Connects, trying each server once. Resumes the last session, with its ephemeral znodes but
    /// without its watches, if it still exists. Must be called inside an actix system.
    ///
    /// # Errors
    /// The value is invalid, or no server has opened a session.
    pub async fn connect(&self) -> Result<Session, ZkError> {
        let (mut servers, root) = parse(&self.connect).ok_or_else(|| {
            ZkError::Rejected("expected host:port, separated by commas, and a chroot".to_owned())
        })?;
        let first = usize::try_from(random() % servers.len() as u64).unwrap_or(0);
        servers.rotate_left(first);
        // A server that has lost its data rejects the zxid of the last session for good.
        let last = Some(self.last.lock().clone()).filter(|last| last.id != 0);
        for credentials in last.into_iter().chain([Credentials::default()]) {
            for (host, port) in &servers {
                let open = async {
                    let stream = self.transport.connect(host, *port).await.ok()?;
                    let last = Arc::clone(&self.last);
                    Session::open(stream, &credentials, self.session_timeout, root, last).await
                };
                if let Some(session) = timeout(CONNECT_TIMEOUT, open).await.flatten() {
                    return Ok(session);
                }
            }
        }
        Err(ZkError::Unreachable)
    }
}

/// Returns the servers, at least one, and the chroot without a final slash.
fn parse(connect: &str) -> Option<(Vec<(&str, u16)>, &str)> {
    let (servers, root) = connect.split_at(connect.find('/').unwrap_or(connect.len()));
    let root = root.trim_end().trim_end_matches('/');
    let servers = servers.split(',').map(str::trim).filter(|it| !it.is_empty()).map(|server| {
        let (host, port) = match server.rsplit_once(':').filter(|_| !server.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok()?),
            None => (server, DEFAULT_PORT),
        };
        Some((host.trim_matches(['[', ']']), port)).filter(|(host, _)| !host.is_empty())
    });
    let servers: Vec<_> = servers.collect::<Option<_>>()?;
    let is_valid = root.split('/').skip(1).all(|name| !matches!(name, "" | "." | ".."));
    (is_valid && !servers.is_empty()).then_some((servers, root))
}

#[cfg(test)]
mod tests {
    use super::{Ensemble, parse};

    #[test]
    fn only_local_servers_count_as_loopback() {
        assert!(["localhost", "127.0.0.2:1, [::1]:2/a/b"].into_iter().all(Ensemble::is_loopback));
        assert!(!["zk:1", "localhost:1,zk:1", "/localhost"].into_iter().any(Ensemble::is_loopback));
    }

    #[test]
    fn a_connect_string_has_servers_and_a_chroot() {
        let servers = vec![("a", 1), ("::1", 2), ("b", 2181)];
        assert_eq!(parse("a:1, [::1]:2,b/x/y/"), Some((servers, "/x/y")));
        assert_eq!(parse("a:1/"), Some((vec![("a", 1)], "")));
        for invalid in ["", "/x", "a:b", ":1", "a:1//x", "a:1/.."] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }
}
