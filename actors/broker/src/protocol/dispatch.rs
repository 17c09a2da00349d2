//! The interface through which a connection passes requests to their handlers, so that the network
//! layer does not depend on the handlers.

use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::codec::{ApiKey, RequestHeader, WireError};

use super::{ConnectionInfo, Listener, ReplySlot};

/// Makes the dispatcher for a new connection. The APIs that are served depend on the listener.
pub(crate) type Dispatchers = Arc<dyn Fn(&Listener) -> Box<dyn Dispatcher> + Send + Sync>;

/// Routes the requests of one connection to their handlers.
pub(crate) trait Dispatcher {
    /// Parses the header of `frame` and finds the handler.
    ///
    /// # Errors
    /// The request cannot be served, and the connection must be closed.
    fn route(&mut self, frame: Bytes) -> Result<Routed, RequestError>;

    /// Starts the handler, which responds through `reply`.
    fn handle(&self, request: Routed, connection: &Arc<ConnectionInfo>, reply: ReplySlot);

    /// Called when a request with `client_id` has completed a SASL login.
    fn on_login(&self, connection: &ConnectionInfo, client_id: Option<&str>);
}

/// A request whose handler is known.
pub(crate) struct Routed {
    /// The parsed header.
    pub header: RequestHeader,
    /// The bytes after the header.
    pub body: Bytes,
    /// When the next request of the connection may start.
    pub stage: Stage,
    /// The index of the handler in the dispatcher's table.
    pub handler: usize,
}

/// When the next request of the same connection may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Once this request has its response. Kafka does this for every request.
    AfterResponse,
    /// As soon as the handler returns: the request is then in every queue that it needs, and only
    /// the response is outstanding.
    AfterHandler,
}

/// Why a request closes the connection instead of getting a response, as in Kafka.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RequestError {
    /// The header cannot be parsed or has an unknown API key.
    #[error("{0}")]
    Header(WireError),
    /// The API exists in Kafka but is not supported here.
    #[error("api {0:?} is not supported")]
    NotServed(ApiKey),
    /// The API is served only once the node has started.
    #[error("api {0:?} is not served while the node starts")]
    Starting(ApiKey),
    /// The API version is not supported.
    #[error("version {1} of api {0:?} is not supported")]
    UnsupportedVersion(ApiKey, i16),
    /// The body cannot be parsed.
    #[error("{0:?}: {1}")]
    Body(ApiKey, WireError),
}
