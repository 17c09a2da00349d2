//! Reads request bodies within limits on their size, their time and the memory of all of them.
//!
//! A body may be large only after its sender has been authorized.

use std::time::Duration;

use actix_web::dev::Payload;
use actix_web::http::header::{CONTENT_ENCODING, CONTENT_LENGTH};
use actix_web::{FromRequest, HttpMessage, HttpRequest};
use bytes::{Buf, Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use ottla_schema::{check_memory, json_memory};
use serde::de::DeserializeOwned;
use tokio::sync::OwnedSemaphorePermit;

use crate::caller::Caller;
use crate::error::{ApiError, ApiResult};
use crate::malformed::body_error;
use crate::origin::header;

const TIMEOUT: Duration = Duration::from_secs(120);
/// The largest body that is read before any right is checked. It is outside the budgets, which
/// users without rights must not use up.
const MAX_UNAUTHORIZED_BYTES: usize = 16 << 10;
/// A body is in memory as it has arrived, parsed, and in the batches that are made of it.
pub(crate) const BODY_COPIES: usize = 3;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// A JSON body of any media type. An empty body counts as `{}`.
#[derive(Debug)]
pub struct Body<T>(pub T);

impl<T: DeserializeOwned + 'static> FromRequest for Body<T> {
    type Error = ApiError;
    type Future = LocalBoxFuture<'static, ApiResult<Self>>;

    fn from_request(request: &HttpRequest, payload: &mut Payload) -> Self::Future {
        let bytes = RawBody::from_request(request, payload);
        let request = request.clone();
        Box::pin(async move {
            let body = bytes.await?;
            if let Some(Allowance { caller, permits }) = request.extensions_mut().get_mut() {
                let memory = json_memory(&body.0);
                check_memory(memory).map_err(|error| ApiError::new(413, error))?;
                permits.push(caller.state.memory.take(memory)?);
            }
            body.parse().map(Self)
        })
    }
}

/// A whole body, without a byte order mark.
pub(crate) struct RawBody(pub(crate) Bytes);

impl RawBody {
    /// Parses JSON into a `T`, whose memory the caller must bound.
    pub(crate) fn parse<T: DeserializeOwned>(&self) -> ApiResult<T> {
        let parsed = serde_json::from_slice(if self.0.is_empty() { b"{}" } else { &self.0 });
        parsed.map_err(|error| body_error(&self.0, &error))
    }
}

impl FromRequest for RawBody {
    type Error = ApiError;
    type Future = LocalBoxFuture<'static, ApiResult<Self>>;

    fn from_request(request: &HttpRequest, payload: &mut Payload) -> Self::Future {
        let read = tokio::time::timeout(TIMEOUT, read(request.clone(), payload.take()));
        Box::pin(async move {
            read.await.map_err(|_| ApiError::new(408, "the body did not arrive in two minutes"))?
        })
    }
}

/// An authorized request's share of the budgets, which lasts as long as the request.
struct Allowance {
    caller: Caller,
    permits: Vec<OwnedSemaphorePermit>,
}

/// Lets `request` have a body of the configured size, because `caller` has the route's right.
pub(crate) fn allow_large_body(request: &HttpRequest, caller: &Caller) {
    request.extensions_mut().insert(Allowance { caller: caller.clone(), permits: Vec::new() });
}

pub(crate) fn check_size(size: usize, limit: usize) -> ApiResult<()> {
    if size <= limit {
        return Ok(());
    }
    Err(ApiError::new(413, format!("the body exceeds {limit} bytes (ottla.http.max.body.bytes)")))
}

async fn read(request: HttpRequest, mut payload: Payload) -> ApiResult<RawBody> {
    let caller = request.extensions().get::<Allowance>().map(|it| it.caller.clone());
    let check = |size| match &caller {
        Some(caller) => check_size(size, caller.options().max_body_bytes),
        None if size <= MAX_UNAUTHORIZED_BYTES => Ok(()),
        None => Err(ApiError::new(
            413,
            format!("this route takes {MAX_UNAUTHORIZED_BYTES} bytes at most"),
        )),
    };
    let announced = header(&request, CONTENT_LENGTH).and_then(|it| it.parse().ok());
    check(announced.unwrap_or(0))?;
    if header(&request, CONTENT_ENCODING).is_some_and(|it| it != "identity") {
        return Err(ApiError::new(415, "send the body without Content-Encoding"));
    }
    let budget = caller.as_ref().map(|it| &it.state.memory);
    let (mut bytes, mut permit) = (BytesMut::new(), budget.map(|it| it.take(0)).transpose()?);
    while let Some(chunk) = payload.next().await {
        let chunk = chunk.map_err(ApiError::bad_request)?;
        check(bytes.len() + chunk.len())?;
        if let Some((budget, permit)) = budget.zip(permit.as_mut()) {
            permit.merge(budget.take(BODY_COPIES * chunk.len())?);
        }
        bytes.extend_from_slice(&chunk);
    }
    if let Some(allowance) = request.extensions_mut().get_mut::<Allowance>() {
        allowance.permits.extend(permit);
    }
    if bytes.starts_with(BYTE_ORDER_MARK) {
        bytes.advance(BYTE_ORDER_MARK.len());
    }
    Ok(RawBody(bytes.freeze()))
}
