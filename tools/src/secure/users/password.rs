//! `ottla users add` and `password`: give a user a random password, and write its client files.
//!
//! The credential is stored last, so that it never exists without its password in a file.

use std::fs;
use std::path::{Path, PathBuf};

use ottla_inspect::users::{check_default_group, check_name, grant};
use ottla_metadata::acl::Acl;
use ottla_sasl::{ITERATIONS, ScramMechanism};
use serde_json::json;

use super::{credentials, existing, rights};
use crate::kit::client_files::{ClientFiles, new_password, write_client_files, write_private};
use crate::kit::{Out, ParsedArgs, Properties, Stop, absolute, block_on, check_address};

pub(super) fn run(given: &ParsedArgs, user: &str, out: &mut Out) -> Result<(), Stop> {
    check_name(user).map_err(|error| given.usage(&error.to_string()))?;
    let (acls, own) = (rights::requested(given, user)?, given.properties()?);
    let (protocol, bootstrap) = listener(given, &own)?;
    let dir = Path::new(given.value("directory")?.unwrap_or_default());
    let trust = Trust::of(&own, &dir.join(format!("{user}.ca.crt")));
    let named = own.get("sasl.mechanism").or_else(|| own.get("sasl.mechanisms"));
    let files = ClientFiles {
        bootstrap: &bootstrap,
        protocol: &protocol,
        mechanism: named.and_then(ScramMechanism::from_name).unwrap_or(ScramMechanism::Sha512),
        user,
        password: &new_password(),
        java_trust: &trust.java,
        ca_path: trust.ca_path.as_deref(),
    };
    let ([java, librdkafka], place) = (files.paths(dir), given.context_suffix());
    let mut result = json!({"user": user, "commandConfig": java, "librdkafkaConfig": librdkafka});
    let login = Login { files, trust: &trust, dir };
    let done = if given.has("add") {
        let (rights, is_super_user) = block_on(async { login.add(given, acls).await })?;
        result["rights"] = json!(rights);
        let rights = rights::summary(&rights, is_super_user);
        format!("Created the user {user}{place}.\nRights:               {rights}")
    } else {
        block_on(login.change(given))?;
        if given.may_log_in_as(user)? {
            let new = java.display();
            eprintln!(
                "NOTE this command logs in as {user}: from now on, use the settings in {new}"
            );
        }
        format!("Changed the password of {user}{place}.")
    };
    let (java, librdkafka) = (java.display(), librdkafka.display());
    let text = format!("{done}\nFor Ottla and Java:   {java}\nFor librdkafka:       {librdkafka}");
    given.report(&result, &text, out)
}

/// A new password, and the files that it goes to.
struct Login<'a> {
    files: ClientFiles<'a>,
    trust: &'a Trust,
    dir: &'a Path,
}

impl Login<'_> {
    /// Creates the user. Returns its rights, and whether it is a super user.
    async fn add(&self, given: &ParsedArgs, acls: Vec<Acl>) -> Result<(Vec<String>, bool), Stop> {
        let admin = &given.admin()?;
        let ClientFiles { user, mechanism, password, .. } = self.files;
        if !credentials(admin, user).await?.is_empty() {
            return Err(Stop::error(format!(
                "the user {user} exists, so nothing was changed: change its rights with \
                 `ottla acls`, and its password with `ottla users password`"
            )));
        }
        self.check_files()?;
        if given.has("consume") && !given.has("group") {
            check_default_group(admin, user).await?;
        }
        let granted = grant(admin, user, acls).await?;
        granted.warnings.iter().for_each(|warning| eprintln!("WARN {warning}"));
        self.write_files()?;
        if let Err(refusal) =
            admin.set_scram(user, mechanism.code(), password, *ITERATIONS.start()).await?
        {
            // After a timeout the user may yet be created, and then needs its files and rights.
            if !refusal.error.is_retriable() {
                self.remove_files();
                granted.undo(admin).await?;
            }
            return Err(Stop::error(format!("cannot create the user {user}: {refusal}")));
        }
        Ok((granted.rights, granted.is_super_user))
    }

    /// Replaces every credential of the user, so that the old password works with no mechanism.
    async fn change(mut self, given: &ParsedArgs) -> Result<(), Stop> {
        let (admin, user, password) = (given.admin()?, self.files.user, self.files.password);
        let mut credentials = existing(&admin, user).await?;
        // The command may be logged in as this user, so its own mechanism changes last.
        credentials.sort_by_key(|(mechanism, _)| *mechanism == self.files.mechanism);
        self.files.mechanism = credentials.last().map_or(self.files.mechanism, |it| it.0);
        // After a timeout either password may be the valid one, so the old files are kept too.
        let backup = |path: &Path| path.with_added_extension("old");
        let old: Vec<_> = self.files.paths(self.dir).into_iter().filter(|it| it.exists()).collect();
        if let Some(other) = old.iter().find_map(|path| in_another_case(path)) {
            return Err(Stop::error(format!(
                "this disk ignores case, so {} would be replaced: name another --directory",
                other.display()
            )));
        }
        for path in &old {
            fs::hard_link(path, backup(path)).map_err(|error| {
                Stop::error(format!("cannot create {}: {error}", backup(path).display()))
            })?;
        }
        self.write_files()?;
        for (index, (mechanism, iterations)) in credentials.into_iter().enumerate() {
            if let Err(refusal) =
                admin.set_scram(user, mechanism.code(), password, iterations).await?
            {
                if index == 0 && !refusal.error.is_retriable() {
                    self.remove_files();
                    old.iter().for_each(|path| drop(fs::rename(backup(path), path)));
                }
                let name = mechanism.name();
                return Err(Stop::error(format!("cannot change the {name} password: {refusal}")));
            }
        }
        old.iter().for_each(|path| drop(fs::remove_file(backup(path))));
        Ok(())
    }

    /// Fails if the command would replace a file that may be in use.
    fn check_files(&self) -> Result<(), Stop> {
        match self.files.paths(self.dir).iter().find(|path| path.exists()) {
            None if self.dir.is_dir() => Ok(()),
            None => Err(Stop::error(format!("{} is not a directory", self.dir.display()))),
            Some(path) => Err(Stop::error(format!(
                "{} exists, so nothing was changed: remove it, or name another --directory",
                path.display()
            ))),
        }
    }

    fn write_files(&self) -> Result<(), Stop> {
        if let Some((path, pem)) = self.trust.ca_path.as_ref().zip(self.trust.certificates.as_ref())
        {
            write_private(path, pem)?;
        }
        write_client_files(&self.files, self.dir)
    }

    fn remove_files(&self) {
        self.files.paths(self.dir).iter().for_each(|path| drop(fs::remove_file(path)));
    }
}

