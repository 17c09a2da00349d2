//! Verifies a peer's certificate against a trust store.
//!
//! `webpki` checks chains. Some cases that Kafka accepts and `webpki` does not are handled here: a
//! certificate that is itself in the trust store, one of X.509 version 1 that a trusted CA signed
//! directly, a host name that is only in the common name, and `anyExtendedKeyUsage`.

use std::sync::Arc;

use der::asn1::BitStringRef;
use der::{AnyRef, Decode, Encode};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer,
    TrustAnchor, UnixTime,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};
use webpki::{
    EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeIdIter, KeyUsage, RawPublicKeyEntity,
    RequiredEkuNotFoundContext,
};

use crate::certificate::Certificate;
use crate::policies::{Originals, OverOriginal};
use crate::signature_algorithms;

const ANY_EXTENDED_KEY_USAGE: [usize; 5] = [2, 5, 29, 37, 0];

/// The side of a connection that a certificate is presented for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Role {
    Server,
    Client,
}

impl ExtendedKeyUsageValidator for Role {
    fn validate(&self, usages: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        let required = match self {
            Self::Server => KeyUsage::server_auth(),
            Self::Client => KeyUsage::client_auth(),
        };
        match required.validate(usages) {
            Err(webpki::Error::RequiredEkuNotFoundContext(RequiredEkuNotFoundContext {
                present,
                ..
            })) if present.iter().any(|it| *it == ANY_EXTENDED_KEY_USAGE) => Ok(()),
            result => result,
        }
    }
}

/// The contents of a trust store.
#[derive(Debug)]
pub(crate) struct Trust {
    pub(crate) certificates: Vec<Certificate>,
    /// The certificates that may sign others. A peer's own certificate in the store must not, or
    /// that peer could issue itself any name.
    authorities: Vec<TrustAnchor<'static>>,
    /// Tells clients which of their certificates to present.
    pub(crate) hints: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    pub(crate) fn new(certificates: Vec<Certificate>) -> Self {
        let authorities = certificates.iter().filter(|it| it.is_authority).filter_map(|it| {
            let der = CertificateDer::from(it.der.as_slice());
            webpki::anchor_from_trusted_cert(&der).ok().map(|anchor| anchor.to_owned())
        });
        // A Java client looks for the issuer of its certificate among the hints.
        let hints = certificates.iter().map(|it| match it.is_authority {
            true => it.raw_subject.clone().into(),
            false => it.raw_issuer.clone().into(),
        });
        let algorithms = signature_algorithms();
        Self {
            authorities: authorities.collect(),
            hints: hints.collect(),
            algorithms,
            certificates,
        }
    }

    /// Checks a chain at `now`. The error is a sentence for the operator.
    pub(crate) fn verify(
        &self,
        leaf: &Certificate,
        issuers: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), String> {
        leaf.check_dates(now.as_secs().try_into().unwrap_or(i64::MAX))?;
        if self.certificates.iter().any(|trusted| trusted.der == leaf.der) {
            return Ok(());
        }
        let verified = if leaf.is_version_1 {
            self.verify_version_1(leaf).ok_or(webpki::Error::UnknownIssuer)
        } else {
            let mut originals = Originals::default();
            let der = originals.unmarked(&leaf.der);
            let issuers: Vec<_> = issuers.iter().map(|it| originals.unmarked(it)).collect();
            let (all, originals) = (self.algorithms.all.iter(), &originals);
            let all: Vec<_> = all.map(|&algorithm| OverOriginal { algorithm, originals }).collect();
            let all: Vec<_> =
                all.iter().map(|it| it as &dyn SignatureVerificationAlgorithm).collect();
            EndEntityCert::try_from(&der).and_then(|it| {
                it.verify_for_usage(&all, &self.authorities, &issuers, now, role, None, None)
                    .map(drop)
            })
        };
        verified.map_err(|error| {
            let mut reason = explain(leaf, role, &error);
            // A configured trust store is never empty.
            if self.certificates.is_empty() {
                reason += ". This system has no CA certificates: for a public server, install the \
                           package ca-certificates or set SSL_CERT_FILE";
            }
            reason
        })
    }

