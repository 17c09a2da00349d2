//! The interface to a coordinator's log: a partition, or memory in tests.

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use ottla_runtime::ReplyPort;
use ottla_wire::base::Offset;

/// The result of a successful append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchStored {
    /// The first record's offset.
    pub base: Offset,
}

/// A chunk read from the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogBatch {
    /// Record batches, of which the last may be incomplete; empty at the end of the log.
    pub bytes: Bytes,
    /// The log start offset.
    pub start: Offset,
    /// The log end offset.
    pub end: Offset,
}

/// The operations that a coordinator needs from its partition.
pub(crate) trait OffsetsLog: Send + Sync + 'static {
    /// Appends one batch; replies once the whole ISR has it.
    fn append(
        &self,
        batch: Bytes,
        timeout_ms: u32,
        reply: ReplyPort<Result<BatchStored, ResponseError>>,
    );

    /// Reads from `from`, or from the log start offset if that is higher or `from` is negative.
    fn read(&self, from: Offset, reply: ReplyPort<Result<LogBatch, ResponseError>>);

    /// Advances the log start offset.
    fn trim(&self, before: Offset);
}
