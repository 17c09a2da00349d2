//! Tests of whole logins between the client's and the server's state machines.

use std::cell::Cell;

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::testing::{OAUTH, PLAIN, claims, key_set, lookup, sign};
use crate::{Credentials, Exchange, ListenerSettings, Proof, Secret, Verifier};

const NAMES: [&str; 4] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"];

/// Knows the user `alice` with the password `pw`.
#[derive(Default)]
struct Fixed {
    unknown_keys: Cell<u32>,
    is_alone: bool,
}

impl Authority for Fixed {
    fn scram_credential(&self, mechanism: ScramMechanism, user: &str) -> Option<ScramCredential> {
        (user == "alice").then(|| ScramCredential::from_password(mechanism, "pw", b"salt", 4096))
    }

    fn has_other_nodes(&self) -> bool {
        !self.is_alone
    }

    fn keys(&self) -> Option<Arc<KeySet>> {
        Some(Arc::new(key_set()))
    }

    fn on_unknown_key(&self) {
        self.unknown_keys.set(self.unknown_keys.get() + 1);
    }

    fn nonce(&self) -> String {
        "server".to_owned()
    }
}

fn config(more: &str) -> ListenerConfig {
    let lines = format!(
        "sasl.enabled.mechanisms={}\n{OAUTH}\n{more}\n\
         listener.name.l.plain.sasl.jaas.config={PLAIN} required user_alice=pw user_bob=pw;",
        NAMES.join(",")
    );
    ListenerSettings { name: "L", get: &lookup(&lines), jaas_file: None }.server().unwrap()
}

fn session(more: &str) -> Session {
    Session::new(Arc::new(config(more)))
}

fn credentials(mechanism: &str, user: &str, password: &str) -> Credentials {
    let lines = format!(
        "sasl.mechanism={mechanism}\nsasl.username={user}\nsasl.password={password}\n\
         sasl.oauthbearer.token.endpoint.url=file:/token"
    );
    Credentials::from_properties(&lookup(&lines), || Ok(None)).unwrap()
}

fn log_in(session: &mut Session, now_ms: u32, credentials: &Credentials) -> Result<Step, Failure> {
    let bearer = Secret::new(sign(&json!({"alg": "EdDSA"}), &claims()));
    session.on_handshake(credentials.mechanism().name(), 1)?;
    let (mut client, mut token) = Exchange::start(credentials, "client", Some(&bearer));
    loop {
        let step = session.on_token(Tick::at(now_ms), token.as_bytes(), &Fixed::default())?;
        match client.on_token(step.token.as_bytes())? {
            Some(next) => token = next,
            None => return Ok(step),
        }
    }
}

#[test]
fn every_mechanism_admits_its_user_and_lifts_the_size_limit() {
    for name in NAMES {
        let mut session = session("");
        assert_eq!(session.max_request_bytes(), Some(8192));
        let step = log_in(&mut session, 0, &credentials(name, "alice", "pw")).unwrap();
        let Identity { user, is_node, credential } = step.identity.unwrap();
        assert_eq!((user.as_str(), is_node), ("alice", false));
        assert_eq!(credential.map(|it| it.mechanism), ScramMechanism::from_name(name));
        assert_eq!(session.is_permanent(), name != "OAUTHBEARER");
        assert_eq!((session.on_request(1, false), session.max_request_bytes()), (Ok(()), None));
    }
}

#[test]
fn a_wrong_password_and_an_unknown_user_get_the_same_final_answer() {
    for name in &NAMES[..3] {
        let messages = [("alice", "wrong"), ("nobody", "pw")].map(|(user, password)| {
            let mut session = session("");
            let failure = log_in(&mut session, 0, &credentials(name, user, password)).unwrap_err();
            log_in(&mut session, 0, &credentials(name, "alice", "pw")).unwrap_err();
            (failure.kind, failure.message)
        });
        assert_eq!(messages[0], messages[1]);
    }
}

#[test]
fn a_login_expires_and_is_renewed_only_by_the_same_user_and_mechanism() {
    let alice = credentials("PLAIN", "alice", "pw");
    let logged_in = || {
        let mut session = session("listener.name.l.plain.connections.max.reauth.ms=1000");
        assert_eq!(log_in(&mut session, 0, &alice).unwrap().lifetime_ms, 1000);
        session
    };
    logged_in().on_request(999, false).unwrap();
    logged_in().on_request(1000, true).unwrap_err();
    let mut renewed = logged_in();
    log_in(&mut renewed, 5000, &alice).unwrap();
    renewed.on_request(5999, false).unwrap();
    for other in [credentials("PLAIN", "bob", "pw"), credentials("SCRAM-SHA-256", "alice", "pw")] {
        let mut session = logged_in();
        log_in(&mut session, 0, &other).unwrap_err();
        session.on_request(1, false).unwrap_err();
    }
}

#[test]
fn a_token_limits_the_session_and_is_rejected_after_a_challenge() {
    let alice = credentials("OAUTHBEARER", "", "");
    let mut limited = session("connections.max.reauth.ms=60000");
    assert_eq!(log_in(&mut limited, 0, &alice).unwrap().lifetime_ms, 60_000);
    assert_eq!(log_in(&mut limited, 190_000, &alice).unwrap().lifetime_ms, 10_000);
    let failure = log_in(&mut limited, 300_000, &alice).unwrap_err();
    assert_eq!((&*failure.message, &*failure.cause), (INVALID_TOKEN, "the token has expired"));

    let (mut session, authority) = (session(""), Fixed::default());
    let bearer = Secret::new(sign(&json!({"alg": "EdDSA", "kid": "new"}), &claims()));
    session.on_handshake("OAUTHBEARER", 1).unwrap();
    let token = Exchange::start(&alice, "", Some(&bearer)).1;
    let step = session.on_token(Tick::at(0), token.as_bytes(), &authority).unwrap();
    assert_eq!((step.identity, authority.unknown_keys.get()), (None, 1));
}