    /// Version 1 has no extensions, so only the issuer's signature remains to be checked.
    fn verify_version_1(&self, leaf: &Certificate) -> Option<()> {
        let issuer = AnyRef::from_der(&leaf.raw_issuer).ok()?;
        let is_issuer = |anchor: &&TrustAnchor<'_>| {
            anchor.name_constraints.is_none() && anchor.subject.as_ref() == issuer.value()
        };
        let mut keys = self.authorities.iter().filter(is_issuer).map(webpki::spki_for_anchor);
        keys.any(|key| is_issued_with(leaf, &key)).then_some(())
    }

    fn verify_peer(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<Certificate, Error> {
        let leaf = Certificate::parse(leaf).ok_or(CertificateError::BadEncoding)?;
        self.verify(&leaf, issuers, role, now).map_err(rejection)?;
        Ok(leaf)
    }

    fn verify_tls12(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let offered = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let algorithms = offered.flat_map(|(_, algorithms)| algorithms.iter().copied());
        match is_signed(&public_key(certificate)?, algorithms, message, signed.signature()) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?;
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }
}

/// Whether `key` made the signature of `certificate`.
pub(crate) fn is_issued_with(certificate: &Certificate, key: &[u8]) -> bool {
    let verify = || {
        let parts = Vec::<AnyRef<'_>>::from_der(&certificate.der).ok()?;
        let [data, algorithm, signature] = parts.as_slice() else { return None };
        let signature = signature.decode_as::<BitStringRef<'_>>().ok()?.as_bytes()?;
        let all = signature_algorithms().all.iter().copied();
        let algorithms = all.filter(|it| it.signature_alg_id().as_ref() == algorithm.value());
        Some(is_signed(&key.into(), algorithms, &data.to_der().ok()?, signature))
    };
    verify() == Some(true)
}

fn public_key(certificate: &[u8]) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    Ok(Certificate::parse(certificate).ok_or(CertificateError::BadEncoding)?.public_key.into())
}

fn is_signed(
    key: &SubjectPublicKeyInfoDer<'_>,
    mut algorithms: impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    RawPublicKeyEntity::try_from(key).is_ok_and(|key| {
        algorithms.any(|algorithm| key.verify_signature(algorithm, message, signature).is_ok())
    })
}

fn explain(leaf: &Certificate, role: Role, error: &webpki::Error) -> String {
    let issuer = &leaf.issuer;
    let problem = match error {
        webpki::Error::UnknownIssuer if leaf.is_version_1 => format!(
            "is not from a trusted CA: add its issuer {issuer} to the trust store \
             (ssl.truststore.location). X.509 version 1 needs the direct issuer there, and a \
             signature with SHA-256 or better"
        ),
        webpki::Error::UnsupportedCriticalExtension => {
            "or one of its issuers has a critical extension that is not supported".to_owned()
        }
        webpki::Error::InvalidSignatureForPublicKey => format!(
            "is not from a trusted CA: add its issuer {issuer} to the trust store \
             (ssl.truststore.location). The CA of that name has another key, or an RSA key of \
             under 2048 bits"
        ),
        webpki::Error::UnknownIssuer => format!(
            "is not from a trusted CA: add its issuer {issuer} to the trust store \
             (ssl.truststore.location)"
        ),
        webpki::Error::CaUsedAsEndEntity => {
            "is a CA's: issue one without CA:TRUE, or add it to the trust store".to_owned()
        }
        webpki::Error::RequiredEkuNotFoundContext(_) => {
            let usage = if matches!(role, Role::Server) { "serverAuth" } else { "clientAuth" };
            format!("lacks the extended key usage {usage}: issue one that has it")
        }
        webpki::Error::CertExpired { .. } => "has an issuer that has expired".to_owned(),
        webpki::Error::UnsupportedSignatureAlgorithmContext(_)
        | webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            "is signed with an unsupported algorithm: use SHA-256 with RSA or ECDSA".to_owned()
        }
        other => format!("from {issuer} is invalid: {other}"),
    };
    format!("the certificate {} {problem}", leaf.subject)
}

fn rejection(reason: String) -> Error {
    let reason: Box<dyn std::error::Error + Send + Sync> = reason.into();
    CertificateError::Other(OtherError(reason.into())).into()
}

/// Verifies the certificates of servers.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    pub(crate) trust: Arc<Trust>,
    pub(crate) checks_host: bool,
    pub(crate) accepts_any: bool,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.accepts_any {
            return Ok(ServerCertVerified::assertion());
        }
        let leaf = self.trust.verify_peer(leaf, issuers, Role::Server, now)?;
        if self.checks_host {
            leaf.check_host(&host.to_str()).map_err(rejection)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls12(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls13(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

/// Verifies the certificates of clients.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    pub(crate) trust: Arc<Trust>,
    pub(crate) is_required: bool,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trust.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust.verify_peer(leaf, issuers, Role::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls12(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls13(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}
