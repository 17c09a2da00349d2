//! The records of `__transaction_state`: Kafka's `TransactionLogKey` and `TransactionLogValue`.
//!
//! Value versions 0 and 1 are read. Version 1 is written, because only it has tagged fields.

use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::base::fields::{FieldError, Reader, Writer};
use ottla_wire::base::{ProducerEpoch, ProducerId, TopicName, TopicPartition};
use ottla_wire::messages::field::{Explicit, Field, Opaque};
use ottla_wire::messages::prefixed;
use ottla_wire::messages::schema::{RecordType, Schema};

use super::state::LAST_PRODUCER_EPOCH;
use super::{
    FORGOTTEN_ID, MarkerBound, Outcomes, Producer, Transaction, TransactionState,
    TransactionVersion, TransactionalId,
};
use crate::runtime::EncodedRecord;

const KEY_VERSION: i16 = 0;
/// The key version of [`FORGOTTEN_ID`]. A coordinator of version 0.1.0 skips such a record, whereas
/// it would expire an ordinary one like any idle id.
const FORGOTTEN_KEY_VERSION: i16 = 10_000;
const VALUE: Schema = Schema { newest: 1, flexible: 1, ..Schema::classic(LogValue::KIND) };

/// The record types of `__transaction_state` that Kafka has too.
pub const RECORD_TYPES: &[RecordType] = &[RecordType::versioned::<LogKey>(KEY_VERSION, VALUE)];

ottla_wire::flexible_structs! {
    struct LogKey {
        transactional_id: Arc<str>;
    }

    struct LogValue {
        producer_id: i64;
        previous_producer_id: i64 = ProducerId::NONE.0, tag 0;
        next_producer_id: i64 = ProducerId::NONE.0, tag 1;
        producer_epoch: i16;
        next_producer_epoch: i16 = -1, tag 3;
        transaction_timeout_ms: i32;
        transaction_status: i8;
        transaction_partitions: Option<Vec<TopicPartitions>>;
        transaction_last_update_timestamp_ms: i64;
        transaction_start_timestamp_ms: i64;
        client_transaction_version: i16, tag 2;
        /// An empty field for [`Transaction::is_renewed`]. Kafka keeps that fact only in memory,
        /// and so fences a producer whose retry reaches a new coordinator.
        is_renewed: Explicit<Opaque>, tag 10_000;
        /// Absent if the id was replaced because its epochs were used up.
        previous_epoch: i16 = LAST_PRODUCER_EPOCH.0, tag 10_001;
        outcomes: Explicit<Opaque>, tag 10_002;
        bounds: Opaque, tag 10_003;
    }

    struct TopicPartitions {
        topic: TopicName;
        partition_ids: Vec<i32>;
    }
}

/// Kafka's state for an id that is being removed.
const DEAD: i8 = 6;

/// An upper bound on the bytes of a batch with one record, apart from the id, the partitions and
/// the [`Outcomes`] of earlier transactions.
const FIXED_BYTES: usize = 208;

/// The bytes of a [`MarkerBound`], apart from its partition.
pub(super) const BOUND_BYTES: usize = 28;

/// The state of a transactional id, or its removal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionRecord {
    /// The key.
    pub transactional_id: TransactionalId,
    /// The value; `None` is a tombstone.
    pub transaction: Option<Transaction>,
    /// In a completion before version 2: where its markers are, sorted by partition.
    pub bounds: Vec<(TopicPartition, MarkerBound)>,
    /// Whether it was read without [`Outcomes`], as Kafka and version 0.1.0 write it.
    pub(super) may_be_legacy: bool,
}

/// Why a record cannot be read or written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// A field is malformed.
    #[error("malformed field: {0:?}")]
    Field(FieldError),
    /// The key has this unknown version.
    #[error("unknown key version {0}")]
    KeyVersion(i16),
    /// The value has this unknown version.
    #[error("unknown value version {0}")]
    ValueVersion(i16),
    /// The value has this unknown state.
    #[error("unknown transaction state {0}")]
    State(i8),
    /// The transactional id has this many bytes, which is more than a key can hold.
    #[error("a transactional id of {0} bytes is too long")]
    IdTooLong(usize),
}

impl From<FieldError> for RecordError {
    fn from(error: FieldError) -> Self {
        Self::Field(error)
    }
}

impl TransactionRecord {
    pub(super) fn new(transactional_id: TransactionalId, transaction: Option<Transaction>) -> Self {
        Self { transactional_id, transaction, bounds: Vec::new(), may_be_legacy: false }
    }

    pub(super) fn encode(&self) -> Result<EncodedRecord, RecordError> {
        let id = &self.transactional_id;
        if i16::try_from(id.len()).is_err() {
            return Err(RecordError::IdTooLong(id.len()));
        }
        let version = if **id == *FORGOTTEN_ID { FORGOTTEN_KEY_VERSION } else { KEY_VERSION };
        let key = prefixed::encode_key(version, &LogKey { transactional_id: Arc::clone(id) });
        let value = self.transaction.as_ref().map(|it| encode_value(it, &self.bounds));
        Ok(EncodedRecord { key, value })
    }

    pub(super) fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Self, RecordError> {
        let (version, body) = prefixed::split(key)?;
        if ![KEY_VERSION, FORGOTTEN_KEY_VERSION].contains(&version) {
            return Err(RecordError::KeyVersion(version));
        }
        let LogKey { transactional_id } = prefixed::decode_key(body)?;
        let mut record = Self { may_be_legacy: true, ..Self::new(transactional_id, None) };
        record.transaction = value.map(|it| decode_value(it, &mut record)).transpose()?.flatten();
        Ok(record)
    }
}

