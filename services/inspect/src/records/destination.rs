//! What the producer and the topic would refuse or delete, so that a write can fail before it
//! begins.

use ottla_client::{NewRecord, ProduceError};

use super::error::{Error, Result, invalid};
use super::retention::{RETENTION, Retention, TargetSettings};

/// The least that a batch of one record takes beside its key and value.
const MIN_BATCH_OVERHEAD: usize = 68;

/// The limits of the topic that records are written to.
pub struct Destination {
    /// The producer's limit on a record.
    pub max_record_bytes: usize,
    /// The topic's limit. It must be `None` with compression, which decides whether a record fits.
    pub max_batch_bytes: Option<usize>,
    /// The number of partitions, if it is known.
    pub partition_count: Option<i32>,
    is_compacted: bool,
    /// `None` if no record is too old.
    retention: Option<Retention>,
}

impl Destination {
    /// The limits in `settings`, without the `ignored` obstacles.
    #[must_use]
    pub fn new(topic: &str, settings: &TargetSettings, ignored: &[&str]) -> Self {
        Self {
            max_record_bytes: usize::MAX,
            max_batch_bytes: settings.get("max.message.bytes").and_then(|it| it.parse().ok()),
            partition_count: None,
            is_compacted: settings.is_compacted() == Some(true),
            retention: settings.retention(topic).filter(|_| !ignored.contains(&RETENTION)),
        }
    }

    /// Fails if the record would be refused, or has already expired.
    pub fn check(&self, record: &NewRecord) -> Result<()> {
        let (size, limit) = (record.weight(), self.max_record_bytes);
        if size > limit {
            return Err(Error::new(413, ProduceError::TooLarge { size, limit }));
        }
        let payload: usize = record.key.iter().chain(&record.value).map(|it| it.len()).sum();
        if let Some(limit) = self.max_batch_bytes.filter(|it| payload + MIN_BATCH_OVERHEAD > *it) {
            let why = format!("it exceeds the topic's max.message.bytes of {limit}");
            return Err(Error::new(413, why));
        }
        if self.is_compacted && record.key.is_none() {
            return Err(invalid(
                "it has no key, which a compacted topic needs; for a file, see --key-field \
                 (key_field over HTTP)",
            ));
        }
        if let (Some(partition), Some(count)) = (record.partition, self.partition_count)
            && !(0..count).contains(&partition)
        {
            return Err(Error::new(40402, format!("the topic has no partition {partition}")));
        }
        self.retention.as_ref().map_or(Ok(()), |it| it.check(record))
    }
}
