//! The transport abstraction, which lets a client connect to an in-process or simulated broker.

use std::io;
use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use ottla_wire::base::BrokerId;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::login::Login;
use crate::staggered::first_success;
use crate::{ClientError, Connection};

/// A bidirectional byte stream.
pub trait ByteStream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> ByteStream for T {}

/// Opens connections to brokers.
pub trait Transport: Send + Sync {
    /// Connects to a broker's listener.
    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>>;

    /// Like [`Self::connect`], for a stream that discards its undelivered bytes when it is dropped,
    /// so that an abandoned request does not arrive long after its retry.
    #[doc(hidden)]
    fn connect_abortive<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        self.connect(host, port)
    }

    /// The credentials with which connections log in, if they must.
    #[doc(hidden)]
    fn login(&self) -> Option<&Arc<Login>> {
        None
    }

    /// The broker in this process that opens all connections instead, if there is one.
    #[doc(hidden)]
    fn local_node(&self) -> Option<&dyn LocalNode> {
        None
    }

    /// Checks that an address accepts connections, without a handshake.
    #[doc(hidden)]
    fn probe<'a>(&'a self, host: &'a str, port: u16) -> LocalBoxFuture<'a, io::Result<()>> {
        Box::pin(async move { self.connect(host, port).await.map(drop) })
    }

    /// Resolves a host name to all of its addresses. A node uses this to find its controllers. The
    /// default asks the system's resolver.
    fn resolve<'a>(&'a self, host: &'a str) -> LocalBoxFuture<'a, io::Result<Vec<IpAddr>>> {
        Box::pin(async move {
            Ok(tokio::net::lookup_host((host, 0)).await?.map(|address| address.ip()).collect())
        })
    }

    /// Whether `address` belongs to this machine. The default tries to bind it.
    fn is_local(&self, address: IpAddr) -> bool {
        UdpSocket::bind((address, 0)).is_ok()
    }
}

/// A broker in the client's process. It reaches itself and the other brokers by their ids.
pub trait LocalNode {
    /// The broker's own id.
    fn id(&self) -> BrokerId;

    /// Opens a connection that is ready for requests.
    fn open<'a>(
        &'a self,
        broker: BrokerId,
        client_id: &'a str,
        timeout: Duration,
    ) -> LocalBoxFuture<'a, Result<Connection, ClientError>>;

    /// The ending for generated transactional ids. After a crash, the next process of this node
    /// aborts the open transactions of such ids.
    fn id_suffix(&self) -> String;
}

/// Plain TCP.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tcp;

impl Transport for Tcp {
    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move { Ok(Box::new(connect_tcp(host, port).await?) as Box<dyn ByteStream>) })
    }

    fn connect_abortive<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            let stream = connect_tcp(host, port).await?;
            stream.set_zero_linger()?;
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    }
}

async fn connect_tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    let found = tokio::net::lookup_host((host, port)).await;
    // The resolver's own error kind is uncategorized, so map it to `NotFound`.
    let found = found.map_err(|error| io::Error::new(io::ErrorKind::NotFound, error))?;
    let attempts = found.collect::<Vec<_>>().into_iter().map(TcpStream::connect);
    let stream = first_success(attempts).await.ok_or(io::ErrorKind::NotFound)??;
    stream.set_nodelay(true)?;
    Ok(stream)
}
