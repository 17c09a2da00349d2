//! Password-based encryption: PBES2 (RFC 8018), which current tools write, and the schemes of
//! PKCS#12 (RFC 7292), which Java 8 and OpenSSL 1 write.

use std::num::NonZeroU32;

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit};
use ring::{digest, hmac, pbkdf2};

use super::{StoreError, utf16};
use crate::der::{self, Element, Reader};

/// Java's limit too. It bounds the time that a damaged file can cost.
const MAX_ITERATIONS: u32 = 5_000_000;
const PBES2: &str = "1.2.840.113549.1.5.13";
const PBKDF2: &str = "1.2.840.113549.1.5.12";

/// Decrypts with a key and an IV; `None` if the padding is wrong.
type Cipher = fn(&[u8], &[u8], Vec<u8>) -> Option<Vec<u8>>;

/// What PKCS#12 derives from a password (RFC 7292, B.3).
#[derive(Clone, Copy)]
enum Purpose {
    Key = 1,
    Iv = 2,
    Mac = 3,
}

/// The parameters of a key derivation.
struct Stretch<'a> {
    salt: &'a [u8],
    iterations: NonZeroU32,
}

impl<'a> Stretch<'a> {
    fn read(fields: &mut Reader<'a>) -> Result<Self, StoreError> {
        let salt = fields.contents(der::OCTET_STRING);
        let count = if fields.is_empty() { Some(1) } else { fields.number() };
        let count = count.filter(|count| *count <= MAX_ITERATIONS).and_then(NonZeroU32::new);
        let (salt, iterations) = salt.zip(count).ok_or(StoreError::Malformed)?;
        Ok(Self { salt, iterations })
    }

    /// The key derivation of PKCS#12 (RFC 7292, B.2).
    fn derive(
        &self,
        hash: &'static digest::Algorithm,
        password: &str,
        purpose: Purpose,
        length: usize,
    ) -> Vec<u8> {
        let block = hash.block_len();
        let fill = |bytes: &[u8]| -> Vec<u8> {
            bytes.iter().copied().cycle().take(bytes.len().next_multiple_of(block)).collect()
        };
        let terminated = [utf16(password), vec![0, 0]].concat();
        let (mut input, mut output) = ([fill(self.salt), fill(&terminated)].concat(), Vec::new());
        while output.len() < length {
            let first = [vec![purpose as u8; block], input.clone()].concat();
            let mut round = digest::digest(hash, &first);
            for _ in 1..self.iterations.get() {
                round = digest::digest(hash, round.as_ref());
            }
            output.extend_from_slice(round.as_ref());
            // Add the digest, plus one, to each block of the input as a big-endian number.
            let addend = fill(round.as_ref());
            for number in input.chunks_mut(block) {
                let mut carry = 1;
                for (byte, added) in number.iter_mut().zip(&addend).rev() {
                    let sum = u16::from(*byte) + u16::from(*added) + carry;
                    (*byte, carry) = (sum as u8, sum >> 8);
                }
            }
        }
        output.truncate(length);
        output
    }
}

/// Checks the `MacData` of a PKCS#12 file.
pub(super) fn check_mac(
    mut mac: Reader<'_>,
    password: &str,
    contents: &[u8],
) -> Result<(), StoreError> {
    let mut info = sequence(&mut mac)?;
    let algorithm = match identifier(&mut sequence(&mut info)?)?.as_str() {
        "1.3.14.3.2.26" => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
        "2.16.840.1.101.3.4.2.1" => hmac::HMAC_SHA256,
        "2.16.840.1.101.3.4.2.2" => hmac::HMAC_SHA384,
        "2.16.840.1.101.3.4.2.3" => hmac::HMAC_SHA512,
        other => return Err(unsupported(other)),
    };
    let expected = info.contents(der::OCTET_STRING).ok_or(StoreError::Malformed)?;
    let hash = algorithm.digest_algorithm();
    let key = Stretch::read(&mut mac)?.derive(hash, password, Purpose::Mac, hash.output_len());
    let verified = hmac::verify(&hmac::Key::new(algorithm, &key), contents, expected);
    verified.map_err(|_| StoreError::StorePassword)
}

/// Decrypts an `EncryptedPrivateKeyInfo` (RFC 5958).
pub(super) fn decrypt_key(info: &Element<'_>, password: &str) -> Result<Vec<u8>, StoreError> {
    let mut fields = info.children();
    let algorithm = sequence(&mut fields)?;
    let encrypted = fields.any().and_then(|it| it.octets()).ok_or(StoreError::Malformed)?;
    decrypt(algorithm, password, encrypted)?.ok_or(StoreError::KeyPassword)
}

