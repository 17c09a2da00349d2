//! Topic name validation, and the names of the internal topics.

use std::collections::BTreeMap;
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
pub const SHARE_GROUP_STATE: &str = "__share_group_state";
/// The topic that holds the connectors of the brokers, and whose rights each has.
pub const CONNECT_CONFIGS: &str = "__connect-configs";
/// The topic that holds the schema registry.
pub const SCHEMAS: &str = "_schemas";
/// The name of the metadata log; never a topic.
pub const CLUSTER_METADATA: &str = "__cluster_metadata";

/// The topics that the registry and the connectors of the brokers create and use as clients.
pub const SERVICE_TOPICS: [&str; 4] =
    [SCHEMAS, CONNECT_CONFIGS, "__connect-offsets", "__connect-status"];

/// Whether [`SCHEMAS`] has the settings that the built-in registry gives it, and others do not.
#[must_use]
pub fn is_own_registry(settings: &BTreeMap<String, String>) -> bool {
    let has = |key: &str, value: &str| settings.get(key).is_some_and(|it| it == value);
    has("flush.messages", "1") && has("max.message.bytes", "8388608")
}

/// A topic that holds the state of a coordinator.
#[derive(Clone, Copy, Debug)]
pub struct InternalTopic {
    /// Its name.
    pub name: &'static str,
    /// What messages call it.
    pub label: &'static str,
    /// The start of the names of its broker settings.
    prefix: &'static str,
    /// What happens if the coordinators no longer find their records.
    pub loss: &'static str,
    /// Whether compaction removes its obsolete records. Otherwise its coordinator does.
    pub is_compacted: bool,
    /// Whether it has a `min.isr` setting, and forbids unclean elections.
    pub has_min_isr: bool,
    /// The topic settings that it is created with, besides those from broker settings.
    pub configs: &'static [(&'static str, &'static str)],
}

/// The topics of all coordinators.
pub const INTERNAL_TOPICS: [InternalTopic; 3] = [
    InternalTopic {
        name: CONSUMER_OFFSETS,
        label: "offsets topic",
        prefix: "offsets.topic",
        loss: "groups would lose their committed offsets",
        is_compacted: true,
        has_min_isr: false,
        configs: &[("compression.type", "producer"), ("cleanup.policy", "compact")],
    },
    InternalTopic {
        name: TRANSACTION_STATE,
        label: "transaction log",
        prefix: "transaction.state.log",
        loss: "producers would lose their transactions",
        is_compacted: true,
        has_min_isr: true,
        configs: &[("compression.type", "uncompressed"), ("cleanup.policy", "compact")],
    },
    InternalTopic {
        name: SHARE_GROUP_STATE,
        label: "share state topic",
        prefix: "share.coordinator.state.topic",
        loss: "share groups would lose their acknowledgements",
        // All deltas of a share partition have the same key.
        is_compacted: false,
        has_min_isr: true,
        configs: &[
            ("compression.type", "producer"),
            ("cleanup.policy", "delete"),
            ("retention.ms", "-1"),
            // A lower limit of the broker would reject the coordinator's batches.
            ("max.message.bytes", "1048588"),
        ],
    },
];

impl InternalTopic {
    /// The internal topic with this name.
    #[must_use]
    pub fn find(name: &str) -> Option<&'static Self> {
        INTERNAL_TOPICS.iter().find(|topic| topic.name == name)
    }

    /// The full name of one of its broker settings, such as `replication.factor`.
    #[must_use]
    pub fn setting(&self, suffix: &str) -> String {
        format!("{}.{suffix}", self.prefix)
    }
}

/// Whether `name` is an internal topic.
#[must_use]
pub fn is_internal_topic(name: &str) -> bool {
    InternalTopic::find(name).is_some()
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
