//! Reads and changes ACLs.

mod calls;
mod rights;

pub use calls::{create, delete, describe, describe_if_enabled};
pub use rights::{
    ALLOW_IF_NO_ACL, Grants, SUPER_USERS, authorizer, covers, filters, grants, of_user,
};
