//! A blocking client that sends exactly what a test specifies over one connection, one request at a
//! time or pipelined. It shares no code with the broker except the protocol message library.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddrV4, TcpStream};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::indexmap::IndexMap;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use kafka_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use kafka_protocol::messages::{
    IncrementalAlterConfigsRequest, RequestHeader, ResponseHeader, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use kafka_protocol::records::{
    Compression, NO_PARTITION_LEADER_EPOCH, Record, RecordBatchDecoder, RecordBatchEncoder,
    RecordEncodeOptions, TimestampType,
};

/// The socket timeout. A broker that takes longer to respond is considered hung.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A single connection to a broker.
#[derive(Debug)]
pub struct RawClient {
    stream: TcpStream,
    correlation: i32,
    client_id: &'static str,
}

/// The state of an idempotent producer for one partition.
#[derive(Clone, Copy, Debug)]
pub struct Producer {
    /// The producer id assigned by the broker.
    pub id: i64,
    /// The producer epoch assigned by the broker.
    pub epoch: i16,
    /// The sequence number of the first record of the batch.
    pub sequence: i32,
}

/// One partition's result in a Produce response.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Produced {
    /// Kafka's error code; 0 means success.
    pub error: i16,
    /// Offset of the batch's first record.
    pub offset: i64,
}

impl RawClient {
    /// Connects to `127.0.0.1:port`.
    pub fn connect(port: u16) -> io::Result<Self> {
        Self::over(TcpStream::connect(("127.0.0.1", port))?)
    }

    /// Connects to `127.0.0.1:port` from another loopback address.
    pub fn connect_from(source: Ipv4Addr, port: u16) -> io::Result<Self> {
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None)?;
        socket.bind(&SocketAddrV4::new(source, 0).into())?;
        socket.connect(&SocketAddrV4::new(Ipv4Addr::LOCALHOST, port).into())?;
        Self::over(socket.into())
    }

    fn over(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(Self { stream, correlation: 0, client_id: "raw" })
    }

    /// Replaces the client id, which is `raw` by default.
    #[must_use]
    pub fn with_client_id(self, client_id: &'static str) -> Self {
        Self { client_id, ..self }
    }

    /// The broker's port.
    pub fn port(&self) -> io::Result<u16> {
        Ok(self.stream.peer_addr()?.port())
    }

    /// Returns the underlying socket, to keep it open or to misuse it.
    pub fn into_stream(self) -> TcpStream {
        self.stream
    }

    /// Sends a request without waiting; [`receive`](Self::receive) reads the response.
    pub fn send<R: Request>(&mut self, version: i16, request: &R) -> io::Result<()> {
        self.correlation += 1;
        self.send_bytes(&self.encode(version, request)?)
    }

    /// Encodes a request as a whole frame, with the correlation id of the last request sent.
    pub fn encode<R: Request>(&self, version: i16, request: &R) -> io::Result<Vec<u8>> {
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation)
            .with_client_id(Some(StrBytes::from_static_str(self.client_id)));
        let mut body = BytesMut::new();
        header.encode(&mut body, R::header_version(version)).map_err(invalid)?;
        request.encode(&mut body, version).map_err(invalid)?;
        Ok(framed(&body))
    }

    /// Sends arbitrary bytes as one frame.
    pub fn send_frame(&mut self, body: &[u8]) -> io::Result<()> {
        self.send_bytes(&framed(body))
    }

    /// Sends arbitrary bytes without framing.
    pub fn send_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)
    }

    /// Closes the sending half of the connection.
    pub fn shut_down_writes(&self) -> io::Result<()> {
        self.stream.shutdown(Shutdown::Write)
    }

    /// Whether the broker closes the connection before the timeout without sending a byte.
    pub fn is_closed(&mut self) -> bool {
        match self.stream.read(&mut [0]) {
            Ok(read) => read == 0,
            Err(error) => {
                !matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
            }
        }
    }

    /// Reads the next frame from the broker and returns it without its length prefix.
    pub fn receive_frame(&mut self) -> io::Result<Bytes> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let length = usize::try_from(u32::from_be_bytes(length)).map_err(invalid)?;
        let mut body = vec![0; length];
        self.stream.read_exact(&mut body)?;
        Ok(body.into())
    }

    /// Reads the next response, to a request of type `R`, and returns its correlation id and body.
    pub fn receive<R: Request>(&mut self, version: i16) -> io::Result<(i32, R::Response)> {
        let mut body = self.receive_frame()?;
        let header = ResponseHeader::decode(&mut body, R::Response::header_version(version));
        let response = R::Response::decode(&mut body, version).map_err(invalid)?;
        if !body.is_empty() {
            return Err(invalid("bytes after the end of the response"));
        }
        Ok((header.map_err(invalid)?.correlation_id, response))
    }

    /// Sends a request and waits for its response.
    pub fn call<R: Request>(&mut self, version: i16, request: &R) -> io::Result<R::Response> {
        self.send(version, request)?;
        let (correlation, response) = self.receive::<R>(version)?;
        if correlation != self.correlation {
            return Err(invalid("an answer to another request"));
        }
        Ok(response)
    }

    /// Creates a topic and returns Kafka's error code.
    pub fn create_topic(&mut self, topic: &str, partitions: i32) -> io::Result<i16> {
        let topic = CreatableTopic::default()
            .with_name(name(topic))
            .with_num_partitions(partitions)
            .with_replication_factor(1);
        let request =
            CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
        let response = self.call(7, &request)?;
        response.topics.first().map(|t| t.error_code).ok_or_else(|| invalid("no topic"))
    }

    /// Obtains a producer id and epoch.
    pub fn init_producer(&mut self) -> io::Result<Producer> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_transaction_timeout_ms(60_000);
        let response = self.call(4, &request)?;
        if response.error_code != 0 {
            return Err(invalid(format!("no producer id: error {}", response.error_code)));
        }
        Ok(Producer { id: response.producer_id.0, epoch: response.producer_epoch, sequence: 0 })
    }

    /// Changes a topic setting and returns the error code.
    pub fn set_topic_config(&mut self, topic: &str, key: &str, value: &str) -> io::Result<i16> {
        let setting =
            AlterableConfig::default().with_name(name(key).0).with_value(Some(name(value).0));
        let resource = AlterConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(name(topic).0)
            .with_configs(vec![setting]);
        let answer = self
            .call(1, &IncrementalAlterConfigsRequest::default().with_resources(vec![resource]))?;
        answer.responses.first().map(|it| it.error_code).ok_or_else(|| invalid("no topic"))
    }

    /// Sends one batch to one partition without waiting for the response.
    pub fn send_batch(
        &mut self,
        topic: &str,
        partition: i32,
        acks: i16,
        batch: Bytes,
    ) -> io::Result<()> {
        let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch));
        let topic =
            TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_acks(acks)
            .with_timeout_ms(30_000)
            .with_topic_data(vec![topic]);
        self.send(PRODUCE, &request)
    }

    /// Reads the response to the oldest outstanding [`send_batch`](Self::send_batch).
    pub fn produced(&mut self) -> io::Result<Produced> {
        let (_, response) = self.receive::<ProduceRequest>(PRODUCE)?;
        let partitions = response.responses.first().map(|t| &t.partition_responses);
        let found =
            partitions.and_then(|list| list.first()).ok_or_else(|| invalid("no partition"))?;
        Ok(Produced { error: found.error_code, offset: found.base_offset })
    }

    /// Fetches once from `offset` and returns the decoded records; empty at the end of the log.
    pub fn fetch(&mut self, topic: &str, partition: i32, offset: i64) -> io::Result<Vec<Record>> {
        let part = FetchPartition::default()
            .with_partition(partition)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(4 << 20);
        let topic = FetchTopic::default().with_topic(name(topic)).with_partitions(vec![part]);
        let request = FetchRequest::default()
            .with_max_wait_ms(0)
            .with_min_bytes(0)
            .with_max_bytes(8 << 20)
            .with_topics(vec![topic]);
        let response = self.call(12, &request)?;
        let data = response.responses.into_iter().next();
        let data = data.and_then(|topic| topic.partitions.into_iter().next());
        let data = data.ok_or_else(|| invalid("no partition"))?;
        if data.error_code != 0 {
            return Err(invalid(format!("fetch at {offset}: error {}", data.error_code)));
        }
        let mut bytes = data.records.unwrap_or_default();
        let mut records = Vec::new();
        // A response may end in a partial batch.
        while bytes.len() > 12 {
            let length = bytes.get(8..12).and_then(|part| part.try_into().ok());
            let length = u32::from_be_bytes(length.unwrap_or_default());
            let whole = usize::try_from(length).map_err(invalid)? + 12;
            if bytes.len() < whole {
                break;
            }
            let mut batch = bytes.split_to(whole);
            records.extend(RecordBatchDecoder::decode(&mut batch).map_err(invalid)?.records);
        }
        records.retain(|record| record.offset >= offset);
        Ok(records)
    }
}

