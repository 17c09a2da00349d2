//! Reads and changes ACLs.

mod administrators;
mod calls;
mod matching;
mod rights;

pub use administrators::{LAST_ADMINISTRATOR, check_addition, check_own_deletion, check_removal};
pub use calls::{create, delete, describe, describe_if_enabled};
pub use matching::{MATCHES_NOTHING, check_matchable, why_unmatchable};
pub use rights::{
    ALLOW_IF_NO_ACL, Grants, SUPER_USERS, authorizer, covers, filters, grants, of_user,
};
