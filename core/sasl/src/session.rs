//! The server's state machine for the logins of one connection: the first one, and each
//! re-authentication (KIP-368).
//!
//! ```text
//! AwaitsHandshake ─► AwaitsToken ─► (AwaitsProof) ─► Authenticated
//!                         ▲                                │
//!                         └──────── handshake again ───────┘
//! ```
//!
//! Every failure is final.

use std::fmt;
use std::sync::Arc;

use ottla_wire::base::Tick;

use crate::error::check_authorization_id;
use crate::listener::{Enabled, MAX_REQUEST_BYTES, NodeLogin};
use crate::oauth::{Claims, INVALID_TOKEN, Message, TokenError};
use crate::scram::server::Challenged;
use crate::{
    Failure, FailureKind, KeySet, ListenerConfig, Mechanism, ScramCredential, ScramMechanism, plain,
};

/// The ApiVersions requests that may precede a login. A client repeats it in a lower version.
const MAX_VERSION_REQUESTS: u8 = 3;

/// What a login is checked against, besides the listener's settings.
pub trait Authority {
    /// The stored SCRAM credential of `user`.
    fn scram_credential(&self, mechanism: ScramMechanism, user: &str) -> Option<ScramCredential>;
    /// Whether the metadata has a node besides this one.
    fn has_other_nodes(&self) -> bool;
    /// The identity provider's current keys.
    fn keys(&self) -> Option<Arc<KeySet>>;
    /// Called when a token names a key that is not among [`Self::keys`], as after a key rotation.
    fn on_unknown_key(&self);
    /// Returns unpredictable printable text without commas.
    fn nonce(&self) -> String;
}

/// Who has logged in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The user name.
    pub user: String,
    /// Whether the peer has logged in as this node does towards other nodes.
    pub is_node: bool,
    /// The stored SCRAM credential that the peer has proved, if the login rests on one.
    pub credential: Option<ProvedCredential>,
}

/// Identifies the stored credential of a login, which ends when that is changed or deleted.
#[derive(Clone, PartialEq, Eq)]
pub struct ProvedCredential {
    /// The hash function.
    pub mechanism: ScramMechanism,
    /// The credential's stored key. It depends on the salt, so each change makes a new one.
    pub stored_key: Vec<u8>,
}

impl fmt::Debug for ProvedCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProvedCredential").finish_non_exhaustive()
    }
}

/// The server's response to a token.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Step {
    /// The server's token.
    pub token: String,
    /// The peer's identity, if this step completes the login.
    pub identity: Option<Identity>,
    /// The time within which the peer must re-authenticate; 0 if it need not.
    pub lifetime_ms: u64,
}

/// The login state of one connection.
#[derive(Debug)]
pub struct Session {
    config: Arc<ListenerConfig>,
    state: State,
    /// The first login, which every later one must repeat.
    first: Option<(Mechanism, String)>,
    has_bare_tokens: bool,
    version_requests: u8,
}

#[derive(Debug)]
enum State {
    AwaitsHandshake,
    AwaitsToken(Enabled),
    AwaitsProof(Enabled, Box<Challenged>),
    /// An OAuth token was rejected with a challenge. The failure follows the client's reply.
    AwaitsAcknowledgement(Failure),
    /// Holds the monotonic time at which the login expires.
    Authenticated(Option<u64>),
    Failed,
}

impl Session {
    /// The state of a new connection.
    #[must_use]
    pub fn new(config: Arc<ListenerConfig>) -> Self {
        let state = State::AwaitsHandshake;
        Self { config, state, first: None, has_bare_tokens: false, version_requests: 0 }
    }

    /// The listener's configuration.
    #[must_use]
    pub fn config(&self) -> &ListenerConfig {
        &self.config
    }

    /// Whether the first login has succeeded.
    #[must_use]
    pub fn has_logged_in(&self) -> bool {
        self.first.is_some()
    }

    /// Whether the connection is authenticated for as long as it lasts.
    #[must_use]
    pub fn is_permanent(&self) -> bool {
        matches!(self.state, State::Authenticated(None))
    }

    /// Whether a login has succeeded and no other is in progress. It may have expired.
    #[must_use]
    pub fn is_authenticated(&self) -> bool {
        matches!(self.state, State::Authenticated(_))
    }

