//! A private key with its certificate chain, picked from the contents of a key store.

use std::sync::Arc;

use der::{Decode, Encode};
use pkcs8::{PrivateKeyInfoRef, SubjectPublicKeyInfoRef};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use sec1::EcPrivateKey;

use crate::certificate::Certificate;
use crate::store::Store;

/// What one side presents in a handshake.
pub(crate) struct Identity {
    pub(crate) leaf: Certificate,
    /// The issuers of `leaf`, nearest first.
    pub(crate) issuers: Vec<Certificate>,
    key: Arc<dyn SigningKey>,
}

impl Identity {
    /// Pairs a key with its certificate. Of several pairs, the one that expires last is used.
    pub(crate) fn of(store: &Store) -> Result<Self, &'static str> {
        let pairs = store.certificates.iter().rev().filter_map(|certificate| {
            Some((certificate, store.keys.iter().find_map(|key| load(key, certificate))?))
        });
        let Some((leaf, key)) = pairs.max_by_key(|(leaf, _)| leaf.not_after) else {
            return Err(why_no_pair(store));
        };
        let mut issuers: Vec<Certificate> = Vec::new();
        let mut last = leaf;
        // Each round adds another certificate of the store, so the loop ends.
        while last.raw_issuer != last.raw_subject
            && let Some(issuer) = store.certificates.iter().find(|candidate| {
                candidate.raw_subject == last.raw_issuer && !issuers.contains(candidate)
            })
        {
            issuers.push(issuer.clone());
            last = issuer;
        }
        Ok(Self { leaf: leaf.clone(), issuers, key })
    }

    pub(crate) fn chain(&self) -> impl Iterator<Item = &Certificate> {
        std::iter::once(&self.leaf).chain(&self.issuers)
    }

    /// The identity for `rustls`. Its own constructor would reject certificates of version 1.
    pub(crate) fn certified_key(&self) -> CertifiedKey {
        let chain = self.chain().map(|certificate| CertificateDer::from(certificate.der.clone()));
        CertifiedKey::new(chain.collect(), Arc::clone(&self.key))
    }
}

fn why_no_pair(store: &Store) -> &'static str {
    if store.keys.is_empty() {
        "it contains no private key: name the key store here, not the trust store"
    } else if store.certificates.is_empty() {
        "it contains a private key but no certificate: add the certificate chain"
    } else if store.keys.iter().any(|key| signing_key(key).is_some()) {
        "the private key belongs to none of the certificates: add the one that was issued for it"
    } else {
        "no private key fits a certificate and has a supported type: use RSA with 2048 to 4096 \
         bits, EC with P-256 or P-384, or Ed25519"
    }
}

/// Loads `key` if it is the private key of `certificate`.
fn load(key: &[u8], certificate: &Certificate) -> Option<Arc<dyn SigningKey>> {
    let key = signing_key(key).or_else(|| signing_key(&with_public_key(key, certificate)?))?;
    let is_its_key = key.public_key()?.as_ref() == certificate.public_key;
    is_its_key.then_some(key)
}

fn signing_key(key: &[u8]) -> Option<Arc<dyn SigningKey>> {
    any_supported_type(&PrivateKeyDer::try_from(key).ok()?).ok()
}

/// Adds the certificate's public key to an EC private key. Java leaves it out, and `ring` needs it
/// and checks that the two match.
fn with_public_key(key: &[u8], certificate: &Certificate) -> Option<Vec<u8>> {
    let info = SubjectPublicKeyInfoRef::from_der(&certificate.public_key).ok()?;
    let point = info.subject_public_key.as_bytes()?;
    // PKCS#8 wraps the structure of SEC 1.
    let key = PrivateKeyInfoRef::from_der(key).map_or(key, |it| it.private_key.as_bytes());
    let scalar = EcPrivateKey::from_der(key).ok()?.private_key;
    // The point has a header byte and two coordinates, each as long as the scalar must be.
    let padding = vec![0; (point.len() / 2).checked_sub(scalar.len())?];
    let private_key = &[&padding, scalar].concat();
    EcPrivateKey { private_key, parameters: None, public_key: Some(point) }.to_der().ok()
}
