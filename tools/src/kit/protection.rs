//! Finds out whether a command is aimed at the cluster of a protected context, however it has
//! addressed that cluster.

use std::net::SocketAddr;

use ottla_client::{Admin, ClientConfig};
use ottla_wire::base::host_and_port;
use tokio::net::lookup_host;

use super::Stop;
use super::address::{client_config, cluster_id};
use super::contexts::{Context, Contexts};
use super::http_access::{HttpServer, socket_address};

/// What an action is aimed at.
pub enum Target {
    /// The cluster that this client reaches.
    Brokers(Box<ClientConfig>),
    /// Brokers that are not to be contacted, separated by commas.
    Addresses(String),
    /// A broker's HTTP listener, a Connect worker or a schema registry.
    Http(Box<HttpServer>),
}

/// Why a target needs confirmation, as the subject and the predicate of a sentence.
pub(super) struct Protection {
    pub(super) cluster: String,
    pub(super) finding: String,
}

impl Protection {
    fn by(context: &str, address: &str) -> Self {
        Self { cluster: format!("{context} ({address})"), finding: "is protected".to_owned() }
    }
}

/// Looks for the targets among the `protected` contexts.
///
/// # Errors
/// Fails if the target's brokers do not respond, because protection cannot then be ruled out.
pub(super) async fn find(
    protected: &Contexts,
    targets: &[Target],
) -> Result<Option<Protection>, Stop> {
    for target in targets.iter().filter(|_| !protected.all.is_empty()) {
        let found = match target {
            Target::Brokers(config) => of_brokers(protected, config).await?,
            Target::Addresses(addresses) => of_addresses(protected, addresses).await,
            Target::Http(server) => of_server(protected, server).await,
        };
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

async fn of_addresses(protected: &Contexts, addresses: &str) -> Option<Protection> {
    let target = Addresses::of(addresses.split(',')).await;
    for (name, context) in &protected.all {
        if target.overlaps(&addresses_of(context).await) {
            return Some(Protection::by(name, addresses));
        }
    }
    None
}

/// A context may name any broker of the cluster, and any listener of that broker. It is contacted
/// only if it shares a host with the target.
async fn of_brokers(
    protected: &Contexts,
    config: &ClientConfig,
) -> Result<Option<Protection>, Stop> {
    let bootstrap = config.bootstrap.join(",");
    if let Some(found) = of_addresses(protected, &bootstrap).await {
        return Ok(Some(found));
    }
    let cluster = Admin::start(config.clone())?.describe_cluster().await?;
    let advertised =
        Vec::from_iter(cluster.brokers.iter().map(|it| host_and_port(&it.host, it.port)));
    let target =
        Addresses::of(advertised.iter().chain(&config.bootstrap).map(String::as_str)).await;
    for (name, context) in &protected.all {
        let own = addresses_of(context).await;
        if target.overlaps(&own)
            || target.shares_host(&own)
                && id_of(context).await.is_ok_and(|id| id == cluster.cluster_id.as_str())
        {
            return Ok(Some(Protection::by(name, &bootstrap)));
        }
    }
    Ok(None)
}

/// Workers and proxies have addresses of their own, so the cluster id decides.
async fn of_server(protected: &Contexts, server: &HttpServer) -> Option<Protection> {
    let url = server.url();
    let target = Addresses::of(socket_address(url).as_deref().into_iter()).await;
    let server_id = server.cluster_id().await;
    for (name, context) in &protected.all {
        if urls_of(context).iter().any(|it| it.trim_end_matches('/') == url.trim_end_matches('/')) {
            return Some(Protection::by(name, url));
        }
        let is_same = match &server_id {
            Ok(Some(id)) => id_of(context).await.map(|it| it == *id),
            Ok(None) => Ok(false),
            Err(why) => Err(why.clone()),
        };
        let finding = match is_same {
            Ok(true) => return Some(Protection::by(name, url)),
            Ok(false) => continue,
            Err(why) => format!("may belong to the protected context {name} ({why})"),
        };
        if protected.current.as_ref() == Some(name)
            || target.shares_host(&addresses_of(context).await)
        {
            return Some(Protection { cluster: url.to_owned(), finding });
        }
        // An unrelated context that is out of reach must not block the work on all other clusters.
        eprintln!("WARN {url} {finding}");
    }
    None
}

async fn addresses_of(context: &Context) -> Addresses {
    Addresses::of(context.bootstrap_server.split(',')).await
}

fn urls_of(context: &Context) -> Vec<String> {
    let settings = context.properties().unwrap_or_default();
    let registries = settings.get("schema.registry.url").into_iter().flat_map(|it| it.split(','));
    registries.chain(context.url.as_deref()).map(|url| url.trim().to_owned()).collect()
}

async fn id_of(context: &Context) -> Result<String, String> {
    let config = context.properties().and_then(|it| client_config(&context.bootstrap_server, &it));
    cluster_id(config?).await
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

    fn shares_host(&self, other: &Self) -> bool {
        self.resolved.iter().any(|own| other.resolved.iter().any(|it| it.ip() == own.ip()))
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