/// An upper bound on the size of a batch that holds only the record of `id` with these sorted
/// `partitions`, until the transaction after these `outcomes` has completed.
pub(super) fn batch_bytes(id: &str, partitions: &[TopicPartition], outcomes: &Outcomes) -> usize {
    let topics = by_topic(partitions).map(|(topic, _)| topic.len() + 8);
    FIXED_BYTES + id.len() + outcomes.bytes() + topics.sum::<usize>() + 4 * partitions.len()
}

/// Splits partitions into runs of the same topic, each with the topic's name.
pub fn by_topic(partitions: &[TopicPartition]) -> impl Iterator<Item = (&str, &[TopicPartition])> {
    let runs = partitions.chunk_by(|a, b| a.topic == b.topic);
    runs.filter_map(|run| Some((&*run.first()?.topic, run)))
}

fn encode_value(value: &Transaction, bounds: &[(TopicPartition, MarkerBound)]) -> Bytes {
    let topics = by_topic(&value.partitions).map(|(topic, partitions)| TopicPartitions {
        topic: topic.into(),
        partition_ids: partitions.iter().map(|it| it.partition).collect(),
    });
    let stored = LogValue {
        producer_id: value.producer.id.0,
        previous_producer_id: value.previous_id.0,
        next_producer_id: value.next_id.0,
        producer_epoch: value.producer.epoch.0,
        next_producer_epoch: -1,
        transaction_timeout_ms: value.timeout_ms,
        transaction_status: value.state as i8,
        transaction_partitions: (value.state != TransactionState::Empty).then(|| topics.collect()),
        transaction_last_update_timestamp_ms: value.updated_ms,
        transaction_start_timestamp_ms: value.started_ms,
        client_transaction_version: if value.version == TransactionVersion::V2 { 2 } else { 0 },
        is_renewed: Explicit(value.is_renewed.then(Opaque::default)),
        previous_epoch: value.previous_epoch.0,
        outcomes: Explicit(Some(Opaque(value.outcomes.encode().into()))),
        bounds: encode_bounds(bounds),
    };
    prefixed::encode_value(VALUE.version(VALUE.newest), &stored)
}

fn encode_bounds(bounds: &[(TopicPartition, MarkerBound)]) -> Opaque {
    let mut field = Writer::default();
    for run in bounds.chunk_by(|(one, _), (other, _)| one.topic == other.topic) {
        field.string(run.first().map_or("", |(partition, _)| &partition.topic));
        field.list(run, |field, (partition, bound)| {
            field.i32(partition.partition);
            bound.write(field);
        });
    }
    Opaque(field.into())
}

/// Fills in the other fields of `record`. Returns `None` for the state `Dead`, which is equivalent
/// to a tombstone.
fn decode_value(
    bytes: &[u8],
    record: &mut TransactionRecord,
) -> Result<Option<Transaction>, RecordError> {
    let (version, body) = prefixed::split(bytes)?;
    if !VALUE.has(version) {
        return Err(RecordError::ValueVersion(version));
    }
    let stored: LogValue = prefixed::decode_value(VALUE.version(version), body)?;
    let code = stored.transaction_status;
    if code == DEAD {
        return Ok(None);
    }
    let state = TransactionState::ALL.into_iter().find(|state| *state as i8 == code);
    let mut value = Transaction {
        producer: Producer::new(stored.producer_id, stored.producer_epoch),
        previous_id: ProducerId(stored.previous_producer_id),
        previous_epoch: ProducerEpoch(stored.previous_epoch),
        next_id: ProducerId(stored.next_producer_id),
        is_renewed: stored.is_renewed.0.is_some(),
        timeout_ms: stored.transaction_timeout_ms,
        state: state.ok_or(RecordError::State(code))?,
        version: match stored.client_transaction_version {
            2.. => TransactionVersion::V2,
            _ => TransactionVersion::V1,
        },
        partitions: sorted_partitions(stored.transaction_partitions.unwrap_or_default()),
        updated_ms: stored.transaction_last_update_timestamp_ms,
        started_ms: stored.transaction_start_timestamp_ms,
        outcomes: Outcomes::default(),
    };
    let outcomes = stored.outcomes.0.map(|field| Outcomes::decode(&field.0)).transpose()?;
    record.bounds = decode_bounds(&stored.bounds)?;
    // Kafka and version 0.1.0 do not record whether an abort came first.
    value.outcomes.has_abort_in_epoch =
        (value.state, value.version) == (TransactionState::Ongoing, TransactionVersion::V1);
    record.may_be_legacy = outcomes.is_none();
    Ok(Some(Transaction { outcomes: outcomes.unwrap_or(value.outcomes), ..value }))
}

fn decode_bounds(field: &Opaque) -> Result<Vec<(TopicPartition, MarkerBound)>, FieldError> {
    let mut field = Reader::<FieldError>::new(&field.0);
    let mut bounds = Vec::new();
    while field.remaining() > 0 {
        let topic = TopicName::from(field.text()?.ok_or(FieldError::UnexpectedNull)?);
        for _ in 0..field.count()? {
            let partition = TopicPartition::new(topic.clone(), field.i32()?);
            bounds.push((partition, MarkerBound::read(&mut field)?));
        }
    }
    Ok(bounds)
}

fn sorted_partitions(topics: Vec<TopicPartitions>) -> Arc<[TopicPartition]> {
    let mut partitions = Vec::new();
    for TopicPartitions { topic, partition_ids } in topics {
        partitions.extend(partition_ids.iter().map(|id| TopicPartition::new(topic.clone(), *id)));
    }
    partitions.sort_unstable();
    partitions.dedup();
    // Most ids have no partitions, and the default does not allocate.
    if partitions.is_empty() { Arc::default() } else { partitions.into() }
}
