//! Message formats 0 and 1, which Kafka used before 0.11.
//!
//! ```text
//!  0 offset (8)              of a wrapper: that of its last inner message
//!  8 length (4)              bytes behind this field
//! 12 CRC-32 (4)              over everything from 16 to the end
//! 16 magic (1) = 0 or 1
//! 17 attributes (1)          codec; in format 1 also the timestamp type
//! 18 timestamp (8)           format 1 only
//!    key, value              each a length (4; -1 is null) and that many bytes
//! ```
//!
//! A message set is a sequence of messages. A compressed message is a *wrapper*, whose value is a
//! compressed message set. Inner offsets are absolute in format 0 and relative in format 1.
//!
//! Logs are written in format 2: [`convert_up`] and [`convert_down`] serve old clients. Segments
//! that an old Kafka wrote are read in place, each top-level message as a batch of its own; see
//! [`BatchHeader::parse_any`](super::BatchHeader::parse_any).

mod down;
mod lz4;
mod message;
mod stored;
mod up;

pub use down::{Converted, DownConversion, convert_down};
pub use message::{CRC_START, Format, MIN_SIZE};
pub(super) use message::{parse_header, verify_crc};
pub(super) use stored::{Section, exact_header, section};
pub use up::convert_up;

#[cfg(test)]
mod tests;
