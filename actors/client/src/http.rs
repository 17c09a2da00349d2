//! Outgoing HTTP. Every request, also of S3 and the HTTP sink, goes through [`HttpClient`]: hyper
//! over the client's TLS, because `reqwest` would be a second TLS stack. [`HttpEndpoint`] adds time
//! limits and redirects, for identity providers and services such as a schema registry.

mod client;
#[cfg(test)]
mod client_tests;
mod connector;
mod proxy;

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, LOCATION, USER_AGENT};
use hyper::http::request::Builder;
use hyper::{Method, Request, StatusCode, Uri};
use ottla_runtime::{blocking, timeout};
use ottla_sasl::{Secret, TokenEndpoint};

pub use self::client::{HttpBody, HttpClient, HttpProgress};
use crate::BoxError;
use crate::security::SecurityError;

/// The limit for connecting, sending and receiving.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The size limit for a response body.
const MAX_BODY_BYTES: usize = 1 << 20;
const MAX_REDIRECTS: usize = 5;

/// A response that is no error.
enum Reply {
    Body(Vec<u8>),
    /// Holds the `Location` header.
    Redirect(String),
}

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
    uri: Uri,
    tls: Vec<(String, Secret)>,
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
        let has_plain_host =
            |uri: &Uri| uri.authority().is_some_and(|it| !it.as_str().contains('@'));
        let uri = url.parse().ok().filter(has_plain_host).ok_or_else(|| {
            SecurityError::new(key, "expected a URL with a host, and without a user or password")
        })?;
        let pairs = Vec::from_iter(tls.iter().map(|(key, value)| (key.as_str(), value.expose())));
        let client = HttpClient::new(&uri, &pairs)?;
        Ok(Self { uri, tls: tls.to_vec(), client, timeout: TIMEOUT })
    }

    /// Replaces the time limit of a request.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Returns the body of the response to a GET request. Follows redirects, but none from HTTPS
    /// to HTTP.
    ///
    /// # Errors
    /// Why there is no successful response.
    pub async fn get(&self) -> Result<Vec<u8>, String> {
        let mut redirected = None;
        for _ in 0..=MAX_REDIRECTS {
            let endpoint = redirected.as_ref().unwrap_or(self);
            let url = match endpoint.send(Request::builder(), String::new()).await? {
                Reply::Body(body) => return Ok(body),
                Reply::Redirect(location) => redirect_target(&endpoint.uri, &location)?,
            };
            let tls = self.tls.clone();
            let next = blocking(move || Self::new("redirect", &url, &tls)).await;
            redirected = Some(next.map_err(|it| it.to_string())?.map_err(|it| it.to_string())?);
        }
        Err(format!("more than {MAX_REDIRECTS} redirects"))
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
            form.extend(form_urlencoded::byte_serialize(scope.trim().as_bytes()));
        }
        match self.send(request, form).await? {
            Reply::Body(body) => Ok(body),
            // Following it would pass the secret on.
            Reply::Redirect(to) => Err(format!("it redirects to {to}: configure that URL")),
        }
    }

    /// Sends a request to the URL followed by `path`, which is percent-encoded or empty. Follows no
    /// redirect.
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
        let request = Request::builder().method(method);
        let request = headers.iter().fold(request, |it, (name, value)| it.header(*name, *value));
        self.send_to(path, request, body, max_bytes).await
    }

    async fn send(&self, request: Builder, body: String) -> Result<Reply, String> {
        match self.send_to("", request, body, MAX_BODY_BYTES).await? {
            HttpResponse { status: 200..300, body, .. } => Ok(Reply::Body(body)),
            HttpResponse { status: 300..400, location: Some(to), .. } => Ok(Reply::Redirect(to)),
            HttpResponse { status, .. } => {
                Err(format!("HTTP status {}", StatusCode::from_u16(status).unwrap_or_default()))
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
            "" => self.uri.path_and_query().map_or("/", |path| path.as_str()).to_owned(),
            path => format!("{}{path}", self.uri.path().trim_end_matches('/')),
        };
        let request = request
            .uri(target)
            .header(HOST, self.uri.authority().map_or("", |authority| authority.as_str()))
            // Web application firewalls reject a request without this header.
            .header(USER_AGENT, "ottla")
            .header(ACCEPT, "application/json");
        let exchange = async { self.exchange(request.body(body)?, max_bytes).await };
        let response = timeout(self.timeout, exchange).await.ok_or("no response in time")?;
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

/// The absolute URL that `location` stands for in a response from `base`.
fn redirect_target(base: &Uri, location: &str) -> Result<String, String> {
    let scheme = base.scheme_str().unwrap_or("https");
    let host = base.authority().map_or("", |it| it.as_str());
    match location.split_once("://").filter(|(it, _)| !it.contains(['/', '?'])) {
        Some((to, _)) if to == "https" || to == scheme => Ok(location.to_owned()),
        Some(_) => Err(format!("it redirects to {location}, which does not use HTTPS")),
        None if location.starts_with("//") => Ok(format!("{scheme}:{location}")),
        None if location.starts_with('/') => Ok(format!("{scheme}://{host}{location}")),
        None => {
            let (directory, _) = base.path().rsplit_once('/').unwrap_or_default();
            Ok(format!("{scheme}://{host}{directory}/{location}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_may_be_relative_but_never_leaves_https() {
        let target = |location| redirect_target(&Uri::from_static("https://a:1/b/c?d"), location);
        for (location, url) in [
            ("https://e/f", "https://e/f"),
            ("//e/f", "https://e/f"),
            ("/f?g=http://h", "https://a:1/f?g=http://h"),
            ("f", "https://a:1/b/f"),
        ] {
            assert_eq!(target(location).unwrap(), url);
        }
        assert!(target("http://a:1/b").is_err() && target("file:///b").is_err());
    }
}
