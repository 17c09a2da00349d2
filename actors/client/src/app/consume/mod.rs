//! Supervised consumers.
//!
//! ```text
//! client's thread   ConsumerActor                    Committer: output, then offsets     monitor
//!                        │ batches, rebalances           ▲ finished prefix                  │
//! task's thread       Session ──────────► Window ────────┘                               Status
//!                                          │  ▲                                             ▲
//!                                        Workers: one handler each; retries, error policy ──┘
//! ```
//!
//! A handler's output stays in the window until every earlier record has finished, so a transaction
//! is open only while it is being written. After a failed commit or a rebalance, the session drops
//! the window and the handlers, and reads again from the committed offsets.
//!
//! A queue worker runs the same workers from `queue`, without a window or offsets.

mod actor;
mod builder;
mod committer;
mod handle;
mod handler;
mod queue;
mod queue_setup;
mod session;
mod status;
mod window;
mod worker;

pub use builder::ConsumerBuilder;
pub use handle::ConsumerHandle;
pub use handler::{BoxError, HandlerResult, Output, Permanent, Record, RecordHandler};
pub use status::ConsumerStatus;
