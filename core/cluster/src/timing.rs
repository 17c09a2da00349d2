//! The time limits between nodes. They allow for a round trip of 300 ms and for 10 Mbit/s.

/// How long the metadata lease lasts, and so the minimum session timeout: a broker must know that
/// it may be fenced before it can be.
pub const LEASE_MS: u64 = 2_000;

/// The limit for resolving a name, connecting and negotiating API versions: two round trips, and
/// one retransmission.
pub const CONNECT_MS: u64 = 2_000;

/// The limit for the response to a small request on a local network.
const RESPONSE_MS: u64 = 2_000;

/// The slowest expected transfer: 4 Mbit/s, because several peers share a link.
const BYTES_PER_MS: u64 = 500;

/// A slower handshake is taken for a busy peer, not for a distant one.
const MAX_ROUND_TRIP_MS: u64 = 500;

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

    #[test]
    fn timeouts_grow_with_distance_and_size_only() {
        assert_eq!(response_timeout_ms(0, 100), RESPONSE_MS);
        // 10 MB take eight seconds at 10 Mbit/s.
        assert!(response_timeout_ms(300, 10_000_000) > 2 * (8_000 + 300));
        assert_eq!(response_timeout_ms(u64::MAX, 0), 4_000);
    }
}
