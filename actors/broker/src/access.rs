//! The broker's authorizer: decides with the ACLs of a metadata image, and logs denials.

use std::fmt::Display;

use kafka_protocol::error::ResponseError;
use ottla_config::{Listener, SecurityProtocol, Settings};
use ottla_metadata::MetadataImage;
use ottla_metadata::acl::{
    Authorizer, Denial, DenialLimiter, Operation, Resource, ResourceKind, Subject, Verdict,
};
use ottla_runtime::monotonic_ms;
use parking_lot::Mutex;

/// The authorizer of a broker that has `authorizer.class.name`.
#[derive(Debug)]
pub struct AccessControl {
    authorizer: Authorizer,
    denials: Mutex<DenialLimiter>,
    /// The listeners between nodes on which nobody authenticates, not even a node.
    anonymous_listeners: Vec<String>,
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

fn authenticates_nobody(settings: &Settings, listener: &Listener) -> bool {
    let own = format!("listener.name.{}.ssl.client.auth", listener.name.to_ascii_lowercase());
    let client_auth = settings.values().given(&own).map(|(text, _)| text);
    let client_auth = client_auth.or(settings.get("ssl.client.auth")).unwrap_or("none");
    listener.protocol == SecurityProtocol::Plaintext
        || listener.protocol == SecurityProtocol::Ssl && client_auth.trim() == "none"
}

impl AccessControl {
    /// `None` if the settings name no authorizer.
    pub(crate) fn new(settings: &Settings) -> Option<Self> {
        let own = settings.authorizer.as_ref()?;
        let (super_users, allow_if_no_acl) = (own.super_users.clone(), own.allow_if_no_acl);
        let between_nodes = settings.quorum.iter().flat_map(|quorum| {
            let is_inter_broker = |it: &&Listener| it.name == settings.inter_broker_listener_name;
            settings.listeners.iter().filter(is_inter_broker).chain(&quorum.listener)
        });
        let anonymous = between_nodes.filter(|it| authenticates_nobody(settings, it));
        Some(Self {
            authorizer: Authorizer { super_users, allow_if_no_acl },
            denials: Mutex::default(),
            anonymous_listeners: anonymous.map(|it| it.name.clone()).collect(),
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

    /// Whether the nodes use this listener without authenticating.
    pub(crate) fn has_anonymous_nodes(&self, listener: &str) -> bool {
        self.anonymous_listeners.iter().any(|name| name == listener)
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
        let logged = self.denials.lock().on_denial(monotonic_ms(), &denial);
        if let Some(omitted) = logged {
            let remedy = denial.remedy().map(|it| format!("; to allow it, run `{it}`"));
            let for_nodes = match operation {
                Operation::ClusterAction => "; if this is a node, list it in super.users instead",
                _ => "",
            };
            tracing::warn!(
                host = %host.to_canonical(),
                %request,
                omitted = (omitted > 0).then_some(omitted),
                "access denied: {denial}{}{for_nodes}",
                remedy.unwrap_or_default()
            );
        }
        resource.kind.denied()
    }
}

/// Warns of ACLs that this node does not enforce, or that a peer can bypass.
pub(crate) fn warn_of_gaps(control: Option<&AccessControl>, image: &MetadataImage) {
    let acls = image.acls().count();
    match control {
        None if acls > 0 => tracing::warn!(
            acls,
            "the cluster has ACLs, but this node does not enforce them: set authorizer.class.name"
        ),
        Some(control) if !control.anonymous_listeners.is_empty() => tracing::warn!(
            listeners = control.anonymous_listeners.join(","),
            "nodes do not authenticate on these listeners, so whoever reaches them can pose as a \
             node and bypass the ACLs: require client certificates or SASL there"
        ),
        _ => {}
    }
}
