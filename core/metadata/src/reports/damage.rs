//! The damage that a broker has found and repaired.

use std::ops::Range;

use bytes::Bytes;
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use ottla_wire::base::fields::{FieldError, Reader, Writer};

/// What a broker says about damage; counts are since its start. New fields go at the end, where
/// older readers skip them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DamageReport {
    /// Whether a pass of the scrubber is running or has been requested.
    pub is_scrubbing: bool,
    /// The completed passes of the scrubber.
    pub passes: u64,
    /// The bytes that the scrubber has checked.
    pub scrubbed_bytes: u64,
    /// The damaged ranges found, by the scrubber or otherwise.
    pub found_ranges: u64,
    /// The completed repairs.
    pub repairs: u64,
    /// The bytes that repairs have taken from other replicas.
    pub fetched_bytes: u64,
    /// The number of logs that are damaged now.
    pub damaged_logs: u64,
    /// The first range of the first few of them.
    pub damage: Vec<ReportedDamage>,
    /// The partitions that have gone on without some records, and the offsets of those.
    pub losses: Vec<(String, Range<i64>)>,
}

/// A damaged range of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportedDamage {
    /// The partition.
    pub partition: String,
    /// The first offset that cannot be read.
    pub from: i64,
    /// The first offset after the range.
    pub next: i64,
    /// What is wrong.
    pub cause: String,
    /// Whether another replica may have the records.
    pub awaits_repair: bool,
    /// Why the last attempt has not repaired the log; empty if that is unknown.
    pub waits_for: String,
}

impl DamageReport {
    /// The tagged field of DescribeLogDirs that asks for the report, and that carries it.
    pub const TAG: i32 = 1_010;
    /// The tagged field of the request that starts a pass of the scrubber first.
    pub const SCRUB_TAG: i32 = 1_011;

    /// The request for a report. Topics in it limit the listed damage to their partitions.
    #[must_use]
    pub fn request() -> DescribeLogDirsRequest {
        DescribeLogDirsRequest::default()
            .with_topics(Some(Vec::new()))
            .with_unknown_tagged_field(Self::TAG, Bytes::new())
    }

    /// The report in a response; `None` from Kafka and from older releases.
    #[must_use]
    pub fn of_response(response: &DescribeLogDirsResponse) -> Option<Self> {
        Self::decode(response.unknown_tagged_fields.get(&Self::TAG)?).ok()
    }

    /// Encodes the tagged field of a response.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let Self { passes, scrubbed_bytes, found_ranges, repairs, fetched_bytes, .. } = *self;
        let mut out = Writer::default();
        out.bool(self.is_scrubbing);
        for count in [passes, scrubbed_bytes, found_ranges, repairs, fetched_bytes] {
            out.i64(count.cast_signed());
        }
        out.i64(self.damaged_logs.cast_signed());
        out.list(&self.damage, |out, it| {
            out.string(&it.partition);
            out.i64(it.from);
            out.i64(it.next);
            out.string(&it.cause);
            out.bool(it.awaits_repair);
        });
        out.list(&self.damage, |out, it| out.string(&it.waits_for));
        out.list(&self.losses, |out, (partition, offsets)| {
            out.string(partition);
            out.i64(offsets.start);
            out.i64(offsets.end);
        });
        out.into_bytes().into()
    }

    fn decode(bytes: &[u8]) -> Result<Self, FieldError> {
        let mut fields: Reader<'_> = Reader::new(bytes);
        let mut report = Self {
            is_scrubbing: fields.bool()?,
            passes: fields.i64()?.cast_unsigned(),
            scrubbed_bytes: fields.i64()?.cast_unsigned(),
            found_ranges: fields.i64()?.cast_unsigned(),
            repairs: fields.i64()?.cast_unsigned(),
            fetched_bytes: fields.i64()?.cast_unsigned(),
            damaged_logs: fields.i64()?.cast_unsigned(),
            damage: fields.list(|it| {
                let (partition, from, next) = (it.string()?, it.i64()?, it.i64()?);
                let (cause, awaits_repair) = (it.string()?, it.bool()?);
                Ok(ReportedDamage {
                    partition,
                    from,
                    next,
                    cause,
                    awaits_repair,
                    waits_for: String::new(),
                })
            })?,
            losses: Vec::new(),
        };
        // The report of an older broker ends here.
        let reasons = fields.list(Reader::string).unwrap_or_default();
        for (damage, reason) in report.damage.iter_mut().zip(reasons) {
            damage.waits_for = reason;
        }
        let losses = fields.list(|it| Ok((it.string()?, it.i64()?..it.i64()?)));
        report.losses = losses.unwrap_or_default();
        Ok(report)
    }
}
