//! Decides whether a cluster on remote hosts is secure, and finds the directory with its secrets:
//! `FILE.secure` beside the hosts file.

use std::path::Path;

use ottla_client::ClientConfig;

use super::file::Host;
use super::remote::Installation;
use super::{bootstrap_servers, properties};
use crate::kit::{ParsedArgs, Properties, Stop};
use crate::secure::{Secrets, check_host};

/// Returns the secrets of a cluster that is installed as a secure one, or is new and is asked to be
/// secure. Creates them for a new one.
///
/// # Errors
/// The request or the local directory contradicts what is installed.
pub(super) fn secrets(
    hosts: &[Host],
    found: &[Result<Installation, String>],
    given: &ParsedArgs,
) -> Result<Option<Secrets>, Stop> {
    let dir = Path::new(given.value("hosts")?.unwrap_or_default()).with_added_extension("secure");
    let installed = || found.iter().flatten().filter(|it| !it.properties.is_empty());
    let is_secure = |it: &Installation| properties::is_secure(&it.properties);
    // Unreachable hosts say nothing, so the directory counts too.
    if !given.has("secure") && !installed().any(is_secure) && !dir.exists() {
        return Ok(None);
    }
    if !installed().all(is_secure) {
        return Err(Stop::error(format!(
            "--secure and {} are for a new cluster, but this one is installed without security: \
             the manual's page on TLS shows how to secure it while it runs; nothing was changed",
            dir.display()
        )));
    }
    hosts.iter().try_for_each(|host| check_host(host.address()))?;
    if installed().next().is_none() && !dir.exists() {
        return Secrets::create(&dir, &bootstrap_servers(hosts)).map(Some);
    }
    let restore = |why: &str| {
        let dir = dir.display();
        Stop::error(format!("{why}: restore this cluster's {dir}; nothing was changed"))
    };
    let secrets = Secrets::open(&dir).map_err(|stop| restore(stop.reason().unwrap_or_default()))?;
    // Certificates from another authority would split the cluster.
    let own = secrets.ca_certificate()?;
    match installed().all(|it| it.ca_certificate == own) {
        true => Ok(Some(secrets)),
        false => Err(restore("the hosts have another CA")),
    }
}

/// The configuration of a client that administers the cluster.
///
/// # Errors
/// A client file cannot be used.
pub(super) fn client(
    hosts: &[Host],
    secrets: Option<&Secrets>,
    given: &ParsedArgs,
) -> Result<ClientConfig, Stop> {
    let admin = secrets.map(|secrets| Properties::file(&secrets.admin_file().to_string_lossy()));
    let mut properties = admin.transpose()?.unwrap_or_default();
    properties.extend(given.file_properties()?);
    let mut config = ClientConfig::new(&bootstrap_servers(hosts));
    properties.client(&mut config)?;
    Ok(config)
}
