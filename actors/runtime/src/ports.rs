//! Finds out whether another server has a port, which `bind` does not always tell.
//!
//! With `SO_REUSEADDR`, macOS and the BSDs let `127.0.0.1:9092` be bound beside `*:9092`, and the
//! reverse. The exact address then gets the local clients of both servers.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::time::Duration;

use tokio::net::TcpSocket;

/// A local address answers at once, unless a firewall drops the packet.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(250);

/// Checks that no server on this machine accepts connections at `address`. A wildcard address
/// stands for loopback.
///
/// # Errors
/// `AddrInUse` if one does.
pub fn ensure_port_is_free(address: SocketAddr) -> io::Result<()> {
    let hosts: &[IpAddr] = match address.ip() {
        _ if address.port() == 0 => &[],
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => &[Ipv4Addr::LOCALHOST.into()],
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => {
            &[Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]
        }
        host => &[host],
    };
    let targets = hosts.iter().map(|host| SocketAddr::new(*host, address.port()));
    for target in targets.filter(|it| accepts_connections(*it)) {
        // A firewall's redirection accepts connections too, but leaves the port free.
        match bind_exclusively(target) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Like [`TcpListener::bind`], after [`ensure_port_is_free`].
///
/// # Errors
/// The port is in use, or no address can be bound.
pub fn listen_on(address: impl ToSocketAddrs) -> io::Result<TcpListener> {
    let addresses = Vec::from_iter(address.to_socket_addrs()?);
    addresses.iter().copied().try_for_each(ensure_port_is_free)?;
    TcpListener::bind(&*addresses)
}

/// Calls `bind` for 127.0.0.1 and, if this machine has it, for ::1, with the same port. Clients
/// resolve `localhost` to either, and some try only one.
///
/// # Errors
/// The port is in use on either address, or 127.0.0.1 cannot be bound.
pub fn listen_on_loopback(
    port: u16,
    bind: &dyn Fn(SocketAddr) -> io::Result<TcpListener>,
) -> io::Result<Vec<TcpListener>> {
    // These stay bound, so that the system chooses another port.
    let mut unsuitable = Vec::new();
    loop {
        let ipv4 = bind((Ipv4Addr::LOCALHOST, port).into())?;
        match bind((Ipv6Addr::LOCALHOST, ipv4.local_addr()?.port()).into()) {
            Ok(ipv6) => return Ok(vec![ipv4, ipv6]),
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => return Ok(vec![ipv4]),
            Err(_) if port == 0 => unsuitable.push(ipv4),
            Err(error) => return Err(error),
        }
    }
}

/// False for another machine's address, to which nothing is sent.
fn accepts_connections(target: SocketAddr) -> bool {
    // TCP can connect a socket to itself.
    let is_other = |stream: TcpStream| stream.local_addr().is_ok_and(|own| own != target);
    bind_exclusively(SocketAddr::new(target.ip(), 0)).is_ok()
        && TcpStream::connect_timeout(&target, CONNECT_TIMEOUT).is_ok_and(is_other)
}

/// Binds for a moment without `SO_REUSEADDR`. That alone proves nothing, because it also fails
/// while the connections of a stopped server linger.
fn bind_exclusively(address: SocketAddr) -> io::Result<()> {
    if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?.bind(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_needs_its_port_on_both_addresses_unless_there_is_no_ipv6() {
        let count = |port, failure: Option<io::ErrorKind>| {
            let failure = std::cell::Cell::new(failure);
            let bind = |address: SocketAddr| match address.is_ipv6().then(|| failure.take()) {
                Some(Some(kind)) => Err(kind.into()),
                _ => TcpListener::bind((Ipv4Addr::LOCALHOST, 0)),
            };
            listen_on_loopback(port, &bind).ok().map(|sockets| sockets.len())
        };
        assert_eq!(count(1, None), Some(2));
        assert_eq!(count(1, Some(io::ErrorKind::AddrNotAvailable)), Some(1));
        assert_eq!(count(1, Some(io::ErrorKind::AddrInUse)), None);
        assert_eq!(count(0, Some(io::ErrorKind::AddrInUse)), Some(2));
    }

    #[test]
    fn a_served_port_is_in_use_under_each_address_that_reaches_it() {
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = server.local_addr().unwrap().port();
        for host in ["127.0.0.1", "0.0.0.0", "::"] {
            let error = ensure_port_is_free(SocketAddr::new(host.parse().unwrap(), port));
            assert_eq!(error.unwrap_err().kind(), io::ErrorKind::AddrInUse, "{host}");
        }
    }

    #[test]
    fn a_connection_that_outlives_its_server_leaves_the_port_free() {
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = server.local_addr().unwrap();
        let _client = TcpStream::connect(address).unwrap();
        let _accepted = server.accept().unwrap();
        drop(server);
        ensure_port_is_free(address).unwrap();
    }
}
