//! Responds on a listener before the broker can serve it: tools learn why a node is not ready, and
//! controllers without metadata learn that of each other.
//!
//! This runs inside the start-up future, because the cores may not exist yet. Each connection gets
//! at most two small responses, besides those of a login, within a time limit.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, LocalBoxStream};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiVersionsResponse, EnvelopeRequest};
use ottla_client::{STARTUP_PROBE_CLIENT_ID, STARTUP_TAG};
use ottla_wire::codec::{ApiKey, decode, decode_header};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use super::listen::Bound;
use crate::controller::cluster::{Announcement, StartupProgress};
use crate::login::{Logins, Verdict};
use crate::protocol::Listener;
use crate::requests::encode;
use crate::tls::{BoxedStream, ListenerTls, Tls};

const MAX_CONNECTIONS: usize = 64;
const MAX_REQUEST_BYTES: usize = 4_096;
const CONNECTION_LIMIT: Duration = Duration::from_secs(3);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The connections that arrive at a listener.
pub(super) type Connections = LocalBoxStream<'static, Arrival>;

/// A connection before its handshake.
pub(super) struct Arrival {
    pub(super) stream: BoxedStream,
    pub(super) peer: SocketAddr,
    /// The listener's TLS state, if it uses TLS.
    pub(super) tls: Option<Arc<ListenerTls>>,
}

impl Arrival {
    async fn decrypt(self) -> Option<BoxedStream> {
        let Some(tls) = self.tls else { return Some(self.stream) };
        Some(tls.accept(self.stream, self.peer, async || ()).await?.stream)
    }
}

/// What is said on a listener.
pub(super) enum Responder {
    /// A tool's probe gets the reason for the delay. Every other connection is reset, so that its
    /// client tries another broker or retries.
    Clients(StartupProgress),
    /// Other controllers learn that this node has no metadata.
    Controllers {
        announcement: Announcement,
        /// The controller listener, which may require a login.
        listener: Option<Arc<Listener>>,
        logins: Arc<Logins>,
    },
}

/// Accepts on duplicates of the sockets, from the first poll on. A socket that cannot be duplicated
/// keeps its connections in the backlog.
pub(super) fn accept_on(bound: &Bound, tls: &Tls) -> Connections {
    let accept = |socket: TcpListener| async move {
        loop {
            match socket.accept().await {
                Ok(accepted) => return Some((accepted, socket)),
                Err(_) => sleep(ACCEPT_BACKOFF).await,
            }
        }
    };
    let each = bound.sockets.iter().zip(&bound.listeners).filter_map(|(socket, listener)| {
        let duplicate = TcpListener::from_std(socket.try_clone().ok()?).ok()?;
        let tls = tls.listener(&listener.name).cloned();
        let arrivals = stream::unfold(duplicate, accept).map(move |(stream, peer)| Arrival {
            stream: Box::new(stream),
            peer,
            tls: tls.clone(),
        });
        Some(arrivals.boxed_local())
    });
    stream::select_all(each).boxed_local()
}

impl Responder {
    /// Responds until the future is dropped. Connections that are open then still complete.
    pub(super) async fn serve(self, mut connections: Connections) -> Infallible {
        let responder = Rc::new(self);
        while let Some(arrival) = connections.next().await {
            if Rc::strong_count(&responder) <= MAX_CONNECTIONS {
                let responder = Rc::clone(&responder);
                ottla_runtime::spawn(async move {
                    _ = timeout(CONNECTION_LIMIT, responder.converse(arrival)).await;
                });
            }
        }
        std::future::pending().await
    }

    async fn converse(&self, arrival: Arrival) -> Option<()> {
        // Without metadata there are no SCRAM users, but other nodes have this node's password.
        let mut login = match self {
            Self::Controllers { listener: Some(listener), logins, .. } => {
                logins.begin(&listener.name, listener.protocol, &Arc::default())
            }
            _ => None,
        };
        let (peer, mut stream, mut left) = (arrival.peer, arrival.decrypt().await?, 2);
        while left > 0 {
            let limit = login.as_ref().and_then(|login| login.session.max_request_bytes());
            let length = usize::try_from(stream.read_u32().await.ok()?).ok();
            let mut frame = vec![0; length.filter(|it| *it <= limit.unwrap_or(MAX_REQUEST_BYTES))?];
            stream.read_exact(&mut frame).await.ok()?;
            let frame = Bytes::from(frame);
            let response = match login.as_mut().map_or(Verdict::Serve, |it| it.on_frame(&frame)) {
                Verdict::Serve => {
                    left -= 1;
                    self.respond(frame)?
                }
                Verdict::Respond { response, .. } => response,
                Verdict::Close { response, cause, .. } => {
                    login.as_ref()?.log_failure(peer, &cause);
                    left = 0;
                    response
                }
            };
            stream.write_all(&response).await.ok()?;
            stream.flush().await.ok()?;
        }
        stream.shutdown().await.ok()
    }

    fn respond(&self, mut frame: Bytes) -> Option<Bytes> {
        let header = decode_header(&mut frame).ok()?;
        let (key, version, id) = (header.api_key, header.version, header.correlation_id);
        let is_probe = header.client_id.as_deref() == Some(STARTUP_PROBE_CLIENT_ID);
        let versions = ApiVersionsResponse::default();
        match (self, key) {
            (Self::Clients(progress), ApiKey::ApiVersions) if is_probe => {
                let response =
                    versions.with_unknown_tagged_field(STARTUP_TAG, progress.get().into());
                encode(key, version, id, &response).ok()
            }
            (Self::Controllers { .. }, ApiKey::ApiVersions) => {
                // An admin client gives up at a controller without this API, but tries another
                // one when the connection closes.
                let describe = ApiVersion::default().with_api_key(ApiKey::DescribeCluster as i16);
                let response = versions.with_api_keys(vec![describe.with_max_version(1)]);
                encode(key, version, id, &response).ok()
            }
            (Self::Controllers { announcement, .. }, ApiKey::Envelope) => {
                let request: EnvelopeRequest = decode(&mut frame, version).ok()?;
                encode(key, version, id, &announcement.respond(&request)).ok()
            }
            _ => None,
        }
    }
}
