//! Confirmation prompts before destructive operations, and the detection of protected clusters.

use std::io::{self, IsTerminal, Write};
use std::net::SocketAddr;

use ottla_client::Admin;
use ottla_wire::base::host_and_port;
use tokio::net::lookup_host;

use super::contexts::Contexts;
use super::native::Origin;
use super::{ParsedArgs, Stop};

impl ParsedArgs {
    /// Asks for confirmation of a deletion if the cluster was selected by a context (a saved
    /// connection) and the session is interactive. A cluster whose context is marked as protected
    /// always needs confirmation or `--yes`, however it was addressed.
    ///
    /// # Errors
    /// Fails if the user declines, or if confirmation is required but the session is not
    /// interactive.
    pub(crate) async fn confirm(&self, admin: &Admin, what: &str) -> Result<(), Stop> {
        self.prompt(admin, what, matches!(self.origin, Origin::Context(_)), "deleted").await
    }

    /// Like [`confirm`](Self::confirm), but for overwrites, which need confirmation only on a
    /// protected cluster.
    ///
    /// # Errors
    /// Fails as `confirm` does.
    pub(crate) async fn confirm_change(&self, admin: &Admin, what: &str) -> Result<(), Stop> {
        self.prompt(admin, what, false, "changed").await
    }

    /// Asks on every cluster, and takes only `--yes` from a script.
    ///
    /// # Errors
    /// Fails as `confirm` does.
    pub(crate) async fn require_consent(&self, admin: &Admin, what: &str) -> Result<(), Stop> {
        let is_interactive = io::stdin().is_terminal() && io::stderr().is_terminal();
        if !is_interactive && !self.has("yes") {
            return Err(Stop::error("nothing was changed: pass --yes to confirm"));
        }
        self.prompt(admin, what, true, "changed").await
    }

    async fn prompt(
        &self,
        admin: &Admin,
        what: &str,
        usually: bool,
        done: &str,
    ) -> Result<(), Stop> {
        if !self.is_native() || self.has("yes") {
            return Ok(());
        }
        let addresses = self.values("bootstrap-server").join(",");
        let protected = protected(admin, &addresses).await?;
        let is_interactive = io::stdin().is_terminal() && io::stderr().is_terminal();
        let place = match protected {
            None if usually && is_interactive => self.cluster_label(),
            None => return Ok(()),
            Some(name) if is_interactive => format!("{name} ({addresses}), which is protected"),
            Some(name) => {
                return Err(Stop::error(format!(
                    "{name} ({addresses}) is protected, so nothing was {done}: pass --yes to \
                     confirm"
                )));
            }
        };
        write!(io::stderr(), "{what} on {place}? [y/N] ")?;
        let mut answer = String::new();
        io::stdin().read_line(&mut answer).map_err(Stop::error)?;
        match answer.trim().to_ascii_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(Stop::error(format!("nothing was {done}"))),
        }
    }
}

/// Returns the name of a protected context (a saved connection) that refers to the cluster that
/// `admin` reached at `addresses`, if there is one. The context may list any of that cluster's
/// brokers. No other cluster is contacted.
///
/// # Errors
/// Fails if the contexts file cannot be read or the cluster does not respond, because protection
/// cannot then be ruled out.
async fn protected(admin: &Admin, addresses: &str) -> Result<Option<String>, Stop> {
    let mut contexts = Contexts::load().map_err(Stop::error)?.all;
    contexts.retain(|_, context| context.protected);
    if contexts.is_empty() {
        return Ok(None);
    }
    let brokers = admin.describe_cluster().await?.brokers;
    let advertised = brokers.iter().map(|broker| host_and_port(&broker.host, broker.port));
    let reached: Vec<_> = addresses.split(',').map(str::to_owned).chain(advertised).collect();
    let reached = Addresses::of(reached.iter().map(String::as_str)).await;
    for (name, context) in contexts {
        if reached.overlaps(&Addresses::of(context.bootstrap_server.split(',')).await) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// A set of addresses, as written and as resolved.
#[derive(Default)]
struct Addresses {
    written: Vec<String>,
    resolved: Vec<SocketAddr>,
}

impl Addresses {
    async fn of(addresses: impl Iterator<Item = &str>) -> Self {
        let mut all = Self::default();
        for address in addresses.map(str::trim) {
            all.written.push(address.to_ascii_lowercase());
            all.resolved.extend(lookup_host(address).await.into_iter().flatten());
        }
        all
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.written.iter().any(|address| other.written.contains(address))
            || self.resolved.iter().any(|address| other.resolved.contains(address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[actix::test]
    async fn an_address_is_known_however_it_is_written() {
        let own = Addresses::of("localhost:1,127.0.0.2:2".split(',')).await;
        for (text, is_known) in
            [("LOCALHOST:1", true), ("127.0.0.9:9, 127.0.0.1:1", true), ("localhost:2", false)]
        {
            assert_eq!(own.overlaps(&Addresses::of(text.split(',')).await), is_known, "{text}");
        }
    }
}