    /// Whether the next frame is a token without a request header, as after handshake version 0.
    #[must_use]
    pub fn expects_bare_token(&self) -> bool {
        self.has_bare_tokens && !self.is_authenticated()
    }

    /// The limit for the next request, in bytes; `None` after the first login.
    #[must_use]
    pub fn max_request_bytes(&self) -> Option<usize> {
        match &self.state {
            _ if self.has_logged_in() => None,
            State::AwaitsToken(it) | State::AwaitsProof(it, _) => Some(it.max_request_bytes),
            _ => Some(MAX_REQUEST_BYTES),
        }
    }

    /// Decides whether a request that is not part of a login may be served.
    ///
    /// # Errors
    /// The peer has not logged in, or its login has expired.
    pub fn on_request(&mut self, now_ms: u64, is_api_versions: bool) -> Result<(), Failure> {
        let cause = match self.state {
            State::Authenticated(end_ms) if end_ms.is_none_or(|end_ms| now_ms < end_ms) => {
                return Ok(());
            }
            State::AwaitsHandshake
                if is_api_versions && self.version_requests < MAX_VERSION_REQUESTS =>
            {
                self.version_requests += 1;
                return Ok(());
            }
            State::Authenticated(_) => "the login has expired, and was not renewed",
            State::AwaitsHandshake => {
                "a request came before the login: the client needs security.protocol \
                 SASL_PLAINTEXT or SASL_SSL"
            }
            _ => "a request came in the middle of a login",
        };
        self.state = State::Failed;
        Err(Failure::new(FailureKind::IllegalState, cause))
    }

    /// Begins a login with the mechanism `name`.
    ///
    /// # Errors
    /// The mechanism is not enabled or not that of the first login, or a login is in progress.
    pub fn on_handshake(&mut self, name: &str, version: i16) -> Result<(), Failure> {
        match std::mem::replace(&mut self.state, State::Failed) {
            State::AwaitsHandshake => {}
            State::Authenticated(_) if version > 0 => {}
            _ => return Err(Failure::new(FailureKind::IllegalState, "unexpected handshake")),
        }
        let Some(enabled) = self.config.enabled.iter().find(|it| it.mechanism.name() == name)
        else {
            let name: String = name.chars().take(20).collect();
            let kerberos = if name == "GSSAPI" { " (Kerberos is not supported)" } else { "" };
            let cause = format!("the mechanism {name:?} is not enabled{kerberos}");
            return Err(Failure::new(FailureKind::UnsupportedMechanism, cause));
        };
        if self.first.as_ref().is_some_and(|(first, _)| *first != enabled.mechanism) {
            let cause = "a re-authentication cannot change the mechanism";
            return Err(Failure::new(FailureKind::UnsupportedMechanism, cause));
        }
        (self.state, self.has_bare_tokens) = (State::AwaitsToken(*enabled), version == 0);
        Ok(())
    }

    /// Takes the client's next token.
    ///
    /// # Errors
    /// The credentials are wrong, or no token is expected.
    pub fn on_token(
        &mut self,
        now: Tick,
        token: &[u8],
        authority: &dyn Authority,
    ) -> Result<Step, Failure> {
        let length = token.len();
        let token = str::from_utf8(token).map_err(|_| Failure::rejected("the token is not UTF-8"));
        match std::mem::replace(&mut self.state, State::Failed) {
            // After the first login, frames of any size arrive, also once that login has expired.
            State::AwaitsToken(it) | State::AwaitsProof(it, _) if length > it.max_request_bytes => {
                Err(Failure::rejected("the token is too long: see sasl.server.max.receive.size"))
            }
            State::AwaitsToken(enabled) => self.on_first_token(now, enabled, token?, authority),
            State::AwaitsProof(enabled, challenged) => {
                let token = challenged.verify(token?)?;
                let Challenged { mechanism, user, credential, .. } = *challenged;
                let own = self.node_login(enabled.mechanism, &user);
                let is_stored = own.and_then(|it| it.scram.as_ref()) != Some(&credential);
                let mut step = self.complete(now, enabled, user, None)?;
                if let Some(identity) = step.identity.as_mut().filter(|_| is_stored) {
                    let stored_key = credential.stored_key;
                    identity.credential = Some(ProvedCredential { mechanism, stored_key });
                }
                Ok(Step { token, ..step })
            }
            State::AwaitsAcknowledgement(failure) => Err(failure),
            _ => Err(Failure::new(FailureKind::IllegalState, "a token came without a handshake")),
        }
    }

