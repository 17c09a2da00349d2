//! The question before something is deleted or overwritten, and which clusters are protected.

use std::io::{self, IsTerminal, Write};
use std::net::SocketAddr;

use ottla_client::Admin;
use ottla_wire::base::host_and_port;
use tokio::net::lookup_host;

use super::contexts::Contexts;
use super::own::Origin;
use super::{Given, Stop};

impl Given {
    /// Asks whether something is to be deleted, where a context chose the cluster and somebody can
    /// answer. On a protected cluster, however it was named, it has to be answered, or `--yes` be
    /// given.
    ///
    /// # Errors
    /// It is not to be deleted, or nobody can say so.
    pub async fn confirm(&self, admin: &Admin, what: &str) -> Result<(), Stop> {
        self.ask(admin, what, matches!(self.origin, Origin::Context(_)), "deleted").await
    }

    /// [`confirm`](Self::confirm) for what is overwritten: that is asked on a protected cluster
    /// alone.
    ///
    /// # Errors
    /// As `confirm`.
    pub async fn confirm_change(&self, admin: &Admin, what: &str) -> Result<(), Stop> {
        self.ask(admin, what, false, "changed").await
    }

    async fn ask(&self, admin: &Admin, what: &str, usually: bool, done: &str) -> Result<(), Stop> {
        if !self.is_own() || self.has("yes") {
            return Ok(());
        }
        let addresses = self.values("bootstrap-server").join(",");
        let protected = protected(admin, &addresses).await?;
        let somebody = io::stdin().is_terminal() && io::stderr().is_terminal();
        let place = match protected {
            None if usually && somebody => self.place(),
            None => return Ok(()),
            Some(name) if somebody => format!("{name} ({addresses}), which is protected"),
            Some(name) => {
                return Err(Stop::error(format!(
                    "{name} ({addresses}) is protected, and nothing was {done}: --yes does it"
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

/// The name of the protected context whose cluster `admin` has reached by `addresses`. The context
/// may name any of its brokers; no other cluster is asked.
///
/// # Errors
/// The file cannot be read, or the cluster does not answer: then nobody knows.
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
        if reached.meet(&Addresses::of(context.bootstrap_server.split(',')).await) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// Addresses as they are written, and what they resolve to.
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

    fn meet(&self, other: &Self) -> bool {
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
            assert_eq!(own.meet(&Addresses::of(text.split(',')).await), is_known, "{text}");
        }
    }
}
