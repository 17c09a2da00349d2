//! TLS for listeners and clients, from the settings and files that Kafka uses.
//!
//! Internal to Ottla: nothing here is a stable API.
//!
//! ```text
//! TlsSettings ─read files─► Inputs ─decode─► Credentials ─► Acceptor, Connector ─► TlsStream
//! ```
//!
//! [`Inputs`] can be compared, which is how a broker notices that it must reload. `rustls`
//! implements the protocol, `x509-parser` reads certificates, `rcgen` writes them, and
//! `p12-keystore` reads PKCS#12. The only binary format that this crate parses itself is JKS.

#[cfg(feature = "authority")]
mod authority;
mod certificate;
mod credentials;
#[cfg(feature = "p521")]
mod ecdsa;
mod endpoint;
mod error;
mod identity;
mod policies;
mod principal;
mod settings;
mod store;
mod stream;
mod trust;

#[cfg(test)]
mod testing;

#[cfg(feature = "authority")]
pub use authority::{Authority, Issued, Subject};
pub use certificate::{Certificate, date};
pub use credentials::Credentials;
pub use endpoint::{Acceptor, Connector};
pub use error::{ConfigError, HandshakeError};
pub use principal::PrincipalRules;
pub use settings::{Inputs, TlsSettings, read_ca_directory};
pub use store::{Passwords, Store, StoreError};
pub use stream::{TlsStream, WRITE_BYTES};

fn signature_algorithms() -> rustls::crypto::WebPkiSupportedAlgorithms {
    #[cfg(feature = "p521")]
    return *ecdsa::ALGORITHMS;
    #[cfg(not(feature = "p521"))]
    ring_provider().signature_verification_algorithms
}

fn ring_provider() -> rustls::crypto::CryptoProvider {
    #[expect(deprecated, reason = "only because it has no post-quantum key exchange")]
    rustls::crypto::ring::default_provider()
}