    /// The failure that follows the client's next token, if it is certain already. Some clients
    /// disconnect instead of sending that token.
    #[must_use]
    pub fn pending_failure(&self) -> Option<&Failure> {
        if let State::AwaitsAcknowledgement(failure) = &self.state { Some(failure) } else { None }
    }

    fn on_first_token(
        &mut self,
        now: Tick,
        enabled: Enabled,
        token: &str,
        authority: &dyn Authority,
    ) -> Result<Step, Failure> {
        match enabled.mechanism {
            Mechanism::Plain => {
                let user = plain::verify(token, &self.config.passwords)?;
                self.complete(now, enabled, user, None)
            }
            Mechanism::Scram(hash) => {
                let find = |user: &str| self.scram_credential(hash, user, authority);
                let (challenged, token) = Challenged::new(hash, token, &authority.nonce(), find)?;
                self.state = State::AwaitsProof(enabled, Box::new(challenged));
                Ok(Step { token, ..Step::default() })
            }
            Mechanism::OAuthBearer => {
                let message = Message::parse(token)?;
                match self.validate(now, message.token, authority) {
                    Ok(Claims { user, lifetime_ms }) => {
                        check_authorization_id(&message.authorization_id, &user)?;
                        self.complete(now, enabled, user, Some(lifetime_ms))
                    }
                    Err(error) => {
                        let failure = Failure::rejected(error.to_string());
                        let failure = Failure { message: INVALID_TOKEN.to_owned(), ..failure };
                        self.state = State::AwaitsAcknowledgement(failure);
                        Ok(Step { token: INVALID_TOKEN.to_owned(), ..Step::default() })
                    }
                }
            }
        }
    }

    pub(crate) fn validate(
        &self,
        now: Tick,
        token: &str,
        authority: &dyn Authority,
    ) -> Result<Claims, TokenError> {
        let known = self.config.token_rules.as_ref().zip(authority.keys());
        let (rules, keys) = known.ok_or(TokenError::UnknownKey)?;
        let claims = rules.validate(token, &keys, now.wall_ms);
        if claims == Err(TokenError::UnknownKey) {
            authority.on_unknown_key();
        }
        claims
    }

    fn node_login(&self, mechanism: Mechanism, user: &str) -> Option<&NodeLogin> {
        self.config.node.as_ref().filter(|node| node.mechanism == mechanism && node.user == user)
    }

    pub(crate) fn scram_credential(
        &self,
        hash: ScramMechanism,
        user: &str,
        authority: &dyn Authority,
    ) -> Option<ScramCredential> {
        let stored = || authority.scram_credential(hash, user);
        match self.node_login(Mechanism::Scram(hash), user) {
            Some(node) if node.overrides_metadata => node.scram.clone(),
            Some(node) if authority.has_other_nodes() => stored().or_else(|| node.scram.clone()),
            _ => stored(),
        }
    }

    /// Completes a login whose credential is valid for `credential_ms`, if that is limited.
    fn complete(
        &mut self,
        now: Tick,
        enabled: Enabled,
        user: String,
        credential_ms: Option<u64>,
    ) -> Result<Step, Failure> {
        if self.first.get_or_insert_with(|| (enabled.mechanism, user.clone())).1 != user {
            return Err(Failure::rejected("a re-authentication cannot change the user"));
        }
        let lifetime_ms = credential_ms.into_iter().chain(enabled.max_session_ms).min();
        self.state = State::Authenticated(lifetime_ms.map(|ms| now.plus_ms(ms).monotonic_ms));
        let is_node = self.node_login(enabled.mechanism, &user).is_some();
        let identity = Some(Identity { user, is_node, credential: None });
        Ok(Step { token: String::new(), identity, lifetime_ms: lifetime_ms.unwrap_or(0) })
    }
}

#[cfg(test)]
#[path = "session_tests.rs"]
mod tests;
