//! Java's JKS format: a list of entries and a SHA-1 checksum that depends on the password.
//!
//! The `jks` crate is not used because it rejects passwords with characters outside ASCII.

use der::{AnyRef, Decode};
use ring::digest::{Digest, SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::{Passwords, Store, StoreError};

pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
pub(super) const JCEKS_MAGIC: [u8; 4] = [0xce; 4];

const SHA1_BYTES: usize = 20;
/// The constant that the format hashes between the password and the contents.
const CHECKSUM_SALT: &[u8] = b"Mighty Aphrodite";
const PRIVATE_KEY_ENTRY: u32 = 1;
const CERTIFICATE_ENTRY: u32 = 2;

pub(super) fn read(bytes: &[u8], passwords: Passwords<'_>) -> Result<Store, StoreError> {
    let (body, checksum) = bytes.split_last_chunk::<SHA1_BYTES>().ok_or(StoreError::Malformed)?;
    // Parse first, so that a truncated file is not reported as a wrong password.
    let entries = Input { rest: body, version: 0 }.entries().ok_or(StoreError::Malformed)?;
    let is_intact = |password| sha1(&[&utf16(password), CHECKSUM_SALT, body]).as_ref() == checksum;
    if !passwords.store.is_none_or(is_intact) {
        return Err(StoreError::StorePassword);
    }
    let mut store = Store::default();
    for Entry { key, chain } in entries {
        if let Some((key, password)) = key.zip(passwords.key) {
            store.keys.push(decrypt_key(key, password)?);
        }
        for (index, certificate) in chain.into_iter().enumerate() {
            store.add_certificate(certificate, index == 0)?;
        }
    }
    Ok(store)
}

/// An encrypted private key with its chain, or one trusted certificate.
struct Entry<'a> {
    key: Option<&'a [u8]>,
    chain: Vec<&'a [u8]>,
}

struct Input<'a> {
    rest: &'a [u8],
    version: u32,
}

impl<'a> Input<'a> {
    fn entries(mut self) -> Option<Vec<Entry<'a>>> {
        self.take(MAGIC.len())?;
        self.version = self.number().filter(|version| matches!(version, 1 | 2))?;
        // Each entry consumes input, so a false count allocates nothing.
        let entries = (0..self.number()?).map(|_| self.entry()).collect::<Option<_>>()?;
        self.rest.is_empty().then_some(entries)
    }

    fn entry(&mut self) -> Option<Entry<'a>> {
        let (kind, _alias, _created) = (self.number()?, self.text()?, self.take(8)?);
        let (key, count) = match kind {
            PRIVATE_KEY_ENTRY => (Some(self.bytes()?), self.number()?),
            CERTIFICATE_ENTRY => (None, 1),
            _ => return None,
        };
        Some(Entry { key, chain: (0..count).map(|_| self.certificate()).collect::<Option<_>>()? })
    }

    fn certificate(&mut self) -> Option<&'a [u8]> {
        if self.version == 2 {
            let _type = self.text()?;
        }
        self.bytes()
    }

    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.rest.split_off(..count)
    }

    fn number(&mut self) -> Option<u32> {
        self.take(4)?.try_into().ok().map(u32::from_be_bytes)
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.number()?.try_into().ok()?;
        self.take(length)
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        let length = u16::from_be_bytes(self.take(2)?.try_into().ok()?);
        self.take(length.into())
    }
}

/// Decrypts a key: a salt, the key XORed with a chain of SHA-1 digests, and a checksum.
fn decrypt_key(info: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    // An `EncryptedPrivateKeyInfo` (RFC 5958).
    let info = Vec::<AnyRef<'_>>::from_der(info).map_err(|_| StoreError::Malformed)?;
    let [_algorithm, data] = info[..] else { return Err(StoreError::Malformed) };
    let parts = data.value().split_at_checked(SHA1_BYTES);
    let (salt, rest) = parts.ok_or(StoreError::Malformed)?;
    let (encrypted, checksum) =
        rest.split_last_chunk::<SHA1_BYTES>().ok_or(StoreError::Malformed)?;
    let (password, mut key) = (utf16(password), Vec::with_capacity(encrypted.len()));
    let mut stream = sha1(&[&password, salt]);
    for block in encrypted.chunks(SHA1_BYTES) {
        key.extend(block.iter().zip(stream.as_ref()).map(|(byte, mask)| byte ^ mask));
        stream = sha1(&[&password, stream.as_ref()]);
    }
    if sha1(&[&password, &key]).as_ref() != checksum {
        return Err(StoreError::KeyPassword);
    }
    Ok(key)
}

/// A password as UTF-16 code units, big-endian.
fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn sha1(parts: &[&[u8]]) -> Digest {
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &parts.concat())
}
