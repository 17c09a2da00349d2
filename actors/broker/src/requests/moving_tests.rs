//! Tests of connections that move to the core of the partition that they use.

use super::*;
use crate::protocol::Server;

/// Runs `test` against a broker of two cores with a topic of two partitions, one on each.
fn with_two_cores<F: Future<Output = ()>>(
    settings: &[(&str, &str)],
    test: impl FnOnce(Client, Topic, Arc<Server>) -> F,
) {
    with_broker(settings, |client, topic, server, _| test(client, topic, server));
}

fn with_broker<F: Future<Output = ()>>(
    settings: &[(&str, &str)],
    test: impl FnOnce(Client, Topic, Arc<Server>, Arc<ottla_runtime::Cores>) -> F,
) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("data").to_string_lossy().into_owned();
    let base = [
        ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ("log.dirs", &path),
        ("ottla.cores", "2"),
        ("ottla.cores.min.active", "2"),
    ];
    let settings = Settings::with(base.iter().chain(settings).copied()).unwrap();
    actix_rt::System::new().block_on(async {
        let broker = Broker::start(Arc::new(settings), Arc::new(RealDisk)).await.unwrap();
        let bound = broker.listeners()[0].bound;
        let mut client = Client(TcpStream::connect(bound).await.unwrap());
        let topic = Topic { name: "t", id: client.create("t", 2).await };
        let server = Arc::clone(broker.server().unwrap());
        let test = test(client, topic, server, Arc::clone(&broker.node().cores));
        assert!(
            tokio::time::timeout(Duration::from_secs(60), test).await.is_ok(),
            "the test timed out"
        );
        broker.stop().await;
    });
}

/// Sends one produce request at a time, switching between the two partitions every 100 requests,
/// until the connection has changed cores `moves` times. So it does not matter which partition is
/// on the other core.
async fn move_about(client: &mut Client, topic: &Topic, server: &Server, moves: u64) {
    let mut next = [0, 0];
    for partition in [0_usize, 1].into_iter().cycle() {
        for _ in 0..100 {
            if server.moves() >= moves {
                return;
            }
            let index = i32::try_from(partition).unwrap();
            assert_eq!(client.produce(9, topic, index).await, (0, next[partition]));
            next[partition] += 2;
            // Keep the cores mostly idle: connections do not move to a busy core.
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

async fn all_gone(server: &Server) {
    while server.connections() > 0 {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

#[test]
fn a_connection_moves_to_its_partition_and_loses_nothing() {
    with_two_cores(&[], |mut client, topic, server| async move {
        move_about(&mut client, &topic, &server, 2).await;
        assert_eq!(server.connections(), 1);
        // Send requests back to back, which may arrive in pieces.
        let request = produce(9, &topic, 0, 1, batch(2));
        for _ in 0..3 {
            client.send(ApiKey::Produce, 9, &request).await;
        }
        let mut offsets = Vec::new();
        for _ in 0..3 {
            let response: ProduceResponse = client.receive(ApiKey::Produce, 9).await;
            offsets.push(response.responses[0].partition_responses[0].base_offset);
        }
        assert_eq!([offsets[1] - offsets[0], offsets[2] - offsets[1]], [2, 2]);
        drop(client);
        all_gone(&server).await;
    });
}

#[test]
fn a_moved_connection_is_closed_when_idle_and_counted_once() {
    let settings = [("connections.max.idle.ms", "2000"), ("max.connections.per.ip", "1")];
    with_two_cores(&settings, |mut client, topic, server| async move {
        move_about(&mut client, &topic, &server, 1).await;
        let address = client.0.peer_addr().unwrap();
        match TcpStream::connect(address).await {
            Ok(mut second) => assert!(matches!(second.read(&mut [0; 1]).await, Ok(0) | Err(_))),
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset),
        }
        assert_eq!(server.connections(), 1);
        assert_eq!(client.0.read(&mut [0; 1]).await.unwrap(), 0);
        all_gone(&server).await;
    });
}

#[test]
fn a_consumer_that_waits_moves_too() {
    with_two_cores(&[], |mut client, topic, server| async move {
        for partition in [0, 1].into_iter().cycle() {
            for _ in 0..100 {
                if server.moves() > 0 {
                    return;
                }
                let waiting = fetch(12, &topic, &[(partition, 0)]).with_max_wait_ms(1);
                assert!(offsets(&client.fetch(12, &waiting).await).is_empty());
            }
        }
    });
}

#[test]
fn a_client_with_many_requests_in_flight_stays_and_is_answered_in_order() {
    with_two_cores(&[], |mut client, topic, server| async move {
        let mut next = [0, 0];
        for _ in 0..60 {
            for _ in 0..4 {
                for partition in [0, 1] {
                    let request = produce(9, &topic, partition, 1, batch(2));
                    client.send(ApiKey::Produce, 9, &request).await;
                }
            }
            for _ in 0..4 {
                for (partition, next) in (0..).zip(&mut next) {
                    let response: ProduceResponse = client.receive(ApiKey::Produce, 9).await;
                    let response = &response.responses[0].partition_responses[0];
                    assert_eq!((response.index, response.base_offset), (partition, *next));
                    *next += 2;
                }
            }
        }
        assert_eq!(server.moves(), 0);
    });
}

#[test]
fn a_producer_and_a_consumer_keep_their_order_while_the_cores_are_packed_and_spread() {
    with_broker(&[], |mut client, topic, server, cores| async move {
        let mut consumer = Client(TcpStream::connect(client.0.peer_addr().unwrap()).await.unwrap());
        for round in 0..100 {
            for partition in [0, 1, 0, 1] {
                cores.pack_down_to(1 + (round / 3 + usize::from(partition == 0)) % 2);
                client.send(ApiKey::Produce, 9, &produce(9, &topic, partition, -1, batch(2))).await;
            }
            let first = 4 * i64::try_from(round).unwrap();
            for offset in [first, first, first + 2, first + 2] {
                let response: ProduceResponse = client.receive(ApiKey::Produce, 9).await;
                assert_eq!(response.responses[0].partition_responses[0].base_offset, offset);
            }
            let response = consumer.fetch(12, &fetch(12, &topic, &[(0, first), (1, first)])).await;
            let ends = response.responses[0].partitions.iter().map(|it| it.high_watermark);
            assert_eq!(ends.collect::<Vec<_>>(), [first + 4; 2]);
        }
        drop((client, consumer));
        all_gone(&server).await;
    });
}
