//! Refuses a start or a change of ACLs that would shut out the nodes, which could then not undo it,
//! or that would leave ACLs unenforced on a node whose settings omit the authorizer.
//!
//! On a listener without authentication, other nodes are `User:ANONYMOUS` like any client, and need
//! ClusterAction from the addresses that they connect from.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use ottla_config::{AuthorizerSettings, Listener, SecurityProtocol, SettingError, Settings};
use ottla_metadata::acl::{Acl, AclFilter, Acls, Operation, Resource, ResourceKind, Subject};
use ottla_metadata::{ApiError, BrokerEndpoint, MetadataImage};
use ottla_wire::base::{BrokerId, Principal};
use socket2::{Domain, Socket, Type};

use super::AccessControl;

const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

const AUTHORIZER: &str = "authorizer.class.name";

/// The feature by which a node registers that its settings omit the authorizer.
const OMITS_AUTHORIZER: &str = "ottla.omits.authorizer";

/// How nodes that do not authenticate get their rights.
const ADMIT_NODES: &str = "require client certificates or SASL there or, if no client can reach \
     them, add User:ANONYMOUS to super.users on every node";

/// As whom, and from where, each other node last reached the controller listener.
pub(super) type Peers = BTreeMap<BrokerId, (Principal, IpAddr)>;

/// Why a node with these settings must not run with the ACLs of `image`.
pub(crate) fn missing_authorizer(
    settings: &Settings,
    image: &MetadataImage,
) -> Option<SettingError> {
    (image.acls().count() > 0 && settings.omits_authorizer()).then(|| SettingError::Conflict {
        key: AUTHORIZER.to_owned(),
        value: "(not set)".to_owned(),
        reason: format!(
            "the cluster has ACLs, which this node would not enforce: set {AUTHORIZER}={} and \
             super.users. To give every client full access instead, set it to the empty value, as \
             with --override {AUTHORIZER}=",
            AuthorizerSettings::CLASS_NAME
        ),
    })
}

/// What a node's registration says about its authorizer.
pub(crate) fn authorizer_feature(settings: &Settings) -> Option<(String, i16, i16)> {
    settings.omits_authorizer().then(|| (OMITS_AUTHORIZER.to_owned(), 1, 1))
}

/// Refuses the cluster's first ACL while a node runs that would have to stop because of it.
pub(crate) fn check_first_acl(image: &MetadataImage) -> Result<(), ApiError> {
    // A node without the broker role is fenced even while it runs.
    let mut running = image.brokers().filter(|it| !it.fenced || !it.has_broker_role());
    let open = running.find(|it| it.features.iter().any(|(name, ..)| name == OMITS_AUTHORIZER));
    let Some(node) = open.filter(|_| image.acls().count() == 0) else { return Ok(()) };
    let text = format!(
        "node {} would not enforce ACLs: restart it with {AUTHORIZER}={}, or unregister it if it \
         is gone",
        node.id,
        AuthorizerSettings::CLASS_NAME
    );
    Err(ApiError::new(ResponseError::SecurityDisabled, text))
}

/// The names of the listeners between nodes on which nobody authenticates, not even a node.
fn anonymous_listeners(settings: &Settings) -> Vec<&str> {
    let between_nodes = settings.quorum.iter().flat_map(|quorum| {
        let is_inter_broker = |it: &&Listener| it.name == settings.inter_broker_listener_name;
        settings.listeners.iter().filter(is_inter_broker).chain(&quorum.listener)
    });
    let authenticates_nobody = |listener: &&Listener| {
        let client_auth = settings.for_listener(&listener.name, "ssl.client.auth");
        let asks = client_auth.is_some_and(|(_, text)| !text.trim().eq_ignore_ascii_case("none"));
        listener.protocol == SecurityProtocol::Plaintext
            || listener.protocol == SecurityProtocol::Ssl && !asks
    };
    between_nodes.filter(authenticates_nobody).map(|listener| listener.name.as_str()).collect()
}

