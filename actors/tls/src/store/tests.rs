//! Tests of the store formats against files that `keytool` and `openssl` wrote.

use proptest::prelude::*;

use super::*;
use crate::identity::{Identities, Identity};
use crate::testing::{PASSWORD, fixture};

const PASSWORDS: Passwords<'static> = Passwords { store: Some(PASSWORD), key: Some(PASSWORD) };

fn read(name: &str, passwords: Passwords<'_>) -> Result<Store, StoreError> {
    Store::read(&fixture(name), passwords)
}

fn subjects<'a>(all: impl IntoIterator<Item = &'a Certificate>) -> Vec<&'a str> {
    all.into_iter().map(|certificate| certificate.subject.as_str()).collect()
}

fn identity_of(store: &Store) -> Option<Identity> {
    Identities::of(store).ok()?.for_server(None, &[]).cloned()
}

#[test]
fn every_format_yields_the_same_key_and_chain() {
    for name in [
        "server.jks",
        "server-aes.p12",
        "server-rc2.p12",
        "server-keytool.p12",
        "server.pem",
        "server-pkcs1.pem",
        "server-3des.pem",
        "server-pbes2.pem",
    ] {
        let identity = identity_of(&read(name, PASSWORDS).expect(name)).expect(name);
        assert_eq!(subjects(identity.chain()), ["CN=server", "CN=Test CA"], "{name}");
    }
}

#[test]
fn a_jks_key_has_its_own_password_in_utf_16() {
    let passwords = Passwords { store: Some("pässwörd€"), key: Some("key-secret") };
    // The key is an EC key from Java, which lacks its public half.
    let identity = identity_of(&read("ec.jks", passwords).unwrap()).unwrap();
    assert_eq!(identity.leaf.subject, "CN=localhost");
    let same = Passwords { key: passwords.store, ..passwords };
    assert_eq!(read("ec.jks", same).err(), Some(StoreError::KeyPassword));
}

#[test]
fn a_pkcs12_key_can_have_its_own_password() {
    let name = "server-key-password.p12";
    let store = read(name, Passwords { key: Some("key-secret"), ..PASSWORDS }).unwrap();
    assert_eq!(subjects(identity_of(&store).unwrap().chain()), ["CN=server", "CN=Test CA"]);
    assert_eq!(subjects(&store.trusted), ["CN=server"]);
    assert_eq!(read(name, PASSWORDS).err(), Some(StoreError::KeyPassword));
}

#[test]
fn a_wrong_password_is_told_from_a_damaged_file() {
    let wrong = Passwords { store: Some("wrong"), key: Some("wrong") };
    for (name, expected) in [
        ("server.jks", StoreError::StorePassword),
        ("server-aes.p12", StoreError::StorePassword),
        ("server-rc2.p12", StoreError::StorePassword),
        ("server-3des.pem", StoreError::KeyPassword),
        ("server-pbes2.pem", StoreError::KeyPassword),
    ] {
        assert_eq!(read(name, wrong).err(), Some(expected), "{name}");
        let bytes = fixture(name);
        let cut = Store::read(&bytes[..bytes.len() - 40], PASSWORDS);
        assert_eq!(cut.err(), Some(StoreError::Malformed), "{name}");
    }
}

#[test]
fn a_trust_store_trusts_what_java_trusts_and_a_bundle_from_openssl() {
    let trusted = |name: &str, store| {
        let store = read(name, Passwords { store, key: None }).expect(name);
        subjects(&store.trusted).join(";")
    };
    assert_eq!(trusted("trust.jks", None), "CN=Test CA");
    assert_eq!(trusted("ca.der", None), "CN=Test CA");
    for name in ["trust.jks", "trust-keytool.p12", "trust-openssl.p12"] {
        assert_eq!(trusted(name, Some(PASSWORD)), "CN=Test CA", "{name}");
    }
    for name in ["server.jks", "server-aes.p12", "server-keytool.p12"] {
        assert_eq!(trusted(name, Some(PASSWORD)), "CN=server", "{name}");
    }
}

#[test]
fn pem_is_read_from_one_line() {
    let text = String::from_utf8(fixture("server.pem")).unwrap();
    for separator in [" ", "", "\\n", "\r\n"] {
        let store = Store::read(text.replace('\n', separator).as_bytes(), PASSWORDS).unwrap();
        assert_eq!((store.keys.len(), store.certificates.len()), (1, 2));
    }
}

#[test]
fn a_pkcs12_file_in_ber_is_refused_with_a_command_that_converts_it() {
    let error = Store::read(&[0x30, 0x80, 2, 1, 3, 0, 0], PASSWORDS).err().unwrap();
    assert!(error.to_string().contains("keytool -importkeystore"), "{error}");
}

/// Stores whose certificates can be reached without a password.
const UNENCRYPTED: [&str; 4] = ["server.jks", "trust.jks", "server-plain.p12", "ca.der"];

proptest! {
    #[test]
    fn a_jks_file_that_is_cut_or_spliced_is_rejected(
        name in prop::sample::select(&["server.jks", "trust.jks"][..]),
        at: prop::sample::Index,
        removed in 0..2000_usize,
        inserted in prop::collection::vec(prop::sample::select(&[0, 1, 2, 0x7f, 0xff][..]), 0..9),
    ) {
        let (original, mut bytes) = (fixture(name), fixture(name));
        let start = at.index(bytes.len());
        bytes.splice(start..bytes.len().min(start + removed), inserted);
        prop_assert_eq!(Store::read(&bytes, PASSWORDS).is_ok(), bytes == original);
    }

    #[test]
    fn a_damaged_store_never_panics(
        name in prop::sample::select(&UNENCRYPTED[..]),
        changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..4),
    ) {
        let mut bytes = fixture(name);
        for (at, byte) in changes {
            *at.get_mut(&mut bytes) = byte;
        }
        // Without a store password no checksum shields the parsers.
        if let Ok(store) = Store::read(&bytes, Passwords { store: None, key: Some(PASSWORD) }) {
            prop_assert!(store.trusted.len() <= store.certificates.len());
        }
    }
}
