//! Moving a replica to another log directory of the same broker (KIP-113).
//!
//! [`decide`] handles an AlterReplicaLogDirs request. A [`MoveProgress`] chooses the next step
//! while a [`FutureLog`] catches up in its own directory, until it replaces the current log:
//!
//! ```text
//! /data1/orders-0/                     the current log, which keeps taking appends
//! /data2/orders-0.<uuid>-future/       the future replica, which follows it
//!
//! 1  the future replica has every record and is synced; appends are paused from here on
//! 2  /data1/orders-0/ottla.moved       names /data2
//! 3  /data2/orders-0/                  the renamed future replica, now the current log
//! 4  /data1/orders-0.<uuid>-delete/
//! ```
//!
//! After a crash at any point, one of the two logs is complete. Up to step 2 that is the old log.
//! If both directories have the partition's name, the `ottla.moved` marker in the old one shows
//! that the new log is current.

mod decision;
mod future_log;
mod progress;

pub use decision::{DirMoveDecision, DirMoveRequest, Directory, decide};
pub use future_log::{FutureLog, FutureLogSpec};
pub use progress::{Change, Found, MoveProgress, Next};
