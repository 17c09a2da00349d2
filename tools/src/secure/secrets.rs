//! The directory with a cluster's certificate authority and its first administrator.
//!
//! The authority issues certificates only to nodes, all with the same subject, which is how nodes
//! recognise each other. Users log in with SCRAM.

use std::fs::{self, DirBuilder};
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use ottla_config::{AuthorizerSettings, read_text};
use ottla_sasl::{BootstrapUsers, ScramCredential, ScramMechanism};
use ottla_tls::{Authority, Subject};

use crate::clients::producing::now_ms;
use crate::kit::client_files::{ClientFiles, new_password, write_client_files, write_private};
use crate::kit::{Stop, absolute};

/// A node's private key and certificate.
pub(crate) const NODE_KEYSTORE: &str = "node.pem";
/// The hashed password of the administrator, which a new cluster starts with.
const USERS: &str = "users.scram";
const CA_CERTIFICATE: &str = "ca.crt";
const CA_KEY: &str = "ca.key";
const ADMIN: &str = "admin";
const NODE_NAME: &str = "ottla-node";
const CA_DAYS: u32 = 20 * 365;
/// The longest validity that Apple's systems accept for a server.
const NODE_DAYS: u32 = 820;
/// Kafka's default. The password is random, so more would only slow down logins.
const SCRAM_ITERATIONS: i32 = 4096;

/// An opened directory of secrets.
pub(crate) struct Secrets {
    /// The absolute path.
    dir: PathBuf,
    authority: Authority,
}

impl Secrets {
    /// Creates the authority and the administrator's files in a directory that is new or empty.
    ///
    /// # Errors
    /// The directory has contents, or cannot be written.
    pub(crate) fn create(dir: &Path, bootstrap: &str) -> Result<Self, Stop> {
        if fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(Stop::error(format!(
                "{} is not empty, and its keys may be in use: name another directory; nothing was \
                 changed",
                dir.display()
            )));
        }
        create_private_dir(dir)?;
        // This fails on a volume of another owner. Each entry is private by itself too.
        _ = fs::set_permissions(dir, PermissionsExt::from_mode(0o700));
        // A unique name tells the authorities of two clusters apart in one trust store.
        let name = format!("Ottla CA {:08x}", uuid::Uuid::new_v4().as_fields().0);
        let subject = Subject { name: &name, hosts: &[], now: now_ms() / 1000, days: CA_DAYS };
        let (authority, own) = Authority::create(&subject).map_err(Stop::error)?;
        let secrets = Self { dir: absolute(dir), authority };
        let ca_path = &secrets.path(CA_CERTIFICATE);
        write_private(ca_path, &own.certificate)?;
        write_private(&secrets.path(CA_KEY), &own.key)?;

        let (password, salt, mechanism) = (&new_password(), new_password(), ScramMechanism::Sha512);
        let credential =
            ScramCredential::from_password(mechanism, password, salt.as_bytes(), SCRAM_ITERATIONS);
        let mut users = BootstrapUsers::default();
        users.add(ADMIN, mechanism, credential);
        write_private(&secrets.path(USERS), &users.to_text())?;
        let files = ClientFiles {
            bootstrap,
            protocol: "SASL_SSL",
            mechanism,
            user: ADMIN,
            password,
            java_trust: &[
                ("ssl.truststore.type", "PEM".to_owned()),
                ("ssl.truststore.certificates", own.certificate.clone()),
            ],
            ca_path: Some(ca_path),
        };
        write_client_files(&files, dir)?;
        Ok(secrets)
    }

    /// Opens a directory that [`Self::create`] has written.
    ///
    /// # Errors
    /// The authority's files are missing or damaged.
    pub(crate) fn open(dir: &Path) -> Result<Self, Stop> {
        let pem = read(&dir.join(CA_KEY))? + &read(&dir.join(CA_CERTIFICATE))?;
        let authority = Authority::load(&pem).ok_or_else(|| {
            let dir = dir.display();
            Stop::error(format!("{CA_KEY} and {CA_CERTIFICATE} in {dir} do not belong together"))
        })?;
        Ok(Self { dir: absolute(dir), authority })
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// The administrator's client file for Java and Ottla.
    pub(crate) fn admin_file(&self) -> PathBuf {
        self.path(&format!("{ADMIN}.properties"))
    }

    /// Issues a key store for a node with these host names, which also serves local clients.
    ///
    /// # Errors
    /// No key can be generated.
    pub(crate) fn issue_node(&self, hosts: &[String]) -> Result<String, Stop> {
        let mut hosts = hosts.to_vec();
        hosts.extend(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
        hosts.sort_unstable();
        hosts.dedup();
        let subject =
            Subject { name: NODE_NAME, hosts: &hosts, now: now_ms() / 1000, days: NODE_DAYS };
        let issued = self.authority.issue(&subject).map_err(Stop::error)?;
        Ok(issued.key + &issued.certificate)
    }

    /// The names and contents of the files that a node with this host name needs.
    ///
    /// # Errors
    /// A file cannot be read, or no key can be generated.
    pub(crate) fn node_files(&self, host: &str) -> Result<[(&'static str, String); 3], Stop> {
        Ok([
            (CA_CERTIFICATE, self.ca_certificate()?),
            (USERS, read(&self.path(USERS))?),
            (NODE_KEYSTORE, self.issue_node(&[host.to_owned()])?),
        ])
    }

    /// The authority's certificate in PEM.
    ///
    /// # Errors
    /// Its file cannot be read.
    pub(crate) fn ca_certificate(&self) -> Result<String, Stop> {
        read(&self.path(CA_CERTIFICATE))
    }
}

/// Creates a directory that only its owner can enter, unless it exists.
pub(super) fn create_private_dir(dir: &Path) -> Result<(), Stop> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created.map_err(|error| Stop::error(format!("cannot create {}: {error}", dir.display())))
}

fn read(path: &Path) -> Result<String, Stop> {
    read_text(path).map_err(|error| Stop::error(format!("cannot read {}: {error}", path.display())))
}

/// The security settings of every node. `path` gives the location of one of its files.
pub(crate) fn common_settings(path: impl Fn(&str) -> String) -> Vec<(&'static str, String)> {
    vec![
        ("ssl.keystore.type", "PEM".to_owned()),
        ("ssl.keystore.location", path(NODE_KEYSTORE)),
        ("ssl.truststore.type", "PEM".to_owned()),
        ("ssl.truststore.location", path(CA_CERTIFICATE)),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-512".to_owned()),
        ("ottla.scram.bootstrap.file", path(USERS)),
        ("authorizer.class.name", AuthorizerSettings::CLASS_NAME.to_owned()),
        ("super.users", format!("User:{ADMIN}")),
    ]
}

/// Checks that a certificate can name `host`.
///
/// # Errors
/// It is neither a host name nor an IP address.
pub(crate) fn check_host(host: &str) -> Result<(), Stop> {
    let is_label = |label: &str| {
        !label.is_empty() && label.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
    };
    match host.parse::<IpAddr>() {
        Ok(address) if !address.is_unspecified() => Ok(()),
        Err(_) if host.split('.').all(is_label) => Ok(()),
        _ => Err(Stop::error(format!("'{host}' is not a host name or address to connect to"))),
    }
}
