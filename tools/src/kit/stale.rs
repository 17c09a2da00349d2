//! Warns of a lost controller quorum, of records that lag does not count, and of hidden topics.
//!
//! Without a quorum nobody fences dead brokers or shrinks an ISR, so the surviving brokers keep
//! describing the cluster as it was. Commands that report its state must check the quorum.

use std::cell::Cell;
use std::collections::BTreeMap;

use ottla_client::Admin;
use ottla_inspect::hidden::Hidden;
use ottla_inspect::probe::{NO_QUORUM, is_quorum_lost};
use ottla_inspect::transactions::HeldBack;
use ottla_wire::base::{Offset, TopicPartition};

use super::Out;

thread_local! {
    /// Whether the command has printed the warning.
    static HAS_WARNED: Cell<bool> = const { Cell::new(false) };
}

/// Warns and records a [failure](Out::fail) if the quorum is lost, and returns whether it is.
pub(crate) async fn warn_if_stale(admin: &Admin, out: &mut Out) -> bool {
    let is_lost = is_quorum_lost(admin).await;
    if is_lost {
        warn_of_lost_quorum();
        out.fail();
    }
    is_lost
}

/// Prints the warning about a lost quorum, at most once per command.
pub(super) fn warn_of_lost_quorum() {
    if !HAS_WARNED.replace(true) {
        eprintln!("WARN {NO_QUORUM}. Until then, brokers report outdated leaders and ISRs");
    }
}

/// Prints a warning if a search of all topics cannot cover some, because of the user's rights.
pub(crate) async fn warn_of_hidden_topics(admin: &Admin) {
    if let Some(omission) = Hidden::of(admin).await.omission() {
        eprintln!("WARN {omission}");
    }
}

/// Prints a warning if open transactions hide records.
pub(crate) async fn warn_if_held_back(
    admin: &Admin,
    ends: &BTreeMap<TopicPartition, Offset>,
    stable_ends: &BTreeMap<TopicPartition, Offset>,
) {
    if let Some(held) = HeldBack::find(admin, ends, stable_ends).await {
        eprintln!("WARN {held}; see `ottla transactions`");
    }
}
