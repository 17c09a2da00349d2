//! Serves the requests within a session.

use ottla_wire::base::Tick;

use super::writes::{MAX_TREE_BYTES, Rejected, Writer};
use super::{Connection, ConnectionId, Machine, Output, traffic};
use crate::acl;
use crate::protocol::{
    ErrorCode, EventType, Operation, Outcome, Read, Request, Response, SetWatches, WatchKind, event,
};

impl Machine {
    /// Serves a request, which also keeps its session alive.
    pub(crate) fn on_request(
        &mut self,
        now: Tick,
        id: ConnectionId,
        xid: i32,
        request: Request,
        out: &mut Vec<Output>,
    ) {
        let Some(session) = self.connections.get(&id).map(|it| it.session) else { return };
        self.touch(now, session);
        let name = traffic::abbreviation(&request);
        let is_last = matches!(request, Request::CloseSession);
        let response = match request {
            Request::Write(operation) => match self.write(now, id, vec![operation], out) {
                Ok(mut outcomes) => Response::Written(outcomes.remove(0)),
                Err(rejected) => Response::Error(rejected.error),
            },
            Request::Multi(operations) => {
                let count = operations.len();
                match self.write(now, id, operations, out) {
                    Ok(outcomes) => Response::Multi(outcomes),
                    Err(Rejected { index, error }) => Response::MultiFailed { index, count, error },
                }
            }
            Request::Read { what, path, watch } => {
                self.read(id, what, &path, watch).unwrap_or_else(Response::Error)
            }
            Request::Sync { path } => Response::Path(path),
            Request::SetWatches(watches) => self.set_watches(id, &watches, out),
            Request::CheckWatches { path, kinds, remove } => {
                let has_any = kinds.iter().any(|kind| self.watches.has(id, *kind, &path));
                if remove {
                    kinds.iter().for_each(|kind| self.watches.remove(id, *kind, &path));
                }
                if has_any { Response::Empty } else { Response::Error(ErrorCode::NoWatcher) }
            }
            Request::Auth { scheme, credentials } => {
                let connection = self.connections.get_mut(&id).expect("the connection is open");
                let result = connection.principal.authenticate(&scheme, &credentials);
                result.map_or_else(Response::Error, |()| Response::Empty)
            }
            Request::Ping => Response::Empty,
            Request::CloseSession => {
                self.watches.remove_connection(id);
                self.end_session(now, session, out);
                Response::Empty
            }
            Request::Unimplemented => Response::Error(ErrorCode::Unimplemented),
        };
        let connection = self.connections.get_mut(&id).expect("the connection is open");
        connection.traffic.on_request(now, name, xid, self.state.zxid);
        out.push(Output::Respond(id, response.encode(xid, self.state.zxid)));
        if is_last || response == Response::Error(ErrorCode::AuthFailed) {
            self.close(id, out);
        } else if let Some(greedy) = self.watches.over_limit(id) {
            let address = self.connection(greedy).principal.address;
            tracing::warn!(%address, "closing a ZooKeeper connection: it has too many watches");
            self.close(greedy, out);
        }
    }

    fn connection(&self, id: ConnectionId) -> &Connection {
        self.connections.get(&id).expect("the connection is open")
    }

    fn write(
        &mut self,
        now: Tick,
        id: ConnectionId,
        operations: Vec<Operation>,
        out: &mut Vec<Output>,
    ) -> Result<Vec<Outcome>, Rejected> {
        let Connection { principal, session, .. } = &self.connections[&id];
        let writer = Writer { principal, session: *session, time_ms: now.wall_ms };
        let applied = writer.apply(&mut self.state, operations);
        let is_full = applied.as_ref().is_err_and(|it| it.error == ErrorCode::SystemError);
        if is_full && !std::mem::replace(&mut self.has_reported_full, true) {
            let limit_mb = MAX_TREE_BYTES >> 20;
            tracing::error!(limit_mb, "rejecting writes: the znodes are too large; delete some");
        }
        let applied = applied?;
        self.commit(now, applied.changes, &applied.undo, out);
        Ok(applied.outcomes)
    }

    fn read(
        &mut self,
        id: ConnectionId,
        what: Read,
        path: &str,
        watch: bool,
    ) -> Result<Response, ErrorCode> {
        if watch && what == Read::Exists && self.state.tree.get(path).is_none() {
            self.watches.add(id, WatchKind::Data, path);
        }
        let node = self.state.tree.get(path).ok_or(ErrorCode::NoNode)?;
        let principal = &self.connection(id).principal;
        let (response, kind) = match what {
            Read::Exists => (Response::Stat(node.stat()), WatchKind::Data),
            Read::Acl => {
                principal.check(&node.acl, acl::READ | acl::ADMIN)?;
                return Ok(Response::Acl(principal.visible(&node.acl), node.stat()));
            }
            Read::Data => (Response::Data(node.data.clone(), node.stat()), WatchKind::Data),
            Read::Children | Read::ChildrenAndStat => {
                let stat = (what == Read::ChildrenAndStat).then(|| node.stat());
                (Response::Children(self.state.tree.children(path), stat), WatchKind::Children)
            }
        };
        principal.check(&node.acl, acl::READ)?;
        if watch {
            self.watches.add(id, kind, path);
        }
        Ok(response)
    }

    /// Sets the watches of a client that has reconnected, and fires those that it has missed.
    fn set_watches(
        &mut self,
        id: ConnectionId,
        set: &SetWatches,
        out: &mut Vec<Output>,
    ) -> Response {
        let (tree, principal) = (&self.state.tree, &self.connections[&id].principal);
        let is_hidden = |path: &str| {
            tree.get(path).is_some_and(|it| principal.check(&it.acl, acl::READ).is_err())
        };
        let mut restore = |path: &str, kind, missed: Option<EventType>| match missed {
            Some(_) if is_hidden(path) => {}
            Some(what) => out.push(Output::Notify(id, event(what, path))),
            None => self.watches.add(id, kind, path),
        };
        for path in &set.data {
            let changed = |mzxid| (mzxid > set.zxid).then_some(EventType::DataChanged);
            let missed = tree.get(path).map_or(Some(EventType::Deleted), |it| changed(it.mzxid));
            restore(path, WatchKind::Data, missed);
        }
        for path in &set.exists {
            restore(path, WatchKind::Data, tree.get(path).map(|_| EventType::Created));
        }
        for path in &set.children {
            let changed = |pzxid| (pzxid > set.zxid).then_some(EventType::ChildrenChanged);
            let missed = tree.get(path).map_or(Some(EventType::Deleted), |it| changed(it.pzxid));
            restore(path, WatchKind::Children, missed);
        }
        Response::Empty
    }
}
