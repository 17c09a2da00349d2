//! Fuzzes the tokens of SCRAM and OAUTHBEARER, at the server and at the client. The input is split
//! into tokens at each byte 0xff. No input may log in.
#![no_main]

use std::sync::Arc;

use libfuzzer_sys::fuzz_target;
use ottla_sasl::{
    Authority, Credentials, Exchange, KeySet, ListenerSettings, ScramCredential, ScramMechanism,
    Session,
};
use ottla_wire::base::Tick;

/// Has a credential for every user, and one key, for which nobody knows the secret.
struct Anybody;

impl Authority for Anybody {
    fn scram_credential(&self, _: ScramMechanism, _: &str) -> Option<ScramCredential> {
        let (salt, stored_key, server_key) = (vec![1], vec![2; 32], vec![3; 32]);
        Some(ScramCredential { salt, stored_key, server_key, iterations: 4096 })
    }

    fn has_other_nodes(&self) -> bool {
        true
    }

    fn keys(&self) -> Option<Arc<KeySet>> {
        KeySet::parse(br#"{"keys":[{"kty":"RSA","n":"AQAB","e":"AQAB"}]}"#).ok().map(Arc::new)
    }

    fn on_unknown_key(&self) {}

    fn nonce(&self) -> String {
        "s".to_owned()
    }
}

fn setting(key: &str) -> Option<String> {
    let value = match key {
        "sasl.enabled.mechanisms" => "SCRAM-SHA-256,OAUTHBEARER",
        "sasl.mechanism" => "SCRAM-SHA-256",
        "sasl.oauthbearer.jwks.endpoint.url" => "file:/keys",
        "sasl.oauthbearer.expected.audience" | "sasl.oauthbearer.expected.issuer" => "a",
        "sasl.username" | "sasl.password" => "a",
        _ => return None,
    };
    Some(value.to_owned())
}

fuzz_target!(|data: &[u8]| {
    let tokens = || data.split(|byte| *byte == 0xff);
    let settings = ListenerSettings { name: "L", get: &setting, jaas_file: None };
    let config = Arc::new(settings.server().expect("valid settings"));
    for mechanism in config.mechanisms() {
        let mut session = Session::new(Arc::clone(&config));
        session.on_handshake(mechanism.name(), 1).expect("an enabled mechanism");
        tokens().for_each(|token| drop(session.on_token(Tick::at(0), token, &Anybody)));
        assert!(!session.has_logged_in());
    }
    let credentials = Credentials::from_properties(&setting, || Ok(None)).expect("valid settings");
    let (mut client, _) = Exchange::start(&credentials, "c", None);
    assert!(tokens().all(|token| client.on_token(token) != Ok(None)));
    let _ = KeySet::parse(data);
});
