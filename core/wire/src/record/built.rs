//! Trusted batches built by this process, and the other forms of input to an append.

use bytes::Bytes;

use super::compression::decompressed_bound;
use super::crc::crc_of_parts;
use super::{
    BatchHeader, Compression, InvalidRecords, TimestampType, Validated, ValidationRules, validate,
};

/// A batch finished by a [`BatchBuilder`](super::BatchBuilder) in this process.
///
/// A `BuiltBatch` can only come from a `BatchBuilder`, so its checksum is valid and its records are
/// well formed, and neither is checked again on append. Clones share the records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BuiltBatch {
    pub(super) header: BatchHeader,
    /// The records that follow the header.
    pub(super) payload: Bytes,
    pub(super) oldest_timestamp: i64,
    /// Whether any record has no key.
    pub(super) keyless: bool,
    /// Whether any record has the header of a conditional append.
    pub(super) conditional: bool,
    /// Whether the offset deltas are 0, 1, 2 and so on.
    pub(super) contiguous: bool,
}

impl BuiltBatch {
    /// The size of the batch in bytes, including the header.
    #[must_use]
    pub(crate) fn size(&self) -> usize {
        BatchHeader::SIZE + self.payload.len()
    }

    /// The number of records.
    #[must_use]
    pub fn len(&self) -> usize {
        usize::try_from(self.header.records_count).unwrap_or(0)
    }

    /// Whether the batch has no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Shifts all record timestamps so that the largest becomes `newest`.
    #[must_use]
    pub fn with_max_timestamp(mut self, newest: i64) -> Self {
        let header = &mut self.header;
        if header.records_count > 0 && header.timestamp_type() == TimestampType::CreateTime {
            let by = newest.wrapping_sub(header.max_timestamp);
            header.base_timestamp = header.base_timestamp.wrapping_add(by);
            header.max_timestamp = newest;
            self.oldest_timestamp = self.oldest_timestamp.wrapping_add(by);
            header.crc = crc_of_parts(&header.encode(), &self.payload);
        }
        self
    }

    /// Copies the whole batch into one contiguous buffer.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        self.header.with_payload(&self.payload)
    }
}

/// The input to an append.
#[derive(Clone, Debug)]
pub enum Records {
    /// Untrusted bytes that need full validation.
    Untrusted(Bytes),
    /// A trusted batch built by this process; boxed, because every append message would grow by its
    /// size.
    Built(Box<BuiltBatch>),
    /// The result of validating a client's records ahead of the append.
    Checked(Box<Result<Validated, InvalidRecords>>),
}

impl Records {
    /// The size in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        match self {
            Self::Untrusted(bytes) => bytes.len(),
            Self::Built(batch) => batch.size(),
            Self::Checked(checked) => checked.as_ref().as_ref().map_or(0, Validated::size),
        }
    }

    /// The batch's header, which may not be validated yet; `None` if it is malformed.
    #[must_use]
    pub fn header(&self) -> Option<BatchHeader> {
        match self {
            Self::Untrusted(bytes) => BatchHeader::parse(bytes).ok(),
            Self::Built(batch) => Some(batch.header),
            Self::Checked(checked) => checked.as_ref().as_ref().ok().map(|valid| valid.header),
        }
    }

    /// An upper bound of the bytes that validation processes, after decompression.
    #[must_use]
    pub fn bytes_to_check(&self) -> usize {
        let Self::Untrusted(bytes) = self else { return 0 };
        match BatchHeader::parse(bytes).map(|header| header.compression()) {
            Ok(Ok(codec)) if codec != Compression::None => {
                decompressed_bound(codec, bytes.get(BatchHeader::SIZE..).unwrap_or_default())
            }
            _ => bytes.len(),
        }
    }

    /// Validates a client's records now, with the checks that the append would otherwise run, and
    /// returns the result as `Records::Checked`.
    #[must_use]
    pub fn checked(self, rules: &ValidationRules, now_wall_ms: i64) -> Self {
        match self {
            Self::Untrusted(bytes) => Self::Checked(Box::new(validate(bytes, rules, now_wall_ms))),
            other => other,
        }
    }
}

impl From<Bytes> for Records {
    fn from(bytes: Bytes) -> Self {
        Self::Untrusted(bytes)
    }
}

impl From<BuiltBatch> for Records {
    fn from(batch: BuiltBatch) -> Self {
        Self::Built(Box::new(batch))
    }
}

#[cfg(test)]
#[path = "built_tests.rs"]
mod tests;
