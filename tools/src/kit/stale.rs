//! Detects a lost controller quorum.
//!
//! Without a quorum nobody fences dead brokers or shrinks an ISR, so the surviving brokers keep
//! describing the cluster as it was. Commands that report its state must check the quorum.

use std::cell::Cell;
use std::time::Duration;

use ottla_client::Admin;
use tokio::time::{Instant, sleep, timeout};

use super::Out;
use super::reach::{NO_QUORUM, is_without_quorum};

/// How long to wait for a DescribeQuorum response.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the quorum may be without a leader before it counts as lost, to allow for an election.
const ELECTION: Duration = Duration::from_millis(1_500);
/// The interval between two probes during an election.
const RETRY: Duration = Duration::from_millis(100);

thread_local! {
    /// Whether the command has printed the warning.
    static HAS_WARNED: Cell<bool> = const { Cell::new(false) };
}

/// Whether the cluster reports that its controller quorum has no leader, for longer than an
/// election takes. False if it does not say, like a Kafka with ZooKeeper or one that denies
/// DescribeQuorum to this client.
pub async fn is_quorum_lost(admin: &Admin) -> bool {
    let deadline = Instant::now() + ELECTION;
    loop {
        match timeout(PROBE_TIMEOUT, admin.describe_quorum()).await {
            Ok(Err(error)) if is_without_quorum(&error) => {}
            _ => return false,
        }
        if Instant::now() >= deadline {
            return true;
        }
        sleep(RETRY).await;
    }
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
