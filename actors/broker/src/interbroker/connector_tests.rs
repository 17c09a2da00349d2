//! Tests of the progress timeout, against a scripted broker and in paused time.

use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiVersionsResponse, FetchRequest, FetchResponse};
use ottla_wire::codec::ApiKey;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::time::Instant;

use super::*;
use crate::requests::encode;

/// A broker that sends the first `limit` bytes of its fetch response, one per second.
struct Trickling {
    limit: usize,
}

async fn read_request(stream: &mut DuplexStream) {
    let length = stream.read_u32().await.unwrap();
    stream.read_exact(&mut vec![0; length as usize]).await.unwrap();
}

async fn serve(mut stream: DuplexStream, limit: usize) {
    read_request(&mut stream).await;
    let fetch = ApiVersion::default().with_api_key(ApiKey::Fetch as i16).with_max_version(17);
    let versions = ApiVersionsResponse::default().with_api_keys(vec![fetch]);
    stream.write_all(&encode(ApiKey::ApiVersions, 3, 1, &versions).unwrap()).await.unwrap();
    read_request(&mut stream).await;
    let response = encode(ApiKey::Fetch, 17, 2, &FetchResponse::default()).unwrap();
    for byte in response.iter().take(limit) {
        tokio::time::sleep(Duration::from_secs(1)).await;
        stream.write_u8(*byte).await.unwrap();
    }
    std::future::pending().await
}

impl Transport for Trickling {
    fn connect<'a>(
        &'a self,
        _: &'a str,
        _: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        let (near, far) = duplex(4_096);
        actix_rt::spawn(serve(far, self.limit));
        Box::pin(async { Ok(Box::new(near) as Box<dyn ByteStream>) })
    }
}

/// Returns the outcome of a fetch and the whole seconds that it took.
async fn fetch(limit: usize) -> (Result<FetchResponse, ClientError>, u64) {
    let broker = Trickling { limit };
    let opened = Connection::connect(&broker, "", 0, "test", CONNECT_TIMEOUT).await.unwrap();
    let mut connection = SerialConnection::new(opened).unwrap();
    let started = Instant::now();
    let response = connection.call(15..=17, &FetchRequest::default(), Duration::ZERO).await;
    (response, started.elapsed().as_secs())
}

#[actix::test]
async fn a_request_times_out_only_when_its_response_stops_arriving() {
    tokio::time::pause();
    let (response, seconds) = fetch(usize::MAX).await;
    assert!(response.is_ok() && seconds > 15, "{response:?} after {seconds} s");
    assert_eq!(fetch(0).await, (Err(ClientError::TimedOut), 2));
    assert_eq!(fetch(5).await, (Err(ClientError::TimedOut), 7));
}

#[actix::test]
async fn an_abandoned_connection_is_reset() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let transport = Abortive(&ottla_client::Tcp);
    let near = transport.connect("127.0.0.1", listener.local_addr().unwrap().port()).await.unwrap();
    let (mut far, _) = listener.accept().await.unwrap();
    drop(near);
    assert_eq!(far.read_u8().await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
}
