//! Sends the requests of `object_store` through Ottla's HTTP client, and explains S3's errors.

use std::collections::BTreeMap;
use std::error::Error;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::{fmt, iter};

use async_trait::async_trait;
use bytes::Bytes;
use hyper::body::Body;
use hyper::header::HOST;
use hyper::{Request, Response, StatusCode, Uri};
use object_store::ClientOptions;
use object_store::client::{
    HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use ottla_client::{BoxError, HttpBody, HttpClient, web_url};
use ottla_log::storage::BufferPool;
use parking_lot::Mutex;

use crate::StoreError;

/// The size limit of a response. The largest object is the checkpoint of a huge catalog.
const MAX_BODY_BYTES: usize = 2 << 30;
/// The length from which a body is read into a pooled buffer, which saves the page faults.
const LONG_BODY_BYTES: usize = 512 << 10;
/// The codes with which stores reject an upload that lacks a checksum, among other requests.
const CHECKSUM_CODES: [&str; 4] =
    ["InvalidRequest", "InvalidArgument", "InvalidDigest", "MissingContentMD5"];

static BODIES: BufferPool = BufferPool::new();

/// Why a request failed. `object_store` passes it on as the cause of its own error.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub(super) struct Failure {
    pub(super) error: StoreError,
    pub(super) may_need_checksum: bool,
}

impl Failure {
    pub(super) fn cause_of(error: &object_store::Error) -> Option<&Self> {
        let outermost: &(dyn Error + 'static) = error;
        iter::successors(Some(outermost), |&it| it.source()).find_map(|it| it.downcast_ref())
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        Self { error, may_need_checksum: false }
    }
}

/// The clients of the store and of the source of credentials.
#[derive(Clone)]
pub(super) struct Clients {
    /// The file with the trusted authorities, if they are not the system's.
    authorities: Option<String>,
    by_origin: Arc<Mutex<BTreeMap<String, Arc<HttpClient>>>>,
}

impl fmt::Debug for Clients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clients").finish_non_exhaustive()
    }
}

impl Clients {
    pub(super) fn new(authorities: Option<&str>) -> Self {
        Self { authorities: authorities.map(str::to_owned), by_origin: Arc::default() }
    }

    /// The [advice](HttpClient::proxy_advice) for each server that has a proxy.
    pub(super) fn proxy_advice(&self) -> Option<String> {
        let clients = self.by_origin.lock();
        let advice = Vec::from_iter(clients.values().filter_map(|it| it.proxy_advice()));
        (!advice.is_empty()).then(|| advice.join("; "))
    }

    fn client(&self, url: &Uri) -> Result<Arc<HttpClient>, StoreError> {
        let scheme = url.scheme_str().unwrap_or_default();
        let origin = format!("{scheme}://{}", url.authority().map_or("", |it| it.as_str()));
        let mut clients = self.by_origin.lock();
        if let Some(client) = clients.get(&origin) {
            return Ok(Arc::clone(client));
        }
        let invalid = "an AWS_* variable has a URL that is not HTTP, or that has a password";
        let url = web_url(&origin).ok_or_else(|| StoreError::Refused(invalid.to_owned()))?;
        let tls = self.authorities.as_deref().map(|path| ("ssl.ca.location", path));
        let client = HttpClient::new(&url, tls.as_slice())
            .map_err(|error| StoreError::Refused(format!("check AWS_CA_BUNDLE: {error}")))?;
        Ok(Arc::clone(clients.entry(origin).or_insert(Arc::new(client))))
    }

