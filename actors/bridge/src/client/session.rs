//! One connection of a ZooKeeper session. A task that ends with the [`Session`] moves its bytes and
//! pings, also while the owner waits for something else.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::ByteStream;
use ottla_runtime::timeout;
use ottla_wire::zookeeper::{Reader, op};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::sync::{Notify, oneshot};

use super::codec::{self, Credentials, EVENT_XID, NO_NODE, PING_XID, Reply, Request};
use crate::znode::{Op, Read, Value, ZkError};

/// The largest response, which is a list of children.
const MAX_FRAME: u64 = 64 << 20;

/// The most events that wait to be taken. Beyond it the connection is closed.
const MAX_EVENTS: usize = 1 << 20;

/// A connected session. Requests are executed in the order in which their futures are first polled.
/// After the connection is lost they all fail, and the owner connects again.
pub struct Session {
    shared: Rc<Shared>,
    task: tokio::task::JoinHandle<()>,
}

struct Shared {
    root: String,
    id: i64,
    credentials: Arc<Mutex<Credentials>>,
    last_xid: Cell<i32>,
    /// The requests that are still to be sent; bounded by the futures that the owner awaits.
    unsent: RefCell<Vec<u8>>,
    has_unsent: Notify,
    awaited: RefCell<VecDeque<(i32, oneshot::Sender<Reply>)>>,
    events: RefCell<VecDeque<Read>>,
    has_event: Notify,
    is_lost: Cell<bool>,
}

async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> Option<Reader> {
    let length = u64::from(stream.read_u32().await.ok()?);
    let mut frame = Vec::new();
    (length <= MAX_FRAME).then_some(())?;
    stream.take(length).read_to_end(&mut frame).await.ok()?;
    (frame.len() as u64 == length).then(|| Reader::new(frame.into()))
}

impl Session {
    /// Opens or resumes the session of `wanted`, and from then on keeps `credentials` current.
    pub(super) async fn open(
        mut stream: Box<dyn ByteStream>,
        wanted: &Credentials,
        session_timeout: Duration,
        root: &str,
        credentials: Arc<Mutex<Credentials>>,
    ) -> Option<Self> {
        let timeout_ms = session_timeout.as_millis().try_into().unwrap_or(i32::MAX);
        stream.write_all(&codec::connect(wanted, timeout_ms)).await.ok()?;
        let (granted, timeout_ms) = codec::connected(read_frame(&mut stream).await?, wanted.zxid)?;
        let id = granted.id;
        *credentials.lock() = granted;
        let shared = Rc::new(Shared {
            root: root.to_owned(),
            id,
            credentials,
            last_xid: Cell::new(0),
            unsent: RefCell::default(),
            has_unsent: Notify::new(),
            awaited: RefCell::default(),
            events: RefCell::default(),
            has_event: Notify::new(),
            is_lost: Cell::new(false),
        });
        let (own, third) = (Rc::clone(&shared), Duration::from_millis(timeout_ms.div_ceil(3)));
        let task = ottla_runtime::spawn(async move {
            let (reader, writer) = tokio::io::split(stream);
            tokio::select! {
                biased;
                _ = own.receive(BufReader::new(reader), 2 * third) => {}
                _ = own.send(writer, third) => {}
            }
            own.is_lost.set(true);
            own.awaited.borrow_mut().clear();
        });
        Some(Self { shared, task })
    }

    /// The chroot, without a final slash.
    pub(super) fn root(&self) -> &str {
        &self.shared.root
    }

    pub(super) async fn call(&self, request: Request) -> Result<Reply, ZkError> {
        let shared = &self.shared;
        if shared.is_lost.get() {
            return Err(ZkError::Unreachable);
        }
        let xid = shared.last_xid.get() % i32::MAX + 1;
        shared.last_xid.set(xid);
        let xid = if request.op == op::AUTH { codec::AUTH_XID } else { xid };
        let (sender, reply) = oneshot::channel();
        shared.awaited.borrow_mut().push_back((xid, sender));
        shared.unsent.borrow_mut().extend(request.frame(xid));
        shared.has_unsent.notify_one();
        reply.await.map_err(|_| ZkError::Unreachable)
    }

