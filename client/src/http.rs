//! Single HTTP requests to an identity provider, for its tokens and its public keys.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hyper::body::Body;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::http::request::Builder;
use hyper::{Method, Request, Uri};
use hyper_util::rt::TokioIo;
use ottla_runtime::timeout;
use ottla_sasl::{Secret, TokenEndpoint};

use crate::security::{Security, SecurityError};
use crate::transport::{Tcp, Transport};

/// The limit for connecting, sending and receiving.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The size limit for a response body.
const MAX_BODY_BYTES: usize = 1 << 20;

/// An `http:` or `https:` URL, with the transport that reaches it. Redirects are not followed.
#[doc(hidden)]
pub struct HttpEndpoint {
    uri: Uri,
    port: u16,
    transport: Arc<dyn Transport>,
}

impl HttpEndpoint {
    /// Parses `url`, the value of the setting `key`. Without a trust store among the `ssl.*`
    /// properties in `tls`, HTTPS trusts the system's authorities.
    ///
    /// # Errors
    /// The URL is invalid, or a store cannot be read.
    pub fn new(key: &str, url: &str, tls: &[(String, Secret)]) -> Result<Self, SecurityError> {
        let has_plain_host =
            |uri: &Uri| uri.authority().is_some_and(|it| !it.as_str().contains('@'));
        let uri = url.parse().ok().filter(has_plain_host).ok_or_else(|| {
            SecurityError::new(key, "expected a URL with a host, and without a user or password")
        })?;
        let (protocol, port) =
            if uri.scheme_str() == Some("http") { ("PLAINTEXT", 80) } else { ("SSL", 443) };
        let tls = tls.iter().map(|(key, value)| (key.as_str(), value.expose()));
        let security = Security::from_properties(tls.chain([("security.protocol", protocol)]))?;
        let port = uri.port_u16().unwrap_or(port);
        Ok(Self { uri, port, transport: security.over(Arc::new(Tcp)) })
    }

    /// Returns the body of the response to a GET request.
    ///
    /// # Errors
    /// Why there is no successful response.
    pub async fn get(&self) -> Result<Vec<u8>, String> {
        self.send(Request::builder(), String::new()).await
    }

    /// Asks for a token with the client credentials grant (RFC 6749, 4.4).
    pub(crate) async fn request_token(&self, client: &TokenEndpoint) -> Result<Vec<u8>, String> {
        // Like Kafka's client by default, and librdkafka, this does not URL-encode the two values.
        let basic = format!("{}:{}", client.client_id, client.client_secret.expose());
        let request = Request::builder()
            .method(Method::POST)
            .header(AUTHORIZATION, format!("Basic {}", BASE64_STANDARD.encode(basic)))
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut form = "grant_type=client_credentials".to_owned();
        if let Some(scope) = &client.scope {
            form.push_str("&scope=");
            form.extend(scope.trim().bytes().map(|byte| match byte.is_ascii_alphanumeric() {
                true => char::from(byte).to_string(),
                false => format!("%{byte:02X}"),
            }));
        }
        self.send(request, form).await
    }

    async fn send(&self, request: Builder, body: String) -> Result<Vec<u8>, String> {
        let request = request
            .uri(self.uri.path_and_query().map_or("/", |path| path.as_str()))
            .header(HOST, self.uri.authority().map_or("", |authority| authority.as_str()))
            .header(ACCEPT, "application/json");
        let exchange = async { self.exchange(request.body(body)?).await };
        let body = timeout(TIMEOUT, exchange).await.ok_or("no response in time")?;
        body.map_err(|error| error.to_string())
    }

    async fn exchange(
        &self,
        request: Request<String>,
    ) -> Result<Vec<u8>, Box<dyn std::error::Error>> {
        let host = self.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let stream = TokioIo::new(self.transport.connect(host, self.port).await?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
        let mut response = pin!(async {
            let mut response = sender.send_request(request).await?;
            if !response.status().is_success() {
                return Err(format!("HTTP status {}", response.status()).into());
            }
            let mut body = Vec::new();
            while let Some(frame) = poll_fn(|cx| Pin::new(response.body_mut()).poll_frame(cx)).await
            {
                body.extend_from_slice(&frame?.into_data().unwrap_or_default());
                if body.len() > MAX_BODY_BYTES {
                    return Err("the response is longer than 1 MiB".into());
                }
            }
            Ok(body)
        });
        // Once the connection has ended, the response completes or fails without waiting.
        tokio::select! {
            biased;
            body = &mut response => return body,
            _ = connection => {}
        }
        response.await
    }
}
