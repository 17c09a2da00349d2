//! Tests of connections over non-socket streams, on a listener without a socket.

use futures_util::future::join_all;
use tokio::io::DuplexStream;

use super::memory_tests::{LITTLE_MEMORY, long_request};
use super::*;

const PEER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 9);

/// Returns the client's end of a connection that buffers `buffer` bytes in transit.
async fn connect(server: &Server, buffer: usize) -> DuplexStream {
    let (client, stream) = tokio::io::duplex(buffer);
    server.connect(&listener(PEER), Box::new(stream), PEER).await;
    client
}

#[test]
fn pipelined_requests_are_answered_in_order() {
    with_server(rules(), |_, _, server| async move {
        let client = connect(&server, 1_000).await;
        let burst: Vec<u8> = (0..500).flat_map(|id| api_versions(4, id, "test")).collect();
        let (mut reader, mut writer) = tokio::io::split(client);
        let reading = async {
            for id in 0..500 {
                let (correlation_id, body) = response(&mut reader, 4).await;
                assert_eq!((correlation_id, body.error_code), (id, 0));
            }
        };
        tokio::join!(reading, async { writer.write_all(&burst).await.unwrap() });
        // The connection was assigned a core and never moves.
        assert_eq!((server.assigned(), server.moves()), (1, 0));
    });
}

#[test]
fn a_close_drops_the_connection_and_a_half_close_gets_responses() {
    with_server(rules(), |_, node, server| async move {
        let mut half = connect(&server, 100_000).await;
        half.write_all(&long_request(1, 90_000)[..50_000]).await.unwrap();
        until(|| node.budget.used() > 0).await;
        drop((half, connect(&server, 10).await));
        until(|| server.connections() == 0 && node.budget.used() == 0).await;
        let mut client = connect(&server, 100_000).await;
        for id in 0..100 {
            client.write_all(&api_versions(4, id, "test")).await.unwrap();
        }
        client.shutdown().await.unwrap();
        for id in 0..100 {
            assert_eq!(response(&mut client, 4).await.0, id);
        }
        assert!(is_closed(&mut client).await);
        until(|| server.connections() == 0).await;
    });
}

#[test]
fn long_frames_get_through_little_memory() {
    with_settings(rules(), LITTLE_MEMORY, |_, node, server| async move {
        let clients = [3_000_000, 100_000].into_iter().cycle().take(20).map(async |size| {
            let mut client = connect(&server, 20_000).await;
            client.write_all(&long_request(3, size)).await.unwrap();
            client.write_all(&api_versions(4, 4, "test")).await.unwrap();
            assert_eq!(response(&mut client, 4).await.0, 3);
            assert_eq!(response(&mut client, 4).await.0, 4);
        });
        join_all(clients).await;
        until(|| node.budget.used() == 0 && node.budget.waiting() == 0).await;
    });
}

#[test]
fn they_are_counted_like_accepted_ones() {
    let limit = [("max.connections", "2"), ("max.connections.per.ip", "1")];
    with_settings(rules(), &limit, |address, _, server| async move {
        let first = connect(&server, 1_000).await;
        assert!(is_closed(&mut connect(&server, 1_000).await).await);
        assert!(is_closed(&mut TcpStream::connect(address).await.unwrap()).await);
        drop(first);
        until(|| server.connections() == 0).await;
        let mut second = connect(&server, 1_000).await;
        server.stop(1_000).await;
        assert!(is_closed(&mut second).await);
        assert!(is_closed(&mut connect(&server, 1_000).await).await);
        until(|| server.connections() == 0).await;
    });
}
