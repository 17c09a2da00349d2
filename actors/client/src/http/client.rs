//! The client of one server: `reqwest` with our TLS settings. Time limits are its callers'.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::error::Error;
use std::future::poll_fn;
use std::iter::successors;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::body::{Body, Frame, SizeHint};
use hyper::{Method, Request, Response, StatusCode, Uri};
use hyper_util::client::proxy::matcher::Matcher;
use ottla_tls::{ConfigError, Connector, HandshakeError, TlsSettings};
use parking_lot::Mutex;
use reqwest::redirect::{Attempt, Policy};
use reqwest::{Client, ClientBuilder};
use tokio::time::Instant;
use url::{Host, Url};

use crate::BoxError;
use crate::security::SecurityError;

const MAX_IDLE_CONNECTIONS: usize = 32;
/// S3 closes a connection after 20 s without a request.
const MAX_IDLE_TIME: Duration = Duration::from_secs(15);
const MAX_REDIRECTS: usize = 5;
/// hyper takes the next chunk of a body when it has room, which shows that an upload advances.
const CHUNK_BYTES: usize = 64 << 10;

/// Parses an `http:` or `https:` URL that has no user or password.
#[must_use]
pub fn web_url(text: &str) -> Option<Url> {
    let is_web = |url: &Url| matches!(url.scheme(), "http" | "https");
    Url::parse(text).ok().filter(|url| is_web(url) && !url.authority().contains('@'))
}

/// As an extension of a request, counts the bytes of its body and its response's as they move.
#[derive(Clone, Debug, Default)]
pub struct HttpProgress(pub Arc<AtomicU64>);

impl HttpProgress {
    fn add(&self, bytes: usize) {
        self.0.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

/// Whether a client follows redirects.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Redirects {
    Returned,
    /// Only for requests without credentials. None leads from HTTPS to HTTP.
    Followed,
}

/// The client of one server.
pub struct HttpClient {
    client: Client,
    server: Url,
    /// The server's proxy, without its login.
    proxy: Option<Uri>,
    last_response: Mutex<Option<Instant>>,
}

impl HttpClient {
    /// Prepares requests to the scheme, host and port of `url`, with the proxy variables. Without a
    /// trust store among the `ssl.*` properties in `tls`, HTTPS trusts the system's authorities.
    /// The client follows no redirect.
    ///
    /// # Errors
    /// A property is invalid, or a store cannot be read.
    pub fn new(url: &Url, tls: &[(&str, &str)]) -> Result<Self, SecurityError> {
        Self::with_redirects(url, tls, Redirects::Returned)
    }

    pub(super) fn with_redirects(
        url: &Url,
        tls: &[(&str, &str)],
        redirects: Redirects,
    ) -> Result<Self, SecurityError> {
        // reqwest reads the same variables, but does not tell which proxy it has chosen.
        let origin: Uri = url.origin().ascii_serialization().parse().unwrap_or_default();
        let proxy = Matcher::from_system().intercept(&origin).map(|it| it.uri().clone());
        let is_usable =
            matches!(proxy.as_ref().and_then(Uri::scheme_str), None | Some("http" | "https"));
        if !is_usable {
            tracing::warn!(server = %origin, "not an http:// or https:// proxy: ignoring it");
        }
        let (builder, proxy) = match is_usable && !is_local(url) {
            true => (Client::builder(), proxy),
            false => (Client::builder().no_proxy(), None),
        };
        Self::build(builder, proxy, url, tls, redirects)
    }

