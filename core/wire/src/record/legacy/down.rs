//! Converts stored batches to a message set for an old consumer.
//!
//! As in Kafka, control batches, empty batches and record headers are left out, and records keep
//! their offsets and their codec. Unlike in Kafka, a large compressed batch becomes several
//! wrappers, which bounds the memory and lets a consumer with a small fetch size read it.

use super::lz4;
use super::message::{Format, Message, put};
use crate::base::Offset;
use crate::record::header::LOG_APPEND_TIME;
use crate::record::raw::take_record;
use crate::record::{
    Batch, BatchHeader, BatchIter, Compression, NO_TIMESTAMP, RecordError, TimestampType,
    UnpackedBatch, compress, verify_crc,
};

/// A wrapper is closed once its inner messages have this many bytes.
const MAX_WRAPPED_BYTES: usize = 256 << 10;

/// The parameters of a conversion.
#[derive(Clone, Copy, Debug)]
pub struct DownConversion {
    /// The newest format that the consumer reads.
    pub format: Format,
    /// The fetch offset. Converted records before it are left out.
    pub from: Offset,
    /// The size limit of the result, which only its first message may exceed.
    pub max_bytes: usize,
    /// The maximum decompressed size of one batch.
    pub decompressed_limit: usize,
}

/// The result of a conversion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Converted {
    /// Whole messages; empty if the batches have no record for the consumer.
    pub messages: Vec<u8>,
    /// The offset after the batches that were converted completely.
    pub next: Offset,
}

/// Converts batches until the result is full. A batch that cannot be converted ends the result,
/// and is an error only if no message precedes it. The old formats have no zstd, which is reported
/// as [`RecordError::UnknownCompression`].
pub fn convert_down(batches: &[u8], options: DownConversion) -> Result<Converted, RecordError> {
    let mut output = Output { options, messages: Vec::new(), is_full: false };
    let mut next = options.from;
    for batch in BatchIter::new(batches) {
        match batch.and_then(|batch| output.batch(batch).map(|()| batch.header.next_offset())) {
            Ok(_) if output.is_full => break,
            Ok(end) => next = next.max(end),
            Err(error) if output.messages.is_empty() => return Err(error),
            Err(_) => break,
        }
    }
    Ok(Converted { messages: output.messages, next })
}

struct Output {
    options: DownConversion,
    messages: Vec<u8>,
    is_full: bool,
}

/// The inner messages of the wrapper that is being built.
struct Wrapper {
    set: Vec<u8>,
    first: Offset,
    last: Offset,
    max_timestamp: i64,
}

impl Output {
    fn batch(&mut self, batch: Batch<'_>) -> Result<(), RecordError> {
        // Converted records get new checksums, which must not vouch for corrupt bytes.
        verify_crc(batch.bytes)?;
        let header = &batch.header;
        if header.is_control() || header.records_count == 0 {
            return Ok(());
        }
        if header.magic <= self.options.format.magic() {
            self.add(|out| out.extend_from_slice(batch.bytes));
            return Ok(());
        }
        match header.compression()? {
            Compression::Zstd => Err(RecordError::UnknownCompression(Compression::Zstd.id())),
            codec => self.records(batch, codec),
        }
    }

    fn records(&mut self, batch: Batch<'_>, codec: Compression) -> Result<(), RecordError> {
        let DownConversion { format, from, max_bytes, decompressed_limit } = self.options;
        let header = &batch.header;
        let unpacked = UnpackedBatch::new(batch, decompressed_limit)?;
        let (mut section, mut open) = (unpacked.section(), None::<Wrapper>);
        while !section.is_empty() && !self.is_full {
            let record = take_record(&mut section)?;
            let offset = header.base_offset.plus(i64::from(record.offset_delta));
            let timestamp = match header.timestamp_type() {
                TimestampType::CreateTime => {
                    header.base_timestamp.wrapping_add(record.timestamp_delta)
                }
                TimestampType::LogAppendTime => header.max_timestamp,
            };
            let message = Message { offset, timestamp, key: record.key, value: record.value };
            if offset < from {
                continue;
            }
            if codec == Compression::None {
                self.add(|out| put(out, format, header.attributes & LOG_APPEND_TIME, &message));
                continue;
            }
            open.get_or_insert_with(|| Wrapper::new(offset)).push(format, message);
            let is_large = |it: &mut Wrapper| it.set.len() >= MAX_WRAPPED_BYTES.min(max_bytes / 2);
            if let Some(wrapper) = open.take_if(is_large) {
                self.wrapper(&wrapper, header, codec)?;
            }
        }
        open.map_or(Ok(()), |wrapper| self.wrapper(&wrapper, header, codec))
    }

    fn wrapper(
        &mut self,
        wrapper: &Wrapper,
        header: &BatchHeader,
        codec: Compression,
    ) -> Result<(), RecordError> {
        let format = self.options.format;
        let mut value = compress(codec, None, &wrapper.set)?;
        if codec == Compression::Lz4 && format == Format::V0 {
            lz4::use_old_checksum(&mut value);
        }
        let (offset, timestamp) = (wrapper.last, wrapper.max_timestamp);
        let message = Message { offset, timestamp, key: None, value: Some(&value) };
        self.add(|out| put(out, format, header.attributes, &message));
        Ok(())
    }

    /// Keeps the message that `write` appends if it is the first or fits.
    fn add(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let before = self.messages.len();
        write(&mut self.messages);
        self.is_full = self.messages.len() > self.options.max_bytes;
        if self.is_full && before > 0 {
            self.messages.truncate(before);
        }
    }
}

impl Wrapper {
    fn new(first: Offset) -> Self {
        Self { set: Vec::new(), first, last: first, max_timestamp: NO_TIMESTAMP }
    }

    fn push(&mut self, format: Format, message: Message<'_>) {
        self.last = message.offset;
        self.max_timestamp = self.max_timestamp.max(message.timestamp);
        let offset = match format {
            Format::V0 => message.offset,
            Format::V1 => Offset(message.offset.0.saturating_sub(self.first.0)),
        };
        put(&mut self.set, format, 0, &Message { offset, ..message });
    }
}
