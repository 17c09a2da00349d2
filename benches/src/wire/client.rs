//! A connection for the requests that set up and check a benchmark, such as Metadata and
//! CreateTopics, with one request in flight.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BufMut;
use ottla_client::{ByteStream, Security, Tcp, log_in};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::fields::{Fields, Truncated, close_frame, put_header};
use super::messages::{self, Api, Metadata, Topic, Versions};
use crate::clock::{SECOND, now};
use crate::error::BenchError;

/// The timeout for connecting and for each request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for a new topic to have leaders.
const LEADER_TIMEOUT: u64 = 90 * SECOND;
/// The maximum accepted response size.
const MAX_RESPONSE_BYTES: usize = 256 * 1024 * 1024;

/// The error code `TOPIC_ALREADY_EXISTS`.
const EXISTS: i16 = 36;
/// Error codes that are transient for a new topic: unknown topic or partition, or no leader yet.
const RETRIABLE: [i16; 4] = [3, 5, 6, 9];

/// A connection after its handshake. With TLS, what is written must be flushed.
pub(crate) type Stream = Box<dyn ByteStream>;

/// Opens a connection under the benchmark's security protocol.
pub(crate) async fn connect(address: &str) -> Result<Stream, BenchError> {
    let security = crate::security::current();
    if security.is_plaintext() {
        return Ok(Box::new(connect_tcp(address).await?));
    }
    within_timeout(address, open(address, &security)).await
}

/// Opens a plain connection with `TCP_NODELAY` set.
async fn connect_tcp(address: &str) -> Result<TcpStream, BenchError> {
    let opening = async {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true).map(|()| stream)
    };
    within_timeout(address, opening).await
}

async fn within_timeout<T>(
    address: &str,
    opening: impl Future<Output = io::Result<T>>,
) -> Result<T, BenchError> {
    let opened = tokio::time::timeout(REQUEST_TIMEOUT, opening).await;
    let opened = opened.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    opened.map_err(|source| BenchError::Unreachable { address: address.to_owned(), source })
}

async fn open(address: &str, security: &Security) -> io::Result<Stream> {
    let (host, port) = address.rsplit_once(':').ok_or(io::ErrorKind::InvalidInput)?;
    let port = port.parse().map_err(|_| io::ErrorKind::InvalidInput)?;
    let transport = security.over(Arc::new(Tcp));
    let stream = transport.connect(host.trim_matches(['[', ']']), port).await?;
    log_in(stream, &*transport).await.map_err(io::Error::other)
}

/// A connection to a broker whose API versions are known.
pub(crate) struct Client {
    stream: Stream,
    address: String,
    correlation: i32,
    versions: Versions,
}

impl Client {
    /// Connects and sends ApiVersions.
    pub(crate) async fn connect(address: &str) -> Result<Self, BenchError> {
        let stream = connect(address).await?;
        let mut client = Self {
            stream,
            address: address.to_owned(),
            correlation: 0,
            versions: Versions::default(),
        };
        client.versions = client.api_versions().await?;
        Ok(client)
    }

    /// The broker's API versions.
    pub(crate) fn versions(&self) -> &Versions {
        &self.versions
    }

    /// Sends a complete frame and returns the response without its length prefix.
    pub(crate) async fn exchange(
        &mut self,
        api: &'static str,
        frame: &[u8],
    ) -> Result<Vec<u8>, BenchError> {
        let lost = |source| BenchError::ConnectionLost { what: api, source };
        let exchange = async {
            self.stream.write_all(frame).await.map_err(lost)?;
            self.stream.flush().await.map_err(lost)?;
            let length = self.stream.read_i32().await.map_err(lost)?;
            let length =
                usize::try_from(length).ok().filter(|length| *length <= MAX_RESPONSE_BYTES);
            let mut response = vec![0; length.ok_or(BenchError::Malformed { api })?];
            self.stream.read_exact(&mut response).await.map_err(lost)?;
            Ok(response)
        };
        match tokio::time::timeout(REQUEST_TIMEOUT, exchange).await {
            Ok(response) => response,
            Err(_) => Err(BenchError::TimedOut { what: format!("the {api} response") }),
        }
    }

    /// Sends a request and returns the response body.
    async fn call(&mut self, api: Api, version: i16, body: &[u8]) -> Result<Vec<u8>, BenchError> {
        self.correlation += 1;
        let mut frame = Vec::with_capacity(body.len() + 64);
        put_header(&mut frame, api.key, version, self.correlation);
        frame.put_slice(body);
        close_frame(&mut frame, 0);
        let mut response = self.exchange(api.name, &frame).await?;
        if Fields::classic(&response).i32() != Ok(self.correlation) {
            return Err(BenchError::Malformed { api: api.name });
        }
        response.drain(..4);
        Ok(response)
    }

    /// Sends ApiVersions, the smallest request.
    pub(crate) async fn api_versions(&mut self) -> Result<Versions, BenchError> {
        let response = self.call(Api::API_VERSIONS, 0, &[]).await?;
        let (code, versions) =
            messages::api_versions(&response).map_err(malformed(Api::API_VERSIONS))?;
        BenchError::check(|| "ApiVersions".into(), code)?;
        Ok(versions)
    }

    /// Fetches the metadata of the brokers and of `topics`.
    pub(crate) async fn metadata(&mut self, topics: &[&str]) -> Result<Metadata, BenchError> {
        let version = self.versions.pick(Api::METADATA)?;
        let response =
            self.call(Api::METADATA, version, &messages::metadata_request(topics)).await?;
        messages::metadata(version, &response).map_err(malformed(Api::METADATA))
    }

