//! The server's state machine: sessions, their connections, and transactions.
//!
//! A transaction is applied at once. Its [`Output::Log`] precedes every output that reveals it, so
//! an actor that executes the outputs in order never shows a client what a crash could undo.

mod requests;
mod status;
#[cfg(test)]
mod tests;
mod traffic;
mod watches;
mod writes;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::base::{Tick, TimerId, TimerWheel};

use self::traffic::Traffic;
use self::watches::Watches;
use crate::acl::{Principal, READ};
use crate::config::Config;
use crate::protocol::{
    ConnectRequest, EventType, Frame, SessionId, WatchKind, connect_response, event,
};
use crate::state::{Change, Session, State, Transaction, Undo};
use crate::tree::{Lifetime, parent_of};

/// How often containers that have become empty are deleted.
const CONTAINER_CHECK_MS: u64 = 60_000;
/// The limit on sessions, with or without a connection.
const MAX_SESSIONS: usize = 100_000;

/// Identifies a connection for the life of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConnectionId(pub(crate) u64);

/// What the actor must do, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// Make this transaction durable before executing any later output.
    Log(Transaction),
    /// Send the response to the oldest unanswered request of a connection.
    Respond(ConnectionId, Frame),
    /// Send a watch event.
    Notify(ConnectionId, Frame),
    /// Close a connection.
    Close(ConnectionId),
}

/// The random values for a session, in case the client needs a new one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SessionSeed {
    pub(crate) id: u64,
    pub(crate) password: [u8; 16],
}

struct Connection {
    principal: Principal,
    address: SocketAddr,
    session: SessionId,
    traffic: Traffic,
}

/// The state of a session that does not survive a restart.
#[derive(Default)]
struct Liveness {
    expiry: Option<TimerId>,
    connection: Option<ConnectionId>,
}

enum Timer {
    SessionExpiry(SessionId),
    ContainerCheck,
}

/// The state machine.
pub(crate) struct Machine {
    config: Arc<Config>,
    state: State,
    connections: BTreeMap<ConnectionId, Connection>,
    liveness: BTreeMap<SessionId, Liveness>,
    watches: Watches,
    timers: TimerWheel<Timer>,
    has_reported_full: bool,
}

impl Machine {
    /// Every session in `state` gets its whole timeout to reconnect.
    pub(crate) fn new(now: Tick, config: Arc<Config>, state: State) -> Self {
        let sessions: Vec<_> = state.sessions.keys().copied().collect();
        let mut machine = Self {
            config,
            state,
            connections: BTreeMap::new(),
            liveness: BTreeMap::new(),
            watches: Watches::default(),
            timers: TimerWheel::new(),
            has_reported_full: false,
        };
        sessions.into_iter().for_each(|session| machine.touch(now, session));
        machine.timers.insert(now.monotonic_ms + CONTAINER_CHECK_MS, Timer::ContainerCheck);
        machine
    }

    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    /// Opens or resumes a session on a new connection.
    pub(crate) fn on_connect(
        &mut self,
        now: Tick,
        id: ConnectionId,
        address: SocketAddr,
        request: &ConnectRequest,
        seed: SessionSeed,
        out: &mut Vec<Output>,
    ) {
        if request.last_zxid_seen > self.state.zxid {
            tracing::warn!(
                %address,
                "refusing a ZooKeeper client that has seen later data than this server has: \
                 restart the client if dataDir was emptied or restored"
            );
            return out.push(Output::Close(id));
        }
        let respond = |session, password: &Bytes, timeout_ms| {
            let has_flag = request.has_read_only_flag;
            Output::Respond(id, connect_response(session, password, timeout_ms, has_flag))
        };
        let known = request.session.and_then(|session| self.state.sessions.get(&session));
        let (session, password) = match request.session {
            Some(session) if known.is_some_and(|it| it.password == request.password) => {
                (session, request.password.clone())
            }
            Some(_) => {
                let expired = respond(SessionId(0), &Bytes::from_static(&[0; 16]), 0);
                return out.extend([expired, Output::Close(id)]);
            }
            None if self.state.sessions.len() >= MAX_SESSIONS => {
                return out.push(Output::Close(id));
            }
            None => (self.unused_session_id(seed.id), Bytes::copy_from_slice(&seed.password)),
        };
        let Config { min_session_timeout_ms: min, max_session_timeout_ms: max, .. } = *self.config;
        let timeout_ms = request.timeout_ms.clamp(min, max);
        let response = respond(session, &password, timeout_ms);
        if known.is_none_or(|it| it.timeout_ms != timeout_ms) {
            let change = Change::Session(session, Some(Session { password, timeout_ms }));
            self.apply(now, vec![change], out);
        }
        self.touch(now, session);
        if let Some(former) = self.liveness.entry(session).or_default().connection.replace(id) {
            self.close(former, out);
        }
        let principal = Principal::new(address.ip());
        let traffic = Traffic::new(now, self.state.zxid);
        self.connections.insert(id, Connection { principal, address, session, traffic });
        out.push(response);
    }

    fn unused_session_id(&self, random: u64) -> SessionId {
        let first = (random >> 2).cast_signed() + 1;
        let mut ids = (first..).map(SessionId);
        ids.find(|id| !self.state.sessions.contains_key(id)).expect("sessions are limited")
    }

