//! Access to the test stores, which `fixtures/generate` writes with `keytool` and `openssl`.

use crate::{Certificate, ConfigError, Credentials, Passwords, Store, TlsSettings};

/// The password of the test stores.
pub(crate) const PASSWORD: &str = "store-secret";

pub(crate) fn path(name: &str) -> String {
    format!("{}/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))
}

pub(crate) fn fixture(name: &str) -> Vec<u8> {
    std::fs::read(path(name)).expect(name)
}

pub(crate) fn certificate(name: &str) -> Certificate {
    Store::read(&fixture(name), Passwords::default()).expect(name).certificates.remove(0)
}

/// Decodes settings. A location is the name of a fixture.
pub(crate) fn decode(pairs: &[(&str, &str)]) -> Result<Credentials, ConfigError> {
    let resolve = |key: &str, value: &str| match key.ends_with(".location") {
        true => path(value),
        false => value.to_owned(),
    };
    let pairs: Vec<_> = pairs.iter().map(|(key, value)| (*key, resolve(key, value))).collect();
    let settings = TlsSettings::collect(|name| {
        let (_, value) = pairs.iter().rfind(|(key, _)| *key == name)?;
        Some((name.to_owned(), value.as_str()))
    });
    settings.read_files()?.decode()
}

pub(crate) fn now() -> i64 {
    rustls::pki_types::UnixTime::now().as_secs().try_into().expect("a sane clock")
}
