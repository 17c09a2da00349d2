//! Dumps segments: one line per batch and, if requested, one per record.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Write};
use std::path::Path;

use ottla_inspect::internal::decoder::Decoder;
use ottla_inspect::internal::schema::{Schema, to_json};
use ottla_inspect::internal::schemas::{
    KRAFT_VERSION, KRAFT_VOTERS, LEADER_CHANGE, SNAPSHOT_FOOTER, SNAPSHOT_HEADER,
};
use ottla_log::storage::{RealDisk, intact_batches};
use ottla_wire::base::Offset;
use ottla_wire::record::{BatchHeader, Record, TimestampType, verify_crc};

use super::error::DumpError;
use super::printer::{Field, Printer};
use super::segment::{Segment, SegmentBatch};
use super::{Options, absolute, base_offset, is_quarantined};
use crate::kit::Progress;

/// Non-consecutive offsets: the previous offset and the one found after it.
pub(super) type Gaps = BTreeMap<i64, i64>;

/// Dumps a segment, or a snapshot of the metadata log.
pub(super) fn dump(
    path: &Path,
    options: &Options,
    gaps: &mut Vec<(String, Gaps)>,
    out: &mut Printer<'_>,
) -> Result<(), DumpError> {
    let decoder = options.decoder.decoder()?;
    starts(path, out)?;
    let max_bytes = u64::try_from(options.max_bytes).unwrap_or(0);
    let mut segment = Segment::open(path, max_bytes)?;
    let mut found_gaps = Gaps::new();
    // A `.log.aside` file holds batches that the broker removed from the end of a log, so it starts
    // mid-log. Expect its first record at the offset in the file name, so that no gap is reported.
    let first_offset = if is_quarantined(path) { base_offset(path)? } else { 0 };
    let (mut position, mut last_offset) = (0, first_offset.saturating_sub(1));
    // Such a file may also have lost pages, and the only copy of the batches behind them.
    let intact =
        is_quarantined(path).then(|| intact_batches(&RealDisk, path, Offset(first_offset)));
    let intact = intact.transpose().map_err(DumpError::read(path))?.unwrap_or_default();
    // Show a progress bar only if stdout is redirected: on a terminal, the scrolling dump already
    // shows the progress.
    let total = (!io::stdout().is_terminal()).then(|| segment.end());
    let mut progress = Progress::of_bytes(total);
    let outcome = loop {
        let next = intact.get(intact.partition_point(|(bytes, _)| bytes.end <= position));
        if let Some(start) = next.map(|(bytes, _)| bytes.start).filter(|start| position < *start) {
            let skipped = start - position;
            let text = format!("Skipped {skipped} invalid bytes at position {position}");
            out.sentence(&text, "invalid", &[("bytes", skipped.into())])?;
            position = start;
        }
        match segment.batch_at(position, u64::MAX) {
            Ok(Some(batch)) => {
                write_batch(&batch, position, out)?;
                if options.deep {
                    let fault = segment.fault(position);
                    let mut records =
                        Records { options, decoder, gaps: &mut found_gaps, last_offset };
                    if let Err(error) = records.dump(&batch, fault, out) {
                        break Err(error);
                    }
                    last_offset = records.last_offset;
                }
                position += batch.size();
                if let Some(progress) = &mut progress {
                    progress.add(batch.size());
                }
            }
            Ok(None) => break Ok(()),
            Err(error) => break Err(error),
        }
    };
    if !found_gaps.is_empty() {
        gaps.push((absolute(path), found_gaps));
    }
    outcome?;
    let trailing = segment.end().saturating_sub(position);
    if trailing > 0 && options.max_bytes == i32::MAX {
        let name = path.file_name().unwrap_or_default().display();
        let text = format!("Found {trailing} invalid bytes at the end of {name}");
        out.sentence(&text, "invalid", &[("bytes", trailing.into())])?;
    }
    Ok(())
}

