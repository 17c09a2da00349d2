//! PKCS#12 files (RFC 7292), which `p12-keystore` decodes, and which of their certificates are
//! trusted.

use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error;

use super::{Passwords, SEQUENCE, Store, StoreError};

/// How BouncyCastle starts a file: a sequence without a length, which BER allows and DER does not.
const INDEFINITE_LENGTH: [u8; 2] = [SEQUENCE, 0x80];

pub(super) fn read(bytes: &[u8], passwords: Passwords<'_>) -> Result<Store, StoreError> {
    if bytes.starts_with(&INDEFINITE_LENGTH) {
        return Err(unsupported("it is encoded in BER"));
    }
    let password = passwords.store.or(passwords.key).unwrap_or_default();
    let archive = Pkcs12Archive::from_pkcs12(bytes, password).map_err(|error| match error {
        Error::Pkcs5Error(_) | Error::UnpadError
            if passwords.key.is_some_and(|it| it != password) =>
        {
            unsupported("its key has a password of its own")
        }
        Error::MacError(_) | Error::Pkcs5Error(_) | Error::UnpadError => StoreError::StorePassword,
        Error::UnsupportedEncryptionScheme
        | Error::UnsupportedMacAlgorithm
        | Error::InvalidParameters => unsupported("it is protected with an unusual algorithm"),
        _ => StoreError::Malformed,
    })?;
    let mut store = Store::default();
    for bag in &archive.certs {
        // OpenSSL does not write Java's trust mark. In a file without keys, no certificate has
        // another use.
        let is_trusted = bag.trusted || bag.local_key_id.is_some() || archive.keys.is_empty();
        store.add_certificate(bag.cert.as_der(), is_trusted)?;
    }
    if passwords.key.is_some() {
        store.keys.extend(archive.keys.iter().map(|bag| bag.key.as_der().to_vec()));
    }
    Ok(store)
}

fn unsupported(reason: &str) -> StoreError {
    StoreError::Unsupported(format!(
        "{reason}, which is not supported in PKCS12: convert it with `keytool -importkeystore \
         -srckeystore OLD -destkeystore NEW -deststoretype JKS`"
    ))
}
