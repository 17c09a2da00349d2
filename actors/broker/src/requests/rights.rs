//! The rights that a request needs, which are a column of the handler table, and their checks.
//!
//! Rights come before existence, so a hidden name and an absent one get the same response. Without
//! an authorizer every check succeeds at once, but a debug build still looks up its right. So any
//! test of a handler shows a check that its row lacks.

use kafka_protocol::error::ResponseError;
use ottla_metadata::acl::{Grant, Operation, Resource, ResourceKind, Subject, Verdict};
use ottla_metadata::{MetadataImage, TopicImage};
use ottla_wire::base::Bug;
use ottla_wire::codec::ApiKey;

use super::{Handler, Request};
use crate::access::{AccessControl, Attempt};

/// What an API needs.
#[derive(Clone, Copy)]
pub(super) enum Rights {
    /// Nothing: the response names no protected resource.
    None,
    /// This operation on the cluster. Without it the handler does not run, and `deny` responds.
    Cluster { operation: Operation, deny: Handler },
    /// An operation for each type of resource in the request. The handler passes every resource to
    /// [`Request::authorize`], and serves those that are allowed.
    Each(&'static [Right]),
}

/// The operation that an API performs on resources of one type.
#[derive(Clone, Copy)]
pub(super) struct Right {
    kind: ResourceKind,
    operation: Operation,
}

pub(super) const fn admin(operation: Operation, deny: Handler) -> Rights {
    Rights::Cluster { operation, deny }
}

pub(super) const fn topic(operation: Operation) -> Right {
    Right { kind: ResourceKind::Topic, operation }
}

pub(super) const fn group(operation: Operation) -> Right {
    Right { kind: ResourceKind::Group, operation }
}

pub(super) const fn cluster(operation: Operation) -> Right {
    Right { kind: ResourceKind::Cluster, operation }
}

pub(super) const fn transaction(operation: Operation) -> Right {
    Right { kind: ResourceKind::TransactionalId, operation }
}

impl Request {
    /// Runs the handler, unless the request needs a right on the cluster that the client lacks.
    pub(super) fn run(self) {
        if let Rights::Cluster { operation, deny } = self.entry.rights
            && self.check(operation, Resource::CLUSTER).is_err()
        {
            return deny(self);
        }
        (self.entry.handler)(self);
    }

    /// The operation that the table lists for this API and type of resource.
    fn listed_operation(&self, kind: ResourceKind) -> Operation {
        let listed = match self.entry.rights {
            Rights::Each(rights) => rights.iter().find(|right| right.kind == kind),
            Rights::None | Rights::Cluster { .. } => None,
        };
        let is_dropped = Bug::RowLacksRight.is_planted()
            && (self.header.api_key, kind) == (ApiKey::DescribeGroups, ResourceKind::Topic);
        let listed = listed.filter(|_| !is_dropped);
        listed.expect("the table lists every type of resource that a handler checks").operation
    }

    /// The authorizer for a check of the listed right on this type of resource, if there is one.
    #[inline]
    fn authorizer_for(&self, kind: ResourceKind) -> Option<&AccessControl> {
        if cfg!(debug_assertions) {
            self.listed_operation(kind);
        }
        self.node.access.as_ref()
    }

    /// Checks the right that the table lists for `resource`, and logs a denial.
    ///
    /// # Errors
    /// The code for denied access to this type of resource.
    #[inline]
    pub(super) fn authorize(&self, resource: Resource<'_>) -> Result<(), ResponseError> {
        if self.authorizer_for(resource.kind).is_none() {
            return Ok(());
        }
        self.check(self.listed_operation(resource.kind), resource)
    }

    /// Like [`Self::authorize`] for a topic of `image`. The connection remembers what the ACLs have
    /// allowed, so a repeated check does not search them.
    #[inline]
    pub(super) fn authorize_topic(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
    ) -> Result<(), ResponseError> {
        let Some(control) = self.authorizer_for(ResourceKind::Topic) else { return Ok(()) };
        let (operation, resource) =
            (self.listed_operation(ResourceKind::Topic), Resource::topic(&topic.name));
        let (grant, mut grants) =
            (Grant { topic: topic.id, operation }, self.session.grants.lock());
        if grants.contains(image, grant) {
            return Ok(());
        }
        if control.decide(image, self.attempt(operation, resource)).is_allowed() {
            grants.insert(image, grant);
            return Ok(());
        }
        drop(grants);
        self.check(operation, resource)
    }

