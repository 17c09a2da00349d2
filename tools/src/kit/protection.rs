//! Finds out whether a command is aimed at the cluster of a protected context, however it has
//! addressed that cluster.
//!
//! An address that the context names decides at once. Otherwise the cluster ids are compared, with
//! the remembered one if the context is out of reach. Where an id is missing or may be outdated,
//! the addresses of the brokers are compared.

use std::net::SocketAddr;

use futures_util::future::join_all;
use ottla_client::admin::{ConfigEntry, ResourceKind};
use ottla_client::{Admin, ClientConfig};
use tokio::net::lookup_host;
use tokio::time::timeout;

use super::Stop;
use super::contexts::{Context, Contexts};
use super::http_access::HttpServer;
use super::identity::{Identity, TIMEOUT};

/// What an action is aimed at.
pub enum Target {
    /// The cluster that this client reaches.
    Brokers(Box<ClientConfig>),
    /// Brokers that are not to be contacted, separated by commas.
    Addresses(String),
    /// The cluster with this id, which may be stopped.
    ClusterId(String),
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
    if protected.all.is_empty() {
        return Ok(None);
    }
    for target in targets {
        for (name, context) in &protected.all {
            if target.is_named_by(context).await {
                return Ok(Some(Protection::by(name, &target.label())));
            }
        }
    }
    let mut candidates = Vec::new();
    for target in targets {
        candidates.extend(Candidate::of(target).await?);
    }
    if candidates.is_empty() {
        return Ok(None);
    }
    // Even a remembered context is asked, because its cluster may have been created anew.
    let responses = join_all(protected.all.values().map(Identity::learn)).await;
    for ((name, context), response) in protected.all.iter().zip(&responses) {
        for candidate in &candidates {
            let cluster = candidate.target.label();
            let why = candidate.failure.as_ref().or(response.as_ref().err());
            let why = why.map_or("it has no cluster id", String::as_str);
            match candidate.compare(context, response.as_ref().ok()).await {
                Verdict::Same => return Ok(Some(Protection::by(name, &cluster))),
                Verdict::Other => {}
                Verdict::OtherAddresses => eprintln!(
                    "WARN only its addresses tell {cluster} from the protected context {name} \
                     ({why})"
                ),
                Verdict::Unknown => {
                    let finding = format!("may belong to the protected context {name} ({why})");
                    return Ok(Some(Protection { cluster, finding }));
                }
            }
        }
    }
    Ok(None)
}

impl Target {
    fn label(&self) -> String {
        match self {
            Self::Brokers(config) => config.bootstrap.join(","),
            Self::Addresses(addresses) => addresses.clone(),
            Self::ClusterId(id) => format!("cluster {id}"),
            Self::Http(server) => server.url().to_owned(),
        }
    }

    async fn is_named_by(&self, context: &Context) -> bool {
        let label = self.label();
        match self {
            Self::Brokers(_) | Self::Addresses(_) => {
                let own = Addresses::of(context.bootstrap_server.split(',')).await;
                own.overlaps(&Addresses::of(label.split(',')).await)
            }
            Self::ClusterId(_) => false,
            Self::Http(_) => urls_of(context)
                .iter()
                .any(|it| it.trim_end_matches('/') == label.trim_end_matches('/')),
        }
    }
}

/// Whether a target is the cluster of a context.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Same,
    Other,
    /// The context has never been reached, and names none of the target's brokers.
    OtherAddresses,
    Unknown,
}

/// Decides for a target that shares no address with a context, whose cluster may be `known`.
fn judge(target: &Identity, known: &Identity) -> Verdict {
    match (&target.id, &known.id) {
        (Some(id), Some(known_id)) if id == known_id => Verdict::Same,
        (Some(_), Some(_)) => Verdict::Other,
        _ if target.brokers.is_empty() => Verdict::Unknown,
        (_, Some(_)) => Verdict::Other,
        (_, None) => Verdict::OtherAddresses,
    }
}

/// A target, with what it says about its cluster.
struct Candidate<'a> {
    target: &'a Target,
    identity: Identity,
    admin: Option<Admin>,
    /// Why a server has not named its cluster.
    failure: Option<String>,
}

impl<'a> Candidate<'a> {
    /// Returns `None` for a target that belongs to no cluster, such as a registry with a database.
    async fn of(target: &'a Target) -> Result<Option<Self>, Stop> {
        let mut this = Self { target, identity: Identity::default(), admin: None, failure: None };
        match target {
            Target::Brokers(config) => {
                let admin = Admin::start(ClientConfig::clone(config))?;
                this.identity = Identity::of(&admin.describe_cluster().await?);
                this.admin = Some(admin);
            }
            Target::Addresses(addresses) if addresses.is_empty() => return Ok(None),
            Target::Addresses(addresses) => {
                this.identity.brokers = addresses.split(',').map(str::to_owned).collect();
            }
            Target::ClusterId(id) => this.identity.id = Some(id.clone()),
            Target::Http(server) => match server.cluster_id().await {
                Ok(None) => return Ok(None),
                Ok(id) => this.identity.id = id,
                Err(why) => this.failure = Some(why),
            },
        }
        Ok(Some(this))
    }

