//! One HTTP connection that stays open between requests. It follows no redirect.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::task::JoinSet;

use crate::{BoxError, Transport};

struct Whole(Option<Bytes>);

impl Body for Whole {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.0.take().map(Frame::data).map(Ok))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.as_ref().map_or(0, |it| it.len() as u64))
    }
}

/// As much of a response's body as was read.
pub struct HttpBody {
    /// The bytes.
    pub bytes: Vec<u8>,
    /// Why the body was not read to its end, which closes the connection.
    pub error: Option<BoxError>,
}

/// A connection to one server, opened on demand. It must be used inside a `LocalSet`.
pub struct HttpConnection {
    transport: Arc<dyn Transport>,
    /// The server's host, without brackets.
    pub host: String,
    /// The server's port.
    pub port: u16,
    /// The connection with the task that drives it, which ends when it is dropped.
    idle: Option<(SendRequest<Whole>, JoinSet<hyper::Result<()>>)>,
}

impl HttpConnection {
    /// Does not connect yet.
    pub fn new(transport: Arc<dyn Transport>, host: &str, port: u16) -> Self {
        Self { transport, host: host.trim_matches(['[', ']']).to_owned(), port, idle: None }
    }

    /// Sends a request, and reads the response until its body ends or exceeds `max_bytes`.
    ///
    /// # Errors
    /// Why there is no response.
    pub fn send(
        &mut self,
        request: Request<Vec<u8>>,
        max_bytes: usize,
    ) -> LocalBoxFuture<'_, Result<Response<HttpBody>, BoxError>> {
        Box::pin(async move {
            let (mut sender, driver) = if let Some((mut sender, driver)) = self.idle.take()
                && sender.ready().await.is_ok()
            {
                (sender, driver)
            } else {
                let stream = TokioIo::new(self.transport.connect(&self.host, self.port).await?);
                let (sender, connection) = handshake(stream).await?;
                let mut driver = JoinSet::new();
                driver.spawn_local(connection);
                (sender, driver)
            };
            let mut response =
                sender.send_request(request.map(|it| Whole(Some(it.into())))).await?;
            let mut bytes = Vec::new();
            let error = read_body(response.body_mut(), &mut bytes, max_bytes).await.err();
            self.idle = error.is_none().then_some((sender, driver));
            Ok(response.map(|_| HttpBody { bytes, error }))
        })
    }
}

async fn read_body(
    body: &mut Incoming,
    bytes: &mut Vec<u8>,
    max_bytes: usize,
) -> Result<(), BoxError> {
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await {
        bytes.extend_from_slice(&frame?.into_data().unwrap_or_default());
        if bytes.len() > max_bytes {
            return Err(format!("the response is longer than {max_bytes} bytes").into());
        }
    }
    Ok(())
}
