//! The records of `__transaction_state`: Kafka's `TransactionLogKey` and `TransactionLogValue`.
//!
//! Value versions 0 and 1 are read. Version 1 is written, because only it has tagged fields.

use std::fmt;
use std::sync::Arc;

use ottla_wire::base::fields::{FieldError, Reader, Writer};
use ottla_wire::base::{ProducerEpoch, ProducerId, TopicName, TopicPartition};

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
const VALUE_VERSION: i16 = 1;

const PREVIOUS_ID_TAG: u32 = 0;
const NEXT_ID_TAG: u32 = 1;
const VERSION_TAG: u32 = 2;
/// An empty field for [`Transaction::is_renewed`], which Kafka skips. Kafka keeps that fact only in
/// memory, and so fences a producer whose retry reaches a new coordinator.
const RENEWED_TAG: u32 = 10_000;
/// [`Transaction::previous_epoch`], unless the id was replaced because its epochs were used up.
const PREVIOUS_EPOCH_TAG: u32 = 10_001;
const OUTCOMES_TAG: u32 = 10_002;
const BOUNDS_TAG: u32 = 10_003;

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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordError {
    /// A field is malformed.
    Field(FieldError),
    /// The key has this unknown version.
    KeyVersion(i16),
    /// The value has this unknown version.
    ValueVersion(i16),
    /// The value has this unknown state.
    State(i8),
    /// The transactional id has this many bytes, which is more than a key can hold.
    IdTooLong(usize),
}

impl From<FieldError> for RecordError {
    fn from(error: FieldError) -> Self {
        Self::Field(error)
    }
}

impl fmt::Display for RecordError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field(error) => write!(f, "malformed field: {error:?}"),
            Self::KeyVersion(version) => write!(f, "unknown key version {version}"),
            Self::ValueVersion(version) => write!(f, "unknown value version {version}"),
            Self::State(code) => write!(f, "unknown transaction state {code}"),
            Self::IdTooLong(bytes) => write!(f, "a transactional id of {bytes} bytes is too long"),
        }
    }
}

impl std::error::Error for RecordError {}

impl TransactionRecord {
    pub(super) fn new(transactional_id: TransactionalId, transaction: Option<Transaction>) -> Self {
        Self { transactional_id, transaction, bounds: Vec::new(), may_be_legacy: false }
    }

    pub(super) fn encode(&self) -> Result<EncodedRecord, RecordError> {
        let id = &self.transactional_id;
        if i16::try_from(id.len()).is_err() {
            return Err(RecordError::IdTooLong(id.len()));
        }
        let mut key = Writer::classic();
        key.i16(if **id == *FORGOTTEN_ID { FORGOTTEN_KEY_VERSION } else { KEY_VERSION });
        key.string(id);
        let value = self.transaction.as_ref().map(|it| encode_value(it, &self.bounds).into());
        Ok(EncodedRecord { key: key.into(), value })
    }

