//! The time limits between nodes. They allow for a round trip of 300 ms and for 10 Mbit/s.

use ottla_metadata::{BrokerImage, MetadataImage};
use ottla_wire::base::BrokerId;

/// The lowest session timeout. A node that is silent for longer counts as unresponsive, although it
/// keeps its partitions until its session ends.
pub const MIN_SESSION_MS: u64 = 2_000;

/// The prefix of the registered feature whose name ends in the node's session timeout. Unlike a
/// tagged field, a feature is kept by nodes that do not know it.
const SESSION_FEATURE_PREFIX: &str = "ottla.session.timeout.ms=";

/// The limit for resolving a name, connecting and negotiating API versions: two round trips, and
/// one retransmission.
pub const CONNECT_MS: u64 = 2_000;

/// The limit for the response to a small request on a local network.
const RESPONSE_MS: u64 = 2_000;

/// The slowest expected transfer: 4 Mbit/s, because several peers share a link.
const BYTES_PER_MS: u64 = 500;

/// A slower handshake is taken for a busy peer, not for a distant one.
const MAX_ROUND_TRIP_MS: u64 = 500;

/// The feature by which a node promises to fence no broker that was silent for less than
/// `session_ms`.
#[must_use]
pub fn session_feature(session_ms: u64) -> (String, i16, i16) {
    (format!("{SESSION_FEATURE_PREFIX}{session_ms}"), 1, 1)
}

/// Whether `node` registered as a single broker, which has no session. A registration without
/// directories stands for a node that has yet to start.
#[must_use]
pub fn ran_standalone(node: &BrokerImage) -> bool {
    node.registers_session()
        && !node.log_dirs.is_empty()
        && !node.features.iter().any(|(name, ..)| name.starts_with(SESSION_FEATURE_PREFIX))
}

/// The session timeout that `node` has registered, or else the lowest that it can have.
pub(crate) fn registered_session_ms(image: &MetadataImage, node: BrokerId) -> u64 {
    let mut features = image.broker(node).into_iter().flat_map(|it| &it.features);
    features
        .find_map(|(name, ..)| name.strip_prefix(SESSION_FEATURE_PREFIX)?.parse().ok())
        .unwrap_or(MIN_SESSION_MS)
}

/// How long the metadata lease lasts. A broker must know that it may be fenced before it can be,
/// and any of `voters` may become the active controller, so their lowest session timeout counts.
#[must_use]
pub fn lease_ms(image: &MetadataImage, voters: &[BrokerId]) -> u64 {
    let sessions = voters.iter().map(|voter| registered_session_ms(image, *voter));
    sessions.min().unwrap_or(MIN_SESSION_MS)
}

/// How long `bytes` may take to reach a peer.
#[must_use]
pub fn transfer_ms(bytes: usize) -> u64 {
    bytes as u64 / BYTES_PER_MS
}

/// How long a peer may send nothing while requests of `bytes` in total await its response. It may
/// have to replicate them first, which takes further round trips and a second transfer.
#[must_use]
pub fn response_timeout_ms(round_trip_ms: u64, bytes: usize) -> u64 {
    RESPONSE_MS + 4 * round_trip_ms.min(MAX_ROUND_TRIP_MS) + 2 * transfer_ms(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{three_brokers, with_session};

    #[test]
    fn the_lease_is_the_lowest_session_timeout_that_a_voter_may_have() {
        let image = with_session(&with_session(&three_brokers(), 1, 60_000), 2, 9_000);
        assert_eq!(lease_ms(&image, &[BrokerId(1)]), 60_000);
        assert_eq!(lease_ms(&image, &[1, 2].map(BrokerId)), 9_000);
        assert_eq!(
            lease_ms(&image, &[1, 3].map(BrokerId)),
            MIN_SESSION_MS,
            "it has registered none"
        );
        assert_eq!(lease_ms(&image, &[1, 4].map(BrokerId)), MIN_SESSION_MS, "not registered");
    }

    #[test]
    fn timeouts_grow_with_distance_and_size_only() {
        assert_eq!(response_timeout_ms(0, 100), RESPONSE_MS);
        // 10 MB take eight seconds at 10 Mbit/s.
        assert!(response_timeout_ms(300, 10_000_000) > 2 * (8_000 + 300));
        assert_eq!(response_timeout_ms(u64::MAX, 0), 4_000);
    }
}