fn starts(path: &Path, out: &mut Printer<'_>) -> Result<(), DumpError> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let Some(stem) = name.strip_suffix(".checkpoint") else {
        let offset = base_offset(path)?;
        let text = format!("Log starting offset: {offset}");
        return Ok(out.sentence(&text, "segment", &[("baseOffset", offset.into())])?);
    };
    if stem == "bootstrap" {
        return Ok(out.sentence("KRaft bootstrap snapshot", "snapshot", &[])?);
    }
    let parts = stem.split_once('-').and_then(|(offset, epoch)| {
        Some((offset.parse::<i64>().ok()?, epoch.parse::<i32>().ok()?))
    });
    let (offset, epoch) = parts.ok_or_else(|| DumpError::Name(path.to_owned()))?;
    let text = format!("Snapshot end offset: {offset}, epoch: {epoch}");
    Ok(out.sentence(&text, "snapshot", &[("endOffset", offset.into()), ("epoch", epoch.into())])?)
}

fn write_batch(
    batch: &SegmentBatch,
    position: u64,
    out: &mut Printer<'_>,
) -> Result<(), DumpError> {
    let header = &batch.header;
    let codec = header.compression();
    let codec = codec.map_or("unknown", |codec| codec.name());
    let batch_fields = [
        ("baseOffset", header.base_offset.0.into()),
        ("lastOffset", header.last_offset().0.into()),
        ("count", header.records_count.into()),
        ("baseSequence", header.base_sequence.into()),
        ("lastSequence", header.last_sequence().into()),
        ("producerId", header.producer_id.0.into()),
        ("producerEpoch", header.producer_epoch.0.into()),
        ("partitionLeaderEpoch", header.partition_leader_epoch.0.into()),
        ("isTransactional", header.is_transactional().into()),
        ("isControl", header.is_control().into()),
        ("deleteHorizonMs", out.optional(header.delete_horizon_ms())),
    ];
    let mut fields: Vec<Field> = match header.is_legacy() {
        true => vec![("offset", header.last_offset().0.into())],
        false => batch_fields.into(),
    };
    fields.extend([
        ("position", position.into()),
        (timestamp_name(header), header.max_timestamp.into()),
        ("size", batch.bytes.len().into()),
        ("magic", header.magic.into()),
        ("compresscodec", codec.into()),
        ("crc", header.crc.into()),
        ("isvalid", verify_crc(&batch.bytes).is_ok().into()),
    ]);
    Ok(out.entry("batch", &fields)?)
}

fn timestamp_name(header: &BatchHeader) -> &'static str {
    match header.timestamp_type() {
        _ if header.magic == 0 => "NoTimestampType",
        TimestampType::CreateTime => "CreateTime",
        TimestampType::LogAppendTime => "LogAppendTime",
    }
}

/// The timestamp of a record.
pub(super) fn timestamp_of(header: &BatchHeader, record: &Record) -> i64 {
    match header.timestamp_type() {
        TimestampType::CreateTime => header.base_timestamp.wrapping_add(record.timestamp_delta),
        TimestampType::LogAppendTime => header.max_timestamp,
    }
}

struct Records<'a> {
    options: &'a Options,
    decoder: Decoder,
    gaps: &'a mut Gaps,
    last_offset: i64,
}

impl Records<'_> {
    fn dump(
        &mut self,
        batch: &SegmentBatch,
        fault: impl FnOnce(ottla_wire::record::RecordError) -> DumpError,
        out: &mut Printer<'_>,
    ) -> Result<(), DumpError> {
        let records = match batch.records() {
            Ok(records) => records,
            Err(error) => return Err(fault(error)),
        };
        for record in records {
            let record = match record {
                Ok(record) => record,
                Err(error) => return Err(fault(error)),
            };
            let offset = batch.header.base_offset.plus(i64::from(record.offset_delta)).0;
            if offset != self.last_offset.wrapping_add(1) {
                self.gaps.insert(self.last_offset, offset);
            }
            self.last_offset = offset;
            if out.is_json {
                out.entry("record", &self.fields(&batch.header, offset, &record)?)?;
                continue;
            }
            if !self.options.skip_metadata {
                write_metadata(&batch.header, offset, &record, out.to)?;
            }
            if self.options.print && !batch.header.is_control() {
                self.write_contents(offset, &record, out.to)?;
            }
            writeln!(out.to)?;
        }
        Ok(())
    }

    /// Returns a record's fields for JSON output.
    fn fields(
        &self,
        header: &BatchHeader,
        offset: i64,
        record: &Record,
    ) -> Result<Vec<Field>, DumpError> {
        let mut fields = Vec::new();
        if !self.options.skip_metadata {
            fields.extend(numbers(header, offset, record).map(|(name, it)| (name, it.into())));
            fields.push(("headerKeys", header_keys(record).into()));
        }
        if header.is_control() {
            fields.push(("control", control(record).trim_start().into()));
        } else if self.options.print {
            let (key, payload) = self.decoder.parse(offset, record)?;
            fields.extend([("key", key.into()), ("payload", payload.into())]);
        }
        Ok(fields)
    }

    fn write_contents(
        &self,
        offset: i64,
        record: &Record,
        out: &mut dyn Write,
    ) -> Result<(), DumpError> {
        let (key, payload) = self.decoder.parse(offset, record)?;
        let mut prefix = if self.options.skip_metadata { "| " } else { " " };
        if let Some(key) = key {
            write!(out, "{prefix}key: {key}")?;
            prefix = " ";
        }
        if let Some(payload) = payload {
            write!(out, "{prefix}payload: {payload}")?;
        }
        Ok(())
    }
}