/// The file that has the name of `path` in another case, unless one has exactly that name.
fn in_another_case(path: &Path) -> Option<PathBuf> {
    let name = path.file_name()?;
    let entries = fs::read_dir(path.with_file_name(".")).ok()?.flatten();
    let similar = entries.map(|it| it.file_name()).filter(|it| it.eq_ignore_ascii_case(name));
    let closest = similar.max_by_key(|it| it == name)?;
    (closest != name).then(|| path.with_file_name(closest))
}

/// The security protocol and the bootstrap servers for the user's files.
fn listener(given: &ParsedArgs, own: &Properties) -> Result<(String, String), Stop> {
    let (protocol, bootstrap) = match given.value("listener")? {
        Some(listener) => listener.split_once("://").unwrap_or_default(),
        None => (
            own.get("security.protocol").unwrap_or_default().trim(),
            given.value("bootstrap-server")?.unwrap_or_default(),
        ),
    };
    let protocol = protocol.to_ascii_uppercase();
    let is_valid = bootstrap.split(',').all(|address| check_address(address.trim()).is_ok());
    if !is_valid || !matches!(protocol.as_str(), "SASL_SSL" | "SASL_PLAINTEXT") {
        return Err(given.usage(
            "a user logs in with SASL: connect with the --command-config of an administrator who \
             does too, or name the user's listener with --listener SASL_SSL://host:port",
        ));
    }
    Ok((protocol, bootstrap.to_owned()))
}

/// The authorities that this command trusts, in the forms that the user's clients need. The
/// administrator's own key store is never passed on.
struct Trust {
    java: Vec<(&'static str, String)>,
    ca_path: Option<PathBuf>,
    /// The certificates to write to `ca_path`, if they are in no file yet.
    certificates: Option<String>,
}

impl Trust {
    fn of(own: &Properties, new_path: &Path) -> Self {
        let get = |key: &str| own.get(key).map(str::to_owned);
        let store_type = |name: &str| ("ssl.truststore.type", name.to_owned());
        let certificates = get("ssl.truststore.certificates").or_else(|| get("ssl.ca.pem"));
        // Java cannot read a directory of CAs, so its certificates are copied.
        let certificates = certificates
            .or_else(|| ottla_tls::read_ca_directory(Path::new(own.get("ssl.ca.location")?)).ok());
        if let Some(pem) = certificates.clone() {
            let java = vec![store_type("PEM"), ("ssl.truststore.certificates", pem)];
            return Self { java, ca_path: Some(absolute(new_path)), certificates };
        }
        let path = own.get("ssl.truststore.location").or_else(|| own.get("ssl.ca.location"));
        let Some(path) = path.map(|path| absolute(Path::new(path))) else {
            return Self { java: Vec::new(), ca_path: None, certificates };
        };
        let mut java = vec![("ssl.truststore.location", path.display().to_string())];
        let is_pem = ottla_config::read_text(&path).is_ok_and(|text| text.contains("-----BEGIN"));
        if is_pem {
            java.push(store_type("PEM"));
        } else {
            let keys = ["ssl.truststore.type", "ssl.truststore.password"];
            java.extend(keys.into_iter().filter_map(|key| Some((key, get(key)?))));
        }
        Self { java, ca_path: is_pem.then_some(path), certificates }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_of_a_user_in_another_case_is_recognised() {
        let dir = tempfile::tempdir().unwrap();
        let [own, twin] = ["app.conf", "App.conf"].map(|name| dir.path().join(name));
        fs::write(&own, "").unwrap();
        assert_eq!(in_another_case(&twin).as_ref(), Some(&own));
        fs::write(&twin, "").unwrap();
        assert_eq!(in_another_case(&own), None);
    }
}