    /// `reached` is the response of the context's cluster, and the client for it.
    async fn compare(&self, context: &Context, reached: Option<&(Identity, Admin)>) -> Verdict {
        let mut target = self.identity.clone();
        let known = match reached {
            Some((identity, admin)) => {
                let mut known = identity.clone();
                // A hosts file may name another listener than the context does.
                if matches!(self.target, Target::Addresses(_)) {
                    known.brokers.extend(listeners_of(admin).await.unwrap_or_default());
                }
                known
            }
            None => {
                target.brokers.extend(self.all_listeners().await.unwrap_or_default());
                Identity::remembered(context).unwrap_or_default()
            }
        };
        // Unrelated clusters may advertise the same `localhost:9092`, so an id takes precedence.
        let advertised = known.brokers.iter().filter(|_| target.id.is_none()).map(String::as_str);
        let own = Addresses::of(context.bootstrap_server.split(',').chain(advertised)).await;
        if own.overlaps(&Addresses::of(target.brokers.iter().map(String::as_str)).await) {
            return Verdict::Same;
        }
        let verdict = judge(&target, &known);
        if verdict == Verdict::Same
            && let Some((admin, (_, original))) = self.admin.as_ref().zip(reached)
            && timeout(TIMEOUT, is_copy(admin, original)).await == Ok(Some(true))
        {
            return Verdict::Other;
        }
        verdict
    }

    /// The addresses of the target's brokers on any listener, as far as the user may see them.
    async fn all_listeners(&self) -> Option<Vec<String>> {
        if let Target::Http(server) = self.target {
            return Some(server.brokers().await);
        }
        listeners_of(self.admin.as_ref()?).await
    }
}

async fn listeners_of(admin: &Admin) -> Option<Vec<String>> {
    let brokers = admin.describe_cluster().await.ok()?.brokers;
    let settings = join_all(brokers.iter().map(|it| settings_of(admin, it.broker_id.0))).await;
    let mut addresses = Vec::new();
    for (broker, settings) in brokers.iter().zip(settings) {
        let list = ["advertised.listeners", "listeners"].iter().find_map(|name| {
            let entry = settings.iter().flatten().find(|it| it.name == *name)?;
            entry.value.as_deref().filter(|list| !list.is_empty())
        });
        for (_, address) in
            list.unwrap_or_default().split(',').filter_map(|it| it.split_once("://"))
        {
            let default_host = if address.starts_with(':') { broker.host.as_str() } else { "" };
            addresses.push(format!("{default_host}{address}"));
        }
    }
    Some(addresses)
}

/// Whether two clients reach different clusters with the same id, as in a restore drill. A broker
/// reports other addresses on each of its listeners, but the same settings.
async fn is_copy(target: &Admin, original: &Admin) -> Option<bool> {
    let brokers = target.describe_cluster().await.ok()?.brokers;
    let originals = original.describe_cluster().await.ok()?.brokers;
    let mut ids = brokers.iter().map(|it| it.broker_id.0);
    match ids.find(|id| originals.iter().any(|it| it.broker_id.0 == *id)) {
        Some(id) => Some(settings_of(target, id).await? != settings_of(original, id).await?),
        None => Some(!brokers.is_empty() && !originals.is_empty()),
    }
}

async fn settings_of(admin: &Admin, broker: i32) -> Option<Vec<ConfigEntry>> {
    let names = [broker.to_string()];
    let response = timeout(TIMEOUT, admin.describe_configs(ResourceKind::Broker, &names, false));
    let mut settings = response.await.ok()?.ok()?.pop()?.ok().filter(|it| !it.is_empty())?;
    settings.sort_by(|one, other| one.name.cmp(&other.name));
    Some(settings)
}

fn urls_of(context: &Context) -> Vec<String> {
    let settings = context.properties().unwrap_or_default();
    let registries = settings.get("schema.registry.url").into_iter().flat_map(|it| it.split(','));
    registries.chain(context.url.as_deref()).map(|url| url.trim().to_owned()).collect()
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

    #[test]
    fn a_target_passes_only_with_another_id_or_other_brokers() {
        let identity = |id: Option<&str>, brokers| Identity {
            id: id.map(str::to_owned),
            brokers: vec!["broker:1".to_owned(); brokers],
        };
        for (id, brokers, known, verdict) in [
            (Some("a"), 1, Some("a"), Verdict::Same),
            (Some("b"), 0, Some("a"), Verdict::Other),
            (None, 1, Some("a"), Verdict::Other),
            (None, 0, Some("a"), Verdict::Unknown),
            (Some("a"), 0, None, Verdict::Unknown),
            (Some("a"), 1, None, Verdict::OtherAddresses),
        ] {
            assert_eq!(judge(&identity(id, brokers), &identity(known, 0)), verdict);
        }
    }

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
