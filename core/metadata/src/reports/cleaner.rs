//! The state of the log cleaner.

use std::time::Duration;

use bytes::Bytes;
use ottla_wire::base::fields::{FieldError, Reader, Writer};

/// What a broker says about its cleaner. New fields go at the end, where older readers skip them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CleanerReport {
    /// Why the cleaner does not run at all.
    pub paused: Option<String>,
    /// The time since its last progress, while it has work.
    pub stalled_for: Duration,
    /// The dirty bytes of the logs that are due.
    pub backlog_bytes: u64,
    /// The partitions that are being cleaned.
    pub current: Vec<String>,
    /// The first few partitions whose last cleaning failed.
    pub uncleanable: Vec<ReportedFailure>,
    /// The number of further ones.
    pub unlisted: u64,
}

/// A partition whose last cleaning failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportedFailure {
    /// The partition.
    pub partition: String,
    /// The absolute path of its log directory.
    pub log_dir: String,
    /// The error.
    pub reason: String,
}

impl CleanerReport {
    /// The tagged field of DescribeLogDirs that asks for the report, and that carries it.
    pub const TAG: i32 = 1_000;

    /// Encodes the tagged field of a response.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Writer::default();
        out.nullable_string(self.paused.as_deref());
        out.i64(self.stalled_for.as_secs().cast_signed());
        out.i64(self.backlog_bytes.cast_signed());
        out.list(&self.current, |out, partition| out.string(partition));
        out.list(&self.uncleanable, |out, it| {
            [&it.partition, &it.log_dir, &it.reason].into_iter().for_each(|text| out.string(text));
        });
        out.i64(self.unlisted.cast_signed());
        out.into_bytes().into()
    }

    /// Decodes the tagged field of a response.
    ///
    /// # Errors
    /// The bytes are not a report.
    pub fn decode(bytes: &[u8]) -> Result<Self, FieldError> {
        let mut fields: Reader<'_> = Reader::new(bytes);
        Ok(Self {
            paused: fields.nullable_string()?,
            stalled_for: Duration::from_secs(fields.i64()?.cast_unsigned()),
            backlog_bytes: fields.i64()?.cast_unsigned(),
            current: fields.list(Reader::string)?,
            uncleanable: fields.list(|it| {
                let (partition, log_dir) = (it.string()?, it.string()?);
                Ok(ReportedFailure { partition, log_dir, reason: it.string()? })
            })?,
            unlisted: fields.i64()?.cast_unsigned(),
        })
    }
}
