//! A small HTTP server: one request per connection, few connections, short timeouts.

use std::convert::Infallible;
use std::net::{SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::{Mutex, Semaphore};

use super::gather::ScrapeState;
use super::{Monitored, gather, health, page};
use crate::tls::{BoxedStream, ListenerTls};

/// The maximum number of concurrent connections; others wait in the accept queue.
const MAX_CONNECTIONS: usize = 32;
/// The timeout for reading the request headers.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum lifetime of a connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum size of the request headers.
const MAX_HEADER_BYTES: usize = 16 * 1024;
/// The backoff after a failed accept.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The content type of [`page`].
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";
const PLAIN: &str = "text/plain; charset=utf-8";

/// The state shared by all connections. The lock serializes scrapes.
struct Shared {
    tls: Option<Arc<ListenerTls>>,
    watched: Arc<Monitored>,
    state: Mutex<ScrapeState>,
}

/// Serves HTTP, or HTTPS with `tls`, on `socket` forever.
pub(super) async fn serve(
    socket: TcpListener,
    tls: Option<Arc<ListenerTls>>,
    monitored: Arc<Monitored>,
) -> std::io::Result<()> {
    let socket = tokio::net::TcpListener::from_std(socket)?;
    let shared = Rc::new(Shared { tls, watched: monitored, state: Mutex::new(ScrapeState::new()) });
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let permit = Arc::clone(&permits).acquire_owned().await.map_err(std::io::Error::other)?;
        match socket.accept().await {
            Ok((stream, peer)) => {
                let shared = Rc::clone(&shared);
                ottla_runtime::spawn(async move {
                    let served = handle_connection(Box::new(stream), peer, shared);
                    // A client that times out is disconnected without a response.
                    _ = tokio::time::timeout(CONNECTION_TIMEOUT, served).await;
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::debug!(%error, "cannot accept a metrics connection");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

async fn handle_connection(mut stream: BoxedStream, peer: SocketAddr, shared: Rc<Shared>) {
    if let Some(tls) = &shared.tls {
        let Some(accepted) = tls.accept(stream, peer, async || ()).await else { return };
        stream = accepted.stream;
    }
    let service = service_fn(move |request| {
        let shared = Rc::clone(&shared);
        async move { Ok::<_, Infallible>(respond(&request, &shared).await) }
    });
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(MAX_HEADER_BYTES)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service);
    if let Err(error) = served.await {
        tracing::debug!(%error, "metrics connection failed");
    }
}

async fn respond(request: &Request<Incoming>, shared: &Shared) -> Response<String> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let mut refused = plain(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD\n".to_owned());
        refused.headers_mut().insert(ALLOW, hyper::header::HeaderValue::from_static("GET, HEAD"));
        return refused;
    }
    let monitored = &shared.watched;
    match request.uri().path() {
        "/metrics" => {
            let seen = gather::snapshot(monitored, &mut *shared.state.lock().await).await;
            match page::write(seen) {
                Ok(text) => with_type(StatusCode::OK, PROMETHEUS, text),
                Err(error) => plain(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
            }
        }
        "/healthz" => health_response("alive", health::check_liveness(monitored).await),
        "/readyz" => health_response("ready", health::check_readiness(monitored)),
        "/syncz" => health_response("in sync", health::check_in_sync(monitored)),
        "/" => plain(StatusCode::OK, "/metrics\n/healthz\n/readyz\n/syncz\n".to_owned()),
        _ => plain(
            StatusCode::NOT_FOUND,
            "not found; try /metrics, /healthz, /readyz or /syncz\n".to_owned(),
        ),
    }
}

fn health_response(good: &str, verdict: Result<(), String>) -> Response<String> {
    match verdict {
        Ok(()) => plain(StatusCode::OK, format!("{good}\n")),
        Err(why) => plain(StatusCode::SERVICE_UNAVAILABLE, format!("not {good}: {why}\n")),
    }
}

fn plain(status: StatusCode, text: String) -> Response<String> {
    with_type(status, PLAIN, text)
}

fn with_type(status: StatusCode, kind: &'static str, text: String) -> Response<String> {
    let mut response = Response::new(text);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, hyper::header::HeaderValue::from_static(kind));
    headers.insert(CACHE_CONTROL, hyper::header::HeaderValue::from_static("no-store"));
    response
}
