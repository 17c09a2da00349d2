//! The files with which clients log in as a user.

use std::path::{Path, PathBuf};

use ottla_sasl::{ScramMechanism, scram_jaas_config};

/// What a client needs to log in with SCRAM.
pub struct ClientFiles<'a> {
    /// The bootstrap servers.
    pub bootstrap: &'a str,
    /// `SASL_SSL` or `SASL_PLAINTEXT`.
    pub protocol: &'a str,
    /// The mechanism to log in with.
    pub mechanism: ScramMechanism,
    /// The user's name.
    pub user: &'a str,
    /// The user's password.
    pub password: &'a str,
    /// The `ssl.truststore.*` settings; none if the system's authorities are trusted.
    pub java_trust: &'a [(&'static str, String)],
    /// The absolute path of a PEM file with the CA's certificate. librdkafka's files have one line
    /// per setting, which PEM does not fit in.
    pub ca_path: Option<&'a Path>,
}

impl ClientFiles<'_> {
    /// The paths of `USER.properties`, for Java and Ottla, and `USER.conf`, for librdkafka.
    pub fn paths(&self, dir: &Path) -> [PathBuf; 2] {
        ["properties", "conf"].map(|extension| dir.join(format!("{}.{extension}", self.user)))
    }

    /// The contents of the files at [`Self::paths`].
    pub fn texts(&self) -> [String; 2] {
        let Self { bootstrap, protocol, user, password, .. } = *self;
        let (mechanism, jaas) = (self.mechanism.name(), scram_jaas_config(user, password));
        let mut java = vec![
            ("bootstrap.servers", bootstrap),
            ("security.protocol", protocol),
            ("sasl.mechanism", mechanism),
            ("sasl.jaas.config", jaas.as_str()),
        ];
        java.extend(self.java_trust.iter().map(|(key, value)| (*key, value.as_str())));
        let trust = self.ca_path.map(|path| format!("ssl.ca.location={}\n", path.display()));
        let librdkafka = format!(
            "bootstrap.servers={bootstrap}\nsecurity.protocol={}\nsasl.mechanisms={mechanism}\n\
             sasl.username={user}\nsasl.password={password}\n{}",
            protocol.to_ascii_lowercase(),
            trust.unwrap_or_default()
        );
        [properties_text(&java), librdkafka]
    }
}

/// A password with 122 random bits, from the operating system's generator.
#[expect(clippy::disallowed_methods, reason = "a password must not follow from a seed")]
pub fn new_password() -> String {
    uuid::Uuid::new_v4().simple().to_string()
}

/// Formats a Java property file, which is ASCII.
pub fn properties_text(pairs: &[(&str, &str)]) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(b'\\') => "\\\\".to_owned(),
        Ok(b'\n') => "\\n".to_owned(),
        Ok(byte @ b' '..=b'~') => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    let line = |(key, value): &(&str, &str)| {
        format!("{key}={}\n", value.encode_utf16().map(escape).collect::<String>())
    };
    pairs.iter().map(line).collect()
}
