//! The invariants of a run.
//!
//! | module | checks |
//! |---|---|
//! | `history` | the results that clients received, against the final logs |
//! | `losses` | which records a destructive fault excuses |
//! | `observer` | the metadata, while the run goes on |
//! | `recovery` | the state of the cluster once all faults have ended |
//! | `wire` | the requests and responses on a connection |

pub(crate) mod history;
pub(crate) mod losses;
pub(crate) mod observer;
pub(crate) mod recovery;
pub(crate) mod wire;
