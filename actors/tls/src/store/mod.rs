//! Key stores and trust stores. The format is recognised by content, because `keytool` writes
//! PKCS#12 even into a file named `.jks`, and Kafka then reads it as type JKS.

#[cfg(feature = "pkcs12")]
mod encryption;
mod jks;
pub(crate) mod pem;
#[cfg(feature = "pkcs12")]
mod pkcs12;

use crate::certificate::Certificate;

/// The first byte of an ASN.1 sequence.
const SEQUENCE: u8 = 0x30;

/// The passwords of a store.
#[derive(Clone, Copy, Default)]
pub struct Passwords<'a> {
    /// The password of the file. As in Java, its integrity is not checked without one.
    pub store: Option<&'a str>,
    /// The password of the private keys; `None` skips the keys, as for a trust store.
    pub key: Option<&'a str>,
}

/// Why a store cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The store's password is wrong or missing.
    #[error("the store's password is wrong or missing")]
    StorePassword,
    /// A private key's password is wrong or missing.
    #[error("the private key's password is wrong or missing")]
    KeyPassword,
    /// The contents are cut short or are not a store.
    #[error("it is not a complete JKS, PKCS12 or PEM store")]
    Malformed,
    /// The store uses a format or cipher that Ottla lacks; says which, and what to do.
    #[error("{0}")]
    Unsupported(String),
}

/// The decrypted contents of a store.
#[derive(Default)]
pub struct Store {
    /// The private keys in DER: PKCS#8, PKCS#1 or SEC 1.
    pub(crate) keys: Vec<Vec<u8>>,
    /// All certificates, in the order of the file.
    pub(crate) certificates: Vec<Certificate>,
    /// The certificates that count when the store is used as a trust store. As in Java, those that
    /// only complete a key's chain do not.
    pub(crate) trusted: Vec<Certificate>,
}

impl Store {
    /// Reads a store in JKS, PKCS#12 or PEM format, or a single certificate in DER.
    ///
    /// # Errors
    /// A password is wrong, or the contents cannot be used.
    pub fn read(bytes: &[u8], passwords: Passwords<'_>) -> Result<Self, StoreError> {
        if bytes.starts_with(&jks::MAGIC) {
            return jks::read(bytes, passwords);
        }
        if bytes.starts_with(&jks::JCEKS_MAGIC) {
            let reason = "JCEKS is not supported: convert the store with `keytool -importkeystore \
                          -deststoretype PKCS12`";
            return Err(StoreError::Unsupported(reason.to_owned()));
        }
        // Text can start with the tag of a sequence, the digit 0, but not continue with a long
        // length.
        if !matches!(bytes, [SEQUENCE, 0x80..=0x84, ..]) {
            return pem::read(&String::from_utf8_lossy(bytes), passwords);
        }
        let mut store = Self::default();
        match store.add_certificate(bytes, true) {
            Ok(()) => Ok(store),
            #[cfg(feature = "pkcs12")]
            Err(_) => pkcs12::read(bytes, passwords),
            #[cfg(not(feature = "pkcs12"))]
            Err(_) => Err(needs_pkcs12("a PKCS12 store")),
        }
    }

    fn add_certificate(&mut self, bytes: &[u8], is_trusted: bool) -> Result<(), StoreError> {
        let certificate = Certificate::parse(bytes).ok_or(StoreError::Malformed)?;
        if is_trusted {
            self.trusted.push(certificate.clone());
        }
        self.certificates.push(certificate);
        Ok(())
    }
}

#[cfg(not(feature = "pkcs12"))]
fn needs_pkcs12(what: &str) -> StoreError {
    StoreError::Unsupported(format!("{what} needs the cargo feature `pkcs12` of ottla-client"))
}

#[cfg(test)]
mod tests;
