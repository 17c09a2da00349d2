//! A small certificate authority for new clusters. Keys are ECDSA on P-256, which every client
//! supports and which take microseconds to generate.

use std::io;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData,
};
use time::OffsetDateTime;

use crate::store::{Passwords, Store, pem};

const DAY: i64 = 86_400;
/// Certificates start this long before they are issued, for machines whose clocks are behind.
const BACKDATED_SECONDS: i64 = DAY;

/// Whom a certificate is for, and for how long.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The common name.
    pub name: &'a str,
    /// The host names and IP addresses. Without any, the certificate is only valid for a client.
    pub hosts: &'a [String],
    /// The time of issue, in seconds since the Unix epoch.
    pub now: i64,
    /// The days until the certificate expires.
    pub days: u32,
}

impl Subject<'_> {
    /// The names and dates of the certificate.
    fn parameters(&self) -> io::Result<CertificateParams> {
        let time = |seconds| OffsetDateTime::from_unix_timestamp(seconds).map_err(io::Error::other);
        let mut parameters = CertificateParams::new(self.hosts).map_err(io::Error::other)?;
        parameters.distinguished_name = DistinguishedName::new();
        parameters.distinguished_name.push(DnType::CommonName, self.name);
        parameters.not_before = time(self.now - BACKDATED_SECONDS)?;
        parameters.not_after = time(self.now + i64::from(self.days) * DAY)?;
        Ok(parameters)
    }
}

/// A new private key and its certificate, both in PEM.
pub struct Issued {
    /// The private key, in PKCS#8 without encryption.
    pub key: String,
    /// The certificate.
    pub certificate: String,
}

impl Issued {
    fn new(key: &KeyPair, certificate: &rcgen::Certificate) -> Self {
        Self {
            key: pem::write("PRIVATE KEY", key.serialized_der()),
            certificate: pem::write("CERTIFICATE", certificate.der()),
        }
    }
}

/// A certificate authority.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates an authority, and returns it with its own key and certificate.
    ///
    /// # Errors
    /// The subject cannot be encoded, or the system has no source of randomness.
    pub fn create(subject: &Subject<'_>) -> io::Result<(Self, Issued)> {
        let mut parameters = subject.parameters()?;
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = generate_key()?;
        let own = Issued::new(&key, &parameters.self_signed(&key).map_err(io::Error::other)?);
        Ok((Self { issuer: Issuer::new(parameters, key) }, own))
    }

    /// Loads an authority from the PEM that [`Self::create`] returned: its key and certificate.
    #[must_use]
    pub fn load(pem: &str) -> Option<Self> {
        let store = Store::read(pem.as_bytes(), Passwords { store: None, key: Some("") }).ok()?;
        let key = KeyPair::try_from(store.keys.first()?.as_slice()).ok()?;
        let public_key = key.subject_public_key_info();
        let own = store.certificates.first();
        let own = own.filter(|it| it.is_authority && it.public_key == public_key)?;
        Some(Self { issuer: Issuer::from_ca_cert_der(&own.der.as_slice().into(), key).ok()? })
    }

    /// Issues a certificate with a new key.
    ///
    /// # Errors
    /// The subject cannot be encoded, or the system has no source of randomness.
    pub fn issue(&self, subject: &Subject<'_>) -> io::Result<Issued> {
        let mut parameters = subject.parameters()?;
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.use_authority_key_identifier_extension = true;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !subject.hosts.is_empty() {
            parameters.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let key = generate_key()?;
        let certificate = parameters.signed_by(&key, &self.issuer).map_err(io::Error::other)?;
        Ok(Issued::new(&key, &certificate))
    }
}

/// The default of `rcgen` is P-384, with which a handshake costs several times as much.
fn generate_key() -> io::Result<KeyPair> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(io::Error::other)
}
