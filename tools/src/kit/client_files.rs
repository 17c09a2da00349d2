//! Writes a user's client files, and other files that hold secrets.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use ottla_sasl::{ScramMechanism, scram_jaas_config};

use super::Stop;

/// What a client needs to log in with SCRAM.
pub(crate) struct ClientFiles<'a> {
    pub(crate) bootstrap: &'a str,
    /// `SASL_SSL` or `SASL_PLAINTEXT`.
    pub(crate) protocol: &'a str,
    pub(crate) mechanism: ScramMechanism,
    pub(crate) user: &'a str,
    pub(crate) password: &'a str,
    /// The `ssl.truststore.*` settings; none if the system's authorities are trusted.
    pub(crate) java_trust: &'a [(&'static str, String)],
    /// The absolute path of a PEM file with the CA's certificate. librdkafka's files have one line
    /// per setting, which PEM does not fit in.
    pub(crate) ca_path: Option<&'a Path>,
}

impl ClientFiles<'_> {
    /// The paths of `USER.properties`, for Java and Ottla, and `USER.conf`, for librdkafka.
    pub(crate) fn paths(&self, dir: &Path) -> [PathBuf; 2] {
        ["properties", "conf"].map(|extension| dir.join(format!("{}.{extension}", self.user)))
    }

    /// Writes both files and returns their [paths](Self::paths).
    ///
    /// # Errors
    /// A file cannot be written.
    pub(crate) fn write(&self, dir: &Path) -> Result<[PathBuf; 2], Stop> {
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
        let (paths, texts) = (self.paths(dir), [properties_text(&java), librdkafka]);
        paths.iter().zip(texts).try_for_each(|(to, text)| replace_private(to, &text))?;
        Ok(paths)
    }
}

/// A password with 122 random bits, from the operating system's generator.
pub(crate) fn new_password() -> String {
    uuid::Uuid::new_v4().simple().to_string()
}

/// Formats a Java property file, which is ASCII.
pub(crate) fn properties_text(pairs: &[(&str, &str)]) -> String {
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

/// Creates or replaces a file that only its owner can read. A reader sees the old or the new file,
/// never a part.
///
/// # Errors
/// The file cannot be written.
pub(crate) fn write_private(path: &Path, text: &str) -> Result<(), Stop> {
    write_like(path, text, None)
}

/// Like [`write_private`], but keeps the file's owner, group and group permissions, because root
/// may replace a file that a service reads.
///
/// # Errors
/// The file cannot be written, or cannot be given to its owner.
pub(crate) fn replace_private(path: &Path, text: &str) -> Result<(), Stop> {
    write_like(path, text, fs::metadata(path).ok().as_ref())
}

fn write_like(path: &Path, text: &str, old: Option<&fs::Metadata>) -> Result<(), Stop> {
    let unfinished = path.with_added_extension(uuid::Uuid::new_v4().simple().to_string());
    let write = || -> io::Result<()> {
        let mut file =
            File::options().write(true).create_new(true).mode(0o600).open(&unfinished)?;
        if let Some(old) = old {
            let group = (old.mode() & 0o060 != 0).then(|| old.gid());
            fchown(&file, Some(old.uid()), group)?;
            file.set_permissions(PermissionsExt::from_mode(old.mode() & 0o660))?;
        }
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&unfinished, path)
    };
    write().map_err(|error| {
        // It may never have been created.
        _ = fs::remove_file(&unfinished);
        Stop::error(format!("cannot write {}: {error}", path.display()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_file_keeps_its_owner_and_group() {
        let file = tempfile::NamedTempFile::new().unwrap();
        if rustix::process::geteuid().is_root() {
            fchown(&file, Some(65_534), Some(65_533)).unwrap();
        }
        fs::set_permissions(&file, PermissionsExt::from_mode(0o644)).unwrap();
        let old = fs::metadata(&file).unwrap();
        replace_private(file.path(), "new").unwrap();
        let new = fs::metadata(&file).unwrap();
        assert_eq!((new.uid(), new.gid(), new.mode() & 0o777), (old.uid(), old.gid(), 0o640));
        assert_eq!(fs::read_to_string(&file).unwrap(), "new");
    }

    #[test]
    fn a_property_file_is_private_and_reads_back() {
        let dir = tempfile::tempdir().unwrap();
        let (path, value) = (dir.path().join("a.properties"), "a\\b \"c\"\nü€#=");
        write_private(&path, &properties_text(&[("key", value)])).unwrap();
        assert_eq!(ottla_config::read_properties(&path).unwrap(), [("key".into(), value.into())]);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