/// A Produce version that identifies topics by name and uses the flexible encoding.
const PRODUCE: i16 = 9;

/// Encodes one uncompressed batch with these values, idempotent if `producer` is given.
pub fn batch(producer: Option<Producer>, values: &[Bytes]) -> Bytes {
    let mut buffer = BytesMut::new();
    let records: Vec<Record> = values
        .iter()
        .zip(0_i32..)
        .map(|(value, at)| Record {
            transactional: false,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: NO_PARTITION_LEADER_EPOCH,
            producer_id: producer.map_or(-1, |p| p.id),
            producer_epoch: producer.map_or(-1, |p| p.epoch),
            timestamp_type: TimestampType::Creation,
            offset: i64::from(at),
            // Number the records consecutively even without a producer, because the encoder starts
            // a new batch at a gap in the sequence numbers.
            sequence: producer.map_or(-1, |p| p.sequence) + at,
            timestamp: now_ms(),
            key: None,
            value: Some(value.clone()),
            headers: IndexMap::new(),
        })
        .collect();
    let options = RecordEncodeOptions { version: 2, compression: Compression::None };
    RecordBatchEncoder::encode(&mut buffer, &records, &options).expect("a batch encodes");
    buffer.freeze()
}

/// Returns `body` with its length prefix.
pub fn framed(body: &[u8]) -> Vec<u8> {
    let length = i32::try_from(body.len()).expect("a frame of less than 2 GiB");
    [&length.to_be_bytes(), body].concat()
}

/// Milliseconds since the Unix epoch.
pub fn now_ms() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.ok().and_then(|time| i64::try_from(time.as_millis()).ok()).unwrap_or_default()
}

pub(crate) fn name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
