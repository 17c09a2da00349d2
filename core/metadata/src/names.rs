//! Topic name validation, and the names of the internal topics.

use std::fmt;

use kafka_protocol::error::ResponseError;

use super::ApiError;

/// The maximum length of a topic name: `-` and a partition number must still fit in a file name.
pub(crate) const MAX_TOPIC_NAME: usize = 249;

/// The topic that holds committed offsets.
pub const CONSUMER_OFFSETS: &str = "__consumer_offsets";
/// The topic that holds the state of transactions.
pub const TRANSACTION_STATE: &str = "__transaction_state";
/// The topic that holds the state of share groups.
pub(crate) const SHARE_GROUP_STATE: &str = "__share_group_state";
/// The topic that holds the connectors of the brokers, and whose rights each has.
pub const CONNECT_CONFIGS: &str = "__connect-configs";
/// The name of the metadata log; never a topic.
pub const CLUSTER_METADATA: &str = "__cluster_metadata";

/// Whether `name` is an internal topic.
#[must_use]
pub fn is_internal_topic(name: &str) -> bool {
    matches!(name, CONSUMER_OFFSETS | TRANSACTION_STATE | SHARE_GROUP_STATE)
}

/// Why a topic name is invalid; the cases are those of Kafka's `Topic.validate`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InvalidTopicName {
    /// The name is empty.
    Empty,
    /// The name is `.` or `..`.
    Dots(String),
    /// The name is longer than `MAX_TOPIC_NAME`.
    TooLong(String),
    /// The name has a character other than an ASCII letter, a digit, `.`, `_` or `-`.
    IllegalCharacter(String),
}

impl fmt::Display for InvalidTopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Topic name is invalid: ")?;
        match self {
            Self::Empty => f.write_str("it is empty"),
            Self::Dots(name) => write!(f, "'{name}' is not allowed"),
            Self::TooLong(name) => {
                write!(f, "'{name}' has more than {MAX_TOPIC_NAME} characters")
            }
            Self::IllegalCharacter(name) => {
                write!(f, "'{name}' may have only letters (a to z), digits, '.', '_' and '-'")
            }
        }
    }
}

impl std::error::Error for InvalidTopicName {}

impl From<InvalidTopicName> for ApiError {
    fn from(error: InvalidTopicName) -> Self {
        Self::new(ResponseError::InvalidTopicException, error.to_string())
    }
}

/// Checks that `name` is a valid topic name.
pub fn validate_topic_name(name: &str) -> Result<(), InvalidTopicName> {
    let legal = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'.' | b'_' | b'-');
    if name.is_empty() {
        Err(InvalidTopicName::Empty)
    } else if name == "." || name == ".." {
        Err(InvalidTopicName::Dots(name.to_owned()))
    } else if name.chars().count() > MAX_TOPIC_NAME {
        Err(InvalidTopicName::TooLong(name.to_owned()))
    } else if !name.bytes().all(legal) {
        Err(InvalidTopicName::IllegalCharacter(name.to_owned()))
    } else {
        Ok(())
    }
}
