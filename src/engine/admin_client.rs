//! The admin clients of the handles. The broker's request handlers validate and log their calls
//! like those of any other client.

use kafka_protocol::error::ResponseError;
use ottla_client::admin::Refusal;
use ottla_client::{Admin, ClientConfig, ClientError};

use super::EngineError;
use super::clients::COORDINATOR_TIMEOUT;
use super::shared::Shared;

impl Shared {
    /// Changes topics or settings with full access and no quota: the caller must have checked the
    /// principal's rights.
    ///
    /// Each call has its own admin client, which runs on a core. A shared one would make every call
    /// wait for the slowest, because a connection serves one at a time.
    pub(super) async fn at_controller<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        call: impl FnOnce(Admin) -> F,
    ) -> Result<T, EngineError> {
        let config = ClientConfig {
            api_timeout: COORDINATOR_TIMEOUT,
            ..self.clients.config_in_name_of(self.principal.as_ref())
        };
        let started = self.node()?.cores.call_on(0, || Admin::start(config)).await;
        let admin = started.ok_or(EngineError::Stopped)?.map_err(|it| self.request_error(&it))?;
        call(admin).await.map_err(|error| self.request_error(&error))
    }

    /// Calls group coordinators as the engine's principal. These calls share their connections,
    /// because a program may commit after every record.
    pub(super) async fn at_coordinator<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        call: impl FnOnce(Admin) -> F,
    ) -> Result<T, EngineError> {
        self.node()?;
        let admin = self.client.admin().await.map_err(|error| self.client_error(&error))?;
        call(admin).await.map_err(|error| match error {
            ClientError::TimedOut | ClientError::Connect { .. } => {
                self.node().err().unwrap_or_else(EngineError::no_coordinator)
            }
            error => self.request_error(&error),
        })
    }

    /// Converts the error of a request that failed as a whole.
    pub(super) fn request_error(&self, error: &ClientError) -> EngineError {
        self.refused_or_stopped(code_of(error), error)
    }

    /// Converts the error of a client that could not run a call.
    pub(super) fn client_error(&self, error: &ottla_client::Error) -> EngineError {
        self.refused_or_stopped(ResponseError::UnknownServerError, error)
    }

    /// The error for a failed call, which a stop of the engine explains better.
    pub(super) fn refused_or_stopped(
        &self,
        code: ResponseError,
        error: &dyn std::error::Error,
    ) -> EngineError {
        self.node().err().unwrap_or(EngineError::Refused { code, message: Some(error.to_string()) })
    }
}

impl EngineError {
    /// Converts the error for one item of a request.
    pub(super) fn refused(refusal: Refusal) -> Self {
        Self::Refused { code: refusal.error, message: refusal.message }
    }
}

/// The error code that stands for a failed request.
pub(super) fn code_of(error: &ClientError) -> ResponseError {
    match error {
        ClientError::Refused(code) => *code,
        ClientError::TimedOut => ResponseError::RequestTimedOut,
        ClientError::Unsupported { .. } => ResponseError::UnsupportedVersion,
        ClientError::Wire(_) => ResponseError::InvalidRequest,
        _ => ResponseError::NetworkException,
    }
}
