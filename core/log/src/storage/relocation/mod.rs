//! A replica goes to another log directory of its broker (KIP-113).
//!
//! [`decide`] answers whoever names a directory. A [`Pursuit`] says what comes next while a
//! [`LogCopy`] grows there, in a directory of its own, until it takes the place of the log:
//!
//! ```text
//! /data1/orders-0/                     the log, written to all the time
//! /data2/orders-0.<uuid>-future/       the copy, which follows it
//!
//! 1  the copy has every record and is on its disk; nobody appends from here on
//! 2  /data1/orders-0/ottla.moved       names /data2
//! 3  /data2/orders-0/                  the copy under its new name: from now on it is the log
//! 4  /data1/orders-0.<uuid>-delete/
//! ```
//!
//! Whenever the process or the machine ends, one of the two is whole. Up to step 2 it is the first.
//! If both have the partition's name, the mark in the first one tells that it is the second.

mod copy;
mod pursuit;
mod verdict;

pub use copy::LogCopy;
pub use pursuit::{Change, Found, Next, Pursuit};
pub use verdict::{Directory, Verdict, Wanted, decide};
