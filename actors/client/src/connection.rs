//! A connection to one broker. Responses arrive in request order.
//!
//! One task reads and one task writes. Each caller waits on its own oneshot channel, so cancelling
//! a call does not affect the others. The connection closes when its handle is dropped, or on the
//! first request timeout, because all later requests would wait for the same broker.
//!
//! A broker that enforces a quota responds with a throttle time and reads nothing more from the
//! connection for that long (KIP-219). Writing pauses meanwhile, and the time does not count
//! towards any request's timeout.

mod in_process;
mod request;
mod serial;
mod session;
mod shared_stream;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::rc::Rc;
use std::time::Duration;

use actix_rt::task::JoinHandle;
use bytes::{Buf, Bytes, BytesMut};
use futures_util::future::LocalBoxFuture;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::api_versions_response::SupportedFeatureKey;
use kafka_protocol::messages::{ApiVersionsRequest, RequestHeader};
use kafka_protocol::protocol::{Encodable, Request, StrBytes};
use ottla_runtime::timeout_with_grace;
use ottla_wire::base::host_and_port;
use ottla_wire::codec::{WireError, decode_response};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;

pub(crate) use self::request::AnyRequest;
pub use self::serial::SerialConnection;
use self::session::Session;
use self::shared_stream::SharedStream;
use super::error::ClientError;
use super::throttle;
use super::transport::{ByteStream, Transport};

/// The capacity of the write queue, in frames. Callers wait while it is full.
const WRITE_QUEUE: usize = 64;
/// The maximum response size. Kafka's own clients request at most 50 MiB.
const MAX_RESPONSE_BYTES: u64 = 256 << 20;
/// The most that is allocated for a response before it arrives.
const PREALLOCATED_BYTES: u64 = 8 << 20;

/// The tagged field of an ApiVersions response in which an Ottla node identifies itself.
pub const IDENTITY_TAG: i32 = 1_000;
/// The tagged field of an ApiVersions response in which a starting Ottla node says what it waits
/// for.
pub const STARTUP_TAG: i32 = 1_001;
/// The tagged field of an ApiVersions response by which an Ottla broker says that it checks the
/// header of a conditional append. Other brokers would append unconditionally.
pub const CONDITIONAL_APPEND_TAG: i32 = 1_002;
/// The tagged field of an ApiVersions response by which an Ottla broker says that it awaits a
/// login.
pub const LOGIN_TAG: i32 = 1_003;
/// The empty tagged field of DescribeTransactions and DescribeProducers that says that a
/// transaction is in doubt.
pub const IN_DOUBT_TAG: i32 = 1_004;
/// The tagged field of a partition in a Produce response that has the log end offset at which a
/// conditional append was rejected, and then the expected one, each as an INT64.
pub const LOG_END_TAG: i32 = 1_000;
/// The only client id to which a starting Ottla node responds.
pub const STARTUP_PROBE_CLIENT_ID: &str = "ottla-startup-probe";

/// The in-flight requests: each correlation id with the channel for its response.
#[derive(Default)]
struct Pending {
    waiting: VecDeque<(i32, oneshot::Sender<Bytes>)>,
    closed: bool,
    ended: Rc<Notify>,
    /// When the broker's latest throttle time ends.
    throttled_until: Option<Instant>,
    /// The TLS error that ended the connection, if any.
    tls_failure: Option<io::Error>,
}

/// A frame to write, with an optional channel that is notified once it is written.
struct Outgoing {
    frame: Bytes,
    written: Option<oneshot::Sender<()>>,
}

type Versions = BTreeMap<i16, (i16, i16)>;

/// A connection that has negotiated its API versions.
pub struct Connection {
    client_id: StrBytes,
    frames: mpsc::Sender<Outgoing>,
    pending: Rc<RefCell<Pending>>,
    versions: Versions,
    /// The tagged fields of the ApiVersions response that Kafka does not define.
    tagged_fields: BTreeMap<i32, Bytes>,
    supported_features: Vec<SupportedFeatureKey>,
    /// The cluster's finalized `transaction.version` when the connection was opened.
    transaction_version: i16,
    correlation: Cell<i32>,
    /// The SASL login, if it must be renewed.
    session: Option<Box<Session>>,
    /// Whether the broker awaits a login that the transport has no credentials for. It would close
    /// the connection at the next request, without saying why.
    lacks_login: bool,
    /// The stream of the tasks; `None` for a broker in this process.
    stream: Option<SharedStream>,
    tasks: Vec<JoinHandle<()>>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
        close(&self.pending);
    }
}

fn close(pending: &RefCell<Pending>) {
    let mut pending = pending.borrow_mut();
    pending.closed = true;
    // Dropping the senders of the response channels wakes every caller that waits for a response.
    pending.waiting.clear();
    pending.ended.notify_waiters();
}

