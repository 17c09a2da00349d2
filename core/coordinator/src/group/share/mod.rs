//! Share groups (KIP-932): members that consume partitions together, record by record.
//!
//! | File | Job |
//! |---|---|
//! | `kind.rs` | The group type and its records |
//! | `assignor.rs` | Spreads members over partitions |
//! | `topics.rs` | The topics in which a group has state, and the changes to that state |
//! | `calls.rs` | The requests and responses |
//! | `handlers.rs` | Serves them |

mod assignor;
mod calls;
mod handlers;
mod kind;
mod topics;

pub use calls::{ShareRequest, ShareResponse};
pub(crate) use kind::Share;
