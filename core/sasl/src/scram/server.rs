//! The server's two steps of SCRAM.

use super::{ITERATIONS, attribute, decode, encode, malformed, unescape_name};
use crate::error::check_authorization_id;
use crate::{Failure, ScramCredential, ScramMechanism};

/// A login that has sent its challenge and awaits the client's proof.
#[derive(Debug)]
pub(crate) struct Challenged {
    pub(crate) mechanism: ScramMechanism,
    pub(crate) user: String,
    pub(crate) credential: ScramCredential,
    /// The GS2 header, which the client must repeat as its channel binding.
    header: String,
    client_nonce: String,
    /// The client's nonce followed by the server's.
    nonce: String,
    /// The first two messages, which the proof covers.
    transcript: String,
}

impl Challenged {
    /// Reads the client's first message and returns the challenge. `find` looks a user up.
    pub(crate) fn new(
        mechanism: ScramMechanism,
        message: &str,
        server_nonce: &str,
        find: impl FnOnce(&str) -> Option<ScramCredential>,
    ) -> Result<(Self, String), Failure> {
        let fields: Vec<&str> = message.splitn(3, ',').collect();
        let [binding @ ("n" | "y"), act_as, bare] = fields[..] else { return Err(malformed()) };
        let mut attributes = bare.split(',');
        let user = unescape_name(attribute(&mut attributes, "n=")?)?;
        let client_nonce = attribute(&mut attributes, "r=")?;
        if !client_nonce.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(malformed());
        }
        if attributes.any(|extension| extension.eq_ignore_ascii_case("tokenauth=true")) {
            return Err(Failure::rejected("delegation tokens are not supported"));
        }
        if !act_as.is_empty() {
            let wanted = unescape_name(act_as.strip_prefix("a=").ok_or_else(malformed)?)?;
            check_authorization_id(&wanted, &user)?;
        }
        let credential = find(&user).ok_or_else(Failure::unknown_user)?;
        let ScramCredential { salt, iterations, .. } = &credential;
        if iterations < ITERATIONS.start() {
            return Err(Failure::rejected("the stored credential has too few iterations"));
        }
        let nonce = format!("{client_nonce}{server_nonce}");
        let challenge = format!("r={nonce},s={},i={iterations}", encode(salt));
        let (header, transcript) = (format!("{binding},{act_as},"), format!("{bare},{challenge}"));
        let client_nonce = client_nonce.to_owned();
        Ok((
            Self { mechanism, user, credential, header, client_nonce, nonce, transcript },
            challenge,
        ))
    }

    /// Verifies the client's last message and returns the server's signature.
    pub(crate) fn verify(&self, message: &str) -> Result<String, Failure> {
        let (covered, proof) = message.rsplit_once(",p=").ok_or_else(malformed)?;
        let mut attributes = covered.split(',');
        if decode(attribute(&mut attributes, "c=")?)? != self.header.as_bytes() {
            return Err(Failure::rejected("the SCRAM channel binding differs from the header"));
        }
        // librdkafka before 2.6.1 puts its own nonce in front once more.
        let nonce = attribute(&mut attributes, "r=")?;
        if nonce != self.nonce && nonce.strip_prefix(&self.client_nonce) != Some(&self.nonce) {
            return Err(Failure::rejected("the SCRAM nonce differs from the challenge"));
        }
        let (mechanism, proof) = (self.mechanism, decode(proof)?);
        if proof.len() != mechanism.hash_len() {
            return Err(malformed());
        }
        let signed = format!("{},{covered}", self.transcript);
        if !self.credential.accepts(mechanism, &signed, &proof) {
            return Err(Failure::wrong_password(&self.user));
        }
        Ok(format!("v={}", encode(mechanism.hmac(&self.credential.server_key, &signed))))
    }
}
