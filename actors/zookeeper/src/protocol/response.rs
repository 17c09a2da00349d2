//! Encodes responses and watch events.

use bytes::Bytes;

use super::{Acl, ErrorCode, Frame, SessionId, Stat, Writer, op};

/// The xid and zxid in the header of a watch event.
const EVENT_ID: i32 = -1;
/// The session state in every watch event: `SyncConnected`.
const CONNECTED: i32 = 3;

/// The result of an operation that succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Created(String, Option<Stat>),
    Deleted,
    Updated(Stat),
    Checked,
}

impl Outcome {
    fn code(&self) -> i32 {
        match self {
            Self::Created(_, None) => op::CREATE,
            Self::Created(_, Some(_)) => op::CREATE2,
            Self::Deleted => op::DELETE,
            Self::Updated(_) => op::SET_DATA,
            Self::Checked => op::CHECK,
        }
    }

    fn write(&self, writer: &mut Writer) {
        match self {
            Self::Created(path, stat) => {
                writer.string(path);
                stat.iter().for_each(|stat| stat.write(writer));
            }
            Self::Updated(stat) => stat.write(writer),
            Self::Deleted | Self::Checked => {}
        }
    }
}

/// The response to one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Response {
    Empty,
    Error(ErrorCode),
    Written(Outcome),
    Multi(Vec<Outcome>),
    /// The operation at `index` of a multi with `count` operations failed, so none took effect.
    MultiFailed {
        index: usize,
        count: usize,
        error: ErrorCode,
    },
    Stat(Stat),
    Data(Option<Bytes>, Stat),
    Acl(Vec<Acl>, Stat),
    Children(Vec<String>, Option<Stat>),
    Path(String),
}

impl Response {
    pub(crate) fn encode(&self, xid: i32, zxid: i64) -> Frame {
        let mut message = Writer::default();
        let error = if let Self::Error(error) = self { *error as i32 } else { 0 };
        let writer = message.int(xid).long(zxid).int(error);
        match self {
            Self::Empty | Self::Error(_) => {}
            Self::Written(outcome) => outcome.write(writer),
            Self::Multi(outcomes) => {
                outcomes.iter().for_each(|it| it.write(writer.int(it.code()).bool(false).int(0)));
                end_multi(writer);
            }
            Self::MultiFailed { index, count, error } => {
                let mut codes = vec![0; *index];
                codes.push(*error as i32);
                codes.resize(*count, ErrorCode::RuntimeInconsistency as i32);
                for code in codes {
                    writer.int(op::ERROR).bool(false).int(code).int(code);
                }
                end_multi(writer);
            }
            Self::Stat(stat) => stat.write(writer),
            Self::Data(data, stat) => stat.write(writer.buffer(data.as_ref())),
            Self::Acl(acl, stat) => stat.write(writer.list(acl, Acl::write)),
            Self::Children(names, stat) => {
                writer.list(names, |name, writer| _ = writer.string(name));
                stat.iter().for_each(|stat| stat.write(writer));
            }
            Self::Path(path) => _ = writer.string(path),
        }
        message.into_frame()
    }
}

fn end_multi(writer: &mut Writer) {
    writer.int(op::ERROR).bool(true).int(-1);
}

/// The response to a connect request. A timeout of 0 tells the client that its session has expired.
pub(crate) fn connect_response(
    session: SessionId,
    password: &Bytes,
    timeout_ms: i32,
    has_read_only_flag: bool,
) -> Frame {
    let mut writer = Writer::default();
    writer.int(0).int(timeout_ms).long(session.0).buffer(Some(password));
    if has_read_only_flag {
        writer.bool(false);
    }
    writer.into_frame()
}

/// What a watch event reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EventType {
    Created = 1,
    Deleted = 2,
    DataChanged = 3,
    ChildrenChanged = 4,
}

/// A watch event.
pub(crate) fn event(what: EventType, path: &str) -> Frame {
    let mut writer = Writer::default();
    writer.int(EVENT_ID).long(EVENT_ID.into()).int(0).int(what as i32).int(CONNECTED).string(path);
    writer.into_frame()
}