    /// `builder` sends the requests for `url` through `proxy`.
    pub(super) fn build(
        builder: ClientBuilder,
        proxy: Option<Uri>,
        url: &Url,
        tls: &[(&str, &str)],
        redirects: Redirects,
    ) -> Result<Self, SecurityError> {
        let connector = if url.scheme() == "https" || redirects == Redirects::Followed {
            connector(tls, true)
        } else {
            connector(&[], proxy.as_ref().and_then(Uri::scheme_str) == Some("https"))
        };
        let policy = match redirects {
            Redirects::Returned => Policy::none(),
            Redirects::Followed => Policy::custom(|attempt: Attempt<'_>| {
                match refuse_redirect(attempt.previous(), attempt.url()) {
                    Some(reason) => attempt.error(reason),
                    None => attempt.follow(),
                }
            }),
        };
        // By default, a server that leaves a request unread for 30 s would lose the connection.
        #[cfg(target_os = "linux")]
        let builder = builder.tcp_user_timeout(None);
        let client = builder
            .tls_backend_preconfigured(connector?.config())
            .redirect(policy)
            // The query of a URL may hold a secret.
            .referer(false)
            // A host program may have turned on the features for this.
            .no_decompression()
            .pool_max_idle_per_host(MAX_IDLE_CONNECTIONS)
            .pool_idle_timeout(MAX_IDLE_TIME)
            .build()
            .map_err(|error| SecurityError::new("HTTP client", cause(error)))?;
        Ok(Self { client, server: url.clone(), proxy, last_response: Mutex::new(None) })
    }

    /// The server's `host:port`, for messages.
    pub fn address(&self) -> String {
        let port = self.server.port_or_known_default().unwrap_or_default();
        format!("{}:{port}", self.server.host_str().unwrap_or_default())
    }

    /// Names the proxy, if requests go through one, and says how to bypass it.
    pub fn proxy_advice(&self) -> Option<String> {
        let (proxy, host) = (self.proxy.as_ref()?.authority()?, self.server.host_str()?);
        let host = host.trim_matches(['[', ']']);
        // The login was cut at its first `@`, so the rest of it is in front of the host.
        if proxy.as_str().contains('@') {
            return Some("the proxy's login contains an @: write it as %40".to_owned());
        }
        Some(format!("requests go through the proxy {proxy}: to bypass it, add {host} to NO_PROXY"))
    }

    /// Appends the [advice](Self::proxy_advice) to the reason for a failure.
    pub fn with_proxy_advice(&self, reason: impl std::fmt::Display) -> String {
        self.proxy_advice().map_or_else(|| reason.to_string(), |it| format!("{reason} ({it})"))
    }

    /// Sends a request to the path and query of its URI. Its body is the concatenation of the
    /// parts.
    ///
    /// # Errors
    /// Why there is no response. The text holds no URL, which may have a secret.
    pub fn send(
        &self,
        request: Request<Vec<Bytes>>,
    ) -> BoxFuture<'_, Result<Response<HttpBody>, BoxError>> {
        let (mut head, mut parts) = request.into_parts();
        Box::pin(async move {
            let mut url = self.server.clone();
            url.set_path(head.uri.path());
            url.set_query(head.uri.query());
            let progress: HttpProgress = head.extensions.remove().unwrap_or_default();
            // Even an empty body gets a Content-Length, which a GET should lack (RFC 9110, 8.6).
            parts.retain(|part| !part.is_empty());
            if parts.is_empty() && head.method != Method::GET {
                parts.push(Bytes::new());
            }
            let attempt = || {
                let request = self.client.request(head.method.clone(), url.clone());
                let mut request = request.headers(head.headers.clone());
                if !parts.is_empty() {
                    let body =
                        RequestBody { parts: parts.clone().into(), progress: progress.clone() };
                    request = request.body(reqwest::Body::wrap(body));
                }
                request.send()
            };
            let is_pooled =
                self.last_response.lock().is_some_and(|it| it.elapsed() < MAX_IDLE_TIME);
            let response = match attempt().await {
                // A server may close an idle connection just as the request is written to it.
                Err(error) if is_pooled && error.is_request() && !error.is_connect() => {
                    attempt().await
                }
                result => result,
            };
            let response = response.map_err(|it| self.with_proxy_advice(cause(it)))?;
            *self.last_response.lock() = Some(Instant::now());
            if self.proxy.is_some()
                && response.status() == StatusCode::PROXY_AUTHENTICATION_REQUIRED
            {
                return Err(self.with_proxy_advice("proxy authorization required").into());
            }
            let response = Response::<reqwest::Body>::from(response);
            Ok(response.map(|incoming| HttpBody { incoming, progress }))
        })
    }
}

