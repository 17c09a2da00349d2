//! The public keys of an identity provider, as a JSON web key set (RFC 7517).
//!
//! `jsonwebtoken` would add a second cryptography backend beside `ring`.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
#[cfg(feature = "p521")]
use p521::ecdsa::signature::Verifier;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde_json::Value;

use super::TokenError;

/// The most keys that are tried for one token, which bounds the cost of a failed login.
const MAX_CANDIDATES: usize = 4;

/// The keys that may sign tokens.
#[derive(Debug)]
pub struct KeySet(Vec<Key>);

#[derive(Debug)]
struct Key {
    id: Option<String>,
    /// The only algorithm that the key may be used with, if the provider names one.
    algorithm: Option<String>,
    material: Material,
}

#[derive(Debug)]
enum Material {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// A point on the curve that `ring` lacks.
    #[cfg(feature = "p521")]
    P521(Vec<u8>),
    /// A point on a curve, which fixes the algorithm.
    Curve {
        algorithm: &'static str,
        verifier: &'static dyn VerificationAlgorithm,
        point: Vec<u8>,
    },
}

impl KeySet {
    /// Parses a key set. Keys for encryption and keys of other types are skipped.
    ///
    /// # Errors
    /// The text is no key set.
    pub fn parse(json: &[u8]) -> Result<Self, &'static str> {
        let set: Value = serde_json::from_slice(json).unwrap_or_default();
        let keys = set.get("keys").and_then(Value::as_array).ok_or("not a JSON web key set")?;
        Ok(Self(keys.iter().filter_map(Key::parse).collect()))
    }

    /// Whether the set has no usable key, and so rejects every token.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Verifies `signature` over `signed`. Only public-key algorithms can succeed, so a token can
    /// choose neither `none` nor an HMAC that is keyed with a public key.
    pub(super) fn verify(
        &self,
        header: &Value,
        signed: &[u8],
        signature: &[u8],
    ) -> Result<(), TokenError> {
        let text = |name: &str| header.get(name).and_then(Value::as_str);
        let (algorithm, id) = (text("alg").ok_or(TokenError::Malformed)?, text("kid"));
        if algorithm == "none" {
            return Err(TokenError::Unsigned);
        }
        let is_named = |key: &&Key| id.is_none() || key.id.as_deref() == id;
        let mut candidates = self.0.iter().filter(is_named).take(MAX_CANDIDATES).peekable();
        candidates.peek().ok_or(TokenError::UnknownKey)?;
        let is_valid = candidates.any(|key| key.verifies(algorithm, signed, signature));
        is_valid.then_some(()).ok_or(TokenError::Signature)
    }
}

impl Key {
    fn parse(key: &Value) -> Option<Self> {
        let text = |name: &str| key.get(name).and_then(Value::as_str);
        let bytes = |name: &str| decode(text(name)?);
        if text("use").is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        // The uncompressed form of SEC 1.
        let point = || Some([vec![4], bytes("x")?, bytes("y")?].concat());
        let curve = |algorithm, verifier: &'static dyn VerificationAlgorithm, point| {
            Material::Curve { algorithm, verifier, point }
        };
        let material = match (text("kty")?, text("crv")) {
            ("RSA", _) => {
                // Providers written in Java often keep the sign byte of `BigInteger`.
                let number = |name| -> Option<Vec<u8>> {
                    Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect())
                };
                Material::Rsa(RsaPublicKeyComponents { n: number("n")?, e: number("e")? })
            }
            ("EC", Some("P-256")) => curve("ES256", &signature::ECDSA_P256_SHA256_FIXED, point()?),
            ("EC", Some("P-384")) => curve("ES384", &signature::ECDSA_P384_SHA384_FIXED, point()?),
            #[cfg(feature = "p521")]
            ("EC", Some("P-521")) => Material::P521(point()?),
            ("OKP", Some("Ed25519")) => curve("EdDSA", &signature::ED25519, bytes("x")?),
            _ => return None,
        };
        let owned = |name| text(name).map(str::to_owned);
        Some(Self { id: owned("kid"), algorithm: owned("alg"), material })
    }

    fn verifies(&self, wanted: &str, signed: &[u8], signature: &[u8]) -> bool {
        if self.algorithm.as_deref().is_some_and(|only| only != wanted) {
            return false;
        }
        match &self.material {
            Material::Curve { algorithm, verifier, point } => {
                *algorithm == wanted
                    && UnparsedPublicKey::new(*verifier, point).verify(signed, signature).is_ok()
            }
            #[cfg(feature = "p521")]
            Material::P521(point) => {
                let verify = |key: p521::ecdsa::VerifyingKey| {
                    key.verify(signed, &p521::ecdsa::Signature::from_slice(signature)?)
                };
                wanted == "ES512"
                    && p521::ecdsa::VerifyingKey::from_sec1_bytes(point).and_then(verify).is_ok()
            }
            Material::Rsa(key) => {
                let parameters = match wanted {
                    "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
                    "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
                    "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
                    "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
                    "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
                    "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return false,
                };
                key.verify(parameters, signed, signature).is_ok()
            }
        }
    }
}

/// Decodes base64url. Some providers pad it.
pub(super) fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}
