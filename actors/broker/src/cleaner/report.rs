//! The state of the cleaner as `ottla doctor` gets it.
//!
//! Kafka has no request for it. A client asks with a tagged field in DescribeLogDirs, which other
//! brokers ignore, and the report comes back in the same field of the response.

use std::time::Duration;

use bytes::Bytes;
use ottla_wire::base::fields::{FieldError, Reader, Writer};

use super::CleanerView;

/// The maximum number of uncleanable partitions that a report lists.
const MAX_LISTED: usize = 20;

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

    pub(crate) fn of(view: &CleanerView, paused: Option<&str>) -> Self {
        let listed = view.uncleanable.iter().take(MAX_LISTED).map(|it| {
            let log_dir = std::path::absolute(&it.log_dir).unwrap_or_else(|_| it.log_dir.clone());
            ReportedFailure {
                partition: it.partition.to_string(),
                log_dir: log_dir.display().to_string(),
                reason: it.reason.clone(),
            }
        });
        Self {
            paused: paused.map(str::to_owned),
            stalled_for: view.stalled_for,
            backlog_bytes: view.backlog_bytes,
            current: view.current.iter().map(ToString::to_string).collect(),
            uncleanable: listed.collect(),
            unlisted: view.uncleanable.len().saturating_sub(MAX_LISTED) as u64,
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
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

#[cfg(test)]
mod tests {
    use ottla_wire::base::TopicPartition;

    use super::super::Uncleanable;
    use super::*;

    #[test]
    fn a_report_is_bounded_and_survives_the_wire() {
        let failed = |index| Uncleanable {
            partition: TopicPartition::new("t", index),
            log_dir: "/data".into(),
            bytes: 1,
            reason: "corrupt".to_owned(),
        };
        let view = CleanerView {
            stalled_for: Duration::from_secs(7),
            backlog_bytes: 9,
            current: vec![TopicPartition::new("u", 1)],
            uncleanable: (0..25).map(failed).collect(),
            ..CleanerView::default()
        };
        let report = CleanerReport::of(&view, Some("disabled"));
        assert_eq!((report.uncleanable.len(), report.unlisted), (MAX_LISTED, 5));
        let bytes = report.encode();
        assert!(CleanerReport::decode(&bytes[..bytes.len() - 1]).is_err());
        assert_eq!(CleanerReport::decode(&bytes).ok(), Some(report));
    }
}
