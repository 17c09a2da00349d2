//! Bounds the memory of large responses that their clients have not read yet.
//!
//! A finished response is never dropped, because its request may have had effects. Instead, no new
//! request is admitted while too much is waiting.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use actix_web::body::{BodySize, BoxBody, MessageBody, SizedStream};
use bytes::Bytes;
use futures_util::stream;

use crate::error::{ApiError, ApiResult};

const MAX_BYTES: usize = 256 << 20;
/// The server copies each chunk into the connection's buffer, where it is not counted.
const CHUNK_BYTES: usize = 128 << 10;

#[derive(Clone, Default)]
pub(crate) struct Unsent(Arc<AtomicUsize>);

/// The rest of a body. Its whole size counts until it is dropped.
struct Chunks {
    rest: Bytes,
    size: usize,
    total: Unsent,
}

impl Unsent {
    pub(crate) fn check(&self) -> ApiResult<()> {
        match self.0.load(Ordering::Relaxed) < ottla_runtime::fit_memory_limit(MAX_BYTES, 16) {
            true => Ok(()),
            false => Err(ApiError::new(429, "too many responses are still unread: retry later")),
        }
    }

    pub(crate) fn count(&self, body: BoxBody) -> BoxBody {
        if !matches!(body.size(), BodySize::Sized(size) if size > CHUNK_BYTES as u64) {
            return body;
        }
        let rest = match body.try_into_bytes() {
            Ok(bytes) => bytes,
            Err(streamed) => return streamed,
        };
        let (size, total) = (rest.len(), self.clone());
        self.0.fetch_add(size, Ordering::Relaxed);
        BoxBody::new(SizedStream::new(size as u64, stream::iter(Chunks { rest, size, total })))
    }
}

impl Iterator for Chunks {
    type Item = Result<Bytes, Infallible>;

    fn next(&mut self) -> Option<Self::Item> {
        let length = self.rest.len().min(CHUNK_BYTES);
        (length > 0).then(|| Ok(self.rest.split_to(length)))
    }
}

impl Drop for Chunks {
    fn drop(&mut self) {
        self.total.0.fetch_sub(self.size, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_responses_hold_back_requests_until_they_are_dropped() {
        let (unsent, bytes) = (Unsent::default(), Bytes::from(vec![0; MAX_BYTES / 256]));
        let mut all: Vec<_> = (0..256).map(|_| unsent.count(BoxBody::new(bytes.clone()))).collect();
        assert!(unsent.check().is_err());
        all.pop();
        assert!(unsent.check().is_ok());
    }
}
