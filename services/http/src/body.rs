//! Reads request bodies within limits on their size, their time and the memory of all of them.

use std::time::Duration;

use actix_web::dev::Payload;
use actix_web::http::header::{CONTENT_ENCODING, CONTENT_LENGTH};
use actix_web::{FromRequest, HttpMessage, HttpRequest};
use bytes::{Buf, Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use serde::de::DeserializeOwned;
use tokio::sync::OwnedSemaphorePermit;

use crate::caller::Caller;
use crate::error::{ApiError, ApiResult};
use crate::origin::header;

const TIMEOUT: Duration = Duration::from_secs(120);
/// The largest body of a public route. It is outside the budget, which strangers must not use up.
const MAX_PUBLIC_BYTES: usize = 16 << 10;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// A JSON body of any media type. An empty body counts as `{}`.
#[derive(Debug)]
pub struct Body<T>(pub T);

impl<T: DeserializeOwned + 'static> FromRequest for Body<T> {
    type Error = ApiError;
    type Future = LocalBoxFuture<'static, ApiResult<Self>>;

    fn from_request(request: &HttpRequest, payload: &mut Payload) -> Self::Future {
        let bytes = RawBody::from_request(request, payload);
        Box::pin(async move {
            let RawBody(bytes) = bytes.await?;
            let parsed = serde_json::from_slice(if bytes.is_empty() { b"{}" } else { &bytes });
            parsed.map(Self).map_err(|error| ApiError::bad_request(error).at("invalid JSON body"))
        })
    }
}

/// A whole body, without a byte order mark.
pub(crate) struct RawBody(pub(crate) Bytes);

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

/// A body's share of the budget, which lasts as long as its request.
struct Reserved(#[expect(dead_code, reason = "held until dropped")] OwnedSemaphorePermit);

pub(crate) fn check_size(size: usize, limit: usize) -> ApiResult<()> {
    if size <= limit {
        return Ok(());
    }
    Err(ApiError::new(413, format!("the body exceeds {limit} bytes (ottla.http.max.body.bytes)")))
}

async fn read(request: HttpRequest, mut payload: Payload) -> ApiResult<RawBody> {
    let caller = request.extensions().get::<Caller>().cloned();
    let limit = caller.as_ref().map_or(MAX_PUBLIC_BYTES, |it| it.options().max_body_bytes);
    let announced = header(&request, CONTENT_LENGTH).and_then(|it| it.parse().ok());
    check_size(announced.unwrap_or(0), limit)?;
    if header(&request, CONTENT_ENCODING).is_some_and(|it| it != "identity") {
        return Err(ApiError::new(415, "send the body without Content-Encoding"));
    }
    let budget = caller.as_ref().map(|it| &it.state.body_bytes);
    let (mut bytes, mut permit) = (BytesMut::new(), budget.map(|it| it.take(0)).transpose()?);
    while let Some(chunk) = payload.next().await {
        let chunk = chunk.map_err(ApiError::bad_request)?;
        check_size(bytes.len() + chunk.len(), limit)?;
        if let Some((budget, permit)) = budget.zip(permit.as_mut()) {
            permit.merge(budget.take(chunk.len())?);
        }
        bytes.extend_from_slice(&chunk);
    }
    request.extensions_mut().insert(permit.map(Reserved));
    if bytes.starts_with(BYTE_ORDER_MARK) {
        bytes.advance(BYTE_ORDER_MARK.len());
    }
    Ok(RawBody(bytes.freeze()))
}
