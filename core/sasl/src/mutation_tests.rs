//! Fuzzes this crate's parsers with valid inputs in which a few bytes are changed. Unlike noise,
//! these reach the last check of a parser.

use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;
use serde_json::json;

use crate::jaas::Module;
use crate::oauth::{Message, TokenRules};
use crate::scram::client::{ScramPassword, Started};
use crate::scram::server::Challenged;
use crate::testing::{PLAIN, claims, key_set, sign};
use crate::{BootstrapUsers, JaasFile, ScramCredential, ScramMechanism, Secret};

const SHA256: ScramMechanism = ScramMechanism::Sha256;

/// The messages of the example in RFC 7677.
const NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
const FIRST: &str = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
const CHALLENGE: &str =
    "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
const PROOF: &str = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                     p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
const SIGNATURE: &str = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
const CREDENTIAL: &str = "salt=W22ZaJ0SNY7soEsUEjb6gQ==,iterations=4096,\
                          stored_key=WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=,\
                          server_key=wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU=";

/// Text that means something to one of the parsers.
const PIECES: &[&str] = &[
    "",
    ",",
    "=",
    "=2C",
    "=3",
    "\0",
    "\x01",
    "\"",
    "'",
    "\\",
    "\\3",
    ";",
    "{",
    "}",
    "[",
    "]",
    "/*",
    "*/",
    "//",
    "\n",
    " ",
    ".",
    "ü",
    "\u{1f600}",
    "0",
    "A",
    "${",
];

/// Texts that differ from `valid` by up to three insertions, deletions or replacements.
fn mutants(valid: impl Into<String>) -> impl Strategy<Value = String> {
    let valid: String = valid.into();
    let edits = prop::collection::vec((any::<Index>(), 0..4_usize, select(PIECES)), 1..4);
    edits.prop_filter_map("no change", move |edits| {
        let mut chars: Vec<char> = valid.chars().collect();
        for (at, removed, piece) in edits {
            let start = at.index(chars.len() + 1);
            chars.splice(start..(start + removed).min(chars.len()), piece.chars());
        }
        Some(String::from_iter(chars)).filter(|text| *text != valid)
    })
}

fn server_admits(first: &str, proof: &str) -> bool {
    let find = |_: &str| ScramCredential::from_znode(CREDENTIAL);
    let server = Challenged::new(SHA256, first, "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0", find);
    server.is_ok_and(|(server, _)| server.verify(proof).is_ok())
}

fn client_accepts(challenge: &str, signature: &str) -> bool {
    static PASSWORD: std::sync::LazyLock<ScramPassword> =
        std::sync::LazyLock::new(|| ScramPassword::new(SHA256, Secret::new("pencil")));
    let client = Started::new("user", NONCE).0.prove(&PASSWORD, challenge);
    client.is_ok_and(|(client, _)| client.verify(signature).is_ok())
}

fn token() -> String {
    sign(&json!({"alg": "EdDSA", "kid": "k"}), &claims())
}

fn token_is_valid(token: &str) -> bool {
    let (issuer, audiences) = (Some("idp".to_owned()), Some(vec!["kafka".to_owned()]));
    let rules = TokenRules { issuer, audiences, subject_claim: "sub".to_owned(), clock_skew_ms: 0 };
    rules.validate(token, &key_set(), 0).is_ok()
}

fn module() -> String {
    format!("{PLAIN} required /* a */ user_a=\"s3cret\\101\" // b\n user_b='s3cret' user_c=s3cret;")
}

#[test]
fn the_unchanged_inputs_are_valid() {
    assert!(server_admits(FIRST, PROOF) && client_accepts(CHALLENGE, SIGNATURE));
    assert!(token_is_valid(&token()));
    Module::from_setting("key", &module()).unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_changed_client_message_logs_nobody_in(first in mutants(FIRST), proof in mutants(PROOF)) {
        prop_assert!(!server_admits(&first, PROOF) && !server_admits(FIRST, &proof));
    }

    #[test]
    fn a_changed_server_message_proves_nothing(
        challenge in mutants(CHALLENGE),
        signature in mutants(SIGNATURE),
    ) {
        prop_assert!(!client_accepts(&challenge, SIGNATURE));
        // Extensions may follow the signature.
        let is_extended = signature.starts_with(&format!("{SIGNATURE},"));
        prop_assert_eq!(client_accepts(CHALLENGE, &signature), is_extended);
    }

    #[test]
    fn a_changed_token_is_rejected(
        message in mutants(format!("n,a=alice,\x01auth=Bearer {}\x01k=v\x01\x01", token())),
    ) {
        if let Ok(message) = Message::parse(&message) {
            // The signature may be padded.
            let is_same = message.token.trim_end_matches('=') == token();
            prop_assert_eq!(token_is_valid(message.token), is_same);
        }
    }

    #[test]
    fn no_jaas_error_quotes_a_password(
        setting in mutants(module()),
        file in mutants(format!("KafkaServer {{\n{}\n{}\n}};", module(), module())),
    ) {
        let file = JaasFile::parse("key", "path", &file);
        let in_file = file.and_then(|file| file.modules(&["KafkaServer"]).map(drop));
        for error in [Module::from_setting("key", &setting).err(), in_file.err()].iter().flatten() {
            prop_assert!(!error.reason.contains("s3cret"), "{}", error);
        }
    }

    #[test]
    fn an_accepted_credential_is_written_and_read_back(
        argument in mutants("SCRAM-SHA-256=[name=\"a,b\",salt=AQID,saltedpassword=s3cret00]"),
        znode in mutants(CREDENTIAL),
    ) {
        let mut users = BootstrapUsers::default();
        match users.add_argument(&argument, b"salt") {
            Ok(()) => prop_assert_eq!(BootstrapUsers::parse(&users.to_text()), Ok(users)),
            Err(reason) => prop_assert!(!reason.contains("s3cret"), "{}", reason),
        }
        _ = ScramCredential::from_znode(&znode);
    }
}
