//! One client's socket: frames in, frames out.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, WrapFuture};
use bytes::Bytes;
use ottla_runtime::{serial, tell, timeout};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, BufWriter};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::Shared;
use super::acceptor::Slot;
use super::actor::{ClientRequest, Connect, Disconnect, FourLetterWord, ServerActor};
use crate::machine::ConnectionId;
use crate::protocol::{ConnectRequest, Frame, MAX_REQUEST_BYTES, Malformed, Request};

/// The requests of one connection whose responses are not yet written. This bounds the memory of a
/// client that does not read.
const MAX_OUTSTANDING: usize = 64;
/// A larger request takes its size from the server's request memory. A connect request is smaller.
const SMALL_REQUEST_BYTES: usize = 1_024;
/// How long a client may take to send its first message, or the rest of a large one.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// A message for the client. The queue of these is bounded by the outstanding requests and by the
/// connection's watches.
pub(super) enum Outgoing {
    Response(Frame),
    Event(Frame),
}

/// Serves one socket until either side closes it. It is not restarted: the client reconnects.
pub(super) struct Connection {
    shared: Arc<Shared>,
    socket: Option<TcpStream>,
    slot: Slot,
}

impl Connection {
    pub(super) fn new(shared: &Arc<Shared>, socket: TcpStream, slot: Slot) -> Self {
        Self { shared: Arc::clone(shared), socket: Some(socket), slot }
    }
}

impl Actor for Connection {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let server = self.shared.server.get(&()).map(|route| Arc::clone(&route.addr));
        let (Some(server), Some(socket)) = (server, self.socket.take()) else { return ctx.stop() };
        let link = Link {
            id: ConnectionId(serial()),
            address: self.slot.address,
            server,
            outstanding: Semaphore::new(MAX_OUTSTANDING),
            shared: Arc::clone(&self.shared),
        };
        ctx.spawn(link.serve(socket).into_actor(self).map(|(), _, ctx| ctx.stop()));
    }
}

/// The state that the reading and the writing half share.
struct Link {
    id: ConnectionId,
    address: SocketAddr,
    server: Arc<Addr<ServerActor>>,
    outstanding: Semaphore,
    shared: Arc<Shared>,
}

impl Drop for Link {
    fn drop(&mut self) {
        tell(&self.server, Disconnect(self.id));
    }
}

fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

impl Link {
    async fn serve(self, mut socket: TcpStream) {
        // Without it, responses are merely slower.
        _ = socket.set_nodelay(true);
        let (input, output) = socket.split();
        let (sender, receiver) = mpsc::unbounded_channel();
        let reading = async {
            self.read(BufReader::new(input), sender).await?;
            // The writing half ends the connection once the server has answered.
            std::future::pending().await
        };
        let result: io::Result<()> = tokio::select! {
            result = reading => result,
            result = self.write(BufWriter::new(output), receiver) => result,
        };
        if let Some(error) = result.err().filter(|it| it.kind() == io::ErrorKind::InvalidData) {
            tracing::warn!(address = %self.address, %error, "closing a ZooKeeper connection");
        }
    }

    /// Reads requests until the connection fails, or returns after a four-letter word.
    async fn read(
        &self,
        mut input: BufReader<ReadHalf<'_>>,
        output: mpsc::UnboundedSender<Outgoing>,
    ) -> io::Result<()> {
        let first = within_timeout(input.read_u32()).await?;
        if let Ok(word) = str::from_utf8(&first.to_be_bytes())
            && word.bytes().all(|byte| byte.is_ascii_lowercase())
        {
            tell(&self.server, FourLetterWord { word: word.to_owned(), output });
            return Ok(());
        }
        if first as usize > SMALL_REQUEST_BYTES {
            return Err(Malformed.into());
        }
        let request = ConnectRequest::decode(within_timeout(body(&mut input, first)).await?)?;
        tell(&self.server, Connect { id: self.id, address: self.address, request, output });
        loop {
            self.outstanding.acquire().await.map_err(io::Error::other)?.forget();
            let length = input.read_u32().await?;
            let memory = self.reserve(length).await?;
            let bytes = match memory {
                Some(_) => within_timeout(body(&mut input, length)).await?,
                None => body(&mut input, length).await?,
            };
            let (xid, request) = Request::decode(bytes)?;
            tell(&self.server, ClientRequest { id: self.id, xid, request, memory });
        }
    }

    async fn reserve(&self, length: u32) -> io::Result<Option<OwnedSemaphorePermit>> {
        if length as usize <= SMALL_REQUEST_BYTES {
            return Ok(None);
        }
        if length as usize > MAX_REQUEST_BYTES {
            return Err(invalid(&format!("a request of {length} bytes exceeds the limit of 1 MB")));
        }
        let permit = Arc::clone(&self.shared.request_memory).acquire_many_owned(length);
        permit.await.map(Some).map_err(io::Error::other)
    }

    /// Writes until the server drops its end of the queue.
    async fn write(
        &self,
        mut output: BufWriter<WriteHalf<'_>>,
        mut queue: mpsc::UnboundedReceiver<Outgoing>,
    ) -> io::Result<()> {
        // A client that reads nothing for this long has lost its session.
        let limit = self.shared.config.max_session_timeout_ms.unsigned_abs();
        while let Some(message) = queue.recv().await {
            let (Outgoing::Response(frame) | Outgoing::Event(frame)) = &message;
            let writing = async {
                for piece in frame {
                    output.write_all(piece).await?;
                }
                if queue.is_empty() { output.flush().await } else { Ok(()) }
            };
            let written = timeout(Duration::from_millis(limit.into()), writing).await;
            written.ok_or(io::ErrorKind::TimedOut)??;
            self.outstanding.add_permits(matches!(message, Outgoing::Response(_)).into());
        }
        Ok(())
    }
}

async fn within_timeout<T>(read: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(READ_TIMEOUT, read).await.ok_or(io::ErrorKind::TimedOut)?
}

async fn body(input: &mut BufReader<ReadHalf<'_>>, length: u32) -> io::Result<Bytes> {
    let mut bytes = vec![0; length as usize];
    input.read_exact(&mut bytes).await?;
    Ok(bytes.into())
}
