//! Tests with dead, invalid and unresponsive addresses, and with an in-process transport.

use futures_util::future::LocalBoxFuture;
use ottla_broker::broker::StartOptions;
use ottla_broker::protocol::{Listener, Server};

use super::*;

#[test]
fn the_first_address_may_be_dead() {
    with_broker(|address| async move {
        let addresses = format!("{},{address}", dead_address().await);
        let admin = Admin::start(ClientConfig::new(&addresses)).unwrap();
        assert_eq!(admin.describe_cluster().await.unwrap().brokers.len(), 1);
    });
}

#[actix::test]
async fn a_refused_connection_is_reported() {
    let address = dead_address().await;
    let admin = Admin::start(ClientConfig::new(&address)).unwrap();
    let error = admin.describe_cluster().await.unwrap_err();
    let kind = std::io::ErrorKind::ConnectionRefused;
    assert_eq!(error, ClientError::Connect { address, kind });
    // A DNS label cannot be this long, so no query is sent.
    let host = "x".repeat(64);
    let admin = Admin::start(ClientConfig::new(&format!("{host}:9092"))).unwrap();
    let error = admin.describe_cluster().await.unwrap_err();
    let expected = format!("cannot connect to {host}:9092: cannot resolve host");
    assert_eq!(error.to_string(), expected);
    let admin = Admin::start(ClientConfig::new("[::1]:1")).unwrap();
    let error = admin.describe_cluster().await.unwrap_err();
    assert!(error.to_string().starts_with("cannot connect to [::1]:1: "), "{error}");
    for wrong in ["", "host", ":9092", "host:port"] {
        let refused = Admin::start(ClientConfig::new(wrong)).unwrap_err();
        assert_eq!(refused, ClientError::NoAddress, "{wrong}");
    }
}

#[actix::test]
async fn an_unresponsive_broker_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut config = ClientConfig::new(&listener.local_addr().unwrap().to_string());
    config.request_timeout = Duration::from_millis(50);
    config.api_timeout = Duration::from_millis(200);
    let admin = Admin::start(config).unwrap();
    assert_eq!(admin.describe_cluster().await.unwrap_err(), ClientError::TimedOut);
}

#[actix::test]
async fn a_server_with_another_protocol_is_rejected() {
    use tokio::io::AsyncWriteExt;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut config = ClientConfig::new(&listener.local_addr().unwrap().to_string());
    config.api_timeout = Duration::from_millis(200);
    actix_rt::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
        }
    });
    let admin = Admin::start(config).unwrap();
    assert_eq!(admin.describe_cluster().await.unwrap_err(), ClientError::TimedOut);
}

/// A transport that connects to an in-process broker without a socket.
struct InProcess(Arc<Server>, Arc<Listener>);

impl Transport for InProcess {
    fn connect<'a>(
        &'a self,
        _: &'a str,
        _: u16,
    ) -> LocalBoxFuture<'a, std::io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            let (near, far) = tokio::io::duplex(10_000);
            self.0.connect(&self.1, Box::new(far), self.1.bound).await;
            Ok(Box::new(near) as Box<dyn ByteStream>)
        })
    }
}

#[test]
fn a_client_reaches_a_broker_on_its_own_thread_without_a_socket() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("data").to_string_lossy().into_owned();
    let settings = [("listeners", "PLAINTEXT://127.0.0.1:0"), ("log.dirs", &path)];
    let settings = Arc::new(Settings::with(settings).unwrap());
    actix_rt::System::new().block_on(async {
        let manner = StartOptions { on_current_arbiter: true, ..StartOptions::default() };
        let broker =
            Broker::start_with_options(settings, Arc::new(RealDisk), manner).await.unwrap();
        let server = Arc::clone(broker.server().unwrap());
        let listener = Arc::clone(&broker.listeners()[0]);
        let mut config = ProducerConfig::new(&listener.bound.to_string());
        config.client.transport = Arc::new(InProcess(Arc::clone(&server), listener));
        let producer = Producer::start(config).unwrap();
        for at in 0..100 {
            let delivery = producer.send(record(Some(0), "v")).await.unwrap();
            assert_eq!(delivery.await.unwrap().offset, Offset(at));
        }
        producer.close(Duration::from_secs(10)).await;
        broker.stop().await;
        assert_eq!(server.connections(), 0);
    });
}
