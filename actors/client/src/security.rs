//! A client's security protocol, read from Kafka's client properties, and the transport that
//! applies it.

mod portable;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use futures_util::future::LocalBoxFuture;
use ottla_config::SecurityProtocol;
use ottla_sasl::Credentials;
use ottla_tls::{ConfigError, Connector, HandshakeError, TlsSettings};
use parking_lot::Mutex;

use crate::login::{Login, jaas_file_of_environment};
use crate::transport::{ByteStream, Transport};

const PROTOCOL: &str = "security.protocol";
/// The most host names whose addresses a transport remembers.
const MAX_NAMES: usize = 64;

/// Returns the TLS configuration for a new connection.
type TlsSource = Arc<dyn Fn() -> Connector + Send + Sync>;

/// How a client protects its connections. The default is PLAINTEXT.
///
/// Apply it with [`ClientConfig::with_security`](crate::ClientConfig::with_security).
#[derive(Clone, Default)]
pub struct Security {
    tls: Option<TlsSource>,
    login: Option<Arc<Login>>,
}

/// Why security settings cannot be used. It never contains a password or a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("{key}: {reason}")]
pub struct SecurityError {
    /// The property to change, or the path of a property file that cannot be read.
    pub key: String,
    /// What is wrong, and what to do.
    pub reason: String,
}

impl SecurityError {
    pub(crate) fn new(key: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { key: key.into(), reason: reason.into() }
    }
}

impl From<ConfigError> for SecurityError {
    fn from(error: ConfigError) -> Self {
        Self::new(error.key, error.reason)
    }
}

impl Security {
    /// Reads `security.protocol` and the properties that it needs, under the names of Kafka's Java
    /// client or of librdkafka. Other properties are ignored. Key stores and trust stores are read
    /// once, during this call.
    ///
    /// # Errors
    /// A value is invalid, or a store cannot be read.
    pub fn from_properties<K: AsRef<str>, V: AsRef<str>>(
        properties: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, SecurityError> {
        let pairs: Vec<(K, V)> = properties.into_iter().collect();
        let pairs = pairs.iter().map(|(key, value)| (key.as_ref(), value.as_ref()));
        Self::read(&pairs.collect())
    }

    /// Like [`Self::from_properties`], for a client property file.
    ///
    /// # Errors
    /// The file or a store cannot be read, or a value is invalid.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, SecurityError> {
        properties_of_file(path.as_ref())?.read_security()
    }

    fn read(properties: &BTreeMap<&str, &str>) -> Result<Self, SecurityError> {
        let protocol = protocol(properties.get(PROTOCOL).copied())?;
        let mut security = Self::default();
        if uses_sasl(protocol) {
            let get = |key: &str| properties.get(key).map(|value| (*value).to_owned());
            let credentials = Credentials::from_properties(&get, jaas_file_of_environment)?;
            security = security.with_login(credentials)?;
        }
        if protocol.uses_tls() {
            let settings =
                TlsSettings::collect(|key| Some((key.to_owned(), *properties.get(key)?)));
            let connector = settings.read_files()?.decode()?.connector()?;
            security = security.with_tls(move || connector.clone());
        }
        Ok(security)
    }

    /// Uses TLS with the configuration that `source` returns for each new connection.
    #[doc(hidden)]
    #[must_use]
    pub fn with_tls(mut self, source: impl Fn() -> Connector + Send + Sync + 'static) -> Self {
        self.tls = Some(Arc::new(source));
        self
    }

    /// Logs in with `credentials`.
    ///
    /// # Errors
    /// The settings of their token endpoint are invalid.
    #[doc(hidden)]
    pub fn with_login(mut self, credentials: Credentials) -> Result<Self, SecurityError> {
        self.login = Some(Arc::new(Login::new(credentials)?));
        Ok(self)
    }

    /// Whether connections are neither encrypted nor authenticated.
    #[must_use]
    pub fn is_plaintext(&self) -> bool {
        self.tls.is_none() && self.login.is_none()
    }

