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
use hyper::{Method, Request, Response};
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

    fn is_end_stream(&self) -> bool {
        self.0.is_none()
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
            // Even an empty body gets a Content-Length, which a GET should lack (RFC 9110, 8.6).
            let has_body = *request.method() != Method::GET || !request.body().is_empty();
            let request = request.map(|body| Whole(has_body.then(|| Bytes::from(body))));
            let mut response = sender.send_request(request).await?;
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

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::Tcp;

    /// Returns what a server receives for a request with an empty body.
    async fn received(method: Method) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = ottla_runtime::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(char::from(stream.read_u8().await.unwrap()));
            }
            stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
            head
        });
        let request = Request::builder().method(method).body(Vec::new()).unwrap();
        let mut connection = HttpConnection::new(Arc::new(Tcp), "127.0.0.1", port);
        connection.send(request, 0).await.unwrap();
        server.await.unwrap()
    }

    #[test]
    fn an_empty_post_has_a_content_length_but_a_get_has_none() {
        actix_rt::System::new().block_on(async {
            assert!(received(Method::POST).await.contains("content-length: 0"));
            assert!(!received(Method::GET).await.contains("content-length"));
        });
    }
}
