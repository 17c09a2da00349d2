//! The client's side of ZooKeeper's wire format. Decoders return `None` for malformed bytes.

use bytes::{Buf, BufMut, Bytes};

use crate::znode::{Op, Read, Value, ZkError, Znode};

pub(super) const CREATE: i32 = 1;
pub(super) const DELETE: i32 = 2;
pub(super) const GET_DATA: i32 = 4;
pub(super) const SET_DATA: i32 = 5;
const GET_CHILDREN: i32 = 8;
pub(super) const PING: i32 = 11;
const CHECK: i32 = 13;
const MULTI: i32 = 14;
pub(super) const AUTH: i32 = 100;
pub(super) const CLOSE: i32 = -11;
/// The type of a failed operation's result, and of the end of a multi.
const ERROR: i32 = -1;

pub(super) const EVENT_XID: i32 = -1;
pub(super) const PING_XID: i32 = -2;
pub(super) const AUTH_XID: i32 = -4;

pub(super) const NO_NODE: i32 = -101;
/// The error of the operations after the one that has failed a multi.
const NOT_REACHED: i32 = -2;
const ALL_PERMISSIONS: i32 = 31;

/// What identifies a session; the default asks for a new one.
#[derive(Clone, Default)]
pub(super) struct Credentials {
    pub(super) id: i64,
    password: [u8; 16],
    /// The last transaction seen. A server that is behind it refuses the session.
    pub(super) zxid: i64,
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_i32(bytes.len().try_into().unwrap_or(i32::MAX));
    out.put_slice(bytes);
}

/// Takes a length and that many bytes; null counts as empty.
pub(super) fn take_bytes(bytes: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(bytes.try_get_i32().ok()?).unwrap_or(0);
    (length <= bytes.len()).then(|| bytes.split_to(length))
}

pub(super) fn take_string(bytes: &mut Bytes) -> Option<String> {
    String::from_utf8(take_bytes(bytes)?.into()).ok()
}

pub(super) fn take_list<T>(body: &mut Bytes, take: fn(&mut Bytes) -> Option<T>) -> Option<Vec<T>> {
    (0..body.try_get_i32().ok()?).map(|_| take(body)).collect()
}

/// A znode's counters and timestamps, under ZooKeeper's names.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "ZooKeeper's documentation defines the fields")]
pub struct Stat {
    pub czxid: i64,
    pub mzxid: i64,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    pub cversion: i32,
    pub aversion: i32,
    pub ephemeral_owner: i64,
    pub data_length: i32,
    pub num_children: i32,
    pub pzxid: i64,
}

pub(super) fn take_stat(body: &mut Bytes) -> Option<Stat> {
    Some(Stat {
        czxid: body.try_get_i64().ok()?,
        mzxid: body.try_get_i64().ok()?,
        ctime: body.try_get_i64().ok()?,
        mtime: body.try_get_i64().ok()?,
        version: body.try_get_i32().ok()?,
        cversion: body.try_get_i32().ok()?,
        aversion: body.try_get_i32().ok()?,
        ephemeral_owner: body.try_get_i64().ok()?,
        data_length: body.try_get_i32().ok()?,
        num_children: body.try_get_i32().ok()?,
        pzxid: body.try_get_i64().ok()?,
    })
}

fn framed(body: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(body.len() + 4);
    put_bytes(&mut out, body);
    out
}

pub(super) fn connect(credentials: &Credentials, timeout_ms: i32) -> Vec<u8> {
    let mut out = vec![0; 4];
    out.put_i64(credentials.zxid);
    out.put_i32(timeout_ms);
    out.put_i64(credentials.id);
    put_bytes(&mut out, &credentials.password);
    // A read-only server will not do.
    out.put_u8(0);
    framed(&out)
}

/// The session and its timeout in milliseconds; `None` also if the session has expired.
pub(super) fn connected(mut bytes: Bytes, zxid: i64) -> Option<(Credentials, u64)> {
    bytes.try_get_i32().ok()?;
    let timeout_ms = u64::try_from(bytes.try_get_i32().ok()?).ok().filter(|ms| *ms > 0)?;
    let id = bytes.try_get_i64().ok()?;
    let password = take_bytes(&mut bytes)?.as_ref().try_into().ok()?;
    Some((Credentials { id, password, zxid }, timeout_ms))
}

/// A request without its header.
pub(super) struct Request {
    pub(super) op: i32,
    pub(super) body: Vec<u8>,
}

impl Request {
    pub(super) fn bare(op: i32) -> Self {
        Self { op, body: Vec::new() }
    }

    pub(super) fn frame(&self, xid: i32) -> Vec<u8> {
        framed(&[&xid.to_be_bytes()[..], &self.op.to_be_bytes(), &self.body].concat())
    }

