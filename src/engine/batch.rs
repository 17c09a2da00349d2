//! Record batches to append, and records that were read.

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use ottla_client::machine::accumulator::EncodedBatch;
use ottla_runtime::{Clock, now};
use ottla_wire::base::Offset;
use ottla_wire::record::{
    BatchBuilder, BatchIter, BuiltBatch, Compression, Header, MAX_DECOMPRESSED_BYTES, RecordIter,
    Records, verify_crc,
};

use super::EngineError;

/// Records that are appended together: they get consecutive offsets, and either all are written or
/// none.
///
/// ```
/// use ottla::{Batch, Compression};
///
/// let mut batch = Batch::new().compressed(Compression::Lz4);
/// batch.push(Some(b"table 4"), Some(b"one espresso"));
/// batch.push(Some(b"table 4"), None);
/// assert_eq!(batch.len(), Some(2));
///
/// let words: Batch = ["to", "be", "or"].into_iter().collect();
/// assert_eq!(words.len(), Some(3));
/// ```
#[derive(Clone, Debug)]
pub struct Batch {
    content: Content,
    keys: Keys,
    /// Whether all timestamps were taken from the clock rather than set by the caller.
    auto_timestamps: bool,
    /// Whether a record was pushed after the batch had been encoded.
    has_late_record: bool,
}

/// The keys of a batch. A record without one may go to any partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Keys {
    Absent,
    One(Vec<u8>),
    Several,
}

#[derive(Clone, Debug)]
enum Content {
    Records(BatchBuilder, Compression),
    Sealed(BuiltBatch),
    Encoded(Bytes),
}

impl Default for Batch {
    fn default() -> Self {
        Self::new()
    }
}

impl Batch {
    /// Creates an empty batch.
    #[must_use]
    pub fn new() -> Self {
        let content = Content::Records(BatchBuilder::new(), Compression::None);
        Self { content, keys: Keys::Absent, auto_timestamps: true, has_late_record: false }
    }

    /// Creates a batch of one record without a key.
    #[must_use]
    pub fn value(value: impl AsRef<[u8]>) -> Self {
        let mut batch = Self::new();
        batch.push(None, Some(value.as_ref()));
        batch
    }

    /// Creates a batch of one record with a key.
    #[must_use]
    pub fn keyed(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        let mut batch = Self::new();
        batch.push(Some(key.as_ref()), Some(value.as_ref()));
        batch
    }

    /// Wraps one or more already encoded record batches of message format 2. No records can be
    /// added.
    #[must_use]
    pub fn encoded(bytes: Bytes) -> Self {
        let content = Content::Encoded(bytes);
        Self { content, keys: Keys::Absent, auto_timestamps: false, has_late_record: false }
    }

    /// Encodes the records once. Clones share the encoded bytes, and appending a clone costs
    /// neither a copy nor a checksum. No more records can be added.
    ///
    /// ```
    /// # use ottla::{Batch, Engine, Offset};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # actix::System::new().block_on(async {
    /// # let engine = Engine::ephemeral().without_listener().start().await?;
    /// let alarm = Batch::value("all hands on deck").sealed();
    /// for deck in ["upper", "lower"] {
    ///     engine.topic(deck).append(alarm.clone()).await?;
    /// }
    /// # assert_eq!(engine.topic("lower").partition(0).latest().await?, Offset(1));
    /// # engine.stop().await;
    /// # Ok(())
    /// # })
    /// # }
    /// ```
    #[must_use]
    pub fn sealed(self) -> Self {
        let content = match self.content {
            Content::Records(builder, codec) => Content::Sealed(builder.finish(codec)),
            other => other,
        };
        Self { content, ..self }
    }

    /// Sets the compression codec. Has no effect on records that are already encoded.
    #[must_use]
    pub fn compressed(mut self, codec: Compression) -> Self {
        if let Content::Records(_, compression) = &mut self.content {
            *compression = codec;
        }
        self
    }

    /// Adds a record stamped with the current time or, if the engine has a clock that tests can
    /// advance, with that clock's time at the append. A record without a value is a tombstone.
    ///
    /// A [sealed](Self::sealed) or [encoded](Self::encoded) batch cannot take the record, and
    /// appending that batch then fails with [`EngineError::Records`].
    pub fn push(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) -> &mut Self {
        self.add(now().wall_ms, key, value, &[]);
        self
    }

    /// Adds a record with a timestamp, in milliseconds since 1970, and headers. See
    /// [`push`](Self::push).
    pub fn push_at(
        &mut self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[(&str, Option<&[u8]>)],
    ) -> &mut Self {
        self.auto_timestamps = false;
        self.add(timestamp, key, value, headers);
        self
    }

    fn add(
        &mut self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[(&str, Option<&[u8]>)],
    ) {
        if let Content::Records(builder, _) = &mut self.content {
            builder.push(timestamp, key, value, headers);
            self.keys.add(key);
        } else {
            self.has_late_record = true;
        }
    }

    /// The number of records, or `None` for a batch that came already encoded.
    #[must_use]
    pub fn len(&self) -> Option<usize> {
        match &self.content {
            Content::Records(builder, _) => Some(builder.len()),
            Content::Sealed(batch) => Some(batch.len()),
            Content::Encoded(_) => None,
        }
    }

