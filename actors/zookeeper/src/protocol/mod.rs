//! ZooKeeper's client protocol: everything in version 3.4, and container nodes, `create2` and the
//! removal of watches from 3.5.

mod jute;
mod request;
mod response;

pub(crate) use jute::{Frame, Malformed, Reader, Writer};
pub(crate) use request::{
    ConnectRequest, CreateMode, Operation, Read, Request, SetWatches, WatchKind,
};
pub(crate) use response::{EventType, Outcome, Response, Stat, connect_response, event};

/// The largest request in bytes, as ZooKeeper's default `jute.maxbuffer`.
pub(crate) const MAX_REQUEST_BYTES: usize = 0xf_ffff;

/// A session's id. It is never 0, which asks for a new session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SessionId(pub(crate) i64);

/// One entry of a znode's access control list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Acl {
    /// The permission bits, as defined in [`crate::acl`].
    pub(crate) permissions: i32,
    pub(crate) scheme: String,
    pub(crate) id: String,
}

impl Acl {
    pub(crate) fn read(reader: &mut Reader) -> Result<Self, Malformed> {
        Ok(Self { permissions: reader.int()?, scheme: reader.string()?, id: reader.string()? })
    }

    pub(crate) fn write(&self, writer: &mut Writer) {
        writer.int(self.permissions).string(&self.scheme).string(&self.id);
    }
}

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

/// The operation codes in request headers.
pub(crate) mod op {
    pub(crate) const CREATE: i32 = 1;
    pub(crate) const DELETE: i32 = 2;
    pub(crate) const EXISTS: i32 = 3;
    pub(crate) const GET_DATA: i32 = 4;
    pub(crate) const SET_DATA: i32 = 5;
    pub(crate) const GET_ACL: i32 = 6;
    pub(crate) const SET_ACL: i32 = 7;
    pub(crate) const GET_CHILDREN: i32 = 8;
    pub(crate) const SYNC: i32 = 9;
    pub(crate) const PING: i32 = 11;
    pub(crate) const GET_CHILDREN2: i32 = 12;
    pub(crate) const CHECK: i32 = 13;
    pub(crate) const MULTI: i32 = 14;
    pub(crate) const CREATE2: i32 = 15;
    pub(crate) const CHECK_WATCHES: i32 = 17;
    pub(crate) const REMOVE_WATCHES: i32 = 18;
    pub(crate) const CREATE_CONTAINER: i32 = 19;
    pub(crate) const AUTH: i32 = 100;
    pub(crate) const SET_WATCHES: i32 = 101;
    pub(crate) const CLOSE_SESSION: i32 = -11;
    pub(crate) const ERROR: i32 = -1;
}
