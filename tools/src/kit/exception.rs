//! Labels errors with the names of Kafka's exceptions, which scripts match in the output of its
//! tools.

use std::sync::atomic::{AtomicBool, Ordering};

use kafka_protocol::error::ResponseError;
use ottla_client::ClientError;
use ottla_client::admin::Refusal;
use ottla_wire::codec::reason;

/// Whether messages end with the exception's class name.
static SHOW_CLASS_NAMES: AtomicBool = AtomicBool::new(true);

/// Omits Java exception class names from error messages from now on. For invocations that cannot
/// come from a script written for Kafka's tools.
pub(crate) fn hide_class_names() {
    SHOW_CLASS_NAMES.store(false, Ordering::Relaxed);
}

/// Whether class names are printed, because a script written for Kafka may be reading.
pub(crate) fn shows_class_names() -> bool {
    SHOW_CLASS_NAMES.load(Ordering::Relaxed)
}

/// Formats a client error with its exception name.
pub(crate) fn thrown(error: &ClientError) -> String {
    let name = match error {
        ClientError::Refused(error) => *error,
        ClientError::TimedOut => ResponseError::RequestTimedOut,
        ClientError::Unsupported { .. } => ResponseError::UnsupportedVersion,
        _ => ResponseError::NetworkException,
    };
    named(name, &error.to_string())
}

/// Formats a broker's rejection with its exception name.
pub(crate) fn refused(refusal: &Refusal) -> String {
    named(refusal.error, &refusal.to_string())
}

/// Formats an error code's description with its exception name.
pub(crate) fn explained(error: ResponseError) -> String {
    named(error, &reason(error))
}

/// Appends an error's exception name to a message.
pub(crate) fn named(error: ResponseError, message: &str) -> String {
    with_class(message, &class_name(error))
}

/// Appends a class name to a message, unless class names are hidden.
pub(crate) fn with_class(message: &str, class: &str) -> String {
    match shows_class_names() {
        true => format!("{message} ({class})"),
        false => message.to_owned(),
    }
}

/// Returns the fully qualified exception class name for an error.
pub(crate) fn class_name(error: ResponseError) -> String {
    format!("org.apache.kafka.common.errors.{}", class(error))
}

/// Returns the simple exception class name for an error (`Errors.java`).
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