    /// Whether there is nothing to append.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        match &self.content {
            Content::Records(builder, _) => builder.is_empty(),
            Content::Sealed(batch) => batch.is_empty(),
            Content::Encoded(bytes) => bytes.is_empty(),
        }
    }

    /// Reads the records of a batch that came encoded. The append rejects those that are malformed.
    pub(super) fn keys(&self) -> Keys {
        let mut keys = self.keys.clone();
        if let Content::Encoded(bytes) = &self.content {
            for batch in BatchIter::new(bytes).map_while(Result::ok) {
                let records = RecordIter::of_batch(bytes, &batch, MAX_DECOMPRESSED_BYTES);
                let records = records.into_iter().flatten().map_while(Result::ok);
                records.for_each(|record| keys.add(record.key.as_deref()));
            }
        }
        keys
    }

    /// Encodes the batch for an engine that uses `clock`.
    pub(super) fn into_records(self, clock: &Clock) -> Result<Records, EngineError> {
        Ok(match self.into_content(clock)? {
            Content::Records(builder, codec) => builder.finish(codec).into(),
            Content::Sealed(batch) => batch.into(),
            Content::Encoded(bytes) => bytes.into(),
        })
    }

    /// Like [`Self::into_records`], for a producer, which writes the batch's header itself.
    pub(super) fn for_producer(self, clock: &Clock) -> Result<EncodedBatch, EngineError> {
        let open = match self.into_content(clock)? {
            Content::Records(builder, codec) => Some((builder, codec)),
            Content::Sealed(batch) => reopen(&batch.to_bytes(), None),
            Content::Encoded(bytes) => reopen(&bytes, None),
        };
        let (records, codec) =
            open.ok_or_else(|| invalid("a transaction takes one valid record batch per append"))?;
        Ok(EncodedBatch { records, compression: Some(codec) })
    }

    /// Takes the automatic timestamps from `clock`, if that is not the system clock.
    fn into_content(self, clock: &Clock) -> Result<Content, EngineError> {
        if self.has_late_record {
            return Err(invalid("a record was pushed to a sealed or encoded batch"));
        }
        let moved = (self.auto_timestamps && clock.can_advance()).then(|| clock.now().wall_ms);
        Ok(match (self.content, moved) {
            (Content::Records(mut builder, codec), Some(newest)) => {
                builder.shift_timestamps(newest);
                Content::Records(builder, codec)
            }
            (Content::Sealed(batch), Some(newest)) => {
                Content::Sealed(batch.with_max_timestamp(newest))
            }
            (content, _) => content,
        })
    }
}

fn invalid(message: &str) -> EngineError {
    let (code, message) = (ResponseError::InvalidRecord, Some(message.to_owned()));
    EngineError::Records { code, message, records: Vec::new() }
}

/// Puts the records of a finished batch back into a builder, and adds a header to the first.
/// Returns `None` unless `bytes` is one valid batch of ordinary records.
pub(super) fn reopen(
    bytes: &Bytes,
    mut added: Option<Header>,
) -> Option<(BatchBuilder, Compression)> {
    let batch = BatchIter::new(bytes).next()?.ok()?;
    if batch.bytes.len() != bytes.len() || batch.header.is_control() || verify_crc(bytes).is_err() {
        return None;
    }
    let mut builder = BatchBuilder::new();
    for record in RecordIter::of_batch(bytes, &batch, MAX_DECOMPRESSED_BYTES).ok()? {
        let mut record = record.ok()?;
        record.headers.extend(added.take());
        let timestamp = batch.header.base_timestamp.wrapping_add(record.timestamp_delta);
        let headers = record.headers.iter().map(|it| (it.key.as_ref(), it.value.as_deref()));
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        builder.push_at(record.offset_delta, timestamp, key, value, headers);
    }
    Some((builder, batch.header.compression().ok()?))
}

impl Keys {
    fn add(&mut self, key: Option<&[u8]>) {
        match (&*self, key) {
            (_, None) => {}
            (Self::Absent, Some(key)) => *self = Self::One(key.to_vec()),
            (Self::One(known), Some(key)) if known == key => {}
            _ => *self = Self::Several,
        }
    }
}

impl<V: AsRef<[u8]>> FromIterator<V> for Batch {
    fn from_iter<I: IntoIterator<Item = V>>(values: I) -> Self {
        let values = values.into_iter();
        let builder = BatchBuilder::new().expecting(values.size_hint().0);
        let content = Content::Records(builder, Compression::None);
        let mut batch = Self { content, ..Self::new() };
        let timestamp = now().wall_ms;
        for value in values {
            batch.add(timestamp, None, Some(value.as_ref()), &[]);
        }
        batch
    }
}

/// One record that was read.
///
/// ```
/// # use ottla::{Batch, Engine, Offset, Record};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// let log = engine.topic("log").partition(0);
/// let mut batch = Batch::new();
/// batch.push_at(1_000, Some(b"k"), Some(b"v"), &[("trace", Some(b"7"))]);
/// log.append(batch).await?;
/// let record: Record = log.read(Offset(0)).await?.records.remove(0);
/// assert_eq!((record.offset, record.timestamp), (Offset(0), 1_000));
/// assert_eq!(record.key.as_deref(), Some(&b"k"[..]));
/// assert_eq!(record.headers[0].key, "trace");
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The record's offset in its partition.
    pub offset: Offset,
    /// The create time or log append time (`message.timestamp.type`), in milliseconds since 1970.
    pub timestamp: i64,
    /// The key, if any.
    pub key: Option<Bytes>,
    /// The value; `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The headers in the producer's order.
    pub headers: Vec<Header>,
}
