//! The transport of a client in the broker's own process: channels of whole frames.
//!
//! A request reaches its handler in the buffer that the client encoded it into. A response keeps
//! its file ranges until the client's thread reads them, so fetched records are copied once, and
//! not on a core.

use std::io;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::{Stream, stream};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::Segment;

/// The requests that may wait for the connection, as they would in a socket's buffer.
const QUEUED_REQUESTS: usize = 8;

/// The broker's end of an in-process connection.
pub(super) struct FrameChannel {
    requests: Mutex<mpsc::Receiver<Bytes>>,
    /// `None` closes the connection. The client's requests in flight bound this queue.
    responses: mpsc::UnboundedSender<Option<Vec<Segment>>>,
}

/// The client's end of an in-process connection.
pub(crate) struct ClientEnd<S> {
    pub(crate) requests: mpsc::Sender<Bytes>,
    pub(crate) responses: S,
}

impl FrameChannel {
    pub(super) fn open() -> (Self, ClientEnd<impl Stream<Item = Bytes>>) {
        let (requests, incoming) = mpsc::channel(QUEUED_REQUESTS);
        let (outgoing, mut responses) = mpsc::unbounded_channel();
        let channel = Self { requests: Mutex::new(incoming), responses: outgoing };
        // As on a socket, a file that was truncated meanwhile ends the connection.
        let responses = stream::poll_fn(move |cx| {
            Poll::Ready(ready!(responses.poll_recv(cx)).flatten().and_then(|it| join(&it).ok()))
        });
        (channel, ClientEnd { requests, responses })
    }

    /// Returns the next request with its length prefix; `None` once the client is gone.
    pub(super) fn poll_request(&self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        self.requests.lock().poll_recv(cx)
    }

    pub(super) fn respond(&self, segments: Vec<Segment>) -> io::Result<()> {
        self.responses.send(Some(segments)).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    pub(super) async fn hung_up(&self) {
        self.responses.closed().await;
    }

    pub(super) fn has_hung_up(&self) -> bool {
        self.responses.is_closed()
    }

    pub(super) fn shut_down(&self) {
        self.requests.lock().close();
        // If this fails, the client is gone already.
        drop(self.responses.send(None));
    }
}

/// Turns a response into one buffer.
fn join(segments: &[Segment]) -> io::Result<Bytes> {
    if let [Segment::Bytes(whole)] = segments {
        return Ok(whole.clone());
    }
    let mut frame = vec![0; segments.iter().map(Segment::len).sum()];
    let mut rest = frame.as_mut_slice();
    for segment in segments {
        let target = rest.split_off_mut(..segment.len()).expect("the frame fits all segments");
        match segment {
            Segment::Bytes(bytes) => target.copy_from_slice(bytes),
            Segment::File(slice) => slice.read_into(target)?,
        }
    }
    Ok(frame.into())
}
