//! SaslAuthenticate (key 36), versions 0–2: carries one token of a login.
//!
//! | version | added |
//! |---|---|
//! | 1 | the session's lifetime (KIP-368) |
//! | 2 | flexible |
//!
//! A connection handles its login itself (`crate::login`). The request gets here only if no login
//! is in progress.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use kafka_protocol::protocol::StrBytes;

use super::Request;

/// Responds that no token is expected.
pub(crate) fn handle(mut request: Request) {
    let Ok(_) = request.decode::<SaslAuthenticateRequest>() else { return };
    let response = SaslAuthenticateResponse::default()
        .with_error_code(ResponseError::IllegalSaslState.code())
        .with_error_message(Some(StrBytes::from_static_str("no login is in progress")));
    request.respond(&response);
}
