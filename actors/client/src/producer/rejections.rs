//! Keeps the broker's reasons for invalid records, which a `ProduceError` has no room for.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ProduceResponse;
use parking_lot::Mutex;

/// The last reason for each topic. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Rejections(Arc<Mutex<BTreeMap<String, String>>>);

impl Rejections {
    /// Why the broker last rejected a batch for `topic` with INVALID_RECORD.
    #[must_use]
    pub fn last(&self, topic: &str) -> Option<String> {
        self.0.lock().get(topic).cloned()
    }

    pub(super) fn note(&self, response: &ProduceResponse) {
        for topic in &response.responses {
            for partition in &topic.partition_responses {
                if partition.error_code == ResponseError::InvalidRecord.code()
                    && let Some(reason) = &partition.error_message
                {
                    self.0.lock().insert(topic.name.to_string(), reason.to_string());
                }
            }
        }
    }
}

impl super::Producer {
    /// The broker's reasons for invalid records.
    #[doc(hidden)]
    #[must_use]
    pub fn rejections(&self) -> &Rejections {
        &self.rejections
    }
}
