//! Interfaces to an embedded broker, for benchmarks without sockets. This crate cannot start a
//! broker, so the caller supplies the implementation.

use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;

/// A boxed future that need not be `Send`.
pub type LocalFuture<T> = Pin<Box<dyn Future<Output = T>>>;

/// The threads on which an embedded broker runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerThreads {
    /// This many dedicated threads; 0 means one per CPU core.
    Threads(usize),
    /// The arbiter from which the broker is started.
    CurrentArbiter,
}

/// A factory for embedded brokers.
pub trait Embedder: Sync {
    /// Starts a broker with its data under `dir`, or under the system's temporary directory if
    /// `None`. Errors are returned as text.
    fn start(
        &self,
        place: BrokerThreads,
        dir: Option<PathBuf>,
    ) -> LocalFuture<Result<Box<dyn Embedded>, String>>;
}

/// A running embedded broker.
pub trait Embedded {
    /// Creates a topic.
    fn create(&self, topic: &str, partitions: u16) -> LocalFuture<Result<(), String>>;

    /// Returns an appender with which a bench actor repeatedly appends the same payload to a
    /// partition.
    fn appender(
        &self,
        topic: &str,
        partition: i32,
        acks: i16,
        load: &AppendPayload,
    ) -> Box<dyn Appender>;

    /// Returns the number of records in a partition.
    fn record_count(&self, topic: &str, partition: i32) -> LocalFuture<Result<i64, String>>;

    /// Stops the broker and removes its data.
    fn stop(self: Box<Self>) -> LocalFuture<()>;
}

/// The payload of one append.
#[derive(Clone, Debug)]
pub enum AppendPayload {
    /// A batch that was already encoded outside the broker.
    Encoded(Bytes),
    /// Record values that are encoded into a batch once.
    Sealed(Arc<[Bytes]>),
    /// Record values that are encoded into a new batch for every append.
    Values(Arc<[Bytes]>),
}

/// Appends to one partition.
pub trait Appender: Send {
    /// Appends the payload, and returns Kafka's error code, or 0 on success.
    fn append(&self) -> LocalFuture<i16>;
}
