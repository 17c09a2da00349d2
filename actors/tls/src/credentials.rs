//! The decoded stores of one listener or client, and the checks that find a misconfiguration before
//! the first handshake fails.

use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};

use crate::certificate::Certificate;
use crate::error::ConfigError;
use crate::identity::{Identities, Identity};
use crate::settings::{CHAINS, HOST_CHECK, Inputs, PRIVATE_KEYS, TRUST_STORES, TlsSettings};
use crate::store::{Passwords, Store, StoreError, pem};
use crate::trust::{Role, Trust, is_issued_with};

const KEY_PASSWORD: &str = "ssl.key.password";
const KEYSTORE_PASSWORD: &str = "ssl.keystore.password";
const TRUSTSTORE_PASSWORD: &str = "ssl.truststore.password";

/// The key, certificates and settings of one listener or client.
pub struct Credentials {
    pub(crate) settings: TlsSettings,
    pub(crate) identities: Identities,
    /// `None` if no trust store is configured.
    pub(crate) trust: Option<Arc<Trust>>,
}

impl Inputs {
    /// Decrypts and parses the stores. This takes milliseconds, by design of their ciphers.
    ///
    /// # Errors
    /// A password is wrong, a store cannot be used, or a setting cannot be honoured.
    pub fn decode(&self) -> Result<Credentials, ConfigError> {
        reject_unsupported(&self.settings)?;
        let (identities, trust) = (self.identities()?, self.trust()?.map(Arc::new));
        Ok(Credentials { settings: self.settings.clone(), identities, trust })
    }

    fn identities(&self) -> Result<Identities, ConfigError> {
        let settings = &self.settings;
        let (source, chain) = (self.one_of(&PRIVATE_KEYS)?, self.one_of(&CHAINS)?);
        let Some(source) = source else {
            let reason = "a certificate needs its private key: set ssl.keystore.key too";
            return chain
                .map_or(Ok(Identities::default()), |chain| Err(settings.error(chain, reason)));
        };
        let store_password = settings.get(KEYSTORE_PASSWORD);
        let key = settings.get(KEY_PASSWORD).or(store_password).or(Some(""));
        let passwords = Passwords { store: store_password, key };
        let mut store = self.open(source, passwords, KEYSTORE_PASSWORD)?;
        if let Some(chain) = chain {
            let chain = self.open(chain, Passwords::default(), KEYSTORE_PASSWORD)?;
            store.certificates.extend(chain.certificates);
        }
        Identities::of(&store).map_err(|reason| unusable(settings, source, reason))
    }

    fn trust(&self) -> Result<Option<Trust>, ConfigError> {
        let Some(source) = self.one_of(&TRUST_STORES)? else { return Ok(None) };
        let passwords = Passwords { store: self.settings.get(TRUSTSTORE_PASSWORD), key: None };
        let trusted = self.open(source, passwords, TRUSTSTORE_PASSWORD)?.trusted;
        if trusted.is_empty() {
            let reason = "it contains no certificate: add the CA's";
            return Err(unusable(&self.settings, source, reason));
        }
        Ok(Some(Trust::new(trusted)))
    }

