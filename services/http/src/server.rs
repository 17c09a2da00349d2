//! The listener: a thread of its own, so that no HTTP client delays a core of the broker.
//!
//! It accepts connections itself and hands them to actix-web, so that TLS has the same limits,
//! reload and principal mapping as on the Kafka listeners. Each connection is a task, and a panic
//! ends only that connection.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use actix_http::HttpService;
use actix_service::{Service, ServiceFactory, map_config};
use actix_web::dev::AppConfig;
use actix_web::middleware::NormalizePath;
use actix_web::{App, rt};
use futures_util::future::LocalBoxFuture;
use ottla_client::ByteStream;
use ottla_runtime::{Clock, SideTask, SideThread, Supervisor};
use ottla_wire::base::Principal;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::connections::{Connections, IdleSince};
use crate::{Api, User};

const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than the 60 s for which load balancers keep an idle connection.
const KEEP_ALIVE: Duration = Duration::from_secs(75);
/// How long the rest of a rejected body is discarded, so that its sender gets the response.
const LINGER: Duration = Duration::from_secs(2);
/// A peer that reads nothing of a response for this long is disconnected.
#[cfg(all(target_os = "linux", not(ottla_posix)))]
const STALL_MS: u32 = 60_000;
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The decrypted bytes of a connection, and who the client's certificate names.
type Accepted = (Box<dyn ByteStream + Send>, Option<Principal>);

/// Performs a TLS handshake with a peer; `None` if it fails.
pub type Tls =
    Arc<dyn Fn(TcpStream, SocketAddr) -> LocalBoxFuture<'static, Option<Accepted>> + Send + Sync>;

/// Makes a [`Tls`] of a function.
pub fn handshakes(
    handshake: impl AsyncFnOnce(TcpStream, SocketAddr) -> Option<Accepted>
    + Clone
    + Send
    + Sync
    + 'static,
) -> Tls {
    Arc::new(move |stream, peer| Box::pin(handshake.clone()(stream, peer)))
}

/// A connection that is ready for HTTP.
struct Connection {
    stream: Box<dyn ByteStream + Send>,
    principal: Option<Principal>,
    idle_since: IdleSince,
}

/// A running listener. It stops when dropped.
pub struct Server {
    thread: SideThread,
    listener: Arc<SideTask>,
    address: SocketAddr,
}

impl Server {
    /// Serves `api` on `socket`. Must be called inside a running actix system.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(api: Api, socket: TcpListener, tls: Option<Tls>) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        let address = socket.local_addr()?;
        let thread = SideThread::start("ottla-http", Clock::system())?;
        let listener = SideTask::start(&thread, "http listener", async move || {
            serve(&api, socket.try_clone()?, tls.clone()).await
        });
        Ok(Self { thread, listener, address })
    }

    /// Shows the listener in the actor tree of `supervisor`.
    pub fn list_under(&self, supervisor: &Supervisor) {
        self.listener.list_under(supervisor);
    }

    /// The bound address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Closes the listener and all its connections.
    pub async fn stop(&self) {
        self.thread.stop().await;
    }
}

async fn serve(api: &Api, socket: TcpListener, tls: Option<Tls>) -> io::Result<()> {
    let socket = tokio::net::TcpListener::from_std(socket)?;
    // The router is built for the first client, so that an unused listener costs no time or memory.
    let mut next = accept(&socket).await;
    let config = AppConfig::new(socket.local_addr()?).with_secure(tls.is_some());
    let app = App::new().wrap(NormalizePath::trim()).service(api.scope(""));
    let factory = HttpService::build()
        .keep_alive(KEEP_ALIVE)
        .client_request_timeout(HEADER_TIMEOUT)
        .client_disconnect_timeout(LINGER)
        // A search or a tail ends as soon as its client has gone.
        .h1_allow_half_closed(false)
        .on_connect_ext(|connection: &Connection, data| {
            data.insert(connection.idle_since.clone());
            if let Some(principal) = &connection.principal {
                data.insert(User::new(principal.name()));
            }
        })
        .h1(map_config(app, move |()| config.clone()));
    let service = factory.new_service(()).await;
    let service = Rc::new(service.map_err(|()| io::Error::other("cannot build the routes"))?);
    let mut connections = Connections::default();
    loop {
        connections.make_room().await;
        let idle_since = IdleSince::now();
        let observed = idle_since.clone();
        let ((stream, peer), service, tls) = (next, Rc::clone(&service), tls.clone());
        let task = rt::spawn(async move {
            let connection = match &tls {
                Some(handshake) => handshake(stream, peer).await,
                None => Some((Box::new(stream) as _, None)),
            };
            if let Some((stream, principal)) = connection
                && let Err(error) =
                    service.call((Connection { stream, principal, idle_since }, Some(peer))).await
            {
                tracing::debug!(%peer, %error, "HTTP connection failed");
            }
        });
        connections.add(observed, task);
        next = accept(&socket).await;
    }
}

async fn accept(socket: &tokio::net::TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match socket.accept().await {
            Ok((stream, peer)) => {
                // These fail only for a connection that is closed already.
                _ = stream.set_nodelay(true);
                #[cfg(all(target_os = "linux", not(ottla_posix)))]
                let _ = rustix::net::sockopt::set_tcp_user_timeout(&stream, STALL_MS);
                return (stream, peer);
            }
            Err(error) => tracing::debug!(%error, "cannot accept an HTTP connection"),
        }
        tokio::time::sleep(ACCEPT_BACKOFF).await;
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
