//! Outgoing HTTP. Every request, also of S3 and the HTTP sink, goes through [`HttpClient`].
//! [`HttpEndpoint`] adds time limits, for identity providers and services such as a schema
//! registry.

mod client;
#[cfg(test)]
mod client_tests;

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hyper::header::{ACCEPT, AUTHORIZATION, CONNECTION, CONTENT_TYPE, LOCATION, USER_AGENT};
use hyper::http::request::Builder;
use hyper::{Method, Request, StatusCode};
use ottla_runtime::timeout;
use ottla_sasl::{Secret, TokenEndpoint};
use url::{Position, Url};

use self::client::Redirects;
pub use self::client::{HttpBody, HttpClient, HttpProgress, web_url};
use crate::BoxError;
use crate::security::SecurityError;

/// The limit for connecting, sending and receiving.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The size limit for a response body.
const MAX_BODY_BYTES: usize = 1 << 20;

/// A response with any status.
#[doc(hidden)]
pub struct HttpResponse {
    /// The status code.
    pub status: u16,
    /// The body.
    pub body: Vec<u8>,
    location: Option<String>,
}

/// An `http:` or `https:` URL, with the client that reaches it.
#[doc(hidden)]
pub struct HttpEndpoint {
    url: Url,
    client: HttpClient,
    timeout: Duration,
}

impl HttpEndpoint {
    /// Parses `url`, the value of the setting `key`. Without a trust store among the `ssl.*`
    /// properties in `tls`, HTTPS trusts the system's authorities.
    ///
    /// # Errors
    /// The URL is invalid, or a store cannot be read.
    pub fn new(key: &str, url: &str, tls: &[(String, Secret)]) -> Result<Self, SecurityError> {
        Self::with_redirects(key, url, tls, Redirects::Returned)
    }

    /// Like [`Self::new`], for a public document. Its requests follow redirects, but none from
    /// HTTPS to HTTP.
    ///
    /// # Errors
    /// The URL is invalid, or a store cannot be read.
    pub fn of_document(
        key: &str,
        url: &str,
        tls: &[(String, Secret)],
    ) -> Result<Self, SecurityError> {
        Self::with_redirects(key, url, tls, Redirects::Followed)
    }

    fn with_redirects(
        key: &str,
        url: &str,
        tls: &[(String, Secret)],
        redirects: Redirects,
    ) -> Result<Self, SecurityError> {
        let url = web_url(url).ok_or_else(|| {
            SecurityError::new(key, "expected an http or https URL without a user or password")
        })?;
        let pairs = Vec::from_iter(tls.iter().map(|(key, value)| (key.as_str(), value.expose())));
        let client = HttpClient::with_redirects(&url, &pairs, redirects)?;
        Ok(Self { url, client, timeout: TIMEOUT })
    }

    /// Replaces the time limit of a request.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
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
            // The next request may come from another thread, when this one's runtime is idle.
            .header(CONNECTION, "close")
            .header(AUTHORIZATION, format!("Basic {}", BASE64_STANDARD.encode(basic)))
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut form = "grant_type=client_credentials".to_owned();
        if let Some(scope) = &client.scope {
            form.push_str("&scope=");
            form.extend(form_urlencoded::byte_serialize(scope.trim().as_bytes()));
        }
        self.send(request, form).await
    }

    /// Sends a request to the URL followed by `path`, which is percent-encoded or empty.
    ///
    /// # Errors
    /// Why there is no response, or none of at most `max_bytes`.
    pub async fn request(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: String,
        max_bytes: usize,
    ) -> Result<HttpResponse, String> {
        // A URL resolves such a name, and the request would reach the collection or its parent.
        if path.split(['/', '?']).any(|name| matches!(name, "." | "..")) {
            return Err("a name in a URL cannot be only dots".to_owned());
        }
        let request = Request::builder().method(method);
        let request = headers.iter().fold(request, |it, (name, value)| it.header(*name, *value));
        self.send_to(path, request, body, max_bytes).await
    }

    async fn send(&self, request: Builder, body: String) -> Result<Vec<u8>, String> {
        match self.send_to("", request, body, MAX_BODY_BYTES).await? {
            HttpResponse { status: 200..300, body, .. } => Ok(body),
            HttpResponse { status: 300..400, location: Some(to), .. } => {
                let to = self.url.join(&to).map_or(to, String::from);
                let to = ottla_config::without_credentials(&to);
                Err(format!("it redirects to {to}: configure that URL"))
            }
            HttpResponse { status, .. } => {
                let status = StatusCode::from_u16(status).unwrap_or_default();
                Err(self.client.with_proxy_advice(format!("HTTP status {status}")))
            }
        }
    }

    async fn send_to(
        &self,
        path: &str,
        request: Builder,
        body: String,
        max_bytes: usize,
    ) -> Result<HttpResponse, String> {
        let target = match path {
            "" => self.url[Position::BeforePath..Position::AfterQuery].to_owned(),
            path => format!("{}{path}", self.url.path().trim_end_matches('/')),
        };
        let request = request
            .uri(target)
            // Web application firewalls reject a request without this header.
            .header(USER_AGENT, "ottla")
            .header(ACCEPT, "application/json");
        let exchange = async { self.exchange(request.body(body)?, max_bytes).await };
        let response = timeout(self.timeout, exchange).await;
        let response =
            response.ok_or_else(|| self.client.with_proxy_advice("no response in time"))?;
        response.map_err(|error| error.to_string())
    }

    async fn exchange(
        &self,
        request: Request<String>,
        max_bytes: usize,
    ) -> Result<HttpResponse, BoxError> {
        let response = self.client.send(request.map(|text| vec![text.into()])).await?;
        let (head, incoming) = response.into_parts();
        let mut body = Vec::new();
        incoming.read_into(&mut body, max_bytes).await?;
        let location =
            head.headers.get(LOCATION).and_then(|it| it.to_str().ok()).map(str::to_owned);
        Ok(HttpResponse { status: head.status.as_u16(), body, location })
    }
}
