//! Dumps producer snapshots and transaction indexes.

use std::fs;
use std::io::Write;
use std::path::Path;

use ottla_log::partition::decode_snapshot;

use super::error::DumpError;
use super::printer::Printer;

/// The size of a transaction index entry, in bytes.
const ABORTED: usize = 34;

/// Dumps a producer snapshot. A corrupt one is reported and skipped, as Kafka does.
pub(super) fn dump_producers(
    path: &Path,
    out: &mut Printer<'_>,
    err: &mut dyn Write,
) -> Result<(), DumpError> {
    let bytes = fs::read(path).map_err(DumpError::read(path))?;
    let entries = match decode_snapshot(&bytes) {
        Ok(entries) => entries,
        Err(error) => return Ok(writeln!(err, "{} is corrupt: {error}", path.display())?),
    };
    for (id, state) in entries {
        let first = state.current_txn_first_offset.map(|offset| offset.0);
        let mut fields = vec![
            ("producerId", id.0.into()),
            ("producerEpoch", state.epoch().0.into()),
            ("coordinatorEpoch", state.coordinator_epoch.into()),
            ("currentTxnFirstOffset", out.optional(first)),
            ("lastTimestamp", state.last_timestamp.into()),
        ];
        if let Some(batch) = state.last_batch() {
            fields.extend([
                ("firstSequence", batch.first_sequence().into()),
                ("lastSequence", batch.last_sequence.into()),
                ("lastOffset", batch.last_offset.0.into()),
                ("offsetDelta", batch.offset_delta.into()),
                ("timestamp", batch.timestamp.into()),
            ]);
        }
        out.entry("producer", &fields)?;
    }
    Ok(())
}

/// Dumps a transaction index, which lists aborted transactions.
pub(super) fn dump_aborted(path: &Path, out: &mut Printer<'_>) -> Result<(), DumpError> {
    let bytes = fs::read(path).map_err(DumpError::read(path))?;
    for entry in bytes.as_chunks::<ABORTED>().0 {
        let Some((version, rest)) = entry.split_first_chunk() else { break };
        let version = i16::from_be_bytes(*version);
        if version > 0 {
            return Err(DumpError::Index(format!(
                "{} has version {version}, but only version 0 is supported",
                path.display()
            )));
        }
        let numbers: Vec<i64> =
            rest.as_chunks().0.iter().copied().map(i64::from_be_bytes).collect();
        let [producer, first, last, stable] = numbers[..] else { break };
        let fields = [
            ("version", version.into()),
            ("producerId", producer.into()),
            ("firstOffset", first.into()),
            ("lastOffset", last.into()),
            ("lastStableOffset", stable.into()),
        ];
        out.entry("aborted", &fields)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Printer, dump_aborted, dump_producers};

    #[test]
    fn aborted_transactions_are_listed() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("00000000000000000000.txnindex");
        let mut bytes = Vec::new();
        for n in 0..2i64 {
            bytes.extend(0i16.to_be_bytes());
            for number in [7, n, n + 3, n + 1] {
                bytes.extend(number.to_be_bytes());
            }
        }
        bytes.extend([0; 9]);
        std::fs::write(&path, bytes).expect("written");
        let mut out = Vec::new();
        dump_aborted(&path, &mut Printer { to: &mut out, is_json: false }).expect("read");
        let wanted = "version: 0 producerId: 7 firstOffset: 0 lastOffset: 3 lastStableOffset: 1\n\
                      version: 0 producerId: 7 firstOffset: 1 lastOffset: 4 lastStableOffset: 2\n";
        assert_eq!(String::from_utf8_lossy(&out), wanted);
    }

    #[test]
    fn a_damaged_snapshot_is_reported() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("00000000000000000001.snapshot");
        std::fs::write(&path, [0, 9, 0, 0, 0, 0, 0, 0, 0, 0]).expect("written");
        let (mut out, mut err) = (Vec::new(), Vec::new());
        dump_producers(&path, &mut Printer { to: &mut out, is_json: false }, &mut err)
            .expect("read");
        assert!(out.is_empty());
        let err = String::from_utf8_lossy(&err);
        assert!(err.contains(&path.display().to_string()) && err.contains(" 9"), "{err}");
    }
}
