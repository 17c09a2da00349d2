//! The `ssl.*` settings of one listener or client, and the contents of the files that they name.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read};
use std::path::Path;

use crate::error::ConfigError;

/// The limit for one file. A system's bundle of CAs has about 200 KB.
const MAX_FILE_BYTES: u64 = 8 << 20;

/// The keys that supply a private key: Java's names, then librdkafka's.
pub(crate) const PRIVATE_KEYS: [&str; 4] =
    ["ssl.keystore.location", "ssl.keystore.key", "ssl.key.location", "ssl.key.pem"];
/// The keys that supply a certificate chain apart from its private key.
pub(crate) const CHAINS: [&str; 3] =
    ["ssl.keystore.certificate.chain", "ssl.certificate.location", "ssl.certificate.pem"];
/// The keys that supply trusted certificates.
pub(crate) const TRUST_STORES: [&str; 4] =
    ["ssl.truststore.location", "ssl.truststore.certificates", "ssl.ca.location", "ssl.ca.pem"];

pub(crate) const HOST_CHECK: &str = "ssl.endpoint.identification.algorithm";

const OTHERS: [&str; 15] = [
    "enable.ssl.certificate.verification",
    "ssl.allow.dn.changes",
    "ssl.allow.san.changes",
    "ssl.cipher.suites",
    "ssl.client.auth",
    "ssl.crl.location",
    "ssl.enabled.protocols",
    HOST_CHECK,
    "ssl.engine.factory.class",
    "ssl.key.password",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.principal.mapping.rules",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

#[derive(Clone, PartialEq, Eq)]
struct Setting {
    /// The key as the user wrote it.
    key: String,
    value: String,
}

/// The TLS settings of one listener or client, by their names without a listener prefix.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TlsSettings {
    values: BTreeMap<&'static str, Setting>,
}

impl fmt::Debug for TlsSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The values include passwords.
        f.debug_list().entries(self.values.keys()).finish()
    }
}

impl TlsSettings {
    /// Collects the settings. For a name such as `ssl.keystore.location`, `lookup` returns the key
    /// that applies, which may have a listener prefix, and its value.
    pub fn collect<'a>(lookup: impl Fn(&str) -> Option<(String, &'a str)>) -> Self {
        let names = PRIVATE_KEYS.into_iter().chain(CHAINS).chain(TRUST_STORES).chain(OTHERS);
        let values = names.filter_map(|name| {
            let (key, value) = lookup(name)?;
            Some((name, Setting { key, value: value.trim().to_owned() }))
        });
        Self { values: values.collect() }
    }

    /// Replaces each value for whose key `read` has a current one.
    ///
    /// # Errors
    /// `read` fails for a key.
    pub fn refreshed(
        mut self,
        read: impl Fn(&str) -> Option<Result<String, String>>,
    ) -> Result<Self, ConfigError> {
        for Setting { key, value } in self.values.values_mut() {
            if let Some(text) = read(key) {
                *value = text.map_err(|why| ConfigError::new(key.as_str(), why))?.trim().to_owned();
            }
        }
        Ok(self)
    }

    /// Reads the files that the settings name. Blocks.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn read_files(self) -> Result<Inputs, ConfigError> {
        self.with_files(|name, path| match name {
            "ssl.ca.location" if path.is_dir() => read_ca_directory(path).map(Vec::from),
            _ => read_file(path),
        })
    }

    /// Takes the contents of each file from `read`, which is given the setting's name and value.
    ///
    /// # Errors
    /// `read` fails.
    pub fn with_files(
        self,
        read: impl Fn(&str, &Path) -> io::Result<Vec<u8>>,
    ) -> Result<Inputs, ConfigError> {
        let mut contents = BTreeMap::new();
        for name in PRIVATE_KEYS.into_iter().chain(CHAINS).chain(TRUST_STORES) {
            let Some(value) = self.get(name) else { continue };
            let bytes = if is_file(name) { read(name, Path::new(value)) } else { Ok(value.into()) };
            let unreadable = |error| self.error(name, format!("cannot read {value}: {error}"));
            contents.insert(name, bytes.map_err(unreadable)?);
        }
        Ok(Inputs { settings: self, contents })
    }

    /// The value of a setting, unless it is empty.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(|it| it.value.as_str()).filter(|value| !value.is_empty())
    }

    /// Whether a setting is present with an empty value.
    pub(crate) fn is_emptied(&self, name: &str) -> bool {
        self.values.get(name).is_some_and(|it| it.value.is_empty())
    }

    pub(crate) fn is(&self, name: &str, word: &str) -> bool {
        self.get(name).is_some_and(|value| value.eq_ignore_ascii_case(word))
    }

    /// The key that supplies a setting, as the user wrote it.
    pub(crate) fn key<'a>(&'a self, name: &'a str) -> &'a str {
        self.values.get(name).map_or(name, |it| &it.key)
    }

    /// Describes the store that a setting supplies, without revealing an inline one.
    pub(crate) fn place(&self, name: &str) -> String {
        match self.get(name).filter(|_| is_file(name)) {
            Some(path) => path.to_owned(),
            None => format!("the text of {}", self.key(name)),
        }
    }

    pub(crate) fn error(&self, name: &str, reason: impl Into<String>) -> ConfigError {
        ConfigError::new(self.key(name), reason)
    }
}

/// Everything that a TLS configuration is made from. It has changed if two of these differ.
#[derive(Clone, PartialEq, Eq)]
pub struct Inputs {
    pub(crate) settings: TlsSettings,
    /// The contents of each store, from its file or from the setting itself.
    pub(crate) contents: BTreeMap<&'static str, Vec<u8>>,
}

impl Inputs {
    /// The name of each setting that names a file, with the file's contents.
    pub fn files(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let all = self.contents.iter().map(|(name, contents)| (*name, contents.as_slice()));
        all.filter(|(name, _)| is_file(name))
    }
}

fn is_file(name: &str) -> bool {
    name.ends_with(".location")
}

/// Returns the PEM certificates of a directory. As in OpenSSL, only files that are named by a
/// subject's hash are trusted, such as `5ad8a5d6.0`. Blocks.
///
/// # Errors
/// There is no such file, or one cannot be read.
pub fn read_ca_directory(directory: &Path) -> io::Result<String> {
    let is_hashed = |name: &str| {
        name.split_once('.').is_some_and(|(hash, index)| {
            hash.len() == 8 && u32::from_str_radix(hash, 16).is_ok() && index.parse::<u32>().is_ok()
        })
    };
    let mut text = String::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        // The link to a removed certificate may be left dangling.
        if entry.file_name().to_str().is_some_and(is_hashed) && entry.path().exists() {
            text += &String::from_utf8_lossy(&read_file(&entry.path())?);
            text.push('\n');
        }
        if text.len() as u64 > MAX_FILE_BYTES {
            return Err(io::Error::other("it is too large to be a store"));
        }
    }
    if text.is_empty() {
        return Err(io::Error::other("name a file, or run `openssl rehash` on this directory"));
    }
    Ok(text)
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a pipe or a device could block for ever.
    if !std::fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other("it is too large to be a store"));
    }
    Ok(bytes)
}