    /// Returns a transport that protects the connections of `inner`. Use it as it is: a transport
    /// of your own around it would not log in.
    #[must_use]
    pub fn over(&self, inner: Arc<dyn Transport>) -> Arc<dyn Transport> {
        if self.is_plaintext() {
            return inner;
        }
        Arc::new(Secured { inner, security: self.clone(), names: Mutex::default() })
    }

    /// Runs the TLS handshake with the server `name`, if the protocol has one.
    async fn encrypt(
        &self,
        stream: Box<dyn ByteStream>,
        name: &str,
    ) -> io::Result<Box<dyn ByteStream>> {
        let Some(source) = &self.tls else { return Ok(stream) };
        match source().connect(stream, name).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(HandshakeError::Io(error)) => Err(error),
            Err(error) => Err(io::Error::new(io::ErrorKind::InvalidData, error)),
        }
    }
}

fn properties_of_file(path: &Path) -> Result<crate::Properties, SecurityError> {
    let properties = ottla_config::read_client_properties(path)
        .map_err(|error| SecurityError::new(path.display().to_string(), error.to_string()))?;
    let mut resolving = crate::Properties::default();
    properties.iter().for_each(|(key, value)| resolving.set(key, value));
    Ok(resolving)
}

fn protocol(name: Option<&str>) -> Result<SecurityProtocol, SecurityError> {
    let name = name.map_or("PLAINTEXT", str::trim);
    SecurityProtocol::from_name(name).ok_or_else(|| {
        let reason = format!("expected PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL, not {name}");
        SecurityError::new(PROTOCOL, reason)
    })
}

fn uses_sasl(protocol: SecurityProtocol) -> bool {
    matches!(protocol, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl)
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Security")
            .field("tls", &self.tls.is_some())
            .field("sasl", &self.login.is_some())
            .finish_non_exhaustive()
    }
}

/// A transport with a security protocol. A failed handshake is an error of kind `InvalidData` that
/// holds a [`HandshakeError`].
struct Secured {
    inner: Arc<dyn Transport>,
    security: Security,
    /// The addresses of the names that resolved to several. A caller connects to each of those
    /// addresses in turn, and the certificate there has the name.
    names: Mutex<BTreeMap<String, Vec<IpAddr>>>,
}

impl Secured {
    async fn encrypt(
        &self,
        stream: Box<dyn ByteStream>,
        host: &str,
    ) -> io::Result<Box<dyn ByteStream>> {
        let name = host.parse::<IpAddr>().ok().and_then(|address| {
            let names = self.names.lock();
            names.iter().find(|(_, all)| all.contains(&address)).map(|(name, _)| name.clone())
        });
        self.security.encrypt(stream, name.as_deref().unwrap_or(host)).await
    }
}

impl Transport for Secured {
    fn login(&self) -> Option<&Arc<Login>> {
        self.security.login.as_ref()
    }

    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move { self.encrypt(self.inner.connect(host, port).await?, host).await })
    }

    fn connect_abortive<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(
            async move { self.encrypt(self.inner.connect_abortive(host, port).await?, host).await },
        )
    }

    fn resolve<'a>(&'a self, host: &'a str) -> LocalBoxFuture<'a, io::Result<Vec<IpAddr>>> {
        Box::pin(async move {
            let addresses = self.inner.resolve(host).await?;
            let mut names = self.names.lock();
            names.remove(host);
            let ipv4 = addresses.iter().filter(|address| address.is_ipv4()).count();
            // One address of each family is still one machine.
            if ipv4.max(addresses.len() - ipv4) > 1 && names.len() < MAX_NAMES {
                names.insert(host.to_owned(), addresses.clone());
            }
            Ok(addresses)
        })
    }

    fn probe<'a>(&'a self, host: &'a str, port: u16) -> LocalBoxFuture<'a, io::Result<()>> {
        self.inner.probe(host, port)
    }

    fn is_local(&self, address: IpAddr) -> bool {
        self.inner.is_local(address)
    }
}
