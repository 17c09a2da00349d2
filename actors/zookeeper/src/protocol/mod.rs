//! ZooKeeper's client protocol: everything in version 3.4, and container nodes, `create2` and the
//! removal of watches from 3.5.

mod request;
mod response;

pub(crate) use ottla_wire::zookeeper::{Acl, Frame, Malformed, Reader, Stat, Writer, op};
pub(crate) use request::{
    ConnectRequest, CreateMode, Operation, Read, Request, SetWatches, WatchKind,
};
pub(crate) use response::{EventType, Outcome, Response, connect_response, event};

/// The largest request in bytes, as ZooKeeper's default `jute.maxbuffer`.
pub(crate) const MAX_REQUEST_BYTES: usize = 0xf_ffff;

/// A session's id. It is never 0, which asks for a new session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SessionId(pub(crate) i64);

/// ZooKeeper's error codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorCode {
    SystemError = -1,
    RuntimeInconsistency = -2,
    Unimplemented = -6,
    BadArguments = -8,
    NoNode = -101,
    NoAuth = -102,
    BadVersion = -103,
    NoChildrenForEphemerals = -108,
    NodeExists = -110,
    NotEmpty = -111,
    InvalidAcl = -114,
    AuthFailed = -115,
    NoWatcher = -121,
}
