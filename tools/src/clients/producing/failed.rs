//! A failed delivery, with the exception name that Kafka's producer uses for the error.

use ottla_client::ProduceError;

use crate::kit::exception;

/// The reason a record was not written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", exception::with_class(.message, .class))]
pub(crate) struct DeliveryError {
    /// The class name of Kafka's exception.
    pub(crate) class: String,
    /// The error message.
    pub(crate) message: String,
}

impl DeliveryError {
    /// Maps a produce error to Kafka's exception class.
    pub(crate) fn new(error: &ProduceError) -> Self {
        let named = |name| format!("org.apache.kafka.common.errors.{name}Exception");
        let class = match error {
            ProduceError::TooLarge { .. } => named("RecordTooLarge"),
            ProduceError::UnknownPartition | ProduceError::TimedOut(None) => named("Timeout"),
            ProduceError::BufferFull => named("BufferExhausted"),
            ProduceError::TimedOut(Some(error)) | ProduceError::Refused(error) => {
                exception::class_name(*error)
            }
            ProduceError::Closed => "org.apache.kafka.common.KafkaException".to_owned(),
        };
        Self { class, message: error.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::error::ResponseError;

    use super::*;

    #[test]
    fn errors_have_the_names_of_kafkas_producer() {
        for (error, name) in [
            (ProduceError::TooLarge { size: 9, limit: 5 }, "RecordTooLarge"),
            (ProduceError::UnknownPartition, "Timeout"),
            (ProduceError::TimedOut(Some(ResponseError::NotEnoughReplicas)), "NotEnoughReplicas"),
            (ProduceError::Refused(ResponseError::MessageTooLarge), "RecordTooLarge"),
        ] {
            let failed = DeliveryError::new(&error);
            assert_eq!(failed.class, format!("org.apache.kafka.common.errors.{name}Exception"));
            assert_eq!(failed.message, error.to_string());
        }
    }
}
