//! The client's steps of SCRAM.

use std::collections::VecDeque;

use parking_lot::Mutex;
use subtle::ConstantTimeEq;

use super::{ITERATIONS, attribute, decode, encode, escape_name, malformed};
use crate::{Failure, SaltedPassword, ScramMechanism, Secret};

/// The GS2 header: no channel binding and no authorization id.
const HEADER: &str = "n,,";
/// The most iterations that a server may ask for. More would block the client's thread.
const MAX_ITERATIONS: i32 = 100_000;
/// The number of salts whose hashes are kept. Each node has its own salt for the nodes' login.
const CACHED_SALTS: usize = 16;

/// A user's password, with its latest hashes, so that a reconnect does not run PBKDF2 again.
#[derive(Debug)]
pub(crate) struct ScramPassword {
    pub(crate) mechanism: ScramMechanism,
    pub(crate) password: Secret,
    cache: Mutex<VecDeque<SaltedPassword>>,
}

impl ScramPassword {
    pub(crate) fn new(mechanism: ScramMechanism, password: Secret) -> Self {
        Self { mechanism, password, cache: Mutex::default() }
    }

    fn salted(&self, salt: &[u8], iterations: i32) -> SaltedPassword {
        let is_wanted = |it: &&SaltedPassword| it.salt == salt && it.iterations == iterations;
        if let Some(known) = self.cache.lock().iter().find(is_wanted) {
            return known.clone();
        }
        let salted = SaltedPassword::new(self.mechanism, self.password.expose(), salt, iterations);
        let mut cache = self.cache.lock();
        cache.push_front(salted.clone());
        cache.truncate(CACHED_SALTS);
        salted
    }
}

/// A login that has sent its first message.
pub(crate) struct Started {
    nonce: String,
    /// The first message without its header.
    bare: String,
}

impl Started {
    /// Returns the first message.
    pub(crate) fn new(user: &str, nonce: &str) -> (Self, String) {
        let bare = format!("n={},r={nonce}", escape_name(user));
        let message = format!("{HEADER}{bare}");
        (Self { nonce: nonce.to_owned(), bare }, message)
    }

    /// Answers the server's challenge with the proof.
    pub(crate) fn prove(
        &self,
        password: &ScramPassword,
        challenge: &str,
    ) -> Result<(Proved, String), Failure> {
        let mut attributes = challenge.split(',');
        let nonce = attribute(&mut attributes, "r=")?;
        if nonce.strip_prefix(&self.nonce).is_none_or(str::is_empty) {
            return Err(Failure::rejected("the broker's SCRAM nonce does not extend the client's"));
        }
        let salt = decode(attribute(&mut attributes, "s=")?)?;
        let iterations = attribute(&mut attributes, "i=")?.parse().map_err(|_| malformed())?;
        if !(*ITERATIONS.start()..=MAX_ITERATIONS).contains(&iterations) {
            return Err(Failure::rejected(format!("the broker asks for {iterations} iterations")));
        }
        let (mechanism, salted) = (password.mechanism, password.salted(&salt, iterations));
        let credential = salted.credential();
        let covered = format!("c={},r={nonce}", encode(HEADER));
        let signed = format!("{},{challenge},{covered}", self.bare);
        let proof = salted.prove(&signed);
        let proved = Proved { signature: mechanism.hmac(&credential.server_key, &signed) };
        Ok((proved, format!("{covered},p={}", encode(proof))))
    }
}

/// A login that has sent its proof and awaits the server's signature.
pub(crate) struct Proved {
    signature: Vec<u8>,
}

impl Proved {
    /// Verifies that the server knows the credential too.
    pub(crate) fn verify(&self, message: &str) -> Result<(), Failure> {
        let signature = decode(attribute(&mut message.split(','), "v=")?)?;
        if signature.ct_eq(&self.signature).into() {
            return Ok(());
        }
        Err(Failure::rejected("the broker's SCRAM signature is wrong"))
    }
}
