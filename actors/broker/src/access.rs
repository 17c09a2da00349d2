//! The broker's authorizer: decides with the ACLs of a metadata image, and logs and counts denials.
//!
//! On a listener without authentication, other nodes are `User:ANONYMOUS` like any client, and get
//! only what is granted to that user. A start or an ACL that would shut them out is refused.

use std::collections::BTreeMap;
use std::fmt::Display;

use kafka_protocol::error::ResponseError;
use ottla_config::{Listener, SecurityProtocol, SettingError, Settings};
use ottla_metadata::acl::{
    Acl, AclFilter, Acls, Authorizer, Denial, DenialLimiter, Operation, Resource, ResourceKind,
    Subject, Verdict,
};
use ottla_metadata::{ApiError, MetadataImage};
use ottla_runtime::monotonic_ms;
use ottla_wire::base::Principal;
use parking_lot::Mutex;

/// How nodes that do not authenticate get their rights.
const ADMIT_NODES: &str = "require client certificates or SASL there or, if no client can reach \
     them, add User:ANONYMOUS to super.users on every node";

/// The number of denials, by type of resource and operation.
pub(crate) type DenialCounts = BTreeMap<(ResourceKind, Operation), u64>;

/// The authorizer of a broker that has `authorizer.class.name`.
#[derive(Debug)]
pub struct AccessControl {
    authorizer: Authorizer,
    denials: Mutex<DenialLimiter>,
    counts: Mutex<DenialCounts>,
}

/// One question for the authorizer.
#[derive(Clone, Copy, Debug)]
pub struct Attempt<'a> {
    /// Who asks.
    pub subject: Subject<'a>,
    /// For what.
    pub operation: Operation,
    /// On which resource.
    pub resource: Resource<'a>,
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

impl AccessControl {
    /// `None` if the settings name no authorizer.
    pub(crate) fn new(settings: &Settings) -> Option<Self> {
        let own = settings.authorizer.as_ref()?;
        let (super_users, allow_if_no_acl) = (own.super_users.clone(), own.allow_if_no_acl);
        Some(Self {
            authorizer: Authorizer { super_users, allow_if_no_acl },
            denials: Mutex::default(),
            counts: Mutex::default(),
        })
    }

    /// Decides without logging.
    #[must_use]
    pub fn decide<'a>(&self, image: &'a MetadataImage, attempt: Attempt<'_>) -> Verdict<'a> {
        let Attempt { subject, operation, resource } = attempt;
        self.authorizer.decide(image.acls(), subject, operation, resource)
    }

    /// Whether `subject` may write to some topic.
    pub(crate) fn may_write_somewhere(&self, image: &MetadataImage, subject: Subject<'_>) -> bool {
        self.authorizer.allows_on_any(image.acls(), subject, Operation::Write, ResourceKind::Topic)
    }

    /// The denials since the start.
    pub(crate) fn denial_counts(&self) -> DenialCounts {
        self.counts.lock().clone()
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
        let key = "authorizer.class.name";
        Err(SettingError::Conflict {
            key: key.to_owned(),
            value: settings.get(key).unwrap_or_default().to_owned(),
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
    /// The nodes would no longer serve each other, and so could not even undo the change.
    pub(crate) fn check_change(
        &self,
        settings: &Settings,
        image: &MetadataImage,
        created: &[Acl],
        deleted: &[AclFilter],
    ) -> Result<(), ApiError> {
        let listeners = self.listeners_under_acls(settings);
        if listeners.is_empty() || image.brokers().nth(1).is_none() {
            return Ok(());
        }
        let kind = ResourceKind::Cluster;
        let before = image.acls().matching(&AclFilter { kind: Some(kind), ..AclFilter::default() });
        let kept = before.into_iter().filter(|acl| !deleted.iter().any(|it| it.matches(acl)));
        let after = kept.chain(created.iter().filter(|acl| acl.kind == kind)).cloned().collect();
        if self.admits_anonymous_nodes(&after) || !self.admits_anonymous_nodes(image.acls()) {
            return Ok(());
        }
        let text = format!(
            "this change would shut out the nodes, which do not authenticate on the listeners {}: \
             keep ClusterAction on the cluster allowed for User:ANONYMOUS from their hosts, or \
             first {ADMIT_NODES}",
            listeners.join(", ")
        );
        Err(ApiError::new(ResponseError::InvalidRequest, text))
    }

    /// Logs that `attempt` of `request` is denied, within the rate limit, and returns its error.
    pub fn deny(
        &self,
        image: &MetadataImage,
        attempt: Attempt<'_>,
        request: &dyn Display,
    ) -> ResponseError {
        let Attempt { subject: Subject { principal, host }, operation, resource } = attempt;
        let verdict = self.decide(image, attempt);
        let denial = Denial { principal, operation, resource, verdict };
        *self.counts.lock().entry((resource.kind, operation)).or_default() += 1;
        let logged = self.denials.lock().on_denial(monotonic_ms(), &denial);
        if let Some(omitted) = logged {
            let remedy = denial.remedy().map(|it| format!("; to allow it, run `{it}`"));
            let is_grant = remedy.is_some() && !matches!(verdict, Verdict::ByAcl(_));
            let advice = match (operation, resource.kind) {
                (Operation::ClusterAction, _) => {
                    "; if this is a node, list it in super.users instead"
                }
                // The first request of any client, which will need more rights than this one.
                (Operation::Describe, ResourceKind::Topic) if is_grant => {
                    "; a producer needs --producer, and a consumer --consumer --group GROUP, in \
                     place of --operation"
                }
                _ => "",
            };
            tracing::warn!(
                host = %host.to_canonical(),
                %request,
                omitted = (omitted > 0).then_some(omitted),
                "access denied: {denial}{}{advice}",
                remedy.unwrap_or_default()
            );
        }
        resource.kind.denied()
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
            "the cluster has ACLs, but this node does not enforce them: set authorizer.class.name"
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
