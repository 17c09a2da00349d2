//! Sends the administrative calls of the handles through the in-process client, so that the
//! broker's request handlers validate and log them like those of any other client.

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::Request;
use ottla_client::{Admin, ClientConfig, ClientError, Route};

use super::EngineError;
use super::group::COORDINATOR_TIMEOUT;
use super::shared::Shared;

impl Shared {
    /// Sends a request with full access: the caller must have checked the principal's rights.
    /// Error codes in the response are left to the caller.
    pub(super) async fn ask<R>(&self, route: Route, request: R) -> Result<R::Response, EngineError>
    where
        R: Request<Response: Send + 'static> + Clone + Send + 'static,
    {
        let response = self.admin_client().await?.ask(route, request).await;
        response.map_err(|error| self.request_error(&error))
    }

    /// Starts an admin client for one call. It runs on a core, so it costs no thread. A shared one
    /// would make every call wait for the slowest, because a connection serves one at a time.
    pub(super) async fn admin_client(&self) -> Result<Admin, EngineError> {
        let config = ClientConfig {
            api_timeout: COORDINATOR_TIMEOUT,
            ..self.clients.config_in_name_of(self.principal.as_ref())
        };
        let started = self.node()?.cores.call_on(0, || Admin::start(config)).await;
        started.ok_or(EngineError::Stopped)?.map_err(|error| self.request_error(&error))
    }

    /// Converts the error of a request that got no response.
    pub(super) fn request_error(&self, error: &ClientError) -> EngineError {
        let code = match error {
            _ if self.node().is_err() => return EngineError::Stopped,
            ClientError::Refused(code) => *code,
            ClientError::TimedOut => ResponseError::RequestTimedOut,
            ClientError::Unsupported { .. } => ResponseError::UnsupportedVersion,
            ClientError::Wire(_) => ResponseError::InvalidRequest,
            _ => ResponseError::NetworkException,
        };
        EngineError::Refused { code, message: Some(error.to_string()) }
    }
}