/// The addresses of an endpoint; none if its name does not resolve.
async fn resolve(endpoint: &BrokerEndpoint) -> Vec<SocketAddr> {
    let lookup = tokio::net::lookup_host((endpoint.host.as_str(), endpoint.port));
    tokio::time::timeout(RESOLVE_TIMEOUT, lookup).await.into_iter().flatten().flatten().collect()
}

/// The address from which this machine connects to `target`. Nothing is sent.
fn source_towards(target: &SocketAddr) -> Option<IpAddr> {
    let socket = Socket::new(Domain::for_address(*target), Type::DGRAM, None).ok()?;
    socket.connect(&(*target).into()).ok()?;
    Some(socket.local_addr().ok()?.as_socket()?.ip())
}

/// The addresses that the nodes connect from. Each list holds the alternatives for one route.
async fn node_addresses(
    settings: &Settings,
    image: &MetadataImage,
    peers: &Peers,
) -> Vec<Vec<IpAddr>> {
    let controller = settings.quorum.as_ref().map(|quorum| &quorum.name);
    let others = image.brokers().filter(|node| node.id.0 != settings.node_id);
    let endpoints = others.flat_map(|node| node.endpoints.iter().map(|it| (node.id, it)));
    let endpoints = endpoints.filter(|(_, it)| {
        it.name == settings.inter_broker_listener_name || Some(&it.name) == controller
    });
    let routes = endpoints.map(|(id, endpoint)| async move {
        let targets = resolve(endpoint).await;
        let own: Vec<_> = targets.iter().filter_map(source_towards).collect();
        let other = match peers.get(&id) {
            Some((_, seen)) if Some(&endpoint.name) == controller => vec![*seen],
            _ if targets.iter().all(|it| it.ip().is_loopback()) => own.clone(),
            seen => targets.iter().map(SocketAddr::ip).chain(seen.map(|it| it.1)).collect(),
        };
        [own, other]
    });
    join_all(routes).await.into_iter().flatten().collect()
}

impl AccessControl {
    /// Records that the registered node `id` has sent a request to the controller listener.
    pub(crate) fn on_node_request(&self, id: BrokerId, subject: Subject<'_>) {
        self.peers.lock().insert(id, (subject.principal.clone(), subject.host.to_canonical()));
    }

