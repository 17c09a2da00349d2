//! One HTTP/1.1 connection. hyper reads every body into buffers of its own, so a long body of known
//! length is read past it, straight into the buffer in which it stays.

use std::future::poll_fn;
use std::io::Write;
use std::pin::Pin;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{Parts, SendRequest, handshake};
use hyper::header::CONNECTION;
use hyper::{Response, Version};
use hyper_util::rt::TokioIo;
use object_store::client::{HttpRequest, HttpRequestBody};
use ottla_client::{BoxError, ByteStream};
use ottla_log::storage::{BufferPool, PooledBuffer};
use tokio::io::AsyncReadExt;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// The size limit of a response. The largest object is the checkpoint of a huge catalog.
const MAX_BODY_BYTES: usize = 2 << 30;
/// The length from which a body is read into a pooled buffer.
const LONG_BODY_BYTES: usize = 512 << 10;

static BODIES: BufferPool = BufferPool::new();

type Stream = Box<dyn ByteStream>;

/// Must be used inside a `LocalSet`. Dropping it closes the socket.
pub(super) struct Connection {
    sender: SendRequest<HttpRequestBody>,
    /// Makes the driver take the stream from hyper, and read a body itself.
    takeover: oneshot::Sender<(Incoming, PooledBuffer)>,
    driver: JoinSet<Result<(Bytes, Option<Connection>), BoxError>>,
}

impl Connection {
    /// Boxed, because the driver starts the next `Connection` on its stream.
    pub(super) fn start(stream: Stream) -> LocalBoxFuture<'static, Result<Self, BoxError>> {
        Box::pin(async move {
            let (sender, mut connection) = handshake(TokioIo::new(stream)).await?;
            let (takeover, mut wanted) = oneshot::channel::<(Incoming, PooledBuffer)>();
            let mut driver = JoinSet::new();
            driver.spawn_local(async move {
                let (body, buffer) = tokio::select! {
                    wanted = &mut wanted => wanted?,
                    _ = &mut connection => {
                        drop(connection);
                        // hyper has already passed on the whole body, or its error.
                        let (body, _) = wanted.await?;
                        return Ok((collect(body).await?, None));
                    }
                };
                read_past_hyper(connection.into_parts(), body, buffer).await
            });
            Ok(Self { sender, takeover, driver })
        })
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Waits until a request can be sent. Returns false if the connection has closed.
    pub(super) async fn ready(&mut self) -> bool {
        self.sender.ready().await.is_ok()
    }

    /// Returns the response, and the connection if it may be used again.
    pub(super) async fn exchange(
        mut self,
        request: HttpRequest,
    ) -> Result<(Response<Bytes>, Option<Self>), BoxError> {
        let (head, body) = self.sender.send_request(request).await?.into_parts();
        // After an error the server may not read the rest of the request.
        let is_success = head.status.is_success();
        let mut options = head.headers.get_all(CONNECTION).iter();
        let is_persistent = head.version == Version::HTTP_11
            && options.all(|it| it.as_bytes().eq_ignore_ascii_case(b"keep-alive"));
        let length = body.size_hint().exact().and_then(|it| usize::try_from(it).ok());
        let length = length.filter(|it| *it >= LONG_BODY_BYTES && is_success && is_persistent);
        let (bytes, connection) = match length.and_then(|it| BODIES.acquire(it)) {
            Some(buffer) => {
                // A driver that is gone fails the next line.
                drop(self.takeover.send((body, buffer)));
                self.driver.join_next().await.ok_or("the connection is closed")???
            }
            None => (collect(body).await?, is_success.then_some(self)),
        };
        Ok((Response::from_parts(head, bytes), connection))
    }
}

async fn next_data(body: &mut Incoming) -> Option<hyper::Result<Bytes>> {
    let frame = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await?;
    Some(frame.map(|it| it.into_data().unwrap_or_default()))
}

async fn collect(mut body: Incoming) -> Result<Bytes, BoxError> {
    let mut bytes = Vec::with_capacity(MAX_BODY_BYTES.min(body.size_hint().lower() as usize));
    while let Some(data) = next_data(&mut body).await {
        bytes.extend_from_slice(&data?);
        if bytes.len() > MAX_BODY_BYTES {
            return Err("the response is too long".into());
        }
    }
    Ok(bytes.into())
}

/// Fills `buffer` with what hyper has passed on, what it has buffered, and then from the stream.
async fn read_past_hyper(
    parts: Parts<TokioIo<Stream>>,
    mut body: Incoming,
    mut buffer: PooledBuffer,
) -> Result<(Bytes, Option<Connection>), BoxError> {
    let mut rest = buffer.as_mut();
    // Without its connection, the body ends early with an error.
    while let Some(Ok(data)) = next_data(&mut body).await {
        rest.write_all(&data)?;
    }
    rest.write_all(&parts.read_buf)?;
    let mut stream = parts.io.into_inner();
    stream.read_exact(rest).await?;
    Ok((Bytes::from_owner(buffer), Connection::start(stream).await.ok()))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, duplex};
    use tokio::task::{LocalSet, spawn_local};

    use super::*;

    fn content(length: usize) -> Vec<u8> {
        (0..length).map(|at| (at % 251) as u8).collect()
    }

    /// Connects to a server that sends bodies with these declared and real lengths, and closes.
    async fn connect(window: usize, lengths: Vec<(usize, usize)>) -> Connection {
        let (client, mut server) = duplex(window);
        spawn_local(async move {
            for (declared, real) in lengths {
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    request.push(server.read_u8().await.unwrap());
                }
                let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {declared}\r\n\r\n");
                server.write_all(&[head.into_bytes(), content(real)].concat()).await.unwrap();
            }
        });
        Connection::start(Box::new(client)).await.unwrap()
    }

    #[tokio::test]
    async fn long_and_short_bodies_share_a_connection_and_a_truncated_one_fails() {
        let lengths = [LONG_BODY_BYTES, 100_000, LONG_BODY_BYTES + 7, LONG_BODY_BYTES, 3];
        let request = || HttpRequest::new(HttpRequestBody::empty());
        let exchanges = async {
            for (window, truncated) in [(1_000, 0), (20_000, 10), (4 << 20, LONG_BODY_BYTES - 1)] {
                let mut responses = lengths.map(|it| (it, it)).to_vec();
                responses.push((LONG_BODY_BYTES, truncated));
                let mut connection = connect(window, responses).await;
                for length in lengths {
                    let (response, next) = connection.exchange(request()).await.unwrap();
                    assert!(*response.body() == content(length), "{length} by {window}");
                    connection = next.unwrap();
                    assert!(connection.ready().await);
                }
                assert!(connection.exchange(request()).await.is_err());
            }
        };
        LocalSet::new().run_until(exchanges).await;
    }
}
