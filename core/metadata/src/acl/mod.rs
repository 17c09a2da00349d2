//! Access control lists, with the semantics of Kafka's `StandardAuthorizer` (KIP-801).
//!
//! | module | job |
//! |---|---|
//! | `terms` | Operations, resource types, pattern types and permissions, with Kafka's codes |
//! | `binding` | One ACL, and a filter over ACLs |
//! | `store` | The ACLs of an image, indexed by resource and principal |
//! | `authorizer` | Decides whether a principal may perform an operation |
//! | `grants` | Remembers what a client was allowed |
//! | `changes` | The records for CreateAcls and DeleteAcls |
//! | `denials` | Selects the denials to log, and words them |

mod authorizer;
mod binding;
mod changes;
mod denials;
mod grants;
mod store;
mod terms;

pub use authorizer::{Authorizer, Subject, Verdict};
pub use binding::{Acl, AclFilter, PatternFilter, Resource};
pub use changes::{create_acls, delete_acls};
pub use denials::{Denial, DenialLimiter};
pub use grants::{Grant, GrantCache};
pub use store::Acls;
pub use terms::{Operation, PatternType, Permission, ResourceKind};

#[cfg(test)]
mod tests;
