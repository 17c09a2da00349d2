//! SCRAM (RFC 5802) without channel binding. As in Kafka, names and passwords are plain UTF-8,
//! without SASLprep.

pub(crate) mod client;
pub(crate) mod server;

use std::fmt;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ring::{digest, hmac, pbkdf2};
use subtle::ConstantTimeEq;

use crate::{Failure, ScramMechanism};

/// The iteration counts that a credential may have. The lowest is the default.
pub const ITERATIONS: RangeInclusive<i32> = 4_096..=16_384;

impl ScramMechanism {
    fn algorithm(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }

    fn hmac(self, key: &[u8], text: &str) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.algorithm(), key), text.as_bytes()).as_ref().to_vec()
    }

    fn hash(self, bytes: &[u8]) -> Vec<u8> {
        digest::digest(self.algorithm().digest_algorithm(), bytes).as_ref().to_vec()
    }

    /// The length of a hash, in bytes.
    pub(crate) fn hash_len(self) -> usize {
        self.algorithm().digest_algorithm().output_len()
    }
}

/// A password after PBKDF2. It suffices to log in, so a server stores only its [`ScramCredential`].
#[derive(Clone)]
pub struct SaltedPassword {
    /// The hash function.
    pub mechanism: ScramMechanism,
    /// The salt.
    pub salt: Vec<u8>,
    /// The iteration count.
    pub iterations: i32,
    /// The result of PBKDF2.
    pub hash: Vec<u8>,
}

impl SaltedPassword {
    /// Hashes `password`, which takes some milliseconds for a count within [`ITERATIONS`].
    #[must_use]
    pub fn new(mechanism: ScramMechanism, password: &str, salt: &[u8], iterations: i32) -> Self {
        let algorithm = match mechanism {
            ScramMechanism::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            ScramMechanism::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let rounds = NonZeroU32::new(iterations.unsigned_abs()).unwrap_or(NonZeroU32::MIN);
        let mut hash = vec![0; mechanism.hash_len()];
        pbkdf2::derive(algorithm, rounds, salt, password.as_bytes(), &mut hash);
        Self { mechanism, salt: salt.to_vec(), iterations, hash }
    }

    fn client_key(&self) -> Vec<u8> {
        self.mechanism.hmac(&self.hash, "Client Key")
    }

    /// The client's proof over `message`.
    pub(crate) fn prove(&self, message: &str) -> Vec<u8> {
        let key = self.client_key();
        xor(&key, &self.mechanism.hmac(&self.mechanism.hash(&key), message))
    }

    /// What a server stores to verify this password.
    #[must_use]
    pub fn credential(&self) -> ScramCredential {
        ScramCredential {
            salt: self.salt.clone(),
            stored_key: self.mechanism.hash(&self.client_key()),
            server_key: self.mechanism.hmac(&self.hash, "Server Key"),
            iterations: self.iterations,
        }
    }
}

impl fmt::Debug for SaltedPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SaltedPassword").finish_non_exhaustive()
    }
}

/// What a server stores of a password.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    /// The salt.
    pub salt: Vec<u8>,
    /// The key that verifies the client's proof.
    pub stored_key: Vec<u8>,
    /// The key that signs the server's last message.
    pub server_key: Vec<u8>,
    /// The iteration count.
    pub iterations: i32,
}

impl ScramCredential {
    /// Hashes `password`; see [`SaltedPassword::new`].
    #[must_use]
    pub fn from_password(
        mechanism: ScramMechanism,
        password: &str,
        salt: &[u8],
        iterations: i32,
    ) -> Self {
        SaltedPassword::new(mechanism, password, salt, iterations).credential()
    }

    /// Whether `proof` over `message` was made with this credential's password.
    pub(crate) fn accepts(&self, mechanism: ScramMechanism, message: &str, proof: &[u8]) -> bool {
        let key = xor(proof, &mechanism.hmac(&self.stored_key, message));
        proof.len() == mechanism.hash_len() && mechanism.hash(&key).ct_eq(&self.stored_key).into()
    }

    /// Parses the form that Kafka keeps in ZooKeeper:
    /// `salt=BASE64,stored_key=BASE64,server_key=BASE64,iterations=COUNT`.
    #[must_use]
    pub fn from_znode(text: &str) -> Option<Self> {
        let field = |name| text.split(',').find_map(|it| it.strip_prefix(name)?.strip_prefix('='));
        let bytes = |name| decode(field(name)?).ok();
        Some(Self {
            salt: bytes("salt")?,
            stored_key: bytes("stored_key")?,
            server_key: bytes("server_key")?,
            iterations: field("iterations")?.parse().ok()?,
        })
    }
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramCredential").finish_non_exhaustive()
    }
}

fn malformed() -> Failure {
    Failure::rejected("malformed SCRAM message")
}

/// The value of the next attribute, which must start with `prefix`.
fn attribute<'a>(
    attributes: &mut impl Iterator<Item = &'a str>,
    prefix: &str,
) -> Result<&'a str, Failure> {
    let value = attributes.next().and_then(|it| it.strip_prefix(prefix));
    value.filter(|value| !value.is_empty()).ok_or_else(malformed)
}

fn encode(bytes: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(bytes)
}

fn decode(text: &str) -> Result<Vec<u8>, Failure> {
    BASE64_STANDARD.decode(text).map_err(|_| malformed())
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(left, right)| left ^ right).collect()
}

fn escape_name(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

/// Reverses [`escape_name`]; any other `=` is an error.
pub(crate) fn unescape_name(text: &str) -> Result<String, Failure> {
    let name = text.replace("=2C", ",").replace("=3D", "=");
    if escape_name(&name) == text && !name.contains('\0') { Ok(name) } else { Err(malformed()) }
}

#[cfg(test)]
mod tests;