    /// Fetches the current metadata of a topic.
    pub(crate) async fn topic(&mut self, name: &str) -> Result<Topic, BenchError> {
        let found = self.metadata(&[name]).await?.topics.into_iter().find(|t| t.name == name);
        let topic = found.ok_or(BenchError::Malformed { api: Api::METADATA.name })?;
        BenchError::check(|| format!("topic {name}"), topic.code)?;
        Ok(topic)
    }

    /// Creates a topic unless it exists, and waits until every partition has a leader. Also returns
    /// whether the topic was created.
    pub(crate) async fn ensure_topic(
        &mut self,
        name: &str,
        partitions: i32,
        replication_factor: i16,
        settings: &[(String, String)],
    ) -> Result<(Topic, bool), BenchError> {
        let version = self.versions.pick(Api::CREATE_TOPICS)?;
        let body = messages::create_topic_request(name, partitions, replication_factor, settings);
        let response = self.call(Api::CREATE_TOPICS, version, &body).await?;
        let code = messages::created(&response).map_err(malformed(Api::CREATE_TOPICS))?;
        if code != EXISTS {
            BenchError::check(|| format!("CreateTopics {name}"), code)?;
        }
        let wanted = usize::try_from(partitions).unwrap_or(0);
        let begun = now();
        loop {
            match self.topic(name).await {
                Ok(topic) if topic.leaders.len() != wanted && code == EXISTS => {
                    let has = topic.leaders.len();
                    let what = format!(
                        "topic {name} already exists with {has} partitions: use --partitions \
                         {has} or another --topic"
                    );
                    return Err(BenchError::Options { what });
                }
                Ok(topic) => {
                    if topic.leaders.len() >= wanted && topic.leaders.iter().all(|l| *l >= 0) {
                        return Ok((topic, code != EXISTS));
                    }
                }
                Err(BenchError::Rejected { code, .. }) if RETRIABLE.contains(&code) => {}
                Err(error) => return Err(error),
            }
            if now() - begun > LEADER_TIMEOUT {
                return Err(BenchError::TimedOut { what: format!("the leaders of topic {name}") });
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Deletes a topic.
    pub(crate) async fn delete_topic(&mut self, name: &str) -> Result<(), BenchError> {
        let version = self.versions.pick(Api::DELETE_TOPICS)?;
        self.call(Api::DELETE_TOPICS, version, &messages::delete_topic_request(name)).await?;
        Ok(())
    }

    /// Lists one offset for each of `partitions`, in order, from their leaders. Retries while a new
    /// topic has no leaders.
    pub(crate) async fn offsets(
        &mut self,
        topic: &str,
        partitions: &[i32],
        timestamp: i64,
    ) -> Result<Vec<i64>, BenchError> {
        let begun = now();
        loop {
            match self.offsets_of_leaders(topic, partitions, timestamp).await {
                Err(BenchError::Rejected { code, .. })
                    if RETRIABLE.contains(&code) && now() - begun < LEADER_TIMEOUT =>
                {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                found => return found,
            }
        }
    }

    async fn offsets_of_leaders(
        &mut self,
        topic: &str,
        partitions: &[i32],
        timestamp: i64,
    ) -> Result<Vec<i64>, BenchError> {
        let known = self.topic(topic).await?;
        let mut found = BTreeMap::new();
        for (address, mut led) in self.leaders(&known).await? {
            led.retain(|partition| partitions.contains(partition));
            found.extend(if address == self.address {
                self.offsets_here(topic, &led, timestamp).await?
            } else {
                Self::connect(&address).await?.offsets_here(topic, &led, timestamp).await?
            });
        }
        let all: Option<Vec<i64>> = partitions.iter().map(|at| found.get(at).copied()).collect();
        all.ok_or(BenchError::Malformed { api: Api::LIST_OFFSETS.name })
    }

    /// Lists one offset for each of `partitions`, all of which this broker leads.
    async fn offsets_here(
        &mut self,
        topic: &str,
        partitions: &[i32],
        timestamp: i64,
    ) -> Result<BTreeMap<i32, i64>, BenchError> {
        let version = self.versions.pick(Api::LIST_OFFSETS)?;
        let body = messages::list_offsets_request(version, topic, partitions, timestamp);
        let response = self.call(Api::LIST_OFFSETS, version, &body).await?;
        let found = messages::offsets(version, &response).map_err(malformed(Api::LIST_OFFSETS))?;
        for (partition, (code, _)) in &found {
            BenchError::check(|| format!("ListOffsets {topic}-{partition}"), *code)?;
        }
        Ok(found.into_iter().map(|(partition, (_, offset))| (partition, offset)).collect())
    }

    /// Returns the address of each leader of `topic` with the partitions that it leads. For a
    /// single-broker cluster, this connection's address is used instead of the advertised one.
    pub(crate) async fn leaders(
        &mut self,
        topic: &Topic,
    ) -> Result<Vec<(String, Vec<i32>)>, BenchError> {
        let nodes = self.metadata(&[]).await?.nodes;
        let mut led: Vec<(i32, Vec<i32>)> = Vec::new();
        for (partition, leader) in (0..).zip(&topic.leaders) {
            match led.iter_mut().find(|(node, _)| node == leader) {
                Some((_, partitions)) => partitions.push(partition),
                None => led.push((*leader, vec![partition])),
            }
        }
        let alone = nodes.len() <= 1;
        let address = |node: &i32| match nodes.get(node) {
            Some(address) if !alone => address.clone(),
            _ => self.address.clone(),
        };
        Ok(led.into_iter().map(|(node, partitions)| (address(&node), partitions)).collect())
    }
}

fn malformed(api: Api) -> impl FnOnce(Truncated) -> BenchError {
    move |Truncated| BenchError::Malformed { api: api.name }
}
