//! Encrypted private keys (RFC 5958).
//!
//! The `pkcs8` crate decrypts only PBES2, which OpenSSL writes by default. Many JVMs cannot read
//! that, so Kafka's users have keys under the schemes of PKCS#12 (RFC 7292, appendix C). No crate
//! offers those for a single key, so this file joins `pkcs12`'s key derivation to the ciphers.

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit};
use der::{Any, Decode};
use pkcs5::pbes2::{PBES2_OID, Parameters};
use pkcs8::{ObjectIdentifier, PrivateKeyInfoRef};
use pkcs12::kdf::{Pkcs12KeyType, derive_key_utf8};
use pkcs12::pbe_params::{EncryptedPrivateKeyInfo, Pkcs12PbeParams};
use sha1::Sha1;

use super::StoreError;

/// Java's limit too. It bounds the time that a damaged file can cost.
const MAX_ITERATIONS: u32 = 5_000_000;
const IV_BYTES: usize = 8;

/// Decrypts with a key and an IV; `None` if the padding is wrong.
type Cipher = fn(&[u8], &[u8], &[u8]) -> Option<Vec<u8>>;

/// Decrypts an `EncryptedPrivateKeyInfo`.
pub(super) fn decrypt_key(info: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let info = EncryptedPrivateKeyInfo::from_der(info).map_err(|_| StoreError::Malformed)?;
    let (scheme, encrypted) = (info.encryption_algorithm.oid, info.encrypted_data.as_bytes());
    let parameters = info.encryption_algorithm.parameters.as_ref().ok_or(StoreError::Malformed)?;
    let key = if scheme == PBES2_OID {
        let is_bounded = |it: &Parameters| {
            it.kdf.pbkdf2().is_some_and(|kdf| kdf.iteration_count <= MAX_ITERATIONS)
        };
        let parameters = parameters.decode_as::<Parameters>().ok().filter(is_bounded);
        parameters.ok_or_else(unsupported)?.decrypt(password, encrypted).ok()
    } else {
        decrypt_pkcs12(scheme, parameters, password, encrypted)?
    };
    // One wrong password in 256 yields valid padding.
    key.filter(|key| PrivateKeyInfoRef::from_der(key).is_ok()).ok_or(StoreError::KeyPassword)
}

/// Returns `None` if the password is wrong.
fn decrypt_pkcs12(
    scheme: ObjectIdentifier,
    parameters: &Any,
    password: &str,
    encrypted: &[u8],
) -> Result<Option<Vec<u8>>, StoreError> {
    let (cipher, key_bytes): (Cipher, usize) = match scheme.to_string().as_str() {
        "1.2.840.113549.1.12.1.3" => (in_cbc::<des::TdesEde3>, 24),
        "1.2.840.113549.1.12.1.4" => (in_cbc::<des::TdesEde2>, 16),
        "1.2.840.113549.1.12.1.5" => (in_cbc::<rc2::Rc2>, 16),
        "1.2.840.113549.1.12.1.6" => (in_cbc::<rc2::Rc2>, 5),
        _ => return Err(unsupported()),
    };
    let is_bounded = |it: &Pkcs12PbeParams| it.iterations.unsigned_abs() <= MAX_ITERATIONS;
    let parameters = parameters.decode_as::<Pkcs12PbeParams>().ok().filter(is_bounded);
    let Pkcs12PbeParams { salt, iterations } = parameters.ok_or(StoreError::Malformed)?;
    let derive = |purpose, length| {
        derive_key_utf8::<Sha1>(password, salt.as_bytes(), purpose, iterations, length).ok()
    };
    let key = derive(Pkcs12KeyType::EncryptionKey, key_bytes);
    Ok(key
        .zip(derive(Pkcs12KeyType::Iv, IV_BYTES))
        .and_then(|(key, iv)| cipher(&key, &iv, encrypted)))
}

fn in_cbc<C: BlockCipherDecrypt + KeyInit>(key: &[u8], iv: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    let cipher = cbc::Decryptor::<C>::new_from_slices(key, iv).ok()?;
    cipher.decrypt_padded::<Pkcs7>(&mut data.to_vec()).ok().map(<[u8]>::to_vec)
}

fn unsupported() -> StoreError {
    let reason = "the private key is encrypted with an unsupported algorithm: convert it with \
                  `openssl pkcs8 -topk8 -in OLD -out NEW`";
    StoreError::Unsupported(reason.to_owned())
}
