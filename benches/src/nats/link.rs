//! A connection to a NATS server: the receive buffer and the handshake.

use std::ops::Range;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::protocol::{self, Message, Operation};
use crate::error::BenchError;
use crate::wire;

/// The name of the connection in error messages.
pub(super) const WHAT: &str = "NATS";
const MALFORMED: BenchError = BenchError::Malformed { api: WHAT };
/// The handshake timeout.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);

/// A receive buffer that is parsed into operations. An operation larger than the buffer is an
/// error.
#[derive(Debug)]
pub(super) struct Inbox {
    buffer: Box<[u8]>,
    /// The start of the most recently parsed operation.
    taken: usize,
    begin: usize,
    end: usize,
}

impl Inbox {
    pub(super) fn new(capacity: usize) -> Self {
        Self { buffer: vec![0; capacity.max(1024)].into(), taken: 0, begin: 0, end: 0 }
    }

    /// Returns the free space for the next read. Operations that were already parsed are discarded.
    pub(super) fn free_space(&mut self) -> &mut [u8] {
        if self.begin == self.end {
            (self.begin, self.end) = (0, 0);
        } else if self.end == self.buffer.len() {
            self.buffer.copy_within(self.begin..self.end, 0);
            (self.begin, self.end) = (0, self.end - self.begin);
        }
        self.buffer.get_mut(self.end..).unwrap_or_default()
    }

    /// Marks `length` bytes of the free space as filled.
    pub(super) fn filled(&mut self, length: usize) {
        self.end = (self.end + length).min(self.buffer.len());
    }

    /// Parses the next complete operation.
    pub(super) fn take(&mut self) -> Result<Option<Operation>, BenchError> {
        let rest = self.buffer.get(self.begin..self.end).unwrap_or_default();
        match protocol::parse(rest).map_err(|protocol::Malformed| MALFORMED)? {
            Some((operation, length)) => {
                self.taken = self.begin;
                self.begin += length;
                Ok(Some(operation))
            }
            None if rest.len() == self.buffer.len() => Err(MALFORMED),
            None => Ok(None),
        }
    }

    /// Returns a part of the most recently parsed operation.
    pub(super) fn part(&self, part: &Range<usize>) -> &[u8] {
        self.buffer.get(self.taken + part.start..self.taken + part.end).unwrap_or_default()
    }

    /// Returns a part of the most recently parsed operation as text.
    pub(super) fn text(&self, part: &Range<usize>) -> String {
        String::from_utf8_lossy(self.part(part)).into_owned()
    }

    /// Fails if the message carries a status header.
    pub(super) fn check_status(&self, what: &str, message: &Message) -> Result<(), BenchError> {
        match protocol::status(self.part(&message.headers)) {
            None => Ok(()),
            Some(status) => Err(server_error(what, status)),
        }
    }
}

/// Builds the error for a request that the server rejected.
pub(super) fn server_error(what: &str, reason: &str) -> BenchError {
    let reason = match reason {
        "503" => "503 no responders; is JetStream enabled (nats-server -js)?",
        other => other,
    };
    BenchError::ServerError { what: what.to_owned(), reason: reason.to_owned() }
}

/// A connection that reads operations sequentially.
#[derive(Debug)]
pub(super) struct Link {
    stream: TcpStream,
    pub(super) inbox: Inbox,
}

impl Link {
    /// Connects and performs the handshake.
    pub(super) async fn open(address: &str, capacity: usize) -> Result<Self, BenchError> {
        let stream = wire::connect_tcp(address).await?;
        let mut link = Self { stream, inbox: Inbox::new(capacity) };
        let greeted = async {
            let Operation::Info(info) = link.next().await? else { return Err(MALFORMED) };
            let info: serde_json::Value =
                serde_json::from_slice(link.inbox.part(&info)).map_err(|_| MALFORMED)?;
            for (field, what) in [("auth_required", "authentication"), ("tls_required", "TLS")] {
                if info[field] == true {
                    let what =
                        format!("{address} requires {what}, which the benchmark does not support");
                    return Err(BenchError::options(what));
                }
            }
            link.send(protocol::CONNECT.as_bytes()).await?;
            link.ping().await
        };
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, greeted).await {
            Ok(outcome) => outcome.map(|()| link),
            Err(_) => Err(BenchError::TimedOut { what: format!("the handshake with {address}") }),
        }
    }

    /// Returns the socket and the receive buffer, for an actor that polls them itself.
    pub(super) fn into_parts(self) -> (TcpStream, Inbox) {
        (self.stream, self.inbox)
    }

    /// Sends complete operations.
    pub(super) async fn send(&mut self, bytes: &[u8]) -> Result<(), BenchError> {
        let written = self.stream.write_all(bytes).await;
        written.map_err(|source| BenchError::ConnectionLost { what: WHAT, source })
    }

    /// Sends PING and waits for PONG.
    pub(super) async fn ping(&mut self) -> Result<(), BenchError> {
        self.send(b"PING\r\n").await?;
        while self.next().await? != Operation::Pong {}
        Ok(())
    }

    /// Returns the next operation. Responds to PING itself and turns `-ERR` into an error.
    async fn next(&mut self) -> Result<Operation, BenchError> {
        loop {
            match self.inbox.take()? {
                Some(Operation::Ping) => self.send(b"PONG\r\n").await?,
                Some(Operation::Error(reason)) => {
                    return Err(server_error(WHAT, &self.inbox.text(&reason)));
                }
                Some(operation) => return Ok(operation),
                None => self.fill().await?,
            }
        }
    }

    /// Waits for the next message.
    pub(super) async fn message(&mut self) -> Result<Message, BenchError> {
        loop {
            if let Operation::Message(message) = self.next().await? {
                return Ok(message);
            }
        }
    }

    /// Returns the next message if it is already buffered.
    pub(super) async fn buffered_message(&mut self) -> Result<Option<Message>, BenchError> {
        loop {
            match self.inbox.take()? {
                None => return Ok(None),
                Some(Operation::Message(message)) => return Ok(Some(message)),
                Some(Operation::Ping) => self.send(b"PONG\r\n").await?,
                Some(Operation::Error(reason)) => {
                    return Err(server_error(WHAT, &self.inbox.text(&reason)));
                }
                Some(_) => {}
            }
        }
    }

    async fn fill(&mut self) -> Result<(), BenchError> {
        let read = self.stream.read(self.inbox.free_space()).await;
        match read.map_err(|source| BenchError::ConnectionLost { what: WHAT, source })? {
            0 => Err(BenchError::Closed { what: WHAT }),
            length => {
                self.inbox.filled(length);
                Ok(())
            }
        }
    }
}
