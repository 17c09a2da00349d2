//! The error that a client receives when the controller rejects a request.

use std::fmt;

use kafka_protocol::error::ResponseError;
use ottla_wire::codec::LONGEST_TEXT;
use serde::{Deserialize, Serialize};

/// The rejection of one item of a request: a Kafka error code and a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiError {
    /// The error code.
    #[serde(with = "error_code")]
    pub code: ResponseError,
    /// The error message; `None` where Kafka sends null.
    pub message: Option<String>,
}

impl ApiError {
    /// Creates an error with a message. The message may echo client input, so it is truncated to
    /// fit in a response.
    #[must_use]
    pub fn new(code: ResponseError, message: impl Into<String>) -> Self {
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(LONGEST_TEXT));
        Self { code, message: Some(message) }
    }

    /// Creates an error without a message.
    #[must_use]
    pub fn bare(code: ResponseError) -> Self {
        Self { code, message: None }
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.message {
            Some(message) => f.write_str(message),
            None => write!(f, "rejected with {:?}", self.code),
        }
    }
}

impl std::error::Error for ApiError {}

/// Serializes an error as its code in Kafka's protocol.
mod error_code {
    use kafka_protocol::error::ResponseError;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(
        error: &ResponseError,
        out: S,
    ) -> Result<S::Ok, S::Error> {
        out.serialize_i16(error.code())
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(
        input: D,
    ) -> Result<ResponseError, D::Error> {
        let error = ResponseError::try_from_code(i16::deserialize(input)?);
        Ok(error.unwrap_or(ResponseError::UnknownServerError))
    }
}
