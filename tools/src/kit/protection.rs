//! Finds out whether a command is aimed at the cluster of a protected context, however it has
//! addressed that cluster.
//!
//! An address that the context names decides at once. Otherwise the cluster ids are compared, with
//! the remembered one if the context is out of reach. Where an id is missing or may be outdated,
//! the addresses of the brokers are compared. An unreachable context alone is no reason to ask,
//! because that would stop the scripts for all other clusters.

use std::net::SocketAddr;

use futures_util::future::join_all;
use ottla_client::{Admin, ClientConfig};
use tokio::net::lookup_host;
use tokio::time::timeout;

use super::Stop;
use super::contexts::{Context, Contexts};
use super::http_access::{HttpServer, origin};
use super::identity::{Identity, TIMEOUT, settings_of};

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
                Verdict::SameOrCopy => {
                    let finding = format!("is protected by the cluster id of the context {name}");
                    return Ok(Some(Protection { cluster, finding }));
                }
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
    /// The ids are equal, and nothing shows that there are two clusters.
    SameOrCopy,
    Other,
    /// The context has never been reached, and names none of the target's brokers.
    OtherAddresses,
    /// The target does not say which cluster it belongs to.
    Unknown,
}

/// Compares a target with what is `known` of a context's cluster. Unless that `is_current`, the
/// cluster may have been moved or created anew since.
async fn judge(target: &Identity, known: &Identity, is_current: bool) -> Verdict {
    let is_known = |address: &str| known.addresses().any(|it| it.eq_ignore_ascii_case(address));
    let has_addresses = target.addresses().next().is_some();
    match (&target.id, &known.id) {
        (Some(id), Some(known_id)) if id == known_id => {
            // A restored copy has the id of its original at other addresses. So does the original
            // after a move, unless it has just responded at the old ones.
            if !has_addresses || target.addresses().any(is_known) {
                Verdict::Same
            } else if is_current && known.has_all_addresses {
                Verdict::Other
            } else {
                Verdict::SameOrCopy
            }
        }
        (Some(_), Some(_)) => {
            // Unrelated clusters share `localhost:9092`, and the names of their internal listeners.
            let is_replacement = target.brokers.iter().any(|it| is_known(it) && !is_loopback(it));
            if is_replacement && !is_current { Verdict::Same } else { Verdict::Other }
        }
        (None, _) if !has_addresses => Verdict::Unknown,
        (None, Some(_)) => {
            let own = Addresses::of(known.addresses()).await;
            let is_same = own.overlaps(&Addresses::of(target.addresses()).await);
            if is_same { Verdict::Same } else { Verdict::Other }
        }
        (_, None) => Verdict::OtherAddresses,
    }
}

/// Whether `HOST:PORT` or a URL names the machine on which it is used.
fn is_loopback(address: &str) -> bool {
    let server = origin(address).or_else(|| origin(&format!("kafka://{address}")));
    server.is_some_and(|it| it.host.eq_ignore_ascii_case("localhost"))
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
        let known = reached.map(|(identity, _)| identity.clone());
        let known = known.or_else(|| Identity::remembered(context)).unwrap_or_default();
        let has_same_id = target.id == known.id;
        match (self.target, &self.admin) {
            (Target::Http(server), _) if reached.is_none() || has_same_id => {
                target.listeners = server.brokers().await;
            }
            (_, Some(admin)) if known.id.is_none() => target.add_listeners(admin).await,
            _ => {}
        }
        let bootstrap = Addresses::of(context.bootstrap_server.split(',')).await;
        // The loopback listener of a remote broker is not this machine's.
        let is_local = self.target.label().split(',').any(is_loopback);
        let listeners = target.listeners.iter().filter(|it| is_local || !is_loopback(it));
        let addresses = target.brokers.iter().chain(listeners).map(String::as_str);
        if bootstrap.overlaps(&Addresses::of(addresses).await) {
            return Verdict::Same;
        }
        match self.admin.as_ref().zip(reached) {
            Some((admin, (_, original))) if has_same_id => {
                match timeout(TIMEOUT, is_copy(admin, original)).await {
                    Ok(Some(true)) => Verdict::Other,
                    _ => Verdict::Same,
                }
            }
            _ => judge(&target, &known, reached.is_some()).await,
        }
    }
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

fn urls_of(context: &Context) -> Vec<String> {
    let settings = context.properties().unwrap_or_default();
    let registries = settings.get("schema.registry.url").into_iter().flat_map(|it| it.split(','));
    registries.chain(context.url.as_deref()).map(|url| url.trim().to_owned()).collect()
}

/// A set of addresses, as written and as resolved.
struct Addresses {
    written: Vec<String>,
    resolved: Vec<SocketAddr>,
}

impl Addresses {
    async fn of(addresses: impl Iterator<Item = &str>) -> Self {
        let written = Vec::from_iter(addresses.map(|it| it.trim().to_ascii_lowercase()));
        // A cluster's internal names may each take a DNS timeout.
        let lookups = join_all(written.iter().map(lookup_host)).await;
        let resolved = lookups.into_iter().flatten().flatten().collect();
        Self { written, resolved }
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.written.iter().any(|address| other.written.contains(address))
            || self.resolved.iter().any(|address| other.resolved.contains(address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REMOTE: &str = "192.0.2.1:1";
    const LOOPBACK: &str = "127.0.0.1:1";
    const ELSEWHERE: &str = "192.0.2.2:1";

    fn identity(id: Option<&str>, broker: Option<&str>) -> Identity {
        let brokers = Vec::from_iter(broker.map(str::to_owned));
        Identity { id: id.map(str::to_owned), brokers, ..Identity::default() }
    }

    #[actix::test]
    async fn a_known_cluster_is_recognised_by_its_id_or_its_addresses() {
        use Verdict::{Other, Same, SameOrCopy, Unknown};
        let listeners = vec![REMOTE.to_owned(), LOOPBACK.to_owned()];
        let known = Identity { listeners, has_all_addresses: true, ..identity(Some("a"), None) };
        for (id, broker, if_reached, if_remembered) in [
            (Some("a"), None, Same, Same),
            (Some("a"), Some(LOOPBACK), Same, Same),
            (Some("a"), Some(ELSEWHERE), Other, SameOrCopy),
            (Some("b"), None, Other, Other),
            (Some("b"), Some(LOOPBACK), Other, Other),
            (Some("b"), Some(REMOTE), Other, Same),
            (None, Some(REMOTE), Same, Same),
            (None, Some(ELSEWHERE), Other, Other),
            (None, None, Unknown, Unknown),
        ] {
            let target = identity(id, broker);
            assert_eq!(judge(&target, &known, true).await, if_reached, "{target:?}");
            assert_eq!(judge(&target, &known, false).await, if_remembered, "{target:?}");
        }
        let partly_known = Identity { has_all_addresses: false, ..known };
        assert_eq!(
            judge(&identity(Some("a"), Some(ELSEWHERE)), &partly_known, true).await,
            SameOrCopy
        );
    }

    #[actix::test]
    async fn a_context_that_was_never_reached_does_not_stop_other_clusters() {
        for target in [identity(Some("a"), None), identity(None, Some(REMOTE))] {
            assert_eq!(judge(&target, &Identity::default(), false).await, Verdict::OtherAddresses);
        }
    }

    #[test]
    fn loopback_is_recognised_in_addresses_and_urls() {
        assert!([LOOPBACK, "[::1]:1", "http://LocalHost:1/a"].into_iter().all(is_loopback));
        assert!(![REMOTE, "https://localhost.example"].into_iter().any(is_loopback));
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
