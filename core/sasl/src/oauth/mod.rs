//! OAUTHBEARER (RFC 7628): the client's message, and the signed JSON web token in it.

mod groups;
mod keys;
mod openid;
mod signed_session;
mod token;

pub use keys::KeySet;
pub use openid::{IdTokenError, IdTokenRules, IdTokenUse, SignIn, ValidToken};
pub use signed_session::SessionKey;
pub use token::Token;
pub(crate) use token::{Claims, TokenError, TokenRules};

use crate::scram::unescape_name;
use crate::{Failure, Secret};

/// Separates the fields of a message. On its own, it acknowledges an error.
pub(crate) const SEPARATOR: &str = "\x01";
/// The challenge that tells a client that its token is rejected.
pub(crate) const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

/// The client's message, with SASL extensions (KIP-342).
pub(crate) fn message(token: &Secret, extensions: &[(String, String)]) -> String {
    let extensions = extensions.iter().map(|(key, value)| format!("{key}={value}{SEPARATOR}"));
    let extensions: String = extensions.collect();
    format!("n,,{SEPARATOR}auth=Bearer {}{SEPARATOR}{extensions}{SEPARATOR}", token.expose())
}

/// The parts of a client's message that a server uses.
pub(crate) struct Message<'a> {
    pub(crate) authorization_id: String,
    pub(crate) token: &'a str,
}

impl<'a> Message<'a> {
    pub(crate) fn parse(text: &'a str) -> Result<Self, Failure> {
        Self::read(text).ok_or_else(|| Failure::rejected("malformed OAUTHBEARER message"))
    }

    fn read(text: &'a str) -> Option<Self> {
        let mut fields = text.strip_suffix("\x01\x01")?.split(SEPARATOR);
        let authorization_id = match fields.next()?.strip_prefix("n,")?.strip_suffix(',')? {
            "" => String::new(),
            named => unescape_name(named.strip_prefix("a=")?).ok()?,
        };
        let (scheme, token) = fields.find_map(|it| it.strip_prefix("auth="))?.split_once(' ')?;
        let message = Self { authorization_id, token: token.trim_start() };
        scheme.eq_ignore_ascii_case("bearer").then_some(message)
    }
}

#[cfg(test)]
mod tests;
