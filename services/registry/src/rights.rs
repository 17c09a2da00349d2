//! What a caller may do. A subject has the ACLs of its topic.

pub use ottla_metadata::acl::Operation;
use ottla_metadata::acl::Resource;

/// The ACLs of one caller.
pub trait Rights: Send + Sync {
    /// Whether the caller has a right, also on a topic that does not exist. Logs nothing.
    fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool;

    /// Notes that a call was refused for lack of this right.
    fn denied(&self, _operation: Operation, _resource: Resource<'_>) {}
}

/// A topic, or else the cluster.
pub(crate) fn resource(topic: Option<&str>) -> Resource<'_> {
    topic.map_or(Resource::CLUSTER, Resource::topic)
}