    /// The one of `names` that is set, if any.
    fn one_of(&self, names: &[&'static str]) -> Result<Option<&'static str>, ConfigError> {
        let mut set = names.iter().copied().filter(|name| self.contents.contains_key(name));
        let first = set.next();
        let Some((first, second)) = first.zip(set.next()) else { return Ok(first) };
        let reason = format!("{} is also set: set only one of them", self.settings.key(first));
        Err(self.settings.error(second, reason))
    }

    fn open(
        &self,
        source: &str,
        passwords: Passwords<'_>,
        password_key: &str,
    ) -> Result<Store, ConfigError> {
        let bytes = self.contents.get(source).map_or(&[][..], Vec::as_slice);
        Store::read(bytes, passwords).map_err(|error| {
            let at_fault = match error {
                StoreError::StorePassword => password_key,
                StoreError::KeyPassword => KEY_PASSWORD,
                StoreError::Malformed | StoreError::Unsupported(_) => {
                    return unusable(&self.settings, source, &error.to_string());
                }
            };
            let place = self.settings.place(source);
            let reason = format!("cannot open {place}: {error}: set this key to that password");
            self.settings.error(at_fault, reason)
        })
    }
}

fn unusable(settings: &TlsSettings, source: &str, reason: &str) -> ConfigError {
    settings.error(source, format!("cannot use {}: {reason}", settings.place(source)))
}

/// Fails for a setting that would otherwise be ignored.
fn reject_unsupported(settings: &TlsSettings) -> Result<(), ConfigError> {
    let allowed: [(&str, &[&str], &str); 6] = [
        ("ssl.keystore.type", &["JKS", "PKCS12", "PEM"], "expected JKS, PKCS12 or PEM"),
        ("ssl.truststore.type", &["JKS", "PKCS12", "PEM"], "expected JKS, PKCS12 or PEM"),
        (HOST_CHECK, &["https", "none"], "expected https, or no value to accept any host name"),
        (
            "ssl.engine.factory.class",
            &["org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"],
            "Ottla runs no Java classes",
        ),
        ("ssl.crl.location", &[], "revocation lists are not supported"),
        (
            "enable.ssl.certificate.verification",
            &["true"],
            "certificates are always verified: name the CA's certificate in ssl.ca.location",
        ),
    ];
    let rejected = allowed.into_iter().find(|(name, words, _)| {
        settings.get(name).is_some() && !words.iter().any(|word| settings.is(name, word))
    });
    rejected.map_or(Ok(()), |(name, _, reason)| Err(settings.error(name, reason)))
}

impl Credentials {
    /// What this side presents to a peer with the same settings.
    pub(crate) fn identity(&self, role: Role) -> Option<&Identity> {
        let hints = self.trust.iter().flat_map(|trust| &trust.hints).map(AsRef::as_ref);
        match role {
            Role::Server => self.identities.for_server(None, &[]),
            Role::Client => self.identities.for_client(&hints.collect::<Vec<_>>(), &[]),
        }
    }

    /// Of several certificates, prefers one that is valid for `host`.
    pub fn prefer_host(&mut self, host: &str) {
        self.identities.prefer_host(host);
    }

    /// The certificate that this side presents as a server, if it has one.
    #[must_use]
    pub fn certificate(&self) -> Option<&Certificate> {
        self.identity(Role::Server).map(|identity| &identity.leaf)
    }

    /// The certificate in PEM that clients must trust to accept this server; `None` if neither
    /// store has it, as with a public authority.
    #[must_use]
    pub fn authority(&self) -> Option<String> {
        let last = self.identity(Role::Server)?.chain().last()?;
        let trusted = self.trust.iter().flat_map(|trust| &trust.certificates);
        let issuers = trusted.chain([last]).filter(|it| it.raw_subject == last.raw_issuer);
        let issuers = issuers.filter(|it| is_issued_with(last, &it.public_key));
        issuers.max_by_key(|it| it.not_after).map(|it| pem::write("CERTIFICATE", &it.der))
    }

    /// When the first certificate of this side's chain expires, in seconds since the Unix epoch.
    #[must_use]
    pub fn expiry(&self) -> Option<i64> {
        let used = [Role::Server, Role::Client].into_iter().filter_map(|role| self.identity(role));
        used.flat_map(Identity::chain).map(|certificate| certificate.not_after).min()
    }

    /// Whether peers are expected to compare host names with certificates.
    #[must_use]
    pub fn checks_hosts(&self) -> bool {
        !self.settings.is_emptied(HOST_CHECK) && !self.settings.is(HOST_CHECK, "none")
    }

    /// Whether a server with these credentials rejects clients without a certificate.
    #[must_use]
    pub fn requires_client_certificate(&self) -> bool {
        self.client_auth() == Some(true)
    }

    /// Checks that this side's certificate is valid at `now`, in seconds since the Unix epoch.
    ///
    /// # Errors
    /// It has expired or is not valid yet.
    pub fn check_dates(&self, now: i64) -> Result<(), ConfigError> {
        let checked = self.certificate().map_or(Ok(()), |own| own.check_dates(now));
        checked.map_err(|reason| self.unusable(&reason))
    }

    /// Checks that this side's certificate names the host that a listener advertises.
    ///
    /// # Errors
    /// It does not, and the settings do not turn the comparison off.
    pub fn check_host(&self, host: &str) -> Result<(), ConfigError> {
        let own = self.certificate().filter(|_| self.checks_hosts());
        own.map_or(Ok(()), |own| own.check_host(host)).map_err(|reason| {
            self.unusable(&format!(
                "{reason}, which is advertised: add that name to the certificate or change \
                 advertised.listeners; if clients do not compare host names, set {HOST_CHECK} to \
                 an empty value"
            ))
        })
    }

    /// Checks that nodes with these same settings would accept each other at `now`.
    ///
    /// # Errors
    /// This side's own trust store rejects its certificate. Without a trust store, the system's CAs
    /// are read, which blocks.
    pub fn check_mutual(&self, now: i64) -> Result<(), ConfigError> {
        let trust = self.trust_or_system();
        let now = UnixTime::since_unix_epoch(Duration::from_secs(now.try_into().unwrap_or(0)));
        let as_client = self.client_auth().map(|_| Role::Client);
        let mut roles = std::iter::once(Role::Server).chain(as_client);
        let verify = |role| {
            let Some(Identity { leaf, issuers, .. }) = self.identity(role) else { return Ok(()) };
            let issuers = issuers.iter().map(|it| CertificateDer::from(it.der.as_slice()));
            trust.verify(leaf, &issuers.collect::<Vec<_>>(), role, now)
        };
        roles.try_for_each(verify).map_err(|reason| {
            self.unusable(&format!("other nodes connect to this listener, but {reason}"))
        })
    }

    /// Checks that these credentials may replace `old` in a running broker. As in Kafka, the
    /// subject must stay, because it may be the node's principal, no host name may be lost, and
    /// `ssl.client.auth` is fixed.
    ///
    /// # Errors
    /// Something changes that may not.
    pub fn check_replaces(&self, old: &Self) -> Result<(), ConfigError> {
        if self.client_auth() != old.client_auth() {
            let reason = "a running listener cannot change it: set it in the file and restart";
            return Err(self.settings.error("ssl.client.auth", reason));
        }
        let Some((new, old)) = self.certificate().zip(old.certificate()) else { return Ok(()) };
        let reject = |change: String, name: &str| match self.settings.is(name, "true") {
            true => Ok(()),
            false => {
                Err(self.unusable(&format!("{change}: restart the broker, or set {name}=true")))
            }
        };
        if new.subject != old.subject {
            let change = format!("the subject changes from {} to {}", old.subject, new.subject);
            reject(change, "ssl.allow.dn.changes")?;
        }
        let kept = new.alternative_names();
        match old.alternative_names().into_iter().find(|name| !kept.contains(name)) {
            Some(lost) => reject(format!("the name {lost} is dropped"), "ssl.allow.san.changes"),
            None => Ok(()),
        }
    }

    /// Whether clients are asked for a certificate, and if so whether one is required.
    pub(crate) fn client_auth(&self) -> Option<bool> {
        let is_required = self.settings.is("ssl.client.auth", "required");
        (is_required || self.settings.is("ssl.client.auth", "requested")).then_some(is_required)
    }

    /// The trust store, or else the system's CAs. May block.
    pub(crate) fn trust_or_system(&self) -> Arc<Trust> {
        self.trust.clone().unwrap_or_else(|| {
            // An unreadable file only leaves its CAs untrusted, which a failed handshake names.
            let found = rustls_native_certs::load_native_certs().certs;
            Arc::new(Trust::new(found.iter().filter_map(|it| Certificate::parse(it)).collect()))
        })
    }

    /// An error about the key store.
    fn unusable(&self, reason: &str) -> ConfigError {
        let source = PRIVATE_KEYS.into_iter().find(|name| self.settings.get(name).is_some());
        unusable(&self.settings, source.unwrap_or("ssl.keystore.location"), reason)
    }
}

#[cfg(test)]
#[path = "credentials_tests.rs"]
mod tests;
