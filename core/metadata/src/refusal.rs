//! What a client is told when the controller refuses.

use std::fmt;

use kafka_protocol::error::ResponseError;
use ottla_wire::codec::LONGEST_TEXT;

/// A refusal of one item of a request: Kafka's code, and Kafka's text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The code on the wire.
    pub code: ResponseError,
    /// The text on the wire; `None` where Kafka sends null.
    pub message: Option<String>,
}

impl Refusal {
    /// A refusal with a text. It may repeat what was asked, and is cut where an answer could not
    /// hold it.
    #[must_use]
    pub fn new(code: ResponseError, message: impl Into<String>) -> Self {
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(LONGEST_TEXT));
        Self { code, message: Some(message) }
    }

    /// A refusal without a text.
    #[must_use]
    pub fn bare(code: ResponseError) -> Self {
        Self { code, message: None }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.message {
            Some(message) => f.write_str(message),
            None => write!(f, "refused with {:?}", self.code),
        }
    }
}

impl std::error::Error for Refusal {}
