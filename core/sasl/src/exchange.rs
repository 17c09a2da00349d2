//! The client's state machine for one login.

use std::sync::Arc;

use crate::credentials::Kind;
use crate::scram::client::{Proved, ScramPassword, Started};
use crate::{Credentials, Failure, Secret, oauth, plain};

/// One login of a client, after the handshake.
pub struct Exchange(State);

enum State {
    /// The server's next token is empty, or explains why an OAuth token is rejected.
    Sent,
    ScramStarted(Started, Arc<ScramPassword>),
    ScramProved(Proved),
    /// The server's error was acknowledged, so the login must not succeed.
    Rejected,
}

impl Exchange {
    /// Begins a login and returns the first token. `nonce` must be unpredictable, printable and
    /// without commas. `bearer` is the OAuth token, if the credentials have a token source.
    #[must_use]
    pub fn start(
        credentials: &Credentials,
        nonce: &str,
        bearer: Option<&Secret>,
    ) -> (Self, String) {
        match &credentials.0 {
            Kind::Plain { user, password } => (Self(State::Sent), plain::token(user, password)),
            Kind::Scram { user, password } => {
                let (started, token) = Started::new(user, nonce);
                (Self(State::ScramStarted(started, Arc::clone(password))), token)
            }
            Kind::OAuthBearer { extensions, .. } => {
                let token = oauth::message(bearer.unwrap_or(&Secret::new("")), extensions);
                (Self(State::Sent), token)
            }
        }
    }

    /// Takes the server's token. Returns the next token to send, or `None` once the login has
    /// succeeded. At most two tokens are sent in all.
    ///
    /// # Errors
    /// The server's token is invalid.
    pub fn on_token(&mut self, token: &[u8]) -> Result<Option<String>, Failure> {
        let token = String::from_utf8_lossy(token);
        match std::mem::replace(&mut self.0, State::Rejected) {
            State::Sent if token.is_empty() => Ok(None),
            State::Sent => Ok(Some(oauth::SEPARATOR.to_owned())),
            State::ScramStarted(started, password) => {
                let (proved, proof) = started.prove(&password, &token)?;
                self.0 = State::ScramProved(proved);
                Ok(Some(proof))
            }
            State::ScramProved(proved) => proved.verify(&token).map(|()| None),
            State::Rejected => Err(Failure::rejected("the broker rejected the token")),
        }
    }
}
