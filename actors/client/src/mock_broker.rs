//! A scripted broker behind an in-memory transport, for behaviour that only Kafka has: quotas and
//! old API versions.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, MetadataRequest, MetadataResponse,
    RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable, Request, StrBytes};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::Instant;

use crate::{ByteStream, ClientConfig, Transport};

/// Encodes the response to a request body of the given version.
type Responder = Arc<dyn Fn(i16, Bytes) -> Vec<u8> + Send + Sync>;

/// One API that the broker serves.
#[derive(Clone)]
struct Api {
    max_version: i16,
    respond: Responder,
    /// How long the broker reads nothing from the connection after a response.
    mute: Duration,
}

/// A request that the broker has read.
struct Received {
    key: i16,
    at: Instant,
}

/// Broker 1 of a cluster with one topic `t` of one partition.
#[derive(Clone)]
pub(crate) struct MockBroker {
    apis: BTreeMap<i16, Api>,
    received: Arc<Mutex<Vec<Received>>>,
}

impl MockBroker {
    /// A broker that serves only Metadata, and that closes the connection on FindCoordinator.
    pub(crate) fn new() -> Self {
        Self { apis: BTreeMap::new(), received: Arc::default() }
            .serve(9, |_: MetadataRequest| metadata(0))
    }

    /// Serves an API up to `max_version`.
    pub(crate) fn serve<R: Request>(
        mut self,
        max_version: i16,
        respond: impl Fn(R) -> R::Response + Send + Sync + 'static,
    ) -> Self {
        let respond: Responder = Arc::new(move |version, mut body: Bytes| {
            let mut encoded = Vec::new();
            respond(R::decode(&mut body, version).unwrap()).encode(&mut encoded, version).unwrap();
            encoded
        });
        self.apis.insert(R::KEY, Api { max_version, respond, mute: Duration::ZERO });
        self
    }

    /// Mutes the connection after each response of an API, as Kafka does to enforce a quota.
    pub(crate) fn mute_after(mut self, key: ApiKey, mute: Duration) -> Self {
        self.apis.get_mut(&(key as i16)).unwrap().mute = mute;
        self
    }

    /// The configuration of a client of this broker.
    pub(crate) fn config(&self) -> ClientConfig {
        let served = self.apis.iter().map(|(key, api)| (*key, api.max_version));
        let offered: Vec<_> = served
            .chain([(ApiKey::FindCoordinator as i16, 3)])
            .map(|(key, max)| ApiVersion::default().with_api_key(key).with_max_version(max))
            .collect();
        let broker = self.clone().serve(3, move |_: ApiVersionsRequest| {
            ApiVersionsResponse::default().with_api_keys(offered.clone())
        });
        ClientConfig { transport: Arc::new(broker), ..ClientConfig::new("mock:1") }
    }

    /// When each request of an API was read.
    pub(crate) fn received(&self, key: ApiKey) -> Vec<Instant> {
        self.received.lock().iter().filter(|it| it.key == key as i16).map(|it| it.at).collect()
    }

    async fn run(self, mut stream: DuplexStream) -> Option<()> {
        loop {
            let mut frame = vec![0; stream.read_u32().await.ok()? as usize];
            stream.read_exact(&mut frame).await.ok()?;
            let key = i16::from_be_bytes([frame[0], frame[1]]);
            let version = i16::from_be_bytes([frame[2], frame[3]]);
            let (api_key, mut body) = (ApiKey::try_from(key).unwrap(), Bytes::from(frame));
            let header = RequestHeader::decode(&mut body, api_key.request_header_version(version));
            self.received.lock().push(Received { key, at: Instant::now() });
            let api = self.apis.get(&key)?;
            let mut response = Vec::new();
            ResponseHeader::default()
                .with_correlation_id(header.unwrap().correlation_id)
                .encode(&mut response, api_key.response_header_version(version))
                .unwrap();
            response.extend((api.respond)(version, body));
            stream.write_u32(u32::try_from(response.len()).unwrap()).await.ok()?;
            stream.write_all(&response).await.ok()?;
            tokio::time::sleep(api.mute).await;
        }
    }
}

impl Transport for MockBroker {
    fn connect<'a>(
        &'a self,
        _: &'a str,
        _: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        let (client, server) = tokio::io::duplex(1 << 16);
        actix_rt::spawn(self.clone().run(server));
        Box::pin(async { Ok(Box::new(client) as Box<dyn ByteStream>) })
    }
}

/// The cluster's metadata, with this leader epoch for the partition.
pub(crate) fn metadata(leader_epoch: i32) -> MetadataResponse {
    let broker = MetadataResponseBroker::default()
        .with_node_id(1.into())
        .with_host(StrBytes::from_static_str("mock"))
        .with_port(1);
    let partition = MetadataResponsePartition::default()
        .with_leader_id(1.into())
        .with_leader_epoch(leader_epoch);
    let topic = MetadataResponseTopic::default()
        .with_name(Some(StrBytes::from_static_str("t").into()))
        .with_partitions(vec![partition]);
    MetadataResponse::default()
        .with_controller_id(1.into())
        .with_brokers(vec![broker])
        .with_topics(vec![topic])
}