    async fn exchange(&self, request: HttpRequest) -> Result<Response<Bytes>, Failure> {
        let url = request.uri().clone();
        let client = self.client(&url)?;
        let failed = |error: BoxError| {
            // TLS errors advise Kafka's setting, which does not apply to a store.
            let reason = error.to_string().replace("ssl.truststore.location", "AWS_CA_BUNDLE");
            StoreError::Unreachable(format!("{}: {reason}", client.address()))
        };
        let request = convert(request).await.map_err(failed)?;
        let (head, body) = client.send(request).await.map_err(failed)?.into_parts();
        // Through a tunnel, every response is the store's own.
        let proxy = client.proxy_advice().filter(|_| url.scheme_str() == Some("http"));
        let body = read(body).await.map_err(failed)?;
        match head.status.is_success() {
            true => Ok(Response::from_parts(head, body)),
            false => Err(explain(head.status, &body, url.path(), proxy)),
        }
    }
}

impl HttpConnector for Clients {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<object_store::client::HttpClient> {
        Ok(object_store::client::HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Clients {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        match self.exchange(request).await {
            Ok(response) => Ok(response.map(Into::into)),
            Err(failure) => Err(HttpError::new(HttpErrorKind::Unknown, failure)),
        }
    }
}

/// Takes the parts of the body, which are all in memory, without copying them.
async fn convert(request: HttpRequest) -> Result<Request<Vec<Bytes>>, BoxError> {
    let (mut head, mut body) = request.into_parts();
    // The client sets the normal form, which the signature covers.
    head.headers.remove(HOST);
    let mut parts = Vec::new();
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
        parts.extend(frame?.into_data().ok());
    }
    Ok(Request::from_parts(head, parts))
}

async fn read(body: HttpBody) -> Result<Bytes, BoxError> {
    let length = body.length().unwrap_or(0).min(MAX_BODY_BYTES);
    if length >= LONG_BODY_BYTES
        && let Some(mut buffer) = BODIES.acquire(length)
    {
        body.read_into(&mut buffer.as_mut(), length).await?;
        return Ok(Bytes::from_owner(buffer));
    }
    let mut bytes = Vec::with_capacity(length);
    body.read_into(&mut bytes, MAX_BODY_BYTES).await?;
    Ok(bytes.into())
}

/// Explains an error response by its code alone: the rest may repeat the access key and the token.
fn explain(status: StatusCode, body: &[u8], path: &str, proxy_advice: Option<String>) -> Failure {
    let body = String::from_utf8_lossy(body);
    let code = body.split_once("<Code>").and_then(|(_, rest)| rest.split_once('<'));
    let code = match (code, proxy_advice) {
        (Some((code, _)), _) => code,
        (None, Some(advice)) if matches!(status.as_u16(), 400..=405 | 500..) => {
            return StoreError::Unreachable(format!("HTTP status {status} ({advice})")).into();
        }
        (None, _) => status.canonical_reason().unwrap_or_default(),
    };
    Failure {
        error: status_error(status, code, path),
        may_need_checksum: CHECKSUM_CODES.contains(&code),
    }
}

fn status_error(status: StatusCode, code: &str, path: &str) -> StoreError {
    let response = format!("HTTP {} {code:.64}", status.as_u16());
    let advice = match (status.as_u16(), code) {
        // With status 416, the object ends before the range begins.
        (404, "NoSuchKey") | (416, _) => return StoreError::NotFound,
        (304 | 412, _) => return StoreError::AlreadyExists,
        (501, _) => "the store lacks a feature of S3, such as conditional writes",
        (408 | 409 | 429 | 500.., _) | (_, "RequestTimeout") => {
            return StoreError::Unavailable(response);
        }
        (_, "InvalidObjectState") => &format!(
            "the object {path} is archived: restore it to a readable storage class, and remove \
             the lifecycle rule that archives objects"
        ),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_403_is_explained_by_its_cause() {
        for (body, cause) in [
            ("<Code>InvalidObjectState</Code>", "the object /b/packs/1 is archived"),
            ("<Code>AccessDenied</Code>", "access is denied"),
            ("<html>", "HTTP status 403 Forbidden (set NO_PROXY)"),
        ] {
            let proxy = Some("set NO_PROXY".to_owned());
            let failure = explain(StatusCode::FORBIDDEN, body.as_bytes(), "/b/packs/1", proxy);
            assert!(failure.to_string().starts_with(cause), "{failure}");
        }
    }
}
