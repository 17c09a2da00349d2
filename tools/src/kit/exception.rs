//! Errors by the names of Kafka's exceptions, which scripts look for in the output of its tools.

use std::sync::atomic::{AtomicBool, Ordering};

use kafka_protocol::error::ResponseError;
use ottla_client::ClientError;
use ottla_client::admin::Refusal;
use ottla_wire::codec::reason;

/// Whether messages end with the name.
static IS_NAMED: AtomicBool = AtomicBool::new(true);

/// Leaves the names out from now on, for a command that no script of Kafka's time calls.
pub fn leave_names_out() {
    IS_NAMED.store(false, Ordering::Relaxed);
}

/// Whether a script of Kafka's time may be reading.
pub fn has_names() -> bool {
    IS_NAMED.load(Ordering::Relaxed)
}

/// What went wrong, and its name.
pub fn thrown(error: &ClientError) -> String {
    let name = match error {
        ClientError::Refused(error) => *error,
        ClientError::TimedOut => ResponseError::RequestTimedOut,
        ClientError::Unsupported { .. } => ResponseError::UnsupportedVersion,
        _ => ResponseError::NetworkException,
    };
    named(name, &error.to_string())
}

/// What a broker refused, and its name.
pub fn refused(refusal: &Refusal) -> String {
    named(refusal.error, &refusal.to_string())
}

/// What an error means, and its name.
pub fn explained(error: ResponseError) -> String {
    named(error, &reason(error))
}

/// A message with the name of an error.
pub fn named(error: ResponseError, message: &str) -> String {
    with_class(message, &class_name(error))
}

/// A message with the name of a class.
pub fn with_class(message: &str, class: &str) -> String {
    match has_names() {
        true => format!("{message} ({class})"),
        false => message.to_owned(),
    }
}

/// The full name of the class of the exception for an error.
pub fn class_name(error: ResponseError) -> String {
    format!("org.apache.kafka.common.errors.{}", class(error))
}

/// The class of the exception for an error (`Errors.java`).
fn class(error: ResponseError) -> String {
    use ResponseError as E;
    let odd = match error {
        E::NonEmptyGroup => "GroupNotEmptyException",
        E::RequestTimedOut => "TimeoutException",
        E::CorruptMessage => "CorruptRecordException",
        E::MessageTooLarge => "RecordTooLargeException",
        E::TopicAlreadyExists => "TopicExistsException",
        E::StaleControllerEpoch => "ControllerMovedException",
        E::ElectionNotNeeded => "ElectionNotNeededException",
        E::UnsupportedForMessageFormat => "UnsupportedForMessageFormatException",
        E::TransactionalIdAuthorizationFailed => "TransactionalIdAuthorizationException",
        E::TopicAuthorizationFailed => "TopicAuthorizationException",
        E::GroupAuthorizationFailed => "GroupAuthorizationException",
        E::ClusterAuthorizationFailed => "ClusterAuthorizationException",
        E::SaslAuthenticationFailed => "SaslAuthenticationException",
        E::OffsetMetadataTooLarge => "OffsetMetadataTooLarge",
        E::Unknown(_) => "UnknownServerException",
        _ => "",
    };
    if !odd.is_empty() {
        return odd.to_owned();
    }
    let name = format!("{error:?}");
    let stem = name.strip_suffix("Exception").or_else(|| name.strip_suffix("Error"));
    format!("{}Exception", stem.unwrap_or(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceptions_have_their_names() {
        for (error, name) in [
            (ResponseError::UnknownTopicOrPartition, "UnknownTopicOrPartitionException"),
            (ResponseError::GroupIdNotFound, "GroupIdNotFoundException"),
            (ResponseError::NonEmptyGroup, "GroupNotEmptyException"),
            (ResponseError::InvalidTopicException, "InvalidTopicException"),
            (ResponseError::KafkaStorageError, "KafkaStorageException"),
            (ResponseError::UnknownServerError, "UnknownServerException"),
            (ResponseError::RequestTimedOut, "TimeoutException"),
        ] {
            assert_eq!(class(error), name);
        }
        assert_eq!(
            thrown(&ClientError::Refused(ResponseError::GroupIdNotFound)),
            "the group does not exist (org.apache.kafka.common.errors.GroupIdNotFoundException)"
        );
    }
}
