//! The two ends of a handshake, configured from [`Credentials`].

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use rustls::server::NoServerSessionStorage;
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, ClientConnection, ServerConfig, ServerConnection, SupportedCipherSuite,
    SupportedProtocolVersion,
};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::certificate::Certificate;
use crate::credentials::Credentials;
use crate::error::{ConfigError, HandshakeError};
use crate::principal::PrincipalRules;
use crate::settings::TlsSettings;
use crate::stream::TlsStream;
use crate::trust::{ClientVerifier, Role, ServerVerifier, Trust};

const CIPHER_SUITES: &str = "ssl.cipher.suites";
const PROTOCOLS: &str = "ssl.enabled.protocols";
const MAPPING_RULES: &str = "ssl.principal.mapping.rules";

/// The server's end of handshakes.
pub struct Acceptor {
    config: Arc<ServerConfig>,
    rules: PrincipalRules,
    /// The certificate that this side presents as a client.
    own: Certificate,
}

/// The client's end of handshakes.
#[derive(Clone)]
pub struct Connector {
    config: Arc<ClientConfig>,
}

impl Credentials {
    /// Configures the server's end.
    ///
    /// # Errors
    /// There is no certificate, or a setting cannot be honoured.
    pub fn acceptor(&self) -> Result<Acceptor, ConfigError> {
        let settings = &self.settings;
        let missing = || settings.error("ssl.keystore.location", "a listener needs a key store");
        let own = self.identity(Role::Client).ok_or_else(missing)?.leaf.clone();
        let builder = ServerConfig::builder_with_provider(provider(settings)?)
            .with_protocol_versions(&versions(settings)?)
            .map_err(|_| no_suite_for_versions(settings))?;
        let builder = match (self.client_auth(), self.trust.clone()) {
            (None, _) => builder.with_no_client_auth(),
            (Some(is_required), Some(trust)) => {
                builder.with_client_cert_verifier(Arc::new(ClientVerifier { trust, is_required }))
            }
            (Some(_), None) => {
                let reason = "without a trust store, every public CA could issue client \
                              certificates: set ssl.truststore.location";
                return Err(settings.error("ssl.client.auth", reason));
            }
        };
        let mut config = builder.with_cert_resolver(Arc::new(self.identities.clone()));
        config.ignore_client_order = true;
        // Kafka's connections are long-lived, and a resumed session would skip the checks of the
        // client's certificate.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        let rules = PrincipalRules::parse(settings.get(MAPPING_RULES).unwrap_or("DEFAULT"));
        let rules = rules.map_err(|reason| settings.error(MAPPING_RULES, reason))?;
        Ok(Acceptor { config: Arc::new(config), rules, own })
    }

    /// Configures the client's end. Without a trust store, the system's CAs are read, which blocks.
    ///
    /// # Errors
    /// A setting cannot be honoured.
    pub fn connector(&self) -> Result<Connector, ConfigError> {
        let (trust, checks_host) = (self.trust_or_system(), self.checks_hosts());
        self.connector_with(ServerVerifier { trust, checks_host, accepts_any: false })
    }

    /// Configures a client that encrypts but accepts any certificate, which is what PostgreSQL's
    /// `sslmode=require` means. No Kafka setting leads here.
    ///
    /// # Errors
    /// A setting cannot be honoured.
    pub fn unverified_connector(&self) -> Result<Connector, ConfigError> {
        let trust = Arc::new(Trust::new(Vec::new()));
        self.connector_with(ServerVerifier { trust, checks_host: false, accepts_any: true })
    }

    /// Configures a client that trusts no certificate, and so reads no CAs.
    ///
    /// # Errors
    /// A setting cannot be honoured.
    pub fn connector_without_trust(&self) -> Result<Connector, ConfigError> {
        let trust = Arc::new(Trust::new(Vec::new()));
        self.connector_with(ServerVerifier { trust, checks_host: true, accepts_any: false })
    }

    fn connector_with(&self, verifier: ServerVerifier) -> Result<Connector, ConfigError> {
        let settings = &self.settings;
        let builder = ClientConfig::builder_with_provider(provider(settings)?)
            .with_protocol_versions(&versions(settings)?)
            .map_err(|_| no_suite_for_versions(settings))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = builder.with_client_cert_resolver(Arc::new(self.identities.clone()));
        config.resumption = Resumption::disabled();
        Ok(Connector { config: Arc::new(config) })
    }
}