/// Reads no certificates unless the client `needs_trust`.
fn connector(tls: &[(&str, &str)], needs_trust: bool) -> Result<Connector, ConfigError> {
    let settings = TlsSettings::collect(|key| {
        let (_, value) = tls.iter().rfind(|(name, _)| *name == key)?;
        Some((key.to_owned(), *value))
    });
    let credentials = settings.read_files()?.decode()?;
    if needs_trust { credentials.connector() } else { credentials.connector_without_trust() }
}

/// Whether a proxy would take the host for another machine than this process does.
pub(super) fn is_local(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => {
            name.trim_end_matches('.').rsplit('.').next() == Some("localhost")
        }
        Some(Host::Ipv4(it)) => it.is_loopback() || it.is_unspecified() || it.is_link_local(),
        Some(Host::Ipv6(it)) => {
            // Over IPv6, AWS serves a machine's credentials in fd00:ec2::/32.
            it.to_canonical().is_loopback()
                || it.is_unspecified()
                || it.is_unicast_link_local()
                || it.segments().starts_with(&[0xfd00, 0xec2])
        }
        None => false,
    }
}

/// Why the redirect to `next` is not followed. `previous` begins with the first request.
pub(super) fn refuse_redirect(previous: &[Url], next: &Url) -> Option<String> {
    if previous.len() > MAX_REDIRECTS {
        return Some(format!("more than {MAX_REDIRECTS} redirects"));
    }
    let is_safe = next.scheme() == "https" || previous.iter().all(|it| it.scheme() == "http");
    let origin = next.origin().ascii_serialization();
    (!is_safe).then(|| format!("it redirects to {origin}, which does not use HTTPS"))
}

/// The innermost cause, because the outer errors only say which step has failed.
fn cause(error: reqwest::Error) -> String {
    let error = error.without_url();
    let outermost: &(dyn Error + 'static) = &error;
    let causes = || successors(Some(outermost), |&it| it.source());
    match causes().find_map(HandshakeError::of_library) {
        Some(handshake) => handshake.to_string(),
        None => causes().last().unwrap_or(outermost).to_string(),
    }
}

struct RequestBody {
    parts: VecDeque<Bytes>,
    progress: HttpProgress,
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Some(mut chunk) = self.parts.pop_front() else { return Poll::Ready(None) };
        if chunk.len() > CHUNK_BYTES {
            self.parts.push_front(chunk.split_off(CHUNK_BYTES));
        }
        self.progress.add(chunk.len());
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.parts.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.parts.iter().map(|it| it.len() as u64).sum())
    }
}

/// The body of a response. Its connection returns to the pool only if it is read to its end.
pub struct HttpBody {
    incoming: reqwest::Body,
    progress: HttpProgress,
}

impl HttpBody {
    /// The length in bytes, if the server has declared it.
    pub fn length(&self) -> Option<usize> {
        self.incoming.size_hint().exact().and_then(|it| usize::try_from(it).ok())
    }

    /// Writes the body to `output`, which keeps what was read before an error.
    ///
    /// # Errors
    /// The body ends early, or is longer than `max_bytes`.
    pub async fn read_into(
        mut self,
        output: &mut (dyn std::io::Write + Send),
        max_bytes: usize,
    ) -> Result<(), BoxError> {
        let mut length = 0;
        while let Some(frame) = poll_fn(|cx| Pin::new(&mut self.incoming).poll_frame(cx)).await {
            let data = frame.map_err(cause)?.into_data().unwrap_or_default();
            self.progress.add(data.len());
            output.write_all(&data)?;
            length += data.len();
            if length > max_bytes {
                return Err(format!("the response is longer than {max_bytes} bytes").into());
            }
        }
        Ok(())
    }
}
