//! SaslHandshake (key 17), versions 0–1: selects the mechanism of a login.
//!
//! | version | added |
//! |---|---|
//! | 1 | tokens travel in SaslAuthenticate instead of bare frames (KIP-152) |
//!
//! A connection handles its login itself (`crate::login`). The request gets here only if no login
//! is expected: the listener has no SASL, or the connection's login does not expire.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};

use super::Request;

/// Responds that no login is expected.
pub(crate) fn handle(mut request: Request) {
    let Ok(_) = request.decode::<SaslHandshakeRequest>() else { return };
    let listener = &request.session.listener.name;
    request.warn_once(format_args!("a SASL login is not expected on the listener {listener}"));
    let code = ResponseError::IllegalSaslState.code();
    request.respond(&SaslHandshakeResponse::default().with_error_code(code));
}
