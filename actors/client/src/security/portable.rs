//! Security settings that are read on one machine and used on another.
//!
//! They carry the contents of their key stores. The machine that uses them reads none of its own
//! files or variables, so their sender cannot borrow its identity or learn its secrets.

use std::collections::BTreeMap;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use ottla_sasl::{Credentials, TokenSource};
use ottla_tls::TlsSettings;

use super::{Security, SecurityError, properties_of_file, protocol, uses_sasl};

/// The key that holds the contents of the file that `key` names.
fn contents_key(key: &str) -> String {
    format!("{key}.base64")
}

fn tls_settings(properties: &BTreeMap<String, String>) -> TlsSettings {
    TlsSettings::collect(|key| Some((key.to_owned(), properties.get(key)?.as_str())))
}

impl Security {
    /// Reads the security settings of a client property file, with the files that they name.
    ///
    /// # Errors
    /// A file cannot be read, or [`Self::from_portable`] would fail.
    #[doc(hidden)]
    pub fn portable_from_file(
        path: impl AsRef<Path>,
    ) -> Result<BTreeMap<String, String>, SecurityError> {
        let mut properties = properties_of_file(path.as_ref())?.security_values()?;
        let inputs = tls_settings(&properties).read_files()?;
        for (key, contents) in inputs.files() {
            properties.insert(contents_key(key), BASE64_STANDARD.encode(contents));
        }
        Self::from_portable(&properties)?;
        Ok(properties)
    }

    /// Uses the result of [`Self::portable_from_file`]. Blocks while it decrypts key stores.
    ///
    /// # Errors
    /// A value is invalid, or names a file whose contents are not included.
    #[doc(hidden)]
    pub fn from_portable(properties: &BTreeMap<String, String>) -> Result<Self, SecurityError> {
        let protocol = protocol(properties.get(super::PROTOCOL).map(String::as_str))?;
        let mut security = Self::default();
        if uses_sasl(protocol) {
            let get = |key: &str| properties.get(key).cloned();
            let credentials = Credentials::from_properties(&get, || Ok(None))?;
            check_token_source(&credentials)?;
            security = security.with_login(credentials)?;
        }
        if protocol.uses_tls() {
            let inputs = tls_settings(properties).with_files(|key, _| {
                let text = properties.get(&contents_key(key));
                let contents = text.and_then(|text| BASE64_STANDARD.decode(text).ok());
                contents.ok_or_else(|| std::io::Error::other("its contents were not sent"))
            })?;
            let connector = inputs.decode()?.connector()?;
            security = security.with_tls(move || connector.clone());
        }
        Ok(security)
    }
}

fn check_token_source(credentials: &Credentials) -> Result<(), SecurityError> {
    match credentials.token_source() {
        Some(TokenSource::File(_)) => Err(SecurityError::new(
            "sasl.oauthbearer.token.endpoint.url",
            "brokers do not read a token from a file: name a token endpoint",
        )),
        Some(TokenSource::Endpoint(it)) if it.tls.iter().any(|it| it.0.ends_with(".location")) => {
            Err(SecurityError::new(
                "sasl.jaas.config",
                "brokers do not read its stores from files: use ssl.truststore.certificates",
            ))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(pairs: &[(&str, &str)]) -> String {
        let owned = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        Security::from_portable(&owned.collect()).unwrap_err().reason
    }

    #[test]
    fn portable_settings_cannot_name_a_local_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        for key in ["ssl.keystore.location", "ssl.truststore.location", "ssl.ca.location"] {
            assert!(refusal(&[("security.protocol", "SSL"), (key, path)]).contains("not sent"));
        }
        let jaas = format!(
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
             clientId=\"a\" clientSecret=\"b\" ssl.keystore.location=\"{path}\";"
        );
        for url in [format!("file:{path}").as_str(), "https://localhost/token"] {
            let reason = refusal(&[
                ("security.protocol", "SASL_PLAINTEXT"),
                ("sasl.mechanism", "OAUTHBEARER"),
                ("sasl.jaas.config", &jaas),
                ("sasl.oauthbearer.token.endpoint.url", url),
            ]);
            assert!(reason.starts_with("brokers do not read"), "{reason}");
        }
    }
}
