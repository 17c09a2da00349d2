//! Settings, keys and tokens for the tests.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};

use crate::{IdTokenRules, KeySet, Secret};

pub(crate) const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
pub(crate) const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
pub(crate) const OAUTH: &str = "sasl.oauthbearer.jwks.endpoint.url=file:/keys
    sasl.oauthbearer.expected.issuer=idp
    sasl.oauthbearer.expected.audience=kafka";

/// Looks keys up in `key=value` lines, of which the last one wins.
pub(crate) fn lookup(lines: &str) -> impl Fn(&str) -> Option<String> {
    move |key| {
        let value =
            lines.lines().rev().find_map(|it| it.trim().strip_prefix(key)?.strip_prefix('='));
        value.map(str::to_owned)
    }
}

fn key_pair() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap()
}

pub(crate) fn key_set() -> KeySet {
    let x = BASE64.encode(key_pair().public_key());
    let set =
        json!({"keys": [{"kty": "oct"}, {"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": x}]});
    KeySet::parse(set.to_string().as_bytes()).unwrap()
}

/// Valid claims that expire at 200 seconds.
pub(crate) fn claims() -> Value {
    json!({"sub": "alice", "iss": "idp", "aud": "kafka", "iat": 0, "exp": 200})
}

/// Rules that accept [`claims`], once they have an `email` and a `nonce`.
pub(crate) fn id_token_rules() -> IdTokenRules {
    IdTokenRules {
        issuer: "https://idp".into(),
        client_id: "kafka".into(),
        client_secret: Some(Secret::new("shared")),
        audience: None,
        user_claim: "email".into(),
        user_prefix: "sso-".into(),
        groups_claim: None,
        clock_skew_ms: 0,
        session_ms: 900_000,
    }
}

pub(crate) fn sign(header: &Value, claims: &Value) -> String {
    let signed = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
    format!("{signed}.{}", BASE64.encode(key_pair().sign(signed.as_bytes())))
}