impl Connection {
    /// Connects to a listener, negotiates API versions with the broker, and logs in if the
    /// transport has credentials.
    pub fn connect<'a>(
        transport: &'a dyn Transport,
        host: &'a str,
        port: u16,
        client_id: &'a str,
        timeout: Duration,
    ) -> LocalBoxFuture<'a, Result<Self, ClientError>> {
        Box::pin(async move {
            let stream = transport.connect(host, port).await;
            let failed = |error| ClientError::connect(host_and_port(host, port), &error);
            let mut connection = Self::start(stream.map_err(failed)?, client_id);
            // In TLS 1.3, a rejected client certificate shows only when the first response is read.
            connection.versions =
                connection.negotiate_versions(timeout).await.map_err(|error| {
                    connection.pending.borrow_mut().tls_failure.take().map_or(error, failed)
                })?;
            // A probe reads only the ApiVersions response, and a starting node serves nothing else.
            if let Some(login) = transport.login().filter(|_| client_id != STARTUP_PROBE_CLIENT_ID)
            {
                connection.session = Box::pin(Session::open(&connection, login, timeout)).await?;
            } else {
                connection.lacks_login = connection.tagged_fields.contains_key(&LOGIN_TAG);
            }
            Ok(connection)
        })
    }

    /// Starts the tasks that read and write `stream`.
    fn start(stream: Box<dyn ByteStream>, client_id: &str) -> Self {
        let stream = SharedStream::new(stream);
        let (frames, queue) = mpsc::channel(WRITE_QUEUE);
        let mut connection = Self::new(frames, client_id);
        connection.close_after(read(stream.clone(), Rc::clone(&connection.pending)));
        connection.close_after(write(stream.clone(), queue, Rc::clone(&connection.pending)));
        connection.stream = Some(stream);
        connection
    }

    /// Runs `task` for as long as the connection exists, and closes the connection when it ends.
    #[doc(hidden)]
    pub fn close_after(&mut self, task: impl Future<Output = ()> + 'static) {
        let pending = Rc::clone(&self.pending);
        self.tasks.push(ottla_runtime::spawn(async move {
            task.await;
            close(&pending);
        }));
    }

    fn new(frames: mpsc::Sender<Outgoing>, client_id: &str) -> Self {
        Self {
            client_id: StrBytes::from_string(client_id.to_owned()),
            frames,
            pending: Rc::default(),
            versions: Versions::new(),
            tagged_fields: BTreeMap::new(),
            supported_features: Vec::new(),
            transaction_version: 0,
            correlation: Cell::new(0),
            session: None,
            lacks_login: false,
            stream: None,
            tasks: Vec::new(),
        }
    }

    /// Asks the broker for its API versions (KIP-511).
    async fn negotiate_versions(&mut self, timeout: Duration) -> Result<Versions, ClientError> {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str("ottla"))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        let mut body = self.round_trip(3, &request, timeout).await?;
        // A broker that does not support ApiVersions version 3 responds in version 0, so check the
        // error code before decoding the rest.
        let error_code = body.clone().try_get_i16().ok();
        let response = if error_code == Some(ResponseError::UnsupportedVersion.code()) {
            let mut body = self.round_trip(0, &ApiVersionsRequest::default(), timeout).await?;
            decode_response::<ApiVersionsRequest>(&mut body, 0)?
        } else {
            decode_response::<ApiVersionsRequest>(&mut body, 3)?
        };
        ClientError::check(response.error_code)?;
        self.tagged_fields = response.unknown_tagged_fields;
        self.supported_features = response.supported_features;
        let mut features = response.finalized_features.iter();
        let transactions = features.find(|it| it.name.as_str() == "transaction.version");
        self.transaction_version = transactions.map_or(0, |it| it.max_version_level);
        let keys = response.api_keys.iter();
        Ok(keys.map(|api| (api.api_key, (api.min_version, api.max_version))).collect())
    }

    /// A tagged field of the broker's ApiVersions response.
    #[doc(hidden)]
    pub fn tagged_field(&self, tag: i32) -> Option<&[u8]> {
        self.tagged_fields.get(&tag).map(|field| &field[..])
    }

    /// The highest level of a feature that the broker supports, if it knows the feature.
    #[doc(hidden)]
    pub fn max_feature_level(&self, name: &str) -> Option<i16> {
        self.supported_features.iter().find(|it| &*it.name == name).map(|it| it.max_version)
    }

    pub(crate) fn transaction_version(&self) -> i16 {
        self.transaction_version
    }

    /// Fails all pending and future calls.
    #[doc(hidden)]
    pub fn close(&self) {
        close(&self.pending);
    }

    /// Whether the connection is closed.
    pub fn is_closed(&self) -> bool {
        self.pending.borrow().closed
    }

    /// Waits until the connection is closed.
    pub async fn ended(&self) {
        let ended = Rc::clone(&self.pending.borrow().ended);
        let mut ended = std::pin::pin!(ended.notified());
        ended.as_mut().enable();
        if !self.is_closed() {
            ended.await;
        }
    }

    /// The highest version of a request, up to `max`, that both sides support.
    pub(crate) fn version<R: Request>(&self, max: i16) -> Result<i16, ClientError> {
        self.version_within::<R>(R::VERSIONS.min, R::VERSIONS.max.min(max))
    }

    /// The highest version of a request in `first..=last` that the broker supports.
    pub fn version_within<R: Request>(&self, first: i16, last: i16) -> Result<i16, ClientError> {
        self.version_of(R::KEY, first, last)
    }

    /// Like [`Self::version_within`], for the API with this key.
    pub(crate) fn version_of(&self, key: i16, first: i16, last: i16) -> Result<i16, ClientError> {
        let offered = self.versions.get(&key).copied();
        match offered.map(|(low, high)| (low.max(first), high.min(last))) {
            Some((low, version)) if low <= version => Ok(version),
            _ => Err(ClientError::Unsupported { key, wanted: (first, last), offered }),
        }
    }

    /// Sends a request and waits for the response.
    pub async fn call<R: Request>(
        &self,
        version: i16,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, ClientError> {
        let mut body = self.call_undecoded(version, request, timeout).await?;
        Ok(decode_response::<R>(&mut body, version)?)
    }

    /// Like [`Self::call`], but returns the body of the response.
    pub(crate) fn call_undecoded<'a>(
        &'a self,
        version: i16,
        request: &'a dyn AnyRequest,
        timeout: Duration,
    ) -> LocalBoxFuture<'a, Result<Bytes, ClientError>> {
        Box::pin(async move {
            let body = self.round_trip(version, request, timeout).await?;
            self.throttle(throttle::leading_time_ms(request.layout(version).key, version, &body));
            Ok(body)
        })
    }

    /// Pauses writing for a response's throttle time.
    pub(crate) fn throttle(&self, time_ms: i32) {
        if let Some(pause) = throttle::pause(time_ms) {
            let until = &mut self.pending.borrow_mut().throttled_until;
            *until = (*until).max(Some(Instant::now() + pause));
        }
    }

    /// Awaits a response for `timeout`, counted from the end of the throttle time if that is later.
    async fn await_response<F: Future>(&self, timeout: Duration, response: F) -> Option<F::Output> {
        let mut response = std::pin::pin!(response);
        let mut wait = timeout;
        loop {
            if let Some(output) = timeout_with_grace(wait, &mut response).await {
                return Some(output);
            }
            // Only a response to an earlier request extends the throttle time, so this loop ends.
            let deadline = self.pending.borrow().throttled_until?.checked_add(timeout)?;
            wait = deadline.checked_duration_since(Instant::now()).filter(|it| !it.is_zero())?;
        }
    }

    /// Sends a request that gets no response (acks=0). Returns once it is written to the socket.
    pub(crate) async fn send(
        &self,
        version: i16,
        request: &dyn AnyRequest,
    ) -> Result<(), ClientError> {
        let turn = self.turn().await?;
        let frame = self.frame(version, request)?;
        let (written, done) = oneshot::channel();
        let outgoing = Outgoing { frame, written: Some(written) };
        self.frames.send(outgoing).await.map_err(|_| ClientError::Disconnected)?;
        drop(turn);
        done.await.map_err(|_| ClientError::Disconnected)
    }

    /// Sends a request and returns the undecoded response body.
    async fn round_trip(
        &self,
        version: i16,
        request: &dyn AnyRequest,
        timeout: Duration,
    ) -> Result<Bytes, ClientError> {
        let asked = async {
            let turn = self.turn().await?;
            let response = self.enqueue(version, request).await?;
            drop(turn);
            response.await.map_err(|_| ClientError::Disconnected)
        };
        let Some(response) = self.await_response(timeout, asked).await else {
            close(&self.pending);
            return Err(ClientError::TimedOut);
        };
        let mut body = response?;
        skip_header(&mut body, request.layout(version).response_header_version)?;
        Ok(body)
    }

    /// Queues a request for writing, and returns the channel of its response.
    async fn enqueue(
        &self,
        version: i16,
        request: &dyn AnyRequest,
    ) -> Result<oneshot::Receiver<Bytes>, ClientError> {
        // Reserve space in the write queue first. No `await` then separates queuing the frame
        // from queuing its response channel, so both queues keep the same order.
        let permit = self.frames.reserve().await.map_err(|_| ClientError::Disconnected)?;
        let frame = self.frame(version, request)?;
        let (sender, response) = oneshot::channel();
        {
            let mut pending = self.pending.borrow_mut();
            if pending.closed {
                return Err(ClientError::Disconnected);
            }
            pending.waiting.push_back((self.correlation.get(), sender));
        }
        permit.send(Outgoing { frame, written: None });
        Ok(response)
    }

    #[inline]
    fn next_correlation(&self) -> i32 {
        self.correlation.set(self.correlation.get().wrapping_add(1) & i32::MAX);
        self.correlation.get()
    }

    /// Encodes the length, header and body of a request with the next correlation id.
    fn frame(&self, version: i16, request: &dyn AnyRequest) -> Result<Bytes, ClientError> {
        let failed = ClientError::Wire(WireError::Body { version });
        let layout = request.layout(version);
        let header = RequestHeader::default()
            .with_request_api_key(layout.key)
            .with_request_api_version(version)
            .with_correlation_id(self.next_correlation())
            .with_client_id(Some(self.client_id.clone()));
        let size = request.encoded_size(version).unwrap_or(0);
        let mut frame = BytesMut::with_capacity(size + 64);
        frame.extend_from_slice(&[0; 4]);
        header.encode(&mut frame, layout.request_header_version).map_err(|_| failed.clone())?;
        request.encode_to(&mut frame, version).map_err(|_| failed.clone())?;
        let length = u32::try_from(frame.len() - 4).map_err(|_| failed)?;
        if let Some(prefix) = frame.first_chunk_mut::<4>() {
            *prefix = length.to_be_bytes();
        }
        Ok(frame.freeze())
    }
}

