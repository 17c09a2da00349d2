//! One HTTP connection that stays open between requests. It follows no redirect.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use ottla_client::{BoxError, Transport};
use tokio::task::JoinSet;

/// A longer response is not read to its end, which closes the connection.
const MAX_RESPONSE_BYTES: usize = 64 << 10;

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

pub(super) struct HttpClient {
    transport: Arc<dyn Transport>,
    pub(super) host: String,
    pub(super) port: u16,
    /// The connection with the task that drives it, which ends when it is dropped.
    idle: Option<(SendRequest<Whole>, JoinSet<hyper::Result<()>>)>,
}

impl HttpClient {
    pub(super) fn new(transport: Arc<dyn Transport>, host: &str, port: u16) -> Self {
        Self { transport, host: host.trim_matches(['[', ']']).to_owned(), port, idle: None }
    }

    pub(super) async fn send(
        &mut self,
        request: Request<Vec<u8>>,
    ) -> Result<Response<Vec<u8>>, BoxError> {
        let (mut sender, driver) = if let Some((mut sender, driver)) = self.idle.take()
            && sender.ready().await.is_ok()
        {
            (sender, driver)
        } else {
            let stream = TokioIo::new(self.transport.connect(&self.host, self.port).await?);
            let ((sender, connection), mut driver) = (handshake(stream).await?, JoinSet::new());
            driver.spawn_local(connection);
            (sender, driver)
        };
        let mut response = sender.send_request(request.map(|it| Whole(Some(it.into())))).await?;
        let mut body = Vec::new();
        while body.len() < MAX_RESPONSE_BYTES
            && let Some(Ok(frame)) =
                poll_fn(|cx| Pin::new(response.body_mut()).poll_frame(cx)).await
        {
            body.extend(frame.into_data().unwrap_or_default());
        }
        self.idle = Some((sender, driver));
        Ok(response.map(|_| body))
    }
}