    pub(super) fn read(root: &str, read: &Read, watch: bool) -> Self {
        let (op, path) = match read {
            Read::Data(path) => (GET_DATA, path),
            Read::Children(path) => (GET_CHILDREN, path),
        };
        let mut body = Vec::new();
        put_path(&mut body, root, path);
        body.put_u8(watch.into());
        Self { op, body }
    }

    pub(super) fn multi(root: &str, ops: &[Op]) -> Self {
        let mut body = Vec::new();
        for op in ops {
            let (code, path) = match op {
                Op::Create { path, .. } => (CREATE, path),
                Op::Set { path, .. } => (SET_DATA, path),
                Op::Delete { path, .. } => (DELETE, path),
                Op::Check { path, .. } => (CHECK, path),
            };
            put_multi_header(&mut body, code);
            put_path(&mut body, root, path);
            match op {
                Op::Create { data, is_ephemeral, .. } => {
                    put_bytes(&mut body, data.as_bytes());
                    body.put_i32(1);
                    body.put_i32(ALL_PERMISSIONS);
                    put_bytes(&mut body, b"world");
                    put_bytes(&mut body, b"anyone");
                    body.put_i32((*is_ephemeral).into());
                }
                Op::Set { data, version, .. } => {
                    put_bytes(&mut body, data.as_bytes());
                    body.put_i32(*version);
                }
                Op::Delete { version, .. } | Op::Check { version, .. } => body.put_i32(*version),
            }
        }
        put_multi_header(&mut body, ERROR);
        Self { op: MULTI, body }
    }
}

pub(super) fn put_path(out: &mut Vec<u8>, root: &str, path: &str) {
    let path = if path == "/" && !root.is_empty() { "" } else { path };
    put_bytes(out, [root, path].concat().as_bytes());
}

fn put_multi_header(out: &mut Vec<u8>, op: i32) {
    out.put_i32(op);
    out.put_u8((op == ERROR).into());
    out.put_i32(-1);
}

/// A response or an event.
pub(super) struct Reply {
    pub(super) xid: i32,
    pub(super) zxid: i64,
    pub(super) error: i32,
    pub(super) body: Bytes,
}

impl Reply {
    pub(super) fn decode(mut body: Bytes) -> Option<Self> {
        let (xid, zxid) = (body.try_get_i32().ok()?, body.try_get_i64().ok()?);
        Some(Self { xid, zxid, error: body.try_get_i32().ok()?, body })
    }

    /// The watches that an event has fired.
    pub(super) fn fired(mut self, root: &str) -> Option<Vec<Read>> {
        let (kind, _state) = (self.body.try_get_i32().ok()?, self.body.try_get_i32().ok()?);
        let path = take_string(&mut self.body)?;
        let path = path.strip_prefix(root).unwrap_or(&path).to_owned();
        Some(match kind {
            2 => vec![Read::Data(path.clone()), Read::Children(path)],
            1 | 3 => vec![Read::Data(path)],
            4 => vec![Read::Children(path)],
            _ => Vec::new(),
        })
    }

    /// The result of a successful read by this session.
    pub(super) fn value(mut self, read: &Read, session: i64) -> Option<Value> {
        let body = &mut self.body;
        if let Read::Children(_) = read {
            return take_list(body, take_string).map(Value::Children);
        }
        let data = take_bytes(body)?.into();
        let Stat { version, czxid, mzxid, ctime, ephemeral_owner, .. } = take_stat(body)?;
        let is_own = ephemeral_owner == session;
        Some(Value::Data(Znode { data, version, czxid, mzxid, ctime, is_own }))
    }

    /// The error code of a multi; 0 if it was applied. All results of a failed one are errors.
    pub(super) fn multi_error(mut self) -> Option<i32> {
        while self.error == 0 && self.body.try_get_i32().ok()? == ERROR {
            if self.body.try_get_u8().ok()? != 0 {
                break;
            }
            self.body.try_get_i32().ok()?;
            self.error = Some(self.body.try_get_i32().ok()?).filter(|it| *it != NOT_REACHED)?;
        }
        Some(self.error)
    }
}

pub(super) fn error(code: i32) -> ZkError {
    match code {
        // No node, bad version, node exists, not empty.
        NO_NODE | -103 | -110 | -111 => ZkError::Conflict,
        // Connection loss, timeout, session expired, session moved.
        -4 | -7 | -112 | -118 => ZkError::Unreachable,
        -102 => ZkError::Rejected("the ACL of a znode denies access".to_owned()),
        _ => ZkError::Rejected(format!("ZooKeeper error {code}")),
    }
}
