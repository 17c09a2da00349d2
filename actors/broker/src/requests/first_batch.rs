//! Keeps the batches of a new idempotent producer from overtaking its refused first batch.

use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_runtime::{ReplyPort, monotonic_ms};
use ottla_wire::record::Records;

use crate::partition::messages::Append;
use crate::protocol::{ConnectionInfo, FirstBatchKey};
use crate::storage::replies::AppendReply;

/// A first batch that is not written yet.
pub(super) struct FirstBatch {
    session: Arc<ConnectionInfo>,
    key: FirstBatchKey,
    /// Whether the request has a later batch, not the first one itself.
    is_later: bool,
}

impl FirstBatch {
    /// The unwritten first batch that `records` are or follow. `place` returns the topic's hash and
    /// the partition.
    #[inline]
    pub(super) fn of(
        session: &Arc<ConnectionInfo>,
        records: &Records,
        place: impl FnOnce() -> (u64, i32),
    ) -> Option<Self> {
        let header = records.header().filter(|header| header.has_producer_id())?;
        let key = || (header.producer_id, place());
        let key = session.first_batches.lock().on_batch(key, header.base_sequence, monotonic_ms)?;
        Some(Self { session: Arc::clone(session), key, is_later: header.base_sequence != 0 })
    }

    /// Makes the log refuse `append` unless it starts or continues the producer's sequence.
    #[inline]
    pub(super) fn guard(this: Option<Self>, mut append: Append) -> Append {
        let Some(Self { session, key, is_later }) = this else { return append };
        append.conditions.is_new_producer = true;
        let reply = append.reply;
        let reply = ReplyPort::new(move |mut result: AppendReply| {
            match &mut result {
                Ok(_) => session.first_batches.lock().forget(&key),
                // The producer reports this batch as failed, and some continue with their sequence.
                Err(it) if !is_later && !it.code.is_retriable() => {
                    session.first_batches.lock().forget(&key);
                }
                // Producers retry on this code, while librdkafka may take the other as fatal.
                Err(it) if it.code == ResponseError::OutOfOrderSequenceNumber => {
                    it.code = ResponseError::NotEnoughReplicas;
                }
                Err(_) => {}
            }
            reply.send(result);
        });
        Append { reply, ..append }
    }
}

/// Identifies a topic that may not exist by its name or id.
pub(super) fn topic_hash(topic: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(topic);
    hasher.finish()
}
