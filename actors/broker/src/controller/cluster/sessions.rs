//! The quorum leader's sessions with the observers that poll it.
//!
//! ```text
//! observer ──► poll, with its response to the previous message
//!          ◄── the next message; or nothing, after a short wait
//! ```
//!
//! A session lasts while its connection is open and the observer keeps polling, however long a
//! round trip takes.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use ottla_cluster::timing::MIN_SESSION_MS;
use ottla_runtime::{monotonic_ms, timeout};
use ottla_wire::base::{BrokerId, Bug};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

use super::contacts::Contacts;
use super::peer::{MAX_IN_FLIGHT, PeerRequest};
use super::wire::Sender;
use crate::protocol::{ConnectionId, ConnectionInfo};

/// How long a poll waits for a message.
const POLL_WAIT: Duration = Duration::from_millis(100);

/// How long an observer gets to reconnect before its client listener is probed, and the interval
/// between probes.
const PROBE_INTERVAL_MS: u64 = 250;

/// After how long without a poll a session is forgotten.
const FORGET_MS: u64 = 600_000;

/// The observers that poll this node.
pub(super) struct ObserverSessions {
    sessions: Mutex<BTreeMap<BrokerId, Session>>,
    pub(super) contacts: Arc<Contacts>,
}

struct Session {
    incarnation_id: Uuid,
    connection: Weak<ConnectionInfo>,
    polled_ms: u64,
    probed_ms: u64,
    sender: mpsc::Sender<PeerRequest>,
    queue: Arc<Queue>,
}

impl Session {
    fn new(incarnation_id: Uuid) -> Self {
        let (sender, messages) = mpsc::channel(MAX_IN_FLIGHT);
        let queue = Arc::new(Queue { messages: messages.into(), delivered: Mutex::default() });
        Self { incarnation_id, connection: Weak::new(), polled_ms: 0, probed_ms: 0, sender, queue }
    }

    fn is_connected(&self) -> bool {
        self.connection.strong_count() > 0
    }
}

/// The messages that wait for an observer's next poll.
pub(super) struct Queue {
    messages: tokio::sync::Mutex<mpsc::Receiver<PeerRequest>>,
    delivered: Mutex<Option<Delivered>>,
}

/// A message whose response must come with the next poll on the same connection.
struct Delivered {
    connection: ConnectionId,
    reply: oneshot::Sender<io::Result<Bytes>>,
}

impl Queue {
    /// The next message; empty if there is none within [`POLL_WAIT`].
    pub(super) async fn next(&self, connection: ConnectionId) -> Bytes {
        let next = async {
            let mut messages = self.messages.lock().await;
            loop {
                let PeerRequest { data, reply } = messages.recv().await?;
                if !reply.is_closed() {
                    *self.delivered.lock() = Some(Delivered { connection, reply });
                    return Some(data);
                }
            }
        };
        timeout(POLL_WAIT, next).await.flatten().unwrap_or_default()
    }
}

impl ObserverSessions {
    pub(super) fn new(contacts: Arc<Contacts>) -> Self {
        Self { sessions: Mutex::default(), contacts }
    }

    /// The queue to `node`, if it has a live session.
    pub(super) fn route(&self, node: BrokerId) -> Option<mpsc::Sender<PeerRequest>> {
        let sessions = self.sessions.lock();
        let session = sessions.get(&node).filter(|session| session.is_connected())?;
        // A refusal does not count: a voter that has lost the controller role polls, and refuses
        // every connection that a message outside its session would open.
        let is_live = self.contacts.update(|it, now_ms| it.was_heard_recently(now_ms, node));
        is_live.then(|| session.sender.clone())
    }

    /// Records a poll and delivers its `response`. Returns `None` if another live process has the
    /// sender's node id.
    pub(super) fn on_poll(
        &self,
        sender: Sender,
        connection: &Arc<ConnectionInfo>,
        response: Option<Bytes>,
    ) -> Option<Arc<Queue>> {
        let Sender { node_id, incarnation_id } = sender;
        let mut sessions = self.sessions.lock();
        let closed = sessions.get(&node_id).filter(|session| !session.is_connected());
        let is_accepted = self.contacts.update(|liveness, now_ms| {
            if let Some(closed) = closed {
                liveness.on_session_closed(node_id, closed.incarnation_id);
            }
            liveness.on_poll(now_ms, node_id, incarnation_id)
        });
        if !is_accepted {
            return None;
        }
        if sessions.get(&node_id).is_some_and(|it| it.incarnation_id != incarnation_id) {
            sessions.remove(&node_id);
        }
        let session = sessions.entry(node_id).or_insert_with(|| Session::new(incarnation_id));
        (session.connection, session.polled_ms) = (Arc::downgrade(connection), monotonic_ms());
        let delivered = session.queue.delivered.lock().take();
        if let Some((delivered, response)) = delivered.zip(response)
            && delivered.connection == connection.id
        {
            // The requester may have timed out.
            drop(delivered.reply.send(Ok(response)));
        }
        Some(Arc::clone(&session.queue))
    }

    /// The observers that have a connection.
    pub(super) fn connected(&self) -> Vec<BrokerId> {
        self.sessions.lock().iter().filter(|(_, it)| it.is_connected()).map(|(id, _)| *id).collect()
    }

    /// The process that has a connection under the id `node`.
    pub(super) fn connected_process(&self, node: BrokerId) -> Option<Uuid> {
        self.sessions.lock().get(&node).filter(|it| it.is_connected()).map(|it| it.incarnation_id)
    }

    /// Records a failed connect to `node`, unless its own connection shows that it is running.
    pub(super) fn connect_failed(&self, node: BrokerId, kind: io::ErrorKind) {
        // The lock keeps a poll from arriving between the check and the record.
        let sessions = self.sessions.lock();
        if !sessions.get(&node).is_some_and(Session::is_connected)
            || Bug::OldAddressFencesBroker.is_planted()
        {
            self.contacts.connect_failed(node, kind);
        }
    }

    /// Ends the session of a node that has become a voter.
    pub(super) fn end(&self, node: BrokerId) {
        self.sessions.lock().remove(&node);
    }

    /// The observers whose connection has closed and that have not reconnected, and the
    /// `expected` ones that have never polled, as when they died with the previous leader.
    pub(super) fn due_for_probe(&self, expected: impl Iterator<Item = BrokerId>) -> Vec<BrokerId> {
        let (now_ms, mut sessions) = (monotonic_ms(), self.sessions.lock());
        sessions.retain(|_, session| now_ms < session.polled_ms + FORGET_MS);
        for id in expected {
            // A running observer needs time to find a new leader.
            let polled_ms = now_ms + MIN_SESSION_MS;
            sessions
                .entry(id)
                .or_insert_with(|| Session { polled_ms, ..Session::new(Uuid::nil()) });
        }
        let mut due = Vec::new();
        for (id, session) in sessions.iter_mut().filter(|(_, session)| !session.is_connected()) {
            // No response to a delivered message can arrive any more.
            *session.queue.delivered.lock() = None;
            if now_ms >= session.polled_ms.max(session.probed_ms) + PROBE_INTERVAL_MS {
                session.probed_ms = now_ms;
                due.push(*id);
            }
        }
        due
    }
}
