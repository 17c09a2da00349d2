//! TLS for listeners and clients, from the settings and files that Kafka uses.
//!
//! Internal to Ottla: nothing here is a stable API.
//!
//! ```text
//! TlsSettings ─read files─► Inputs ─decode─► Credentials ─► Acceptor, Connector ─► TlsStream
//! ```
//!
//! [`Inputs`] can be compared, which is how a broker notices that it must reload. `rustls`
//! implements the protocol. `ring` and RustCrypto's ciphers supply the cryptographic primitives;
//! this crate parses the file formats around them.

mod authority;
mod certificate;
mod credentials;
mod der;
mod endpoint;
mod error;
mod identity;
mod principal;
mod settings;
mod store;
mod stream;
mod time;
mod trust;

#[cfg(test)]
mod testing;

pub use authority::{Authority, Issued, Subject};
pub use certificate::Certificate;
pub use credentials::Credentials;
pub use endpoint::{Acceptor, Connector};
pub use error::{ConfigError, HandshakeError};
pub use principal::PrincipalRules;
pub use settings::{Inputs, TlsSettings};
pub use store::{Passwords, Store, StoreError};
pub use stream::{TlsStream, WRITE_BYTES};
pub use time::date;

fn ring_provider() -> rustls::crypto::CryptoProvider {
    #[expect(deprecated, reason = "only because it has no post-quantum key exchange")]
    rustls::crypto::ring::default_provider()
}