    /// Like [`Self::authorize`] without the log line: for listings, and for alternatives.
    pub(super) fn is_authorized(&self, resource: Resource<'_>) -> bool {
        self.authorizer_for(resource.kind).is_none()
            || self.may(self.listed_operation(resource.kind), resource)
    }

    /// Checks an operation that only some requests of the API need, and logs a denial.
    ///
    /// # Errors
    /// The code for denied access to this type of resource.
    pub(super) fn check(
        &self,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), ResponseError> {
        match &self.node.access {
            Some(control) if !self.may(operation, resource) => {
                let (attempt, api) = (self.attempt(operation, resource), self.header.api_key);
                Err(control.deny(&self.node.image.load(), attempt, &format_args!("{api:?}")))
            }
            _ => Ok(()),
        }
    }

    /// Like [`Self::check`] without the log line.
    pub(super) fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.node.access.as_ref().is_none_or(|control| {
            self.acls_allow(control, operation, resource) || self.is_from_node()
        })
    }

    /// Whether the client may write to some topic, which entitles it to a producer id (KIP-679).
    pub(super) fn may_write_somewhere(&self) -> bool {
        let control = self.node.access.as_ref();
        control.is_none_or(|it| it.may_write_somewhere(&self.node.image.load(), self.subject()))
    }

    /// The operations that the client may perform on `resource`, as bits of their codes (KIP-430).
    /// They are all hidden from one that may not describe the cluster.
    pub(super) fn authorized_operations(&self, resource: Resource<'_>) -> i32 {
        if resource == Resource::CLUSTER && !self.may(Operation::Describe, resource) {
            return 0;
        }
        let allowed = resource.kind.operations().iter().filter(|it| self.may(**it, resource));
        allowed.map(|operation| 1 << operation.code()).sum()
    }

    /// Whether the request is known to come from another broker of the cluster.
    pub(super) fn is_from_node(&self) -> bool {
        if let Some(client) = self.session.embedded() {
            return client.principal.is_node();
        }
        let token = self.session.node_token.get();
        token.is_some_and(|it| it.is_registered(&self.node.image.load())) && self.may_replicate()
    }

    /// Whether the peer has ClusterAction, and has connected where brokers do.
    pub(super) fn may_replicate(&self) -> bool {
        let control = self.node.access.as_ref();
        self.session.listener.name == self.node.settings.inter_broker_listener_name
            && control
                .is_none_or(|it| self.acls_allow(it, Operation::ClusterAction, Resource::CLUSTER))
    }

    pub(super) fn subject(&self) -> Subject<'_> {
        Subject { principal: self.session.principal(), host: self.session.acl_host() }
    }

    fn attempt<'a>(&'a self, operation: Operation, resource: Resource<'a>) -> Attempt<'a> {
        Attempt { subject: self.subject(), operation, resource }
    }

    fn acls_allow(
        &self,
        control: &AccessControl,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let attempt = self.attempt(operation, resource);
        // The controller listener is served while the metadata loads. Until then the ACLs on disk
        // apply, and a node without any metadata cannot know that the cluster is unprotected.
        if operation == Operation::ClusterAction
            && let Some(on_disk) = &*self.node.previous_image.load()
        {
            let verdict = control.decide(on_disk, attempt);
            let is_known = verdict != Verdict::Unprotected || on_disk.brokers().next().is_some();
            return verdict.is_allowed() && is_known;
        }
        control.decide(&self.node.image.load(), attempt).is_allowed()
    }

    pub(super) fn is_at_controller_listener(&self) -> bool {
        let cluster = self.node.controller.cluster();
        cluster.is_some_and(|it| it.is_controller_listener(&self.session.listener.name))
    }
}