impl Acceptor {
    /// Performs a handshake. `pace` is awaited before each step of cryptography, so that the caller
    /// can share its thread fairly. The caller limits the time.
    ///
    /// # Errors
    /// The handshake failed.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        io: S,
        pace: impl AsyncFnMut(),
    ) -> Result<TlsStream<S>, HandshakeError> {
        let session = ServerConnection::new(Arc::clone(&self.config));
        TlsStream::handshake(io, session.map_err(HandshakeError::Rejected)?.into(), pace).await
    }

    /// The user name that the mapping rules give a certificate; `None` if no rule matches.
    #[must_use]
    pub fn user_name(&self, certificate: &Certificate) -> Option<String> {
        self.rules.apply(&certificate.subject)
    }

    /// Whether `peer` names the same user as this side's own certificate. An empty subject or user
    /// name identifies nobody, so all alternative names must then be equal too.
    #[must_use]
    pub fn is_own_identity(&self, peer: &Certificate) -> bool {
        let name = |of: &Certificate| {
            self.user_name(of).filter(|name| !name.trim().is_empty() && !of.subject.is_empty())
        };
        name(peer).is_some_and(|it| Some(it) == name(&self.own)) || peer.has_names_of(&self.own)
    }
}

impl Connector {
    /// The configuration, for a library that performs its own handshakes.
    #[must_use]
    pub fn config(&self) -> ClientConfig {
        ClientConfig::clone(&self.config)
    }

    /// Performs a handshake with `host`. The caller limits the time.
    ///
    /// In TLS 1.3 the server checks the client's certificate last, so its rejection arrives as an
    /// error of the first read.
    ///
    /// # Errors
    /// The handshake failed.
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        io: S,
        host: &str,
    ) -> Result<TlsStream<S>, HandshakeError> {
        let name = ServerName::try_from(host.to_owned());
        let session = name
            .map_err(|_| rustls::Error::General(format!("{host} is not a valid host name")))
            .and_then(|name| ClientConnection::new(Arc::clone(&self.config), name));
        let session = session.map_err(HandshakeError::Rejected)?;
        TlsStream::handshake(io, session.into(), async || ()).await
    }
}

/// A suite's name in Java and at IANA.
fn name_of(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}

/// The cipher suites, most preferred first. Listed suites that Ottla lacks are skipped: fewer
/// suites never weaken a connection.
fn provider(settings: &TlsSettings) -> Result<Arc<CryptoProvider>, ConfigError> {
    let mut provider = crate::ring_provider();
    let all = &mut provider.cipher_suites;
    // AES-128 has fewer rounds than AES-256, and encryption is most of the cost per byte.
    all.sort_by_key(|suite| !name_of(suite).contains("AES_128"));
    if let Some(list) = settings.get(CIPHER_SUITES) {
        let find = |name: &str| all.iter().find(|suite| name_of(suite) == name.trim()).copied();
        let listed: Vec<_> = list.split(',').filter_map(find).collect();
        if listed.is_empty() {
            let names = all.iter().map(name_of).collect::<Vec<_>>().join(", ");
            let reason = format!("none of these suites is supported: list one of {names}");
            return Err(settings.error(CIPHER_SUITES, reason));
        }
        *all = listed;
    }
    Ok(Arc::new(provider))
}

/// The protocol versions. Listed versions before TLS 1.2 are skipped, as current JVMs do.
fn versions(settings: &TlsSettings) -> Result<Vec<&'static SupportedProtocolVersion>, ConfigError> {
    let list = settings.get(PROTOCOLS).unwrap_or("TLSv1.2,TLSv1.3");
    let listed = list.split(',').filter_map(|name| match name.trim() {
        "TLSv1.2" => Some(&TLS12),
        "TLSv1.3" => Some(&TLS13),
        _ => None,
    });
    let listed: Vec<_> = listed.collect();
    if listed.is_empty() {
        return Err(settings.error(PROTOCOLS, "list TLSv1.2, TLSv1.3 or both"));
    }
    Ok(listed)
}

fn no_suite_for_versions(settings: &TlsSettings) -> ConfigError {
    settings.error(CIPHER_SUITES, format!("no listed suite belongs to a version in {PROTOCOLS}"))
}