/// Decrypts an ASN.1 sequence with the scheme that `algorithm` identifies. Returns `None` if the
/// password is wrong.
pub(super) fn decrypt(
    mut algorithm: Reader<'_>,
    password: &str,
    encrypted: Vec<u8>,
) -> Result<Option<Vec<u8>>, StoreError> {
    let (scheme, mut parameters) = (identifier(&mut algorithm)?, sequence(&mut algorithm)?);
    let decrypted = if scheme == PBES2 {
        decrypt_pbes2(parameters, password, encrypted)?
    } else {
        let (cipher, key_bytes): (Cipher, usize) = match scheme.as_str() {
            "1.2.840.113549.1.12.1.3" => (in_cbc::<des::TdesEde3>, 24),
            "1.2.840.113549.1.12.1.4" => (in_cbc::<des::TdesEde2>, 16),
            "1.2.840.113549.1.12.1.5" => (in_cbc::<rc2::Rc2>, 16),
            "1.2.840.113549.1.12.1.6" => (in_cbc::<rc2::Rc2>, 5),
            other => return Err(unsupported(other)),
        };
        let (stretch, sha1) = (Stretch::read(&mut parameters)?, &digest::SHA1_FOR_LEGACY_USE_ONLY);
        let key = stretch.derive(sha1, password, Purpose::Key, key_bytes);
        cipher(&key, &stretch.derive(sha1, password, Purpose::Iv, 8), encrypted)
    };
    // One wrong password in 256 yields valid padding.
    Ok(decrypted.filter(|bytes| {
        Reader::new(bytes).take(der::SEQUENCE).is_some_and(|it| it.whole.len() == bytes.len())
    }))
}

fn decrypt_pbes2(
    mut parameters: Reader<'_>,
    password: &str,
    encrypted: Vec<u8>,
) -> Result<Option<Vec<u8>>, StoreError> {
    let (mut derivation, mut scheme) = (sequence(&mut parameters)?, sequence(&mut parameters)?);
    let function = identifier(&mut derivation)?;
    if function != PBKDF2 {
        return Err(unsupported(&function));
    }
    let mut fields = sequence(&mut derivation)?;
    let (Stretch { salt, iterations }, _key_length) =
        (Stretch::read(&mut fields)?, fields.number());
    let hash = fields.enter(der::SEQUENCE).map(|mut hash| identifier(&mut hash)).transpose()?;
    let hash = match hash.as_deref() {
        None | Some("1.2.840.113549.2.7") => pbkdf2::PBKDF2_HMAC_SHA1,
        Some("1.2.840.113549.2.9") => pbkdf2::PBKDF2_HMAC_SHA256,
        Some("1.2.840.113549.2.10") => pbkdf2::PBKDF2_HMAC_SHA384,
        Some("1.2.840.113549.2.11") => pbkdf2::PBKDF2_HMAC_SHA512,
        Some(other) => return Err(unsupported(other)),
    };
    let (cipher, key_bytes): (Cipher, usize) = match identifier(&mut scheme)?.as_str() {
        "2.16.840.1.101.3.4.1.2" => (in_cbc::<aes::Aes128>, 16),
        "2.16.840.1.101.3.4.1.22" => (in_cbc::<aes::Aes192>, 24),
        "2.16.840.1.101.3.4.1.42" => (in_cbc::<aes::Aes256>, 32),
        "1.2.840.113549.3.7" => (in_cbc::<des::TdesEde3>, 24),
        other => return Err(unsupported(other)),
    };
    let iv = scheme.contents(der::OCTET_STRING).ok_or(StoreError::Malformed)?;
    let mut key = vec![0; key_bytes];
    pbkdf2::derive(hash, iterations, salt, password.as_bytes(), &mut key);
    Ok(cipher(&key, iv, encrypted))
}

fn in_cbc<C: BlockCipherDecrypt + KeyInit>(
    key: &[u8],
    iv: &[u8],
    mut data: Vec<u8>,
) -> Option<Vec<u8>> {
    let cipher = cbc::Decryptor::<C>::new_from_slices(key, iv).ok()?;
    let length = cipher.decrypt_padded::<Pkcs7>(&mut data).ok()?.len();
    data.truncate(length);
    Some(data)
}

fn sequence<'a>(fields: &mut Reader<'a>) -> Result<Reader<'a>, StoreError> {
    fields.enter(der::SEQUENCE).ok_or(StoreError::Malformed)
}

fn identifier(fields: &mut Reader<'_>) -> Result<String, StoreError> {
    fields.contents(der::OID).map(der::dotted).ok_or(StoreError::Malformed)
}

fn unsupported(algorithm: &str) -> StoreError {
    StoreError::Unsupported(format!(
        "it is protected with the algorithm {algorithm}, which is not supported: export it again \
         with the defaults of keytool or openssl"
    ))
}
