//! The broker's authorizer: decides with the ACLs of a metadata image, and logs and counts denials.
//!
//! | file | provides |
//! |---|---|
//! | `token` | the proof that a connection comes from a registered node |
//! | `lockout` | the refusal of a start or an ACL that would shut out nodes, or not be enforced |
//! | `dead_letter_owner` | whose rights a group's dead letters are written with |

mod dead_letter_owner;
mod lockout;
mod token;

use std::collections::BTreeMap;
use std::fmt::Display;

pub(crate) use dead_letter_owner::{DEAD_LETTER_OWNER, owner_name, record_dead_letter_owner};
use kafka_protocol::error::ResponseError;
pub(crate) use lockout::{authorizer_feature, check_first_acl, missing_authorizer, warn_of_gaps};
use ottla_config::Settings;
use ottla_metadata::acl::{
    Authorizer, Denial, DenialLimiter, Operation, Resource, ResourceKind, Subject, Verdict,
};
use ottla_metadata::{MetadataImage, SCHEMAS, is_own_registry};
use ottla_runtime::monotonic_ms;
use parking_lot::Mutex;
pub(crate) use token::{NodeToken, TokenDigest};

/// The number of denials, by type of resource and operation.
pub(crate) type DenialCounts = BTreeMap<(ResourceKind, Operation), u64>;

/// The authorizer of a broker that has `authorizer.class.name`.
#[derive(Debug)]
pub struct AccessControl {
    authorizer: Authorizer,
    denials: Mutex<DenialLimiter>,
    counts: Mutex<DenialCounts>,
    peers: Mutex<lockout::Peers>,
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

impl AccessControl {
    /// `None` if the settings name no authorizer.
    pub(crate) fn new(settings: &Settings) -> Option<Self> {
        let own = settings.authorizer.as_ref()?;
        let (super_users, allow_if_no_acl) = (own.super_users.clone(), own.allow_if_no_acl);
        Some(Self {
            authorizer: Authorizer { super_users, allow_if_no_acl },
            denials: Mutex::default(),
            counts: Mutex::default(),
            peers: Mutex::default(),
        })
    }

    /// Decides without logging.
    #[must_use]
    pub fn decide<'a>(&self, image: &'a MetadataImage, attempt: Attempt<'_>) -> Verdict<'a> {
        let Attempt { subject, operation, resource } = attempt;
        let is_own = || is_own_registry(&image.topic_config(SCHEMAS));
        self.authorizer.decide_with_registry(image.acls(), subject, operation, resource, is_own)
    }

    /// Whether `subject` may write to some topic.
    pub(crate) fn may_write_somewhere(&self, image: &MetadataImage, subject: Subject<'_>) -> bool {
        self.authorizer.allows_on_any(image.acls(), subject, Operation::Write, ResourceKind::Topic)
    }

    /// The denials since the start.
    pub(crate) fn denial_counts(&self) -> DenialCounts {
        self.counts.lock().clone()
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
            tracing::warn!(
                host = %host.to_canonical(),
                %request,
                omitted = (omitted > 0).then_some(omitted),
                "access denied: {denial}{}",
                advice(denial, &request.to_string())
            );
        }
        resource.kind.denied()
    }
}

/// What the operator should do about a denial. A client's first request needs less than its work
/// does, so the missing right is not always the one to grant.
fn advice(denial: Denial<'_>, request: &str) -> String {
    let run = |denial: Denial<'_>, note: &str| {
        denial.remedy().map(|it| format!("; to allow it, run `{it}`{note}")).unwrap_or_default()
    };
    let write = Denial { operation: Operation::Write, ..denial };
    match (denial.operation, denial.resource.kind) {
        _ if denial.principal.name().is_empty() => {
            "; its certificate yields no user name: issue one with a subject".to_owned()
        }
        (Operation::ClusterAction, _) => {
            run(denial, "") + "; if this is a node, list it in super.users instead"
        }
        (Operation::IdempotentWrite, _) => {
            let (resource, verdict) = (Resource::topic("TOPIC"), Verdict::NotGranted);
            let remedy = run(Denial { resource, verdict, ..write }, " with the producer's topic");
            format!(" and may write to no topic{remedy}")
        }
        _ if matches!(denial.verdict, Verdict::ByAcl(_)) => run(denial, ""),
        _ if denial.resource == Resource::topic(ottla_metadata::SCHEMAS) => {
            let remedy = run(denial, " only for a mirror or another registry");
            format!(
                "; an application should use the registry at ottla.http.listener, because a right \
                 on this topic covers all subjects{remedy}"
            )
        }
        (Operation::Describe, ResourceKind::Topic) => run(
            denial,
            "; a producer needs --producer, and a consumer --consumer --group GROUP, in place of \
             --operation",
        ),
        (Operation::Describe, ResourceKind::Group) => {
            run(denial, "; a consumer needs Read instead")
        }
        (_, ResourceKind::TransactionalId) if request == "FindCoordinator" => run(write, ""),
        _ => run(denial, ""),
    }
}