    /// Reads a znode. With `watch`, its next change is an event, provided that it exists.
    ///
    /// # Errors
    /// The connection is lost, or the read is not permitted.
    pub async fn read(&self, read: &Read, watch: bool) -> Result<Value, ZkError> {
        let reply = self.call(Request::read(&self.shared.root, read, watch)).await?;
        match reply.error {
            0 => reply.value(read, self.shared.id).ok_or_else(malformed),
            NO_NODE => Ok(Value::Missing),
            code => Err(codec::error(code)),
        }
    }

    /// Applies all of `ops` or none.
    ///
    /// # Errors
    /// One of them has failed, or the connection is lost and the outcome unknown.
    pub async fn write(&self, ops: &[Op]) -> Result<(), ZkError> {
        self.write_under(&self.shared.root, ops).await
    }

    async fn write_under(&self, root: &str, ops: &[Op]) -> Result<(), ZkError> {
        match self.call(Request::multi(root, ops)).await?.multi_error().ok_or_else(malformed)? {
            0 => Ok(()),
            code => Err(codec::error(code)),
        }
    }

    /// Creates the chroot if it is missing.
    pub(crate) async fn create_root(&self) -> Result<(), ZkError> {
        let mut path = String::new();
        for name in self.shared.root.split('/').skip(1) {
            path = format!("{path}/{name}");
            // An ACL may forbid creating a parent that exists.
            let found = self.call(Request::read("", &Read::Data(path.clone()), false)).await?;
            if found.error == NO_NODE {
                self.write_under("", &[Op::create(&path, "")]).await?;
            }
        }
        Ok(())
    }

    /// Takes the name of a watch that has fired.
    pub(crate) fn take_event(&self) -> Option<Read> {
        self.shared.events.borrow_mut().pop_front()
    }

    /// Waits until there may be an event.
    pub(crate) async fn event(&self) {
        self.shared.has_event.notified().await;
    }

    /// Whether the connection is lost.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.shared.is_lost.get()
    }

    /// Ends the session, which deletes its ephemeral znodes. Without a connection, it expires.
    pub async fn close(self) {
        _ = self.call(Request::bare(op::CLOSE_SESSION)).await;
        *self.shared.credentials.lock() = Credentials::default();
    }
}

pub(super) fn malformed() -> ZkError {
    ZkError::Rejected("the server's response is malformed".to_owned())
}

impl Drop for Session {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Shared {
    async fn send(&self, mut writer: impl AsyncWrite + Unpin, ping_after: Duration) -> Option<()> {
        loop {
            let bytes = match timeout(ping_after, self.has_unsent.notified()).await {
                Some(()) => self.unsent.take(),
                None => Request::bare(op::PING).frame(PING_XID),
            };
            writer.write_all(&bytes).await.ok()?;
        }
    }

    async fn receive(&self, mut reader: impl AsyncRead + Unpin, silence: Duration) -> Option<()> {
        loop {
            let reply = Reply::decode(timeout(silence, read_frame(&mut reader)).await??)?;
            match reply.xid {
                PING_XID => {}
                EVENT_XID => {
                    let mut events = self.events.borrow_mut();
                    (events.len() < MAX_EVENTS).then_some(())?;
                    events.extend(reply.fired(&self.root)?);
                    self.has_event.notify_one();
                }
                xid => {
                    let next = self.awaited.borrow_mut().pop_front();
                    let (_, sender) = next.filter(|(awaited, _)| *awaited == xid)?;
                    let mut credentials = self.credentials.lock();
                    credentials.zxid = credentials.zxid.max(reply.zxid);
                    // The owner may have stopped waiting.
                    _ = sender.send(reply);
                }
            }
        }
    }
}
