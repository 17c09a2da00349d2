//! A connection to a broker in the same process, which exchanges whole frames as shared buffers.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::{Stream, StreamExt};
use tokio::sync::mpsc;

use super::{Connection, Outgoing, WRITE_QUEUE, complete};
use crate::ClientError;

impl Connection {
    /// Opens a connection over channels of frames, each with its length prefix.
    #[doc(hidden)]
    pub async fn in_process(
        requests: mpsc::Sender<Bytes>,
        responses: impl Stream<Item = Bytes> + 'static,
        client_id: &str,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let (frames, mut queue) = mpsc::channel(WRITE_QUEUE);
        let mut connection = Self::new(frames, client_id);
        let pending = Rc::clone(&connection.pending);
        connection.close_after(async move {
            let mut responses = pin!(responses);
            while let Some(mut frame) = responses.next().await {
                let correlation = frame.try_get_u32().and_then(|_length| frame.try_get_i32());
                if !correlation.is_ok_and(|id| complete(&pending, id, frame)) {
                    break;
                }
            }
        });
        connection.close_after(async move {
            while let Some(Outgoing { frame, written }) = queue.recv().await
                && requests.send(frame).await.is_ok()
            {
                if let Some(written) = written {
                    // The caller may have been cancelled.
                    _ = written.send(());
                }
            }
        });
        connection.versions = connection.negotiate_versions(timeout).await?;
        Ok(connection)
    }
}