fn write_metadata(
    header: &BatchHeader,
    offset: i64,
    record: &Record,
    out: &mut dyn Write,
) -> Result<(), DumpError> {
    write!(out, "|")?;
    for (name, number) in numbers(header, offset, record) {
        write!(out, " {name}: {number}")?;
    }
    write!(out, " headerKeys: [{}]", header_keys(record).join(","))?;
    if header.is_control() {
        write!(out, "{}", control(record))?;
    }
    Ok(())
}

fn numbers(header: &BatchHeader, offset: i64, record: &Record) -> [(&'static str, i64); 5] {
    let size = |field: &Option<bytes::Bytes>| match field {
        Some(bytes) => i64::try_from(bytes.len()).unwrap_or(i64::MAX),
        None => -1,
    };
    let sequence = BatchHeader { last_offset_delta: record.offset_delta, ..*header };
    [
        ("offset", offset),
        (timestamp_name(header), timestamp_of(header, record)),
        ("keySize", size(&record.key)),
        ("valueSize", size(&record.value)),
        ("sequence", sequence.last_sequence().into()),
    ]
}

fn header_keys(record: &Record) -> Vec<Cow<'_, str>> {
    record.headers.iter().map(|header| String::from_utf8_lossy(&header.key)).collect()
}

/// Formats the content of a control record.
fn control(record: &Record) -> String {
    let key = record.key.as_deref().unwrap_or_default();
    let kind = key.get(2..4).and_then(|kind| kind.first_chunk().copied());
    let kind = kind.map_or(-1, i16::from_be_bytes);
    let value = record.value.as_deref().unwrap_or_default();
    match kind {
        0 | 1 => {
            let epoch = value.get(2..).and_then(|rest| rest.first_chunk().copied());
            let epoch = epoch.map_or(-1, i32::from_be_bytes);
            let name = if kind == 0 { "ABORT" } else { "COMMIT" };
            format!(" endTxnMarker: {name} coordinatorEpoch: {epoch}")
        }
        2 => format!(" LeaderChange: {}", message(&LEADER_CHANGE, value)),
        3 => format!(" SnapshotHeader {}", message(&SNAPSHOT_HEADER, value)),
        4 => format!(" SnapshotFooter {}", message(&SNAPSHOT_FOOTER, value)),
        5 => format!(" KRaftVersion {}", message(&KRAFT_VERSION, value)),
        6 => format!(" KRaftVoters {}", message(&KRAFT_VOTERS, value)),
        other => format!(" controlType: UNKNOWN({other})"),
    }
}

/// Decodes a message whose first field is its own version.
fn message(schema: &Schema, value: &[u8]) -> String {
    let version = value.first_chunk().copied().map_or(0, i16::from_be_bytes);
    let version = version.clamp(0, schema.newest);
    let mut rest = value;
    to_json(schema, version, &mut rest).unwrap_or_else(|_| "(malformed)".to_owned())
}

#[cfg(test)]
#[path = "log_tests.rs"]
pub(super) mod tests;
