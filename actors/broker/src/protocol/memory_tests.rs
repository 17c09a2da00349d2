//! Tests with clients that hold memory: partial frames, slow senders, and well-behaved clients that
//! together exceed the budget.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::join_all;

use super::*;

/// A total memory budget of 1 MiB.
pub(super) const LITTLE_MEMORY: &[(&str, &str)] =
    &[("queued.max.request.bytes", "1048576"), ("socket.request.max.bytes", "1048576")];

/// A request whose frame is about `size` bytes long.
pub(super) fn long_request(correlation_id: i32, size: usize) -> Vec<u8> {
    let mut body = Vec::new();
    RequestHeader::default()
        .with_request_api_key(ApiKey::ApiVersions as i16)
        .with_request_api_version(4)
        .with_correlation_id(correlation_id)
        .encode(&mut body, ApiKey::ApiVersions.request_header_version(4))
        .unwrap();
    ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("test"))
        .with_client_software_version(StrBytes::from_static_str("1.0"))
        .with_unknown_tagged_fields(BTreeMap::from([(99, Bytes::from(vec![0; size]))]))
        .encode(&mut body, 4)
        .unwrap();
    framed(&body)
}

async fn connect(address: SocketAddr) -> TcpStream {
    TcpStream::connect(address).await.unwrap()
}

#[test]
fn beside_a_crowd_of_half_frames_everybody_is_served() {
    with_settings(rules(), LITTLE_MEMORY, |address, node, _| async move {
        let long = long_request(1, 100_000);
        let mut halves = Vec::new();
        for size in (0..600).map(|at| [4_200, 10, 40_000][at % 3]) {
            let mut half = connect(address).await;
            half.write_all(&long[..size]).await.unwrap();
            halves.push(half);
        }
        until(|| !node.budget.has_capacity(0)).await;
        for id in 0..10 {
            let mut small = connect(address).await;
            small.write_all(&api_versions(4, id, "test")).await.unwrap();
            assert_eq!(response(&mut small, 4).await.0, id);
            small.write_all(&long_request(id, 20_000)).await.unwrap();
            small.write_all(&api_versions(4, id + 1, "test")).await.unwrap();
            assert_eq!(response(&mut small, 4).await.0, id);
            assert_eq!(response(&mut small, 4).await.0, id + 1);
        }
        let mut torn = connect(address).await;
        torn.set_nodelay(true).unwrap();
        for byte in [api_versions(4, 1, "test"), api_versions(4, 2, "test")].concat() {
            torn.write_all(&[byte]).await.unwrap();
            tokio::task::yield_now().await;
        }
        assert_eq!(response(&mut torn, 4).await.0, 1);
        assert_eq!(response(&mut torn, 4).await.0, 2);
        drop(halves);
        until(|| node.budget.used() == 0 && node.budget.waiting() == 0).await;
    });
}

#[test]
fn slow_producers_that_want_thirty_times_the_memory_are_all_served() {
    with_settings(rules(), LITTLE_MEMORY, |address, node, _| async move {
        let long = Arc::new(long_request(7, 100_000));
        let clients = (0..300).map(|_| {
            let long = Arc::clone(&long);
            async move {
                let mut client = connect(address).await;
                for piece in long.chunks(12_000) {
                    client.write_all(piece).await.unwrap();
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                assert_eq!(response(&mut client, 4).await.0, 7);
            }
        });
        join_all(clients).await;
        until(|| node.budget.used() == 0 && node.budget.waiting() == 0).await;
    });
}

#[test]
fn an_oversized_frame_is_admitted_and_a_slow_one_yields() {
    let clock = Clock::flowing();
    let time = clock.clone();
    let rules = ConnectionRules { max_idle_ms: None, ..rules() };
    with_clock(clock, rules, LITTLE_MEMORY, |address, node, _| async move {
        let huge = long_request(3, 10_000_000);
        let (pending_input, rest) = huge.split_at(5_000_000);
        let mut drip = connect(address).await;
        drip.write_all(pending_input).await.unwrap();
        until(|| node.budget.used() + BASE_ALLOWANCE as u64 >= 5_000_000).await;
        // While no other connection waits for memory, a slow sender is tolerated.
        time.advance(Duration::from_secs(60)).await;
        drip.write_all(&rest[..1]).await.unwrap();
        let waits = async {
            let mut honest = connect(address).await;
            honest.write_all(&huge).await.unwrap();
            assert_eq!(response(&mut honest, 4).await.0, 3);
        };
        let passes = async {
            until(|| node.budget.waiting() > 0).await;
            drip.write_all(&rest[1..2]).await.unwrap();
            while !is_closed_soon(&mut drip).await {
                time.advance(Duration::from_secs(3)).await;
            }
        };
        tokio::join!(waits, passes);
    });
}

async fn is_closed_soon(client: &mut TcpStream) -> bool {
    tokio::time::timeout(Duration::from_millis(20), is_closed(client)).await.unwrap_or(false)
}
