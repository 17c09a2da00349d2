//! Keeps the broker's reasons for rejected records, which a `ProduceError` has no room for.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ProduceResponse;
use parking_lot::Mutex;

use crate::ProduceError;

/// The last reason for each topic and error code. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Rejections(Arc<Mutex<BTreeMap<(String, i16), String>>>);

impl Rejections {
    /// The broker's last reason for `error` in `topic`, if the code alone says too little.
    #[must_use]
    pub fn reason_for(&self, topic: &str, error: ProduceError) -> Option<String> {
        use ResponseError::{InvalidRecord, PolicyViolation};
        let ProduceError::Refused(code @ (InvalidRecord | PolicyViolation)) = error else {
            return None;
        };
        self.last_with(topic, code)
    }

    /// Why the broker last rejected a batch for `topic` with `error`.
    #[doc(hidden)]
    #[must_use]
    pub fn last_with(&self, topic: &str, error: ResponseError) -> Option<String> {
        self.0.lock().get(&(topic.to_owned(), error.code())).cloned()
    }

    pub(super) fn note(&self, response: &ProduceResponse) {
        for topic in &response.responses {
            for partition in &topic.partition_responses {
                if partition.error_code != 0
                    && let Some(reason) = &partition.error_message
                {
                    let key = (topic.name.to_string(), partition.error_code);
                    self.0.lock().insert(key, reason.to_string());
                }
            }
        }
    }
}

impl super::Producer {
    /// The broker's reasons for rejected records.
    #[doc(hidden)]
    #[must_use]
    pub fn rejections(&self) -> &Rejections {
        &self.rejections
    }
}
