//! The contents of a bucket, for backup and tiered storage alike.
//!
//! Internal to Ottla: nothing here is a stable API.
//!
//! The bucket is one more follower of each log. A [`SavedLog`] is a list of [`Extent`]s, which are
//! stored in [`Pack`]s. The [`Catalog`] of all saved logs is the replay of a chain of [`Commit`]s,
//! some of which are restore points. [`plan()`] decides what a leader uploads next.
//! docs/internals/bucket.md describes the format.

mod catalog;
mod codec;
pub mod collection;
mod commit;
pub mod keys;
pub mod merge;
pub mod ownership;
mod pack;
mod plan;
pub mod recovery;
pub mod renewal;
pub mod round;
mod saved_log;
pub mod tiering;
mod upload_window;

pub use catalog::Catalog;
pub use codec::{FormatError, decode_metadata, encode_metadata};
pub use commit::{Action, Changes, Claim, Commit, LogChange, Point};
pub use keys::PackId;
pub use pack::{EXTENT_BYTES, Location, PACK_BYTES, Pack, PackBuilder, decode_aborts};
pub use plan::{LARGE_EXTENT_BYTES, LocalLog, MERGE_BYTES, plan};
pub use saved_log::{Aborts, Extent, LogKey, SavedLog};
pub use upload_window::UploadWindow;
