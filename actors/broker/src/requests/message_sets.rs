//! Converts the message sets of Produce versions 0 to 2 to record batches.

use std::sync::Arc;

use bytes::Bytes;
use ottla_runtime::now;
use ottla_wire::record::legacy::convert_up;
use ottla_wire::record::{InvalidRecords, RecordError, Records, ValidationRules};

use super::conversion::Conversion;

/// The maximum decompressed size of the messages for one partition. Old producers limit their
/// batches before compression, by default to far less.
const MAX_DECOMPRESSED: usize = 64 << 20;

/// The messages for one partition.
#[derive(Clone)]
pub(super) struct MessageSet {
    bytes: Bytes,
    /// The topic's rules; `None` leaves validation to the partition.
    rules: Option<Arc<ValidationRules>>,
}

impl MessageSet {
    /// `None` unless the records start with a message of format 0 or 1.
    pub(super) fn of(records: &Records, rules: Option<Arc<ValidationRules>>) -> Option<Self> {
        let Records::Untrusted(bytes) = records else { return None };
        matches!(bytes.get(16), Some(0 | 1)).then(|| Self { bytes: bytes.clone(), rules })
    }
}

impl Conversion for MessageSet {
    type Output = Records;

    fn max_limit(&self) -> usize {
        MAX_DECOMPRESSED
    }

    fn input_bytes(&self) -> usize {
        self.bytes.len()
    }

    fn fixed_bytes(&self) -> usize {
        2 * self.bytes.len()
    }

    fn run(self, limit: usize) -> Records {
        match (convert_up(&self.bytes, limit), self.rules) {
            (Ok(batch), Some(rules)) => Records::from(batch).checked(&rules, now().wall_ms),
            (Ok(batch), None) => batch.into(),
            (Err(invalid), _) => Records::Checked(Box::new(Err(invalid))),
        }
    }

    fn record_error(output: &Records) -> Option<RecordError> {
        let Records::Checked(checked) = output else { return None };
        match **checked {
            Err(InvalidRecords::Compressed(error)) => Some(error),
            _ => None,
        }
    }
}
