//! Opens the byte stream to an HTTP server: directly, or through a proxy.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures_util::future::LocalBoxFuture;
use hyper::{StatusCode, Uri};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::proxy::{Proxy, is_private};
use crate::BoxError;
use crate::security::{Security, SecurityError};
use crate::transport::{ByteStream, Transport, connect_tcp};

/// The time for finding and reaching a server on a private network, before the proxy is asked.
const DIRECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The size limit of a proxy's response to CONNECT.
const MAX_HEAD_BYTES: usize = 16 << 10;
#[cfg(all(target_os = "linux", not(ottla_posix)))]
const MAX_UNSENT_BYTES: u32 = 256 << 10;

/// The scheme, host and port of a URL. It is displayed as `host:port`.
pub(super) struct Origin {
    /// In lower case. An IPv6 address has its brackets.
    url_host: String,
    pub(super) port: u16,
    pub(super) uses_tls: bool,
}

impl Origin {
    pub(super) fn of(url: &Uri) -> Self {
        let uses_tls = url.scheme_str() != Some("http");
        let url_host = url.host().unwrap_or_default().to_ascii_lowercase();
        Self { url_host, port: url.port_u16().unwrap_or(default_port(uses_tls)), uses_tls }
    }

    pub(super) fn host(&self) -> &str {
        self.url_host.trim_matches(['[', ']'])
    }

    /// The `Host` header in its normal form, which S3's signature covers.
    pub(super) fn authority(&self) -> String {
        match self.port == default_port(self.uses_tls) {
            true => self.url_host.clone(),
            false => self.to_string(),
        }
    }

    fn security(&self, tls: &[(&str, &str)]) -> Result<Security, SecurityError> {
        let protocol = if self.uses_tls { "SSL" } else { "PLAINTEXT" };
        Security::from_properties(tls.iter().copied().chain([("security.protocol", protocol)]))
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.url_host, self.port)
    }
}

fn default_port(uses_tls: bool) -> u16 {
    if uses_tls { 443 } else { 80 }
}

/// TCP with a short send queue. Linux would accept megabytes at once, and a slow upload would look
/// stalled while they drain.
pub(super) struct HttpTcp;

impl Transport for HttpTcp {
    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            let stream = connect_tcp(host, port).await?;
            // Some sandboxes lack the option, and requests work without it.
            #[cfg(all(target_os = "linux", not(ottla_posix)))]
            let _ = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(MAX_UNSENT_BYTES);
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    }
}

/// A stream that is ready for requests.
pub(super) struct Route {
    pub(super) stream: Box<dyn ByteStream>,
    /// The proxy at its other end, unless that is the server.
    pub(super) forwarder: Option<Arc<Proxy>>,
}

pub(super) struct Connector {
    pub(super) origin: Origin,
    security: Security,
    proxy: Option<Arc<Proxy>>,
    proxy_security: Security,
    network: Arc<dyn Transport>,
}

impl Connector {
    pub(super) fn new(
        origin: Origin,
        tls: &[(&str, &str)],
        proxy: Option<Proxy>,
        network: Arc<dyn Transport>,
    ) -> Result<Self, SecurityError> {
        let security = origin.security(tls)?;
        let proxy_security = match &proxy {
            Some(proxy) => proxy.origin.security(&[])?,
            None => Security::default(),
        };
        Ok(Self { origin, security, proxy: proxy.map(Arc::new), proxy_security, network })
    }

    pub(super) async fn connect(&self) -> Result<Route, BoxError> {
        let Some(proxy) = &self.proxy else {
            let stream = self.network.connect(self.origin.host(), self.origin.port).await?;
            return self.route_to_server(stream).await;
        };
        if let Ok(Some(stream)) = timeout(DIRECT_TIMEOUT, self.connect_if_private()).await {
            return self.route_to_server(stream).await;
        }
        let failed = |error: io::Error| format!("cannot connect through {proxy}: {error}");
        let mut stream = self.connect_to_proxy(&proxy.origin).await.map_err(failed)?;
        // Most proxies open tunnels only to the port of HTTPS.
        if !self.origin.uses_tls {
            return Ok(Route { stream, forwarder: Some(Arc::clone(proxy)) });
        }
        let status = request_tunnel(&mut stream, proxy, &self.origin).await.map_err(failed)?;
        if !status.is_success() {
            return Err(proxy.refusal(status));
        }
        self.route_to_server(stream).await
    }

    async fn route_to_server(&self, stream: Box<dyn ByteStream>) -> Result<Route, BoxError> {
        let stream = self.security.encrypt(stream, self.origin.host()).await?;
        Ok(Route { stream, forwarder: None })
    }

    async fn connect_to_proxy(&self, proxy: &Origin) -> io::Result<Box<dyn ByteStream>> {
        let stream = self.network.connect(proxy.host(), proxy.port).await?;
        self.proxy_security.encrypt(stream, proxy.host()).await
    }

    /// Containers often inherit a proxy that cannot reach their neighbours, which `NO_PROXY` omits.
    async fn connect_if_private(&self) -> Option<Box<dyn ByteStream>> {
        let addresses = self.network.resolve(self.origin.host()).await.ok()?;
        for address in addresses.into_iter().filter(|it| is_private(*it)) {
            if let Ok(stream) = self.network.connect(&address.to_string(), self.origin.port).await {
                return Some(stream);
            }
        }
        None
    }
}

/// Sends CONNECT (RFC 9110, 9.3.6). hyper's own upgrades need a stream that is `Send`.
async fn request_tunnel(
    stream: &mut Box<dyn ByteStream>,
    proxy: &Proxy,
    server: &Origin,
) -> io::Result<StatusCode> {
    let login = proxy.authorization.as_ref();
    let login = login.map(|it| format!("Proxy-Authorization: {}\r\n", it.expose()));
    let request =
        format!("CONNECT {server} HTTP/1.1\r\nHost: {server}\r\n{}\r\n", login.unwrap_or_default());
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let invalid = || io::Error::other("its response is not HTTP");
    // Single bytes are read, because all that follows the head belongs to the server.
    let mut head = Vec::new();
    while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
        if head.len() == MAX_HEAD_BYTES {
            return Err(invalid());
        }
        head.push(stream.read_u8().await?);
    }
    let code = head.strip_prefix(b"HTTP/").and_then(|it| it.split(u8::is_ascii_whitespace).nth(1));
    code.and_then(|it| StatusCode::from_bytes(it).ok()).ok_or_else(invalid)
}