    /// The listeners on which other nodes are let in only as far as the ACLs allow
    /// `User:ANONYMOUS`.
    fn listeners_under_acls<'a>(&self, settings: &'a Settings) -> Vec<&'a str> {
        match self.authorizer.super_users.contains(Principal::ANONYMOUS.as_str()) {
            true => Vec::new(),
            false => anonymous_listeners(settings),
        }
    }

    fn admits_anonymous_nodes(&self, acls: &Acls) -> bool {
        self.authorizer.admits_as_node(acls, &Principal::ANONYMOUS)
    }

    /// Checks that this node may start with the metadata on its disk.
    ///
    /// # Errors
    /// It would deny every request of the other nodes.
    pub(crate) fn check_start(
        &self,
        settings: &Settings,
        on_disk: &MetadataImage,
    ) -> Result<(), SettingError> {
        let Some(quorum) = &settings.quorum else { return Ok(()) };
        let nodes = quorum.voters.len().max(quorum.bootstrap.len()).max(on_disk.brokers().count());
        let listeners = self.listeners_under_acls(settings);
        let is_shut = match on_disk.brokers().next() {
            Some(_) => !self.admits_anonymous_nodes(on_disk.acls()),
            // The ACLs would have to arrive on the controller listener.
            None => listeners.contains(&quorum.name.as_str()),
        };
        if listeners.is_empty() || nodes < 2 || !is_shut {
            return Ok(());
        }
        Err(SettingError::Conflict {
            key: AUTHORIZER.to_owned(),
            value: settings.get(AUTHORIZER).unwrap_or_default().to_owned(),
            reason: format!(
                "it would shut out the other nodes, which do not authenticate on the listeners {}: \
                 {ADMIT_NODES}",
                listeners.join(", ")
            ),
        })
    }

    /// Checks that the ACLs in `created` may be added, and those that `deleted` selects removed.
    ///
    /// # Errors
    /// The nodes would no longer serve each other, and so could not even undo the change, or one
    /// of them has no authorizer.
    pub(crate) async fn check_change(
        &self,
        settings: &Settings,
        image: &MetadataImage,
        created: &[Acl],
        deleted: &[AclFilter],
    ) -> Result<(), ApiError> {
        if !created.is_empty() {
            check_first_acl(image)?;
        }
        let kind = ResourceKind::Cluster;
        let concerns_cluster = created.iter().any(|acl| acl.kind == kind)
            || deleted.iter().any(|filter| filter.kind.is_none_or(|it| it == kind));
        if !concerns_cluster || image.brokers().nth(1).is_none() {
            return Ok(());
        }
        let before = image.acls().matching(&AclFilter { kind: Some(kind), ..AclFilter::default() });
        let kept = before.into_iter().filter(|acl| !deleted.iter().any(|it| it.matches(acl)));
        let after: Acls =
            kept.chain(created.iter().filter(|acl| acl.kind == kind)).cloned().collect();
        let loses = |subjects: &[Subject<'_>]| {
            let admits = |acls| {
                let decide = |it| {
                    self.authorizer.decide(acls, it, Operation::ClusterAction, Resource::CLUSTER)
                };
                subjects.iter().any(|it| decide(*it).is_allowed())
            };
            admits(image.acls()) && !admits(&after)
        };
        let refusal = |text| Err(ApiError::new(ResponseError::InvalidRequest, text));
        let (mut peers, listeners) =
            (self.peers.lock().clone(), self.listeners_under_acls(settings));
        peers.retain(|id, _| image.broker(*id).is_some());
        if !listeners.is_empty() {
            let principal = &Principal::ANONYMOUS;
            let mut lost = node_addresses(settings, image, &peers).await;
            lost.retain(|hosts| {
                loses(&Vec::from_iter(hosts.iter().map(|&host| Subject { principal, host })))
            });
            let hosts: BTreeSet<_> = lost.iter().flatten().map(|it| format!(" {it}")).collect();
            if !hosts.is_empty()
                || self.admits_anonymous_nodes(image.acls()) && !self.admits_anonymous_nodes(&after)
            {
                return refusal(format!(
                    "this change would shut out the nodes, which do not authenticate on the \
                     listeners {}: keep ClusterAction on the cluster allowed for User:ANONYMOUS \
                     from their hosts{}, or first {ADMIT_NODES}",
                    listeners.join(", "),
                    String::from_iter(hosts)
                ));
            }
        }
        // The right of one node among several can be revoked: the others can restore it.
        let seen: Vec<_> =
            peers.values().map(|(principal, host)| Subject { principal, host: *host }).collect();
        match seen.first().filter(|_| loses(&seen)) {
            Some(Subject { principal, host }) => refusal(format!(
                "this change would shut out the nodes, such as {principal} at {host}: keep \
                 ClusterAction on the cluster allowed for them, or first list them in super.users"
            )),
            None => Ok(()),
        }
    }
}

/// Warns of ACLs that this node does not enforce, that a peer can bypass, or that shut out nodes.
pub(crate) fn warn_of_gaps(
    control: Option<&AccessControl>,
    settings: &Settings,
    image: &MetadataImage,
) {
    let (acls, anonymous) = (image.acls().count(), anonymous_listeners(settings));
    match control {
        None if acls > 0 => tracing::warn!(
            acls,
            "the cluster has ACLs, but this node does not enforce them: {AUTHORIZER} is empty"
        ),
        Some(control) if !anonymous.is_empty() => {
            let listeners = anonymous.join(",");
            if control.admits_anonymous_nodes(image.acls()) {
                tracing::warn!(
                    listeners,
                    "nodes do not authenticate on these listeners, so a client that reaches them \
                     as User:ANONYMOUS can act as a node and bypass the ACLs: require client \
                     certificates or SASL there"
                );
            } else if image.brokers().nth(1).is_some() {
                tracing::warn!(
                    listeners,
                    "other nodes cannot replicate from this one, because they do not authenticate \
                     on these listeners: {ADMIT_NODES}"
                );
            }
        }
        _ => {}
    }
}