/// Skips the tagged fields that end version 1 of the response header. None are defined.
#[inline]
fn skip_header(body: &mut Bytes, version: i16) -> Result<(), ClientError> {
    let tags = if version >= 1 { body.try_get_u8().ok() } else { Some(0) };
    if tags == Some(0) { Ok(()) } else { Err(ClientError::Wire(WireError::Header)) }
}

async fn read(reader: SharedStream, pending: Rc<RefCell<Pending>>) {
    // With a buffer, a small response takes one system call instead of three. Most of a large one
    // bypasses the buffer.
    let mut reader = BufReader::new(reader);
    while let Some((correlation, body)) = read_frame(&mut reader, &pending).await {
        if !complete(&pending, correlation, body) {
            break;
        }
    }
}

/// Passes a response to the oldest request. Returns false if it belongs to another.
fn complete(pending: &RefCell<Pending>, correlation: i32, body: Bytes) -> bool {
    let waiting = pending.borrow_mut().waiting.pop_front();
    let Some((_, slot)) = waiting.filter(|(asked, _)| *asked == correlation) else { return false };
    // The send fails harmlessly if the caller was cancelled.
    drop(slot.send(body));
    true
}

async fn read_frame(
    reader: &mut BufReader<SharedStream>,
    pending: &RefCell<Pending>,
) -> Option<(i32, Bytes)> {
    let length = match reader.read_u32().await {
        Ok(length) => u64::from(length),
        Err(error) => {
            let is_tls = error.kind() == io::ErrorKind::InvalidData;
            pending.borrow_mut().tls_failure = is_tls.then_some(error);
            return None;
        }
    };
    if !(4..=MAX_RESPONSE_BYTES).contains(&length) {
        return None;
    }
    // Growing the buffer copies it, but a wrong length prefix alone must not allocate much.
    let mut frame = Vec::with_capacity(usize::try_from(length.min(PREALLOCATED_BYTES)).ok()?);
    let read = reader.take(length).read_to_end(&mut frame).await.ok()?;
    let mut frame = Bytes::from(frame);
    let correlation = frame.try_get_i32().ok()?;
    (read as u64 == length).then_some((correlation, frame))
}

/// The end of the throttle time, if it is still ahead.
fn throttled_until(pending: &RefCell<Pending>) -> Option<Instant> {
    pending.borrow().throttled_until.filter(|until| *until > Instant::now())
}

async fn write(
    mut writer: SharedStream,
    mut queue: mpsc::Receiver<Outgoing>,
    pending: Rc<RefCell<Pending>>,
) {
    while let Some(Outgoing { frame, written }) = queue.recv().await {
        while let Some(until) = throttled_until(&pending) {
            tokio::time::sleep_until(until).await;
        }
        // An encrypted stream buffers what the socket does not take at once.
        if writer.write_all(&frame).await.is_err() || writer.flush().await.is_err() {
            break;
        }
        // Ignore a failed notification: the caller that waited for the write may have been
        // cancelled.
        if let Some(written) = written {
            _ = written.send(());
        }
    }
}
