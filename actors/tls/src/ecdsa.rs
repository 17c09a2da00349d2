//! The ECDSA signatures that Java verifies and `ring` does not: with SHA-512, or on P-521.

use std::sync::LazyLock;

use p521::ecdsa::signature::hazmat::PrehashVerifier;
use ring::digest::{self, SHA256, SHA384, SHA512};
use rustls::SignatureScheme;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id,
};

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

#[derive(Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Debug)]
struct Ecdsa(Curve, &'static digest::Algorithm, AlgorithmIdentifier);

/// TLS 1.3 uses only the first, and TLS 1.2 any of them.
static WITH_SHA512: [Algorithm; 3] = [
    &Ecdsa(Curve::P521, &SHA512, alg_id::ECDSA_SHA512),
    &Ecdsa(Curve::P384, &SHA512, alg_id::ECDSA_SHA512),
    &Ecdsa(Curve::P256, &SHA512, alg_id::ECDSA_SHA512),
];
static P521_SHA256: Ecdsa = Ecdsa(Curve::P521, &SHA256, alg_id::ECDSA_SHA256);
static P521_SHA384: Ecdsa = Ecdsa(Curve::P521, &SHA384, alg_id::ECDSA_SHA384);

/// The algorithms of `ring`, followed by these.
pub(crate) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let ring = crate::ring_provider().signature_verification_algorithms;
    let mapping = ring.mapping.iter().map(|&(scheme, algorithms)| {
        let on_p521: Algorithm = match scheme {
            SignatureScheme::ECDSA_NISTP256_SHA256 => &P521_SHA256,
            SignatureScheme::ECDSA_NISTP384_SHA384 => &P521_SHA384,
            _ => return (scheme, algorithms),
        };
        (scheme, &*[algorithms, &[on_p521]].concat().leak())
    });
    let added = (SignatureScheme::ECDSA_NISTP521_SHA512, WITH_SHA512.as_slice());
    let shorter: [Algorithm; 2] = [&P521_SHA256, &P521_SHA384];
    WebPkiSupportedAlgorithms {
        all: [ring.all, &WITH_SHA512, &shorter].concat().leak(),
        mapping: Vec::from_iter(mapping.chain([added])).leak(),
    }
});

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let hash = digest::digest(self.1, message);
        macro_rules! verify {
            ($curve:ident) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(key).and_then(|key| {
                    let signature = $curve::ecdsa::Signature::from_der(signature)?;
                    key.verify_prehash(hash.as_ref(), &signature)
                })
            };
        }
        let verified = match self.0 {
            Curve::P256 => verify!(p256),
            Curve::P384 => verify!(p384),
            Curve::P521 => verify!(p521),
        };
        verified.map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.2
    }
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::UnixTime;

    use crate::testing::fixture;
    use crate::trust::{Role, Trust};
    use crate::{Passwords, Store};

    #[test]
    fn every_curve_is_verified_with_every_hash() {
        let read = |name| Store::read(&fixture(name), Passwords::default()).unwrap().certificates;
        let (trust, all) = (Trust::new(read("chains/roots.crt")), read("chains/ecdsa.crt"));
        assert_eq!(all.len(), 9);
        for mut leaf in all {
            trust.verify(&leaf, &[], Role::Client, UnixTime::now()).unwrap();
            *leaf.der.last_mut().unwrap() ^= 1;
            trust.verify(&leaf, &[], Role::Client, UnixTime::now()).unwrap_err();
        }
    }
}
