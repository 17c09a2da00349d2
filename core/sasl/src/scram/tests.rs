//! Tests of both ends of SCRAM, against the example in RFC 7677.

use proptest::prelude::*;

use super::client::{ScramPassword, Started};
use super::server::Challenged;
use super::*;
use crate::Secret;

const SHA256: ScramMechanism = ScramMechanism::Sha256;
const CLIENT_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";

fn salted(iterations: i32) -> SaltedPassword {
    SaltedPassword::new(SHA256, "pencil", &decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap(), iterations)
}

fn challenge(first: &str, salted: &SaltedPassword) -> Result<(Challenged, String), Failure> {
    let find = |user: &str| (user == "user").then(|| salted.credential());
    Challenged::new(SHA256, first, SERVER_NONCE, find)
}

#[test]
fn both_ends_produce_the_messages_of_the_rfc() {
    let (client, first) = Started::new("user", CLIENT_NONCE);
    let (server, challenge) = challenge(&first, &salted(4096)).unwrap();
    let password = ScramPassword::new(SHA256, Secret::new("pencil"));
    let (client, proof) = client.prove(&password, &challenge).unwrap();
    assert!(proof.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="), "{proof}");
    let signature = server.verify(&proof).unwrap();
    assert_eq!(signature, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    client.verify(&signature).unwrap();
    client.verify(&signature.replace("6rri", "7rri")).unwrap_err();
}

#[test]
fn a_valid_proof_counts_only_with_the_right_binding_nonce_and_length() {
    let (salted, bare) = (salted(4096), format!("n=user,r={CLIENT_NONCE}"));
    let (server, challenge) = challenge(&format!("n,,{bare}"), &salted).unwrap();
    let verify = |binding: &str, nonce: &str, extra: &[u8]| {
        let covered = format!("c={},r={nonce}", encode(binding));
        let signed = format!("{bare},{challenge},{covered}");
        let signature = SHA256.hmac(&salted.credential().stored_key, &signed);
        let proof = [&xor(&salted.client_key(), &signature), extra].concat();
        server.verify(&format!("{covered},p={}", encode(proof))).is_ok()
    };
    let nonce = format!("{CLIENT_NONCE}{SERVER_NONCE}");
    assert!(verify("n,,", &nonce, b""));
    assert!(verify("n,,", &format!("{CLIENT_NONCE}{nonce}"), b""), "librdkafka before 2.6.1");
    assert!(!verify("n,,", &format!("x{nonce}"), b""));
    assert!(!verify("n,,", CLIENT_NONCE, b""));
    assert!(!verify("y,,", &nonce, b""));
    assert!(!verify("n,,", &nonce, b"\0"));
}

#[test]
fn first_messages_are_checked() {
    let salted = salted(4096);
    challenge("n,a=user,n=user,r=x,ext=1", &salted).unwrap();
    for (first, cause) in [
        ("n,a=admin,n=user,r=x", "authorization id"),
        ("n,,n=user,r=x,tokenauth=true", "delegation tokens"),
        ("n,,n=other,r=x", "unknown user"),
        ("p=tls-unique,,n=user,r=x", "malformed"),
        ("n,,m=ext,n=user,r=x", "malformed"),
        ("n,,n=us=er,r=x", "malformed"),
        ("n,,n=user,r=", "malformed"),
    ] {
        let failure = challenge(first, &salted).unwrap_err();
        assert!(failure.cause.contains(cause), "{first}: {failure}");
    }
}

#[test]
fn neither_end_accepts_a_weak_or_endless_hash() {
    challenge("n,,n=user,r=x", &salted(4095)).unwrap_err();
    let password = ScramPassword::new(SHA256, Secret::new("pencil"));
    for challenge in ["r=xy,s=AA==,i=4095", "r=xy,s=AA==,i=2000000000", "r=zy,s=AA==,i=4096"] {
        assert!(Started::new("user", "x").0.prove(&password, challenge).is_err(), "{challenge}");
    }
}

proptest! {
    #[test]
    fn names_survive_escaping(name in "([=,aü]|2C|3D){0,12}") {
        prop_assert_eq!(unescape_name(&escape_name(&name)), Ok(name));
    }

    #[test]
    fn noise_is_never_a_proof(noise in "([,=nrcpaü]|biws|user|AAAA){0,24}") {
        let salted = SaltedPassword { iterations: 4096, ..salted(1) };
        _ = challenge(&format!("n,,{noise}"), &salted);
        prop_assert!(challenge("n,,n=user,r=x", &salted).unwrap().0.verify(&noise).is_err());
    }
}
