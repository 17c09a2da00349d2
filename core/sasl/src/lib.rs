//! SASL as Kafka uses it: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER, for both ends of a
//! connection, and the settings and JAAS text that configure them.
//!
//! [`Session`] is the server's state machine and [`Exchange`] the client's. They see only tokens:
//! requests, time, nonces, stored credentials and signing keys are inputs. No error and no `Debug`
//! output of this crate contains a password, a key or a token.

mod bootstrap;
mod credentials;
mod error;
mod exchange;
mod jaas;
mod listener;
mod mechanism;
mod oauth;
mod plain;
mod scram;
mod secret;
mod session;
mod stateless;

pub use bootstrap::BootstrapUsers;
pub use credentials::{Credentials, TokenEndpoint, TokenSource};
pub use error::{ConfigError, Failure, FailureKind};
pub use exchange::Exchange;
pub use jaas::{JaasFile, scram_jaas_config};
pub use listener::{KeySource, ListenerConfig, ListenerSettings};
pub use mechanism::{Mechanism, ScramMechanism};
pub use oauth::{
    IdTokenError, IdTokenRules, IdTokenUse, KeySet, SessionKey, SignIn, Token, ValidToken,
};
pub use scram::{ITERATIONS, SaltedPassword, ScramCredential};
pub use secret::Secret;
pub use session::{Authority, Identity, ProvedCredential, Session, Step};
pub use stateless::{Proof, Verified, Verifier};

/// Returns the value that is set for a key, if any.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

#[cfg(test)]
mod mutation_tests;
#[cfg(test)]
mod testing;
