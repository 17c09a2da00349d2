//! PKCS#12 files (RFC 7292), which `p12-keystore` decodes, and which of their certificates are
//! trusted.

use der::{Any, AnyRef, Decode, Encode, Tag};
use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error;
use pkcs12::safe_bag::SafeContents;
use pkcs12::{AuthenticatedSafe, PKCS_12_PKCS8_KEY_BAG_OID, Pfx};

use super::{Passwords, SEQUENCE, Store, StoreError, encryption};

/// How BouncyCastle starts a file: a sequence without a length, which BER allows and DER does not.
const INDEFINITE_LENGTH: [u8; 2] = [SEQUENCE, 0x80];

pub(super) fn read(bytes: &[u8], passwords: Passwords<'_>) -> Result<Store, StoreError> {
    if bytes.starts_with(&INDEFINITE_LENGTH) {
        return Err(unsupported("it is encoded in BER"));
    }
    let password = passwords.store.or(passwords.key).unwrap_or_default();
    let (archive, locked_keys) = match Pkcs12Archive::from_pkcs12(bytes, password) {
        // The MAC has been checked by now. `p12-keystore` knows only one password, but Java's API
        // can give a key its own.
        Err(Error::Pkcs5Error(_) | Error::UnpadError | Error::InvalidPrivateKey) => {
            let (rest, keys) = split_off_keys(bytes).map_err(|_| StoreError::Malformed)?;
            (Pkcs12Archive::from_pkcs12(&rest, password), keys)
        }
        archive => (archive, Vec::new()),
    };
    let archive = archive.map_err(|error| match error {
        Error::MacError(_) | Error::Pkcs5Error(_) | Error::UnpadError => StoreError::StorePassword,
        Error::UnsupportedEncryptionScheme
        | Error::UnsupportedMacAlgorithm
        | Error::InvalidParameters => unsupported("it is protected with an unusual algorithm"),
        _ => StoreError::Malformed,
    })?;
    let (mut store, has_key) = (Store::default(), archive.keys.len() + locked_keys.len() > 0);
    for bag in &archive.certs {
        // OpenSSL does not write Java's trust mark. In a file without keys, no certificate has
        // another use.
        let is_trusted = bag.trusted || bag.local_key_id.is_some() || !has_key;
        store.add_certificate(bag.cert.as_der(), is_trusted)?;
    }
    if let Some(password) = passwords.key {
        store.keys.extend(archive.keys.iter().map(|bag| bag.key.as_der().to_vec()));
        for key in locked_keys {
            store.keys.push(encryption::decrypt_key(&key, password)?);
        }
    }
    Ok(store)
}

/// Returns the file without its MAC and the parts that hold encrypted keys, and those keys.
fn split_off_keys(bytes: &[u8]) -> der::Result<(Vec<u8>, Vec<Vec<u8>>)> {
    let mut file = Pfx::from_der(bytes)?;
    let (mut rest, mut keys) = (AuthenticatedSafe::new(), Vec::new());
    for part in AuthenticatedSafe::from_der(file.auth_safe.content.value())? {
        // An encrypted part is not a list of bags.
        let mut bags = SafeContents::from_der(part.content.value()).unwrap_or_default();
        bags.retain(|bag| bag.bag_id == PKCS_12_PKCS8_KEY_BAG_OID);
        if bags.is_empty() {
            rest.push(part);
        }
        for bag in bags {
            keys.push(AnyRef::from_der(&bag.bag_value)?.value().to_vec());
        }
    }
    (file.auth_safe.content, file.mac_data) = (Any::new(Tag::OctetString, rest.to_der()?)?, None);
    Ok((file.to_der()?, keys))
}

fn unsupported(reason: &str) -> StoreError {
    StoreError::Unsupported(format!(
        "{reason}, which is not supported in PKCS12: convert it with `keytool -importkeystore \
         -srckeystore OLD -srcstoretype PKCS12 -destkeystore NEW -deststoretype JKS`"
    ))
}
