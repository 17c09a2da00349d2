//! The counters of one connection, as `cons` prints them.

use std::collections::VecDeque;

use ottla_wire::base::Tick;

use crate::protocol::{Operation, Read, Request, SessionId};

/// A request that has been served.
#[derive(Clone, Copy)]
struct Served {
    operation: &'static str,
    xid: i32,
    zxid: i64,
    monotonic_ms: u64,
}

pub(super) struct Traffic {
    established_ms: i64,
    /// The requests whose responses wait for an fsync. A connection limits their number.
    queued: VecDeque<Served>,
    last: Served,
    responses: u64,
    events: u64,
    last_response_ms: i64,
    latency: Latency,
}

#[derive(Default)]
struct Latency {
    last_ms: u64,
    min_ms: Option<u64>,
    max_ms: u64,
    total_ms: u64,
}

impl Traffic {
    /// Starts with the request that opens the session.
    pub(super) fn new(now: Tick, zxid: i64) -> Self {
        let first = Served { operation: "SESS", xid: 0, zxid, monotonic_ms: now.monotonic_ms };
        Self {
            established_ms: now.wall_ms,
            queued: [first].into(),
            last: first,
            responses: 0,
            events: 0,
            last_response_ms: 0,
            latency: Latency::default(),
        }
    }

    pub(super) fn on_request(&mut self, now: Tick, operation: &'static str, xid: i32, zxid: i64) {
        self.queued.push_back(Served { operation, xid, zxid, monotonic_ms: now.monotonic_ms });
    }

    pub(super) fn on_event(&mut self) {
        self.events += 1;
    }

    pub(super) fn on_response(&mut self, now: Tick) {
        let Some(served) = self.queued.pop_front() else { return };
        // Pings and other special requests have fixed, negative ids.
        self.last =
            Served { xid: if served.xid < 0 { self.last.xid } else { served.xid }, ..served };
        self.responses += 1;
        self.last_response_ms = now.wall_ms;
        let ms = now.monotonic_ms - served.monotonic_ms;
        self.latency = Latency {
            last_ms: ms,
            min_ms: Some(self.latency.min_ms.map_or(ms, |min| min.min(ms))),
            max_ms: self.latency.max_ms.max(ms),
            total_ms: self.latency.total_ms + ms,
        };
    }

    /// The fields in ZooKeeper's order, on which the patterns of client libraries depend.
    pub(super) fn describe(&self, session: SessionId, timeout_ms: i32) -> String {
        let Self { established_ms, last_response_ms, .. } = self;
        let Served { operation, xid, zxid, .. } = self.last;
        let Latency { last_ms, min_ms, max_ms, total_ms } = self.latency;
        let queued = self.queued.len() as u64;
        format!(
            "queued={queued},recved={},sent={},sid={:#x},lop={operation},est={established_ms},\
             to={timeout_ms},lcxid={xid:#x},lzxid={zxid:#x},lresp={last_response_ms},\
             llat={last_ms},minlat={},avglat={},maxlat={max_ms}",
            self.responses + queued,
            self.responses + self.events,
            session.0,
            min_ms.unwrap_or(0),
            total_ms / self.responses.max(1),
        )
    }
}

/// ZooKeeper's abbreviation of a request's type.
pub(super) fn abbreviation(request: &Request) -> &'static str {
    match request {
        Request::Write(Operation::Create { .. }) => "CREA",
        Request::Write(Operation::Delete { .. }) => "DELE",
        Request::Write(Operation::SetData { .. }) => "SETD",
        Request::Write(Operation::SetAcl { .. }) => "SETA",
        Request::Write(Operation::Check { .. }) => "CHEC",
        Request::Multi(_) => "MULT",
        Request::Read { what: Read::Exists, .. } => "EXIS",
        Request::Read { what: Read::Data, .. } => "GETD",
        Request::Read { what: Read::Acl, .. } => "GETA",
        Request::Read { what: Read::Children | Read::ChildrenAndStat, .. } => "GETC",
        Request::Sync { .. } => "SYNC",
        Request::SetWatches(_) => "SETW",
        Request::CheckWatches { remove: false, .. } => "CHKW",
        Request::CheckWatches { remove: true, .. } => "REMW",
        Request::Ping => "PING",
        Request::CloseSession => "CLOS",
        Request::Auth { .. } | Request::Unimplemented => "NA",
    }
}
