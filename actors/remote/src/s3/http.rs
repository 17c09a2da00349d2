//! The transport of `object_store`: a pool of hyper connections over the client's TCP and TLS. Its
//! default, `reqwest`, would be a second HTTP and TLS stack in the binary.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use hyper::header::HOST;
use hyper::{Response, StatusCode, Uri};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use ottla_client::{BoxError, Security, Tcp, Transport};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::connection::Connection;
use crate::StoreError;

const MAX_IDLE_CONNECTIONS: usize = 32;
/// S3 closes a connection after 20 s without a request.
const MAX_IDLE_TIME: Duration = Duration::from_secs(15);

/// The pool. Its requests must run inside a `LocalSet`.
#[derive(Clone)]
pub(super) struct Connections {
    /// The file with the trusted authorities, if they are not the system's.
    authorities: Option<String>,
    tls: Arc<OnceLock<Arc<dyn Transport>>>,
    idle: Arc<Mutex<Vec<IdleConnection>>>,
}

#[derive(Clone, PartialEq)]
struct Origin {
    host: String,
    port: u16,
    uses_tls: bool,
}

struct IdleConnection {
    origin: Origin,
    connection: Connection,
    last_used: Instant,
}

impl fmt::Debug for Connections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connections").finish_non_exhaustive()
    }
}

impl Origin {
    fn of(uri: &Uri) -> Self {
        let uses_tls = uri.scheme_str() != Some("http");
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        Self { host, port: uri.port_u16().unwrap_or(default_port(uses_tls)), uses_tls }
    }
}

fn default_port(uses_tls: bool) -> u16 {
    if uses_tls { 443 } else { 80 }
}

impl Connections {
    pub(super) fn new(authorities: Option<&str>) -> Self {
        let authorities = authorities.map(str::to_owned);
        Self { authorities, tls: Arc::default(), idle: Arc::default() }
    }

    fn transport(&self, origin: &Origin) -> Result<Arc<dyn Transport>, BoxError> {
        if !origin.uses_tls {
            return Ok(Arc::new(Tcp));
        }
        if let Some(tls) = self.tls.get() {
            return Ok(Arc::clone(tls));
        }
        let trusted = self.authorities.as_deref().map(|path| ("ssl.ca.location", path));
        let properties = trusted.into_iter().chain([("security.protocol", "SSL")]);
        let tls = Security::from_properties(properties)?.over(Arc::new(Tcp));
        Ok(Arc::clone(self.tls.get_or_init(|| tls)))
    }

    fn take_idle(&self, origin: &Origin) -> Option<Connection> {
        let mut idle = self.idle.lock();
        idle.retain(|it| !it.connection.is_closed() && it.last_used.elapsed() < MAX_IDLE_TIME);
        let index = idle.iter().rposition(|it| it.origin == *origin)?;
        Some(idle.remove(index).connection)
    }

    async fn connection(&self, origin: &Origin) -> Result<Connection, BoxError> {
        if let Some(mut connection) = self.take_idle(origin)
            && connection.ready().await
        {
            return Ok(connection);
        }
        let stream = self.transport(origin)?.connect(&origin.host, origin.port).await?;
        Connection::start(stream).await
    }

    async fn exchange(self, mut request: HttpRequest) -> Result<Response<Bytes>, BoxError> {
        let uri = request.uri().clone();
        let origin = Origin::of(&uri);
        // The signature covers the host in this normal form.
        let mut host = uri.host().unwrap_or_default().to_ascii_lowercase();
        if origin.port != default_port(origin.uses_tls) {
            host = format!("{host}:{}", origin.port);
        }
        request.headers_mut().insert(HOST, host.parse()?);
        *request.uri_mut() = uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        let (response, connection) = self.connection(&origin).await?.exchange(request).await?;
        let mut idle = self.idle.lock();
        if let Some(connection) = connection
            && idle.len() < MAX_IDLE_CONNECTIONS
        {
            idle.push(IdleConnection { origin, connection, last_used: Instant::now() });
        }
        Ok(response)
    }

    /// Runs an exchange as a local task, because a transport's streams are not `Send`.
    fn spawn(&self, request: HttpRequest) -> JoinSet<Result<Response<Bytes>, BoxError>> {
        let mut task = JoinSet::new();
        task.spawn_local(self.clone().exchange(request));
        task
    }
}

impl HttpConnector for Connections {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Connections {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let Origin { host, port, .. } = Origin::of(request.uri());
        let error = match self.spawn(request).join_next().await.and_then(Result::ok) {
            Some(Ok(response)) if response.status().is_success() => {
                return Ok(response.map(Into::into));
            }
            Some(Ok(response)) => status_error(response.status(), response.body()),
            Some(Err(error)) => StoreError::Unavailable(format!("{host}:{port}: {error}")),
            None => StoreError::Unavailable(format!("the request to {host}:{port} failed")),
        };
        Err(HttpError::new(HttpErrorKind::Unknown, error))
    }
}

/// Explains an error response by its code alone: the rest may repeat the access key and the token.
fn status_error(status: StatusCode, body: &[u8]) -> StoreError {
    let body = String::from_utf8_lossy(body);
    let code = body.split_once("<Code>").and_then(|(_, rest)| rest.split_once('<'));
    let code = code.map(|(code, _)| code).or(status.canonical_reason()).unwrap_or_default();
    let response = format!("HTTP {} {code:.64}", status.as_u16());
    let advice = match (status.as_u16(), code) {
        // With status 416, the object ends before the range begins.
        (404, "NoSuchKey") | (416, _) => return StoreError::NotFound,
        (304 | 412, _) => return StoreError::AlreadyExists,
        (501, _) => "the store lacks a feature of S3, such as conditional writes",
        (408 | 409 | 429 | 500.., _) | (_, "RequestTimeout") => {
            return StoreError::Unavailable(response);
        }
        (_, "NoSuchBucket") => "the bucket does not exist: create it first",
        (_, "RequestTimeTooSkewed") => "this machine's clock differs from the store's",
        (_, "ExpiredToken") => "the credentials in AWS_SESSION_TOKEN have expired",
        (401 | 403, _) => {
            "access is denied: check the credentials in AWS_ACCESS_KEY_ID and \
             AWS_SECRET_ACCESS_KEY, and their permissions"
        }
        _ => "the request was rejected: check AWS_REGION and AWS_ENDPOINT_URL",
    };
    StoreError::Refused(format!("{advice} ({response})"))
}
