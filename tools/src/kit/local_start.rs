//! Lets a command follow `ottla start &` directly, before that broker has bound its port.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use ottla_client::{ByteStream, ClientConfig, Login, Tcp, Transport};
use ottla_wire::base::host_and_port;
use tokio::time::{Instant, sleep};

/// How long after its own start a command retries a refused connection.
const GRACE_PERIOD: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Gives the grace period to a client whose only bootstrap address is on this machine.
pub(super) fn allow_for_start(config: &mut ClientConfig) {
    if let [address] = &config.bootstrap[..]
        && split_loopback(address).is_some()
    {
        // A timeout would hide that the connection was refused.
        let timeout = config.api_timeout.min(config.connect_timeout).min(config.request_timeout);
        config.transport = Arc::new(Retrying {
            inner: Arc::clone(&config.transport),
            address: address.clone(),
            deadline: Instant::now() + GRACE_PERIOD.min(timeout / 2),
        });
    }
}

/// Waits, for the grace period at most, until a loopback address accepts connections.
pub async fn await_local_start(address_or_url: &str) {
    let rest = address_or_url.split_once("://").map_or(address_or_url, |(_, rest)| rest);
    if let Some((host, port)) = rest.split('/').next().and_then(split_loopback) {
        drop(retry_refused(Instant::now() + GRACE_PERIOD, &Tcp, host, port).await);
    }
}

fn split_loopback(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.trim_matches(['[', ']']);
    let is_loopback = host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
    is_loopback.then_some((host, port.parse().ok()?))
}

async fn retry_refused(
    deadline: Instant,
    transport: &dyn Transport,
    host: &str,
    port: u16,
) -> io::Result<Box<dyn ByteStream>> {
    loop {
        match transport.connect(host, port).await {
            Err(it) if it.kind() == ErrorKind::ConnectionRefused && Instant::now() < deadline => {
                sleep(RETRY_INTERVAL).await;
            }
            result => return result,
        }
    }
}

struct Retrying {
    inner: Arc<dyn Transport>,
    address: String,
    deadline: Instant,
}

impl Transport for Retrying {
    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        match host_and_port(host, port) == self.address {
            true => Box::pin(retry_refused(self.deadline, &*self.inner, host, port)),
            false => self.inner.connect(host, port),
        }
    }

    fn connect_abortive<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        self.inner.connect_abortive(host, port)
    }

    fn login(&self) -> Option<&Arc<Login>> {
        self.inner.login()
    }

    fn probe<'a>(&'a self, host: &'a str, port: u16) -> LocalBoxFuture<'a, io::Result<()>> {
        self.inner.probe(host, port)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;

    #[test]
    fn only_loopback_addresses_get_a_grace_period() {
        assert_eq!(split_loopback("localhost:1"), Some(("localhost", 1)));
        assert_eq!(split_loopback("[::1]:2"), Some(("::1", 2)));
        assert_eq!(split_loopback("broker:9092"), None);
    }

    #[actix::test]
    async fn a_refused_connection_is_retried_until_the_deadline() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let port = socket.local_addr().unwrap().port();
        let connect = |limit| retry_refused(Instant::now() + limit, &Tcp, "127.0.0.1", port);
        let listen_later = async {
            let refused = connect(2 * RETRY_INTERVAL).await.err().unwrap();
            assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
            socket.listen(1).unwrap()
        };
        let (connected, _listener) = tokio::join!(connect(Duration::from_secs(60)), listen_later);
        assert!(connected.is_ok());
    }
}
