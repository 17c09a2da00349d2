//! What all coordinators share: loading their log, batching their writes, and holding back
//! responses until the records behind them are committed.
//!
//! A [`Coordinator`] is the state machine of one partition of an internal topic. A [`Runtime`] owns
//! it for one leader epoch, feeds it and turns what it puts in its [`Outbox`] into [`Output`]s.
//!
//! A coordinator has two ways to write:
//!
//! | | [`Outbox::apply`] | [`Outbox::write`] |
//! |---|---|---|
//! | The state changes | at once | when the records are committed |
//! | Responses and effects | wait for the commit | leave at once |
//! | A rejected append | is retried | is reported to the coordinator |
//!
//! Either way no response shows uncommitted state. After the commit timeout, the calls that wait
//! for the log fail, but the runtime goes on waiting, because the log is not the whole state. Only
//! if the state may differ from the log does it give up with [`Output::Reload`], and a new one must
//! load the log.

mod batches;
mod instance;
mod load;
mod outbox;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

use std::fmt;

pub use batches::{Append, AppendFailure, AppendResult, Content, PartialWrite};
use bytes::Bytes;
pub use instance::{Output, Runtime, RuntimeSettings};
use kafka_protocol::error::ResponseError;
pub use load::{Chunk, Replay};
use ottla_wire::base::{Offset, ProducerEpoch, ProducerId, Tick};
use ottla_wire::record::Marker;
pub use outbox::{Outbox, Sequence, Write};

/// The maximum record size in bytes. Far above any legitimate record, and small enough that a batch
/// with such a record can be loaded again.
pub(crate) const MAX_RECORD_BYTES: usize = 64 << 20;

/// The maximum overhead of a record besides its key and value: six varints and the attributes.
pub(crate) const RECORD_FRAMING: usize = 32;

/// The maximum number of entries in each of a coordinator's queues.
pub(crate) const MAX_WAITING: usize = 10_000;

/// The state machine of one partition of an internal topic.
///
/// No `on_` method is called before [`on_loaded`](Self::on_loaded).
pub trait Coordinator: Sized + 'static {
    /// A request from a client.
    type Request: Send;
    /// The response to a request.
    type Response: Send;
    /// A decoded record of the topic.
    type Record;
    /// Why a record cannot be encoded or decoded.
    type RecordError: fmt::Display;
    /// What [`on_written`](Self::on_written) needs to finish a [`Write`].
    type Completion;
    /// An action outside the coordinator, such as sending transaction markers.
    type Effect;
    /// The result of an effect.
    type Event: Send;
    /// What the coordinator needs to know of the cluster metadata.
    type Image: Send;

    /// Builds the response that rejects `request` with `error`.
    fn error_response(request: &Self::Request, error: ResponseError) -> Self::Response;

    /// Writes a record's key and value.
    ///
    /// # Errors
    /// The record does not fit the format.
    fn encode(record: &Self::Record) -> Result<EncodedRecord, Self::RecordError>;

    /// Reads a record's key and value.
    ///
    /// # Errors
    /// The bytes are not a record of the topic. Loading logs and skips them.
    fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Self::Record, Self::RecordError>;

    /// Applies a record, while loading and while serving. Compaction may remove any record that a
    /// later one replaces, even in the middle of a load (KAFKA-19862), so every order of states
    /// must be accepted.
    fn replay(&mut self, origin: Origin, record: Self::Record);

    /// Applies the end of a transaction, of which no record may be left.
    fn replay_marker(&mut self, _marker: &Marker) {}

    /// Starts serving. Everything that was replayed is committed.
    fn on_loaded(&mut self, now: Tick, out: &mut Outbox<Self>);

    /// Handles a request. The waiter must get exactly one response, now or later.
    fn on_request(
        &mut self,
        now: Tick,
        request: Self::Request,
        waiter: Waiter,
        out: &mut Outbox<Self>,
    );

    /// Handles the result of an effect.
    fn on_event(&mut self, _now: Tick, _event: Self::Event, _out: &mut Outbox<Self>) {}

    /// Handles a change of the cluster metadata.
    fn on_image(&mut self, _now: Tick, _image: Self::Image, _out: &mut Outbox<Self>) {}

    /// Finishes a [`Write`]. Its committed records have just been replayed.
    fn on_written(
        &mut self,
        _now: Tick,
        _then: Self::Completion,
        _outcome: Result<(), PartialWrite>,
        _out: &mut Outbox<Self>,
    ) {
    }

    /// Fails the calls that wait for a [`Write`] that is in flight beyond the commit timeout. This
    /// may be repeated, and [`on_written`](Self::on_written) still follows with the real outcome.
    fn on_timed_out(
        &mut self,
        _now: Tick,
        _then: &mut Self::Completion,
        _partial: PartialWrite,
        _out: &mut Outbox<Self>,
    ) {
    }

    /// Calls are being refused, or have been since the last one that was handled, so a client's
    /// silence proves nothing. Repeated before each [`on_time`](Self::on_time) while that lasts.
    fn on_refusal(&mut self, _now: Tick) {}

    /// Fires the timers that are due.
    fn on_time(&mut self, now: Tick, out: &mut Outbox<Self>);

    /// When [`on_time`](Self::on_time) is due next, in monotonic milliseconds.
    fn next_deadline(&self) -> Option<u64>;

    /// Asserts what holds for the whole state between two steps, and returns the number of entries
    /// visited. Runs in debug builds and in the simulator.
    fn validate(&self) -> usize {
        0
    }
}

/// Identifies a request that waits for its response. The sender of the request chooses the number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Waiter(pub u64);

impl Waiter {
    /// No waiter: the response is discarded.
    pub const NONE: Self = Self(0);
}

/// An encoded record, ready to be added to a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedRecord {
    /// The key.
    pub key: Bytes,
    /// The value; `None` is a tombstone.
    pub value: Option<Bytes>,
}

impl EncodedRecord {
    /// An upper bound of the record's size in a batch, including framing.
    pub(crate) fn size(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len) + RECORD_FRAMING
    }
}

/// Where a replayed record is in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The record's offset; [`Offset::NONE`] for a record that is applied before it is written.
    pub offset: Offset,
    /// The producer whose transaction the record belongs to.
    pub transaction: Option<ProducerId>,
}

/// The transaction in which records are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub producer_epoch: ProducerEpoch,
}

/// The partition of an internal topic that `key` belongs to: the absolute value of Java's
/// `String.hashCode` (0 for the smallest, as Kafka's `Utils.abs` has it) modulo the partitions.
#[must_use]
pub fn partition_for(key: &str, partitions: i32) -> i32 {
    let hash = key
        .encode_utf16()
        .fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    let positive = if hash == i32::MIN { 0 } else { hash.abs() };
    positive.checked_rem(partitions).unwrap_or(0)
}