    /// Counts an output that is now being executed.
    pub(crate) fn on_release(&mut self, now: Tick, output: &Output) {
        let (Output::Respond(id, _) | Output::Notify(id, _)) = output else { return };
        let Some(Connection { traffic, .. }) = self.connections.get_mut(id) else { return };
        match output {
            Output::Respond(..) => traffic.on_response(now),
            _ => traffic.on_event(),
        }
    }

    /// A connection has ended. Its session lives on until it expires.
    pub(crate) fn on_disconnect(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.remove(&id) else { return };
        self.watches.remove_connection(id);
        if let Some(liveness) = self.liveness.get_mut(&connection.session) {
            liveness.connection.take_if(|current| *current == id);
        }
    }

    /// When [`Self::on_time`] is due, in monotonic milliseconds.
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.timers.next_deadline()
    }

    /// Expires sessions and deletes empty containers.
    pub(crate) fn on_time(&mut self, now: Tick, out: &mut Vec<Output>) {
        while let Some(timer) = self.timers.next_due(now.monotonic_ms) {
            match timer {
                Timer::SessionExpiry(session) => {
                    tracing::info!(session = format_args!("{:#x}", session.0), "session expired");
                    if let Some(id) = self.liveness.get(&session).and_then(|it| it.connection) {
                        self.close(id, out);
                    }
                    self.end_session(now, session, out);
                }
                Timer::ContainerCheck => {
                    let tree = &self.state.tree;
                    let is_spent = |path: &&String| {
                        tree.get(path).is_some_and(|it| it.num_children == 0 && it.pzxid > it.czxid)
                    };
                    let spent = tree.paths_with(Lifetime::Container).filter(is_spent);
                    self.apply(now, deletions(spent), out);
                    self.timers
                        .insert(now.monotonic_ms + CONTAINER_CHECK_MS, Timer::ContainerCheck);
                }
            }
        }
    }

    /// Restarts a session's timeout.
    fn touch(&mut self, now: Tick, session: SessionId) {
        let timeout_ms = u64::from(self.state.sessions[&session].timeout_ms.unsigned_abs());
        let timer =
            self.timers.insert(now.monotonic_ms + timeout_ms, Timer::SessionExpiry(session));
        if let Some(earlier) = self.liveness.entry(session).or_default().expiry.replace(timer) {
            self.timers.cancel(earlier);
        }
    }

    /// Closes a session and deletes its ephemeral znodes. The caller closes its connection.
    fn end_session(&mut self, now: Tick, session: SessionId, out: &mut Vec<Output>) {
        if let Some(timer) = self.liveness.remove(&session).and_then(|it| it.expiry) {
            self.timers.cancel(timer);
        }
        let mut changes = deletions(self.state.tree.paths_with(Lifetime::Ephemeral(session)));
        changes.push(Change::Session(session, None));
        self.apply(now, changes, out);
    }

    fn close(&mut self, id: ConnectionId, out: &mut Vec<Output>) {
        self.on_disconnect(id);
        out.push(Output::Close(id));
    }

    /// Applies and commits changes that the server itself has decided on.
    fn apply(&mut self, now: Tick, changes: Vec<Change>, out: &mut Vec<Output>) {
        let mut undo = Undo::default();
        for change in &changes {
            self.state.apply(now.wall_ms, change, &mut undo).expect("a valid change");
        }
        self.commit(now, changes, &undo, out);
    }

    /// Logs changes that have been applied as one transaction, and fires their watches. As in
    /// ZooKeeper 3.9, only those who may read a znode get its events.
    fn commit(&mut self, now: Tick, changes: Vec<Change>, undo: &Undo, out: &mut Vec<Output>) {
        if changes.is_empty() {
            return;
        }
        let (mut events, former) = (Vec::new(), undo.acls());
        let mut fire = |what, kinds: &[WatchKind], path: &str| {
            let current = self.state.tree.get(path).filter(|_| what != EventType::Deleted);
            let acl = current.map(|node| &node.acl).or_else(|| former.get(path).copied());
            let may_read = |id: &ConnectionId| {
                acl.is_some_and(|acl| self.connections[id].principal.check(acl, READ).is_ok())
            };
            let watchers = self.watches.fire(kinds, path).into_iter().filter(may_read);
            events.extend(watchers.map(|id| Output::Notify(id, event(what, path))));
        };
        for change in &changes {
            let child = match change {
                Change::Create { path, .. } => {
                    fire(EventType::Created, &[WatchKind::Data], path);
                    path
                }
                Change::Delete { path } => {
                    fire(EventType::Deleted, &[WatchKind::Data, WatchKind::Children], path);
                    path
                }
                Change::SetData { path, .. } => {
                    fire(EventType::DataChanged, &[WatchKind::Data], path);
                    continue;
                }
                Change::SetAcl { .. } | Change::Session(..) => continue,
            };
            let parent = parent_of(child).expect("the root is never created or deleted");
            fire(EventType::ChildrenChanged, &[WatchKind::Children], parent);
        }
        self.state.zxid += 1;
        out.push(Output::Log(Transaction { zxid: self.state.zxid, time_ms: now.wall_ms, changes }));
        out.append(&mut events);
    }
}

fn deletions<'a>(paths: impl Iterator<Item = &'a String>) -> Vec<Change> {
    paths.map(|path| Change::Delete { path: path.clone() }).collect()
}
