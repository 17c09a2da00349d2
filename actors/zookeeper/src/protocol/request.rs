//! Decodes requests.

use bytes::Bytes;

use super::{Acl, Malformed, Reader, SessionId, op};

/// The first message on a connection.
#[derive(Clone, Debug)]
pub(crate) struct ConnectRequest {
    pub(crate) last_zxid_seen: i64,
    pub(crate) timeout_ms: i32,
    /// The session to resume, if any.
    pub(crate) session: Option<SessionId>,
    pub(crate) password: Bytes,
    /// Whether the request ends in the read-only flag, which clients before 3.4 do not know.
    pub(crate) has_read_only_flag: bool,
}

impl ConnectRequest {
    pub(crate) fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        if reader.int()? != 0 {
            return Err(Malformed);
        }
        Ok(Self {
            last_zxid_seen: reader.long()?,
            timeout_ms: reader.int()?,
            session: Some(reader.long()?).filter(|id| *id != 0).map(SessionId),
            password: reader.buffer()?.unwrap_or_default(),
            has_read_only_flag: !reader.is_empty(),
        })
    }
}

/// The kind of znode to create.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CreateMode {
    Persistent,
    Ephemeral,
    Container,
    /// A node with a time to live, or an unknown kind.
    Unsupported,
}

/// A request that changes the tree, or that a multi depends on.
#[derive(Clone, Debug)]
pub(crate) enum Operation {
    Create {
        path: String,
        data: Option<Bytes>,
        acl: Vec<Acl>,
        mode: CreateMode,
        is_sequential: bool,
        returns_stat: bool,
    },
    Delete {
        path: String,
        version: i32,
    },
    SetData {
        path: String,
        data: Option<Bytes>,
        version: i32,
    },
    SetAcl {
        path: String,
        acl: Vec<Acl>,
        version: i32,
    },
    Check {
        path: String,
        version: i32,
    },
}

/// What a read returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Read {
    Exists,
    Data,
    Acl,
    Children,
    ChildrenAndStat,
}

/// What a watch reports. A data watch also reports the creation of its znode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WatchKind {
    Data,
    Children,
}

/// The watches that a client had on its previous connection.
#[derive(Clone, Debug)]
pub(crate) struct SetWatches {
    /// The last zxid that the client saw.
    pub(crate) zxid: i64,
    pub(crate) data: Vec<String>,
    /// Watches on znodes that did not exist.
    pub(crate) exists: Vec<String>,
    pub(crate) children: Vec<String>,
}

/// A request within a session.
#[derive(Clone, Debug)]
pub(crate) enum Request {
    Write(Operation),
    Multi(Vec<Operation>),
    Read { what: Read, path: String, watch: bool },
    Sync { path: String },
    SetWatches(SetWatches),
    CheckWatches { path: String, kinds: &'static [WatchKind], remove: bool },
    Auth { scheme: String, credentials: Bytes },
    Ping,
    CloseSession,
    Unimplemented,
}

impl Request {
    /// Returns the request's xid, which its response repeats, and the request.
    pub(crate) fn decode(bytes: Bytes) -> Result<(i32, Self), Malformed> {
        let reader = &mut Reader::new(bytes);
        let (xid, code) = (reader.int()?, reader.int()?);
        let request = match code {
            op::EXISTS => read(Read::Exists, reader)?,
            op::GET_DATA => read(Read::Data, reader)?,
            op::GET_CHILDREN => read(Read::Children, reader)?,
            op::GET_CHILDREN2 => read(Read::ChildrenAndStat, reader)?,
            op::GET_ACL => Self::Read { what: Read::Acl, path: reader.string()?, watch: false },
            op::SET_ACL => Self::Write(Operation::SetAcl {
                path: reader.string()?,
                acl: reader.list(Acl::read)?,
                version: reader.int()?,
            }),
            op::SYNC => Self::Sync { path: reader.string()? },
            op::MULTI => multi(reader)?,
            op::CHECK_WATCHES | op::REMOVE_WATCHES => Self::CheckWatches {
                path: reader.string()?,
                kinds: match reader.int()? {
                    1 => &[WatchKind::Children],
                    2 => &[WatchKind::Data],
                    3 => &[WatchKind::Data, WatchKind::Children],
                    _ => &[],
                },
                remove: code == op::REMOVE_WATCHES,
            },
            op::SET_WATCHES => Self::SetWatches(SetWatches {
                zxid: reader.long()?,
                data: reader.list(Reader::string)?,
                exists: reader.list(Reader::string)?,
                children: reader.list(Reader::string)?,
            }),
            op::AUTH => {
                let (_unused_type, scheme) = (reader.int()?, reader.string()?);
                Self::Auth { scheme, credentials: reader.buffer()?.unwrap_or_default() }
            }
            op::PING => Self::Ping,
            op::CLOSE_SESSION => Self::CloseSession,
            _ => operation(code, reader)?.map_or(Self::Unimplemented, Self::Write),
        };
        Ok((xid, request))
    }
}

fn read(what: Read, reader: &mut Reader) -> Result<Request, Malformed> {
    Ok(Request::Read { what, path: reader.string()?, watch: reader.bool()? })
}

fn multi(reader: &mut Reader) -> Result<Request, Malformed> {
    let mut operations = Vec::new();
    loop {
        let (code, is_done, _error) = (reader.int()?, reader.bool()?, reader.int()?);
        if is_done {
            return Ok(Request::Multi(operations));
        }
        let Some(next) = operation(code, reader)? else { return Ok(Request::Unimplemented) };
        operations.push(next);
    }
}

/// Decodes an operation that a multi may contain; `None` if `code` names none.
fn operation(code: i32, reader: &mut Reader) -> Result<Option<Operation>, Malformed> {
    Ok(Some(match code {
        op::CREATE | op::CREATE2 | op::CREATE_CONTAINER => {
            let (path, data, acl) = (reader.string()?, reader.buffer()?, reader.list(Acl::read)?);
            let flags = reader.int()?;
            let mode = match flags {
                0 | 2 => CreateMode::Persistent,
                1 | 3 => CreateMode::Ephemeral,
                4 => CreateMode::Container,
                _ => CreateMode::Unsupported,
            };
            let (is_sequential, returns_stat) = (matches!(flags, 2 | 3), code != op::CREATE);
            Operation::Create { path, data, acl, mode, is_sequential, returns_stat }
        }
        op::DELETE => Operation::Delete { path: reader.string()?, version: reader.int()? },
        op::SET_DATA => Operation::SetData {
            path: reader.string()?,
            data: reader.buffer()?,
            version: reader.int()?,
        },
        op::CHECK => Operation::Check { path: reader.string()?, version: reader.int()? },
        _ => return Ok(None),
    }))
}
