//! The error of every route, in the form that Confluent's servers and Kafka Connect share.

use std::fmt::Display;

use actix_web::error::BlockingError;
use actix_web::http::StatusCode;
use actix_web::{HttpResponse, ResponseError};
use kafka_protocol::error::ResponseError as Code;
use ottla_client::admin::Refusal;
use ottla_client::{ClientError, ConsumerError, Error, FetchError, ProduceError};
use ottla_inspect::records;
use ottla_wire::codec::reason;
use serde::Serialize;
use utoipa::ToSchema;

/// The result of a handler.
pub type ApiResult<T> = Result<T, ApiError>;

/// Why a request failed.
#[derive(Clone, Debug, Serialize, ToSchema, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// The HTTP status, which two more digits may follow.
    pub error_code: u32,
    /// The cause, for people.
    pub message: String,
}

impl ApiError {
    /// An error whose status is the first three digits of `code`.
    pub fn new(code: u32, message: impl Display) -> Self {
        Self { error_code: code, message: message.to_string() }
    }

    /// Status 400.
    pub fn bad_request(message: impl Display) -> Self {
        Self::new(400, message)
    }

    /// Status 403.
    pub fn forbidden(message: impl Display) -> Self {
        Self::new(403, message)
    }

    /// Status 404.
    pub fn not_found(message: impl Display) -> Self {
        Self::new(404, message)
    }

    /// Status 409.
    pub fn conflict(message: impl Display) -> Self {
        Self::new(409, message)
    }

    /// Status 500.
    pub fn internal(message: impl Display) -> Self {
        Self::new(500, message)
    }

    /// Status 503: a retry may succeed.
    pub fn unavailable(message: impl Display) -> Self {
        Self::new(503, message)
    }

    /// Puts `place` in front of the message.
    #[must_use]
    pub fn at(self, place: impl Display) -> Self {
        Self::new(self.error_code, format_args!("{place}: {self}"))
    }
}

impl ResponseError for ApiError {
    fn status_code(&self) -> StatusCode {
        let status = if self.error_code > 999 { self.error_code / 100 } else { self.error_code };
        let status = u16::try_from(status).ok().and_then(|it| StatusCode::from_u16(it).ok());
        status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    fn error_response(&self) -> HttpResponse {
        HttpResponse::build(self.status_code()).json(self)
    }
}

fn of_code(code: Code) -> u32 {
    match code {
        Code::TopicAuthorizationFailed
        | Code::GroupAuthorizationFailed
        | Code::ClusterAuthorizationFailed
        | Code::TransactionalIdAuthorizationFailed => 403,
        Code::UnknownTopicOrPartition
        | Code::UnknownTopicId
        | Code::GroupIdNotFound
        | Code::TransactionalIdNotFound
        | Code::ResourceNotFound => 404,
        Code::TopicAlreadyExists
        | Code::DuplicateResource
        | Code::NonEmptyGroup
        | Code::GroupSubscribedToTopic
        | Code::UnknownMemberId
        | Code::IllegalGeneration
        | Code::RebalanceInProgress
        | Code::ReassignmentInProgress => 409,
        Code::MessageTooLarge | Code::RecordListTooLarge => 413,
        Code::ThrottlingQuotaExceeded => 429,
        Code::UnknownServerError => 500,
        code if code.is_retriable() => 503,
        _ => 400,
    }
}

fn of_request(error: &ClientError) -> u32 {
    if let ClientError::Refused(code) = error { of_code(*code) } else { 503 }
}

fn of_send(error: &ProduceError) -> u32 {
    match error {
        ProduceError::Refused(code) => of_code(*code),
        ProduceError::TooLarge { .. } => 413,
        ProduceError::UnknownPartition => 404,
        _ => 503,
    }
}

fn of_consumer(error: &ConsumerError) -> u32 {
    match error {
        ConsumerError::Client(error) => of_request(error),
        ConsumerError::Group(error)
        | ConsumerError::Topic { error, .. }
        | ConsumerError::Fetch(FetchError::Refused { error, .. }) => of_code(*error),
        ConsumerError::Fetch(FetchError::Broken { .. }) => 500,
        _ => 409,
    }
}

fn of_client(error: &Error) -> u32 {
    match error {
        Error::Config(_) | Error::Encode(_) => 400,
        Error::UnknownTopic(_) => 404,
        Error::Topic { cause, .. } => of_code(cause.error),
        Error::Send { cause, .. } => of_send(cause),
        Error::Request(error) => of_request(error),
        Error::Consume(error) => of_consumer(error),
        Error::Panic(_) | Error::Record { .. } => 500,
        _ => 503,
    }
}

macro_rules! convert {
    ($($source:ty => $status:expr,)*) => {$(
        impl From<$source> for ApiError {
            fn from(error: $source) -> Self {
                Self::new($status(&error), error)
            }
        }
    )*};
}

convert! {
    Error => of_client,
    ClientError => of_request,
    ConsumerError => of_consumer,
    ProduceError => of_send,
    Refusal => |it: &Refusal| of_code(it.error),
    records::Error => |it: &records::Error| it.code,
    BlockingError => |_| 500,
}

impl From<Code> for ApiError {
    fn from(code: Code) -> Self {
        Self::new(of_code(code), reason(code))
    }
}

impl From<ApiError> for records::Error {
    fn from(error: ApiError) -> Self {
        Self::new(error.error_code, error)
    }
}