    pub(super) fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Self, RecordError> {
        let mut key = Reader::<RecordError>::classic(key);
        let version = key.i16()?;
        if ![KEY_VERSION, FORGOTTEN_KEY_VERSION].contains(&version) {
            return Err(RecordError::KeyVersion(version));
        }
        let transactional_id = key.text()?.ok_or(FieldError::UnexpectedNull)?.into();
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

fn encode_value(value: &Transaction, bounds: &[(TopicPartition, MarkerBound)]) -> Writer {
    let mut out = Writer::default();
    out.i16(VALUE_VERSION);
    out.i64(value.producer.id.0);
    out.i16(value.producer.epoch.0);
    out.i32(value.timeout_ms);
    out.i8(value.state as i8);
    if value.state == TransactionState::Empty {
        // A null array.
        out.varint(0);
    } else {
        out.length(by_topic(&value.partitions).count());
        for (topic, partitions) in by_topic(&value.partitions) {
            out.string(topic);
            out.list(partitions, |out, it| out.i32(it.partition));
            out.no_tagged();
        }
    }
    out.i64(value.updated_ms);
    out.i64(value.started_ms);
    let mut tagged = Vec::new();
    for (tag, id) in [(PREVIOUS_ID_TAG, value.previous_id), (NEXT_ID_TAG, value.next_id)] {
        if id != ProducerId::NONE {
            let mut field = Writer::default();
            field.i64(id.0);
            tagged.push((tag, field));
        }
    }
    if value.version == TransactionVersion::V2 {
        let mut field = Writer::default();
        field.i16(2);
        tagged.push((VERSION_TAG, field));
    }
    if value.is_renewed {
        tagged.push((RENEWED_TAG, Writer::default()));
    }
    if value.previous_epoch != LAST_PRODUCER_EPOCH {
        let mut field = Writer::default();
        field.i16(value.previous_epoch.0);
        tagged.push((PREVIOUS_EPOCH_TAG, field));
    }
    tagged.push((OUTCOMES_TAG, value.outcomes.encode()));
    if !bounds.is_empty() {
        let mut field = Writer::default();
        for run in bounds.chunk_by(|(one, _), (other, _)| one.topic == other.topic) {
            field.string(run.first().map_or("", |(partition, _)| &partition.topic));
            field.list(run, |field, (partition, bound)| {
                field.i32(partition.partition);
                bound.write(field);
            });
        }
        tagged.push((BOUNDS_TAG, field));
    }
    out.tagged(tagged);
    out
}

/// Fills in the other fields of `record`. Returns `None` for the state `Dead`, which is equivalent
/// to a tombstone.
fn decode_value(
    bytes: &[u8],
    record: &mut TransactionRecord,
) -> Result<Option<Transaction>, RecordError> {
    let mut input = Reader::<RecordError>::classic(bytes);
    let version = input.i16()?;
    if !(0..=VALUE_VERSION).contains(&version) {
        return Err(RecordError::ValueVersion(version));
    }
    input.set_flexible(version >= 1);
    let producer = Producer::new(input.i64()?, input.i16()?);
    let timeout_ms = input.i32()?;
    let code = input.i8()?;
    if code == DEAD {
        return Ok(None);
    }
    let state = TransactionState::ALL.into_iter().find(|state| *state as i8 == code);
    let mut value = Transaction {
        producer,
        previous_id: ProducerId::NONE,
        previous_epoch: LAST_PRODUCER_EPOCH,
        next_id: ProducerId::NONE,
        is_renewed: false,
        timeout_ms,
        state: state.ok_or(RecordError::State(code))?,
        version: TransactionVersion::V1,
        partitions: decode_partitions(&mut input)?,
        updated_ms: input.i64()?,
        started_ms: input.i64()?,
        outcomes: Outcomes::default(),
    };
    let mut outcomes = None;
    input.tagged(|tag, field| {
        match tag {
            PREVIOUS_ID_TAG => value.previous_id = ProducerId(field.i64()?),
            NEXT_ID_TAG => value.next_id = ProducerId(field.i64()?),
            VERSION_TAG if field.i16()? >= 2 => value.version = TransactionVersion::V2,
            RENEWED_TAG => value.is_renewed = true,
            PREVIOUS_EPOCH_TAG => value.previous_epoch = ProducerEpoch(field.i16()?),
            OUTCOMES_TAG => outcomes = Some(Outcomes::decode(field.rest())?),
            BOUNDS_TAG => {
                while field.remaining() > 0 {
                    let topic = TopicName::from(field.text()?.ok_or(FieldError::UnexpectedNull)?);
                    for _ in 0..field.count()? {
                        let partition = TopicPartition::new(topic.clone(), field.i32()?);
                        record.bounds.push((partition, MarkerBound::read(field)?));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    })?;
    // Kafka and version 0.1.0 do not record whether an abort came first.
    value.outcomes.has_abort_in_epoch =
        (value.state, value.version) == (TransactionState::Ongoing, TransactionVersion::V1);
    record.may_be_legacy = outcomes.is_none();
    Ok(Some(Transaction { outcomes: outcomes.unwrap_or(value.outcomes), ..value }))
}

fn decode_partitions(
    input: &mut Reader<'_, RecordError>,
) -> Result<Arc<[TopicPartition]>, RecordError> {
    let mut partitions = Vec::new();
    for _ in 0..input.count()? {
        let topic = TopicName::from(input.text()?.ok_or(FieldError::UnexpectedNull)?);
        for _ in 0..input.count()? {
            partitions.push(TopicPartition::new(topic.clone(), input.i32()?));
        }
        input.no_tagged()?;
    }
    partitions.sort_unstable();
    partitions.dedup();
    // Most ids have no partitions, and the default does not allocate.
    Ok(if partitions.is_empty() { Arc::default() } else { partitions.into() })
}