#[test]
fn nodes_log_in_by_scram_without_metadata() {
    let is_node = |own: &str, is_controller, peer: &Credentials| {
        let mut config = config("");
        config.admit_nodes(&credentials("SCRAM-SHA-256", own, "own"), is_controller, b"salt");
        let step = log_in(&mut Session::new(Arc::new(config)), 0, peer);
        step.ok().map(|step| step.identity.unwrap().is_node)
    };
    let scram = |user, password| credentials("SCRAM-SHA-256", user, password);
    assert_eq!(is_node("node", false, &scram("node", "own")), Some(true));
    assert_eq!(is_node("node", false, &scram("node", "pw")), None);
    assert_eq!(is_node("node", true, &scram("alice", "pw")), Some(false));
    // `alice` has a credential in the metadata.
    assert_eq!(is_node("alice", false, &scram("alice", "own")), None);
    assert_eq!(is_node("alice", true, &scram("alice", "own")), Some(true));
    assert_eq!(is_node("alice", true, &credentials("PLAIN", "alice", "pw")), Some(false));
}

#[test]
fn the_password_of_a_single_node_admits_nobody_at_a_broker_listener() {
    let (mut config, own) = (config(""), credentials("SCRAM-SHA-256", "node", "own"));
    config.admit_nodes(&own, false, b"salt");
    let mut session = Session::new(Arc::new(config));
    session.on_handshake("SCRAM-SHA-256", 1).unwrap();
    let alone = Fixed { is_alone: true, ..Fixed::default() };
    let failure = session.on_token(Tick::at(0), b"n,,n=node,r=x", &alone).unwrap_err();
    assert_eq!(failure, Failure::unknown_user());
}

#[test]
fn the_tokens_of_a_renewal_are_limited_too() {
    let mut session = session("connections.max.reauth.ms=1000");
    log_in(&mut session, 0, &credentials("SCRAM-SHA-256", "alice", "pw")).unwrap();
    session.on_handshake("SCRAM-SHA-256", 1).unwrap();
    let token = format!("n,,n=alice,r={}", "x".repeat(MAX_REQUEST_BYTES));
    let failure = session.on_token(Tick::at(0), token.as_bytes(), &Fixed::default()).unwrap_err();
    assert!(failure.cause.contains("too long"), "{failure}");
}

#[test]
fn plain_acts_only_as_the_user_itself() {
    for (token, is_valid) in
        [("alice\0alice\0pw", true), ("bob\0alice\0pw", false), ("\0alice\0pw\0", false)]
    {
        let mut session = session("");
        session.on_handshake("PLAIN", 0).unwrap();
        assert!(session.expects_bare_token());
        let step = session.on_token(Tick::at(0), token.as_bytes(), &Fixed::default());
        assert_eq!((step.is_ok(), session.is_authenticated()), (is_valid, is_valid), "{token}");
    }
}

proptest! {
    #[test]
    fn nothing_but_a_few_api_versions_is_served_without_credentials(
        inputs in prop::collection::vec((0..4usize, 0..4usize), 0..12),
    ) {
        let (mut session, mut served) = (session(""), 0);
        let tokens = ["\0alice\0no", "n,,n=bob,r=x", "n,,\x01auth=Bearer a.b.c\x01\x01", "\x01"];
        for (kind, nth) in inputs {
            match kind {
                0 => _ = session.on_handshake(NAMES[nth], 1),
                1 => _ = session.on_token(Tick::at(0), tokens[nth].as_bytes(), &Fixed::default()),
                2 => served += u8::from(session.on_request(0, true).is_ok()),
                _ => prop_assert!(session.on_request(0, false).is_err()),
            }
            prop_assert!(!session.has_logged_in() && served <= MAX_VERSION_REQUESTS);
        }
    }
}

#[test]
fn a_ticket_is_valid_only_for_its_user_cluster_and_time() {
    for mechanism in &NAMES[..3] {
        let config = Arc::new(config(&format!("sasl.enabled.mechanisms={mechanism}")));
        let verify = |cluster_id, wall_ms, proof: Proof| {
            let (session, authority) = (Session::new(Arc::clone(&config)), &Fixed::default());
            let verifier = Verifier { session, authority, cluster_id, ticket_ms: 1000 };
            verifier.verify(Tick { wall_ms, monotonic_ms: 0 }, &proof).ok()
        };
        let password = |it| Proof::Password { user: "alice".into(), password: Secret::new(it) };
        assert!(verify("a", 0, password("wrong")).is_none());
        let ticket = verify("a", 0, password("pw")).unwrap().ticket.unwrap();
        let with = |old, new| Proof::Ticket(Secret::new(ticket.expose().replace(old, new)));
        assert_eq!(verify("a", 999, with("", "")).unwrap().user, "alice");
        assert!(verify("a", 1001, with("", "")).is_none());
        assert!(verify("b", 0, with("", "")).is_none());
        assert!(verify("a", 0, with(".1000.", ".9000.")).is_none());
        assert!(verify("a", 0, with("YWxpY2U.", "Ym9i.")).is_none());
        let token = sign(&json!({"alg": "EdDSA", "kid": "k"}), &claims());
        assert!(verify("a", 0, Proof::Bearer(Secret::new(token))).is_none());
    }
}
