//! The client's side of ZooKeeper's wire format. Decoders return `None` for malformed bytes.

use ottla_wire::zookeeper::{Reader, Stat, Writer, op};

use crate::znode::{Op, Read, Value, ZkError, Znode};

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

pub(super) fn connect(credentials: &Credentials, timeout_ms: i32) -> Vec<u8> {
    let mut out = Writer::default();
    out.int(0).long(credentials.zxid).int(timeout_ms).long(credentials.id);
    // The flag rules out a read-only server.
    out.bytes(&credentials.password).bool(false);
    out.into_frame().concat()
}

/// The session and its timeout in milliseconds; `None` also if the session has expired.
pub(super) fn connected(mut bytes: Reader, zxid: i64) -> Option<(Credentials, u64)> {
    bytes.int().ok()?;
    let timeout_ms = u64::try_from(bytes.int().ok()?).ok().filter(|ms| *ms > 0)?;
    let id = bytes.long().ok()?;
    let password = bytes.buffer().ok()??.as_ref().try_into().ok()?;
    Some((Credentials { id, password, zxid }, timeout_ms))
}

/// A request without its header.
pub(super) struct Request {
    pub(super) op: i32,
    pub(super) body: Writer,
}

impl Request {
    pub(super) fn bare(op: i32) -> Self {
        Self { op, body: Writer::default() }
    }

    pub(super) fn frame(self, xid: i32) -> Vec<u8> {
        let body = self.body.into_bytes();
        let mut out = Writer::default();
        out.bytes(&[&xid.to_be_bytes()[..], &self.op.to_be_bytes(), &body].concat());
        out.into_bytes()
    }

    pub(super) fn read(root: &str, read: &Read, watch: bool) -> Self {
        let (op, path) = match read {
            Read::Data(path) => (op::GET_DATA, path),
            Read::Children(path) => (op::GET_CHILDREN, path),
        };
        let mut body = Writer::default();
        put_path(&mut body, root, path);
        body.bool(watch);
        Self { op, body }
    }

    pub(super) fn multi(root: &str, ops: &[Op]) -> Self {
        let mut body = Writer::default();
        for op in ops {
            let (code, path) = match op {
                Op::Create { path, .. } => (op::CREATE, path),
                Op::Set { path, .. } => (op::SET_DATA, path),
                Op::Delete { path, .. } => (op::DELETE, path),
                Op::Check { path, .. } => (op::CHECK, path),
            };
            put_multi_header(&mut body, code);
            put_path(&mut body, root, path);
            match op {
                Op::Create { data, is_ephemeral, .. } => {
                    body.string(data).int(1).int(ALL_PERMISSIONS).string("world").string("anyone");
                    body.int((*is_ephemeral).into())
                }
                Op::Set { data, version, .. } => body.string(data).int(*version),
                Op::Delete { version, .. } | Op::Check { version, .. } => body.int(*version),
            };
        }
        put_multi_header(&mut body, op::ERROR);
        Self { op: op::MULTI, body }
    }
}

pub(super) fn put_path(out: &mut Writer, root: &str, path: &str) {
    let path = if path == "/" && !root.is_empty() { "" } else { path };
    out.string(&[root, path].concat());
}

fn put_multi_header(out: &mut Writer, op: i32) {
    out.int(op).bool(op == op::ERROR).int(-1);
}

/// A response or an event.
pub(super) struct Reply {
    pub(super) xid: i32,
    pub(super) zxid: i64,
    pub(super) error: i32,
    pub(super) body: Reader,
}

impl Reply {
    pub(super) fn decode(mut body: Reader) -> Option<Self> {
        let (xid, zxid) = (body.int().ok()?, body.long().ok()?);
        Some(Self { xid, zxid, error: body.int().ok()?, body })
    }

    /// The watches that an event has fired.
    pub(super) fn fired(mut self, root: &str) -> Option<Vec<Read>> {
        let (kind, _state) = (self.body.int().ok()?, self.body.int().ok()?);
        let path = self.body.string().ok()?;
        let path = path.strip_prefix(root).unwrap_or(&path);
        let path = if path.is_empty() { "/" } else { path }.to_owned();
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
            return body.list(Reader::string).ok().map(Value::Children);
        }
        let data = body.buffer().ok()?.unwrap_or_default().into();
        let Stat { version, czxid, mzxid, ctime, ephemeral_owner, .. } = Stat::read(body).ok()?;
        let is_own = ephemeral_owner == session;
        Some(Value::Data(Znode { data, version, czxid, mzxid, ctime, is_own }))
    }

    /// The error code of a multi; 0 if it was applied. All results of a failed one are errors.
    pub(super) fn multi_error(mut self) -> Option<i32> {
        while self.error == 0 && self.body.int().ok()? == op::ERROR {
            if self.body.bool().ok()? {
                break;
            }
            self.body.int().ok()?;
            self.error = Some(self.body.int().ok()?).filter(|it| *it != NOT_REACHED)?;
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
        -124 => ZkError::Rejected("the server requires SASL, which Ottla lacks".to_owned()),
        _ => ZkError::Rejected(format!("ZooKeeper error {code}")),
    }
}
