//! The private keys of a key store with their chains, and the choice among them for a handshake.

use std::cmp::Reverse;
use std::sync::Arc;

use der::{Decode, Encode};
use pkcs8::{PrivateKeyInfoRef, SubjectPublicKeyInfoRef};
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SigningKey};
use sec1::EcPrivateKey;

use crate::certificate::Certificate;
use crate::store::Store;
use crate::trust::is_issued_with;

/// What one side presents in a handshake.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub(crate) leaf: Certificate,
    /// The issuers of `leaf`, nearest first.
    pub(crate) issuers: Vec<Certificate>,
    certified: Arc<CertifiedKey>,
}

impl Identity {
    fn new(store: &Store, leaf: &Certificate, key: Arc<dyn SigningKey>) -> Self {
        let mut chain = vec![leaf];
        // Each round adds another certificate of the store, so the loop ends.
        while let Some(issuer) = next_issuer(store, &chain) {
            chain.push(issuer);
        }
        let encoded = chain.iter().map(|it| CertificateDer::from(it.der.clone()));
        // The checking constructor would reject certificates of version 1.
        let certified = Arc::new(CertifiedKey::new(encoded.collect(), key));
        Self {
            leaf: leaf.clone(),
            issuers: chain.into_iter().skip(1).cloned().collect(),
            certified,
        }
    }

    pub(crate) fn chain(&self) -> impl Iterator<Item = &Certificate> {
        std::iter::once(&self.leaf).chain(&self.issuers)
    }
}

fn is_current(certificate: &Certificate) -> bool {
    certificate.check_dates(UnixTime::now().as_secs().cast_signed()).is_ok()
}

/// The issuer of the last certificate of `chain`. A renewed or cross-signed CA has several
/// certificates with one subject, of which the key's own chain has the next in the file.
fn next_issuer<'a>(store: &'a Store, chain: &[&Certificate]) -> Option<&'a Certificate> {
    let last = *chain.last().filter(|it| it.raw_issuer != it.raw_subject)?;
    let following = store.certificates.iter().skip_while(|it| !std::ptr::eq(*it, last)).nth(1);
    let named = store
        .certificates
        .iter()
        .filter(|it| it.raw_subject == last.raw_issuer && !chain.contains(it));
    let ranked = named.map(|it| {
        let follows = following.is_some_and(|following| std::ptr::eq(following, it));
        ([is_issued_with(last, &it.public_key), is_current(it), follows], it)
    });
    let plausible = ranked.filter(|(rank, _)| rank.contains(&true));
    Some(plausible.max_by_key(|(rank, it)| (*rank, it.not_after))?.1)
}

/// The identities of a key store, in the order of preference among equally suitable ones.
#[derive(Clone, Debug, Default)]
pub(crate) struct Identities(Vec<Identity>);

impl Identities {
    /// Pairs the keys with their certificates. One that a CA has issued comes before a CA's own or
    /// a self-signed one, and then the one that expires last.
    pub(crate) fn of(store: &Store) -> Result<Self, &'static str> {
        let pairs = store.certificates.iter().filter_map(|leaf| {
            Some(Identity::new(store, leaf, store.keys.iter().find_map(|key| load(key, leaf))?))
        });
        let mut all: Vec<_> = pairs.collect();
        all.sort_by_key(|Identity { leaf, .. }| {
            (leaf.is_authority || leaf.raw_issuer == leaf.raw_subject, Reverse(leaf.not_after))
        });
        if all.is_empty() { Err(why_no_pair(store)) } else { Ok(Self(all)) }
    }

    /// Moves the identities that are valid for `host` to the front.
    pub(crate) fn prefer_host(&mut self, host: &str) {
        self.0.sort_by_key(|it| it.leaf.check_host(host).is_err());
    }

    /// The identity for a client that asks for `host` and verifies `schemes`, where known.
    pub(crate) fn for_server(
        &self,
        host: Option<&str>,
        schemes: &[SignatureScheme],
    ) -> Option<&Identity> {
        self.best(schemes, |Identity { leaf, .. }| {
            [leaf.excludes_server, host.is_some_and(|host| leaf.check_host(host).is_err())]
        })
    }

    /// The identity for a server that trusts the subjects `authorities` and verifies `schemes`.
    pub(crate) fn for_client(
        &self,
        authorities: &[&[u8]],
        schemes: &[SignatureScheme],
    ) -> Option<&Identity> {
        self.best(schemes, |it| {
            let is_trusted = it.chain().any(|it| authorities.contains(&it.raw_issuer.as_slice()));
            [it.leaf.excludes_client, !is_trusted]
        })
    }

    fn best(
        &self,
        schemes: &[SignatureScheme],
        defects: impl Fn(&Identity) -> [bool; 2],
    ) -> Option<&Identity> {
        self.0.iter().min_by_key(|it| {
            (it.certified.key.choose_scheme(schemes).is_none(), !is_current(&it.leaf), defects(it))
        })
    }
}

impl ResolvesServerCert for Identities {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(
            &self.for_server(hello.server_name(), hello.signature_schemes())?.certified,
        ))
    }
}

impl ResolvesClientCert for Identities {
    fn resolve(
        &self,
        authorities: &[&[u8]],
        schemes: &[SignatureScheme],
    ) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.for_client(authorities, schemes)?.certified))
    }

    fn has_certs(&self) -> bool {
        !self.0.is_empty()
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
