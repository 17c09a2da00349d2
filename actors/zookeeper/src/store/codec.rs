//! Serializes transactions and snapshots.

use std::collections::BTreeMap;

use crate::protocol::{Acl, Malformed, Reader, SessionId, Writer};
use crate::state::{Change, Session, State, Transaction};
use crate::tree::{Lifetime, Node, Tree};

const CREATE: i32 = 1;
const DELETE: i32 = 2;
const SET_DATA: i32 = 3;
const SET_ACL: i32 = 4;
const OPEN_SESSION: i32 = 5;
const CLOSE_SESSION: i32 = 6;

/// The owner that stands for a container. Session ids are positive, and 0 means persistent.
const CONTAINER: i64 = i64::MIN;

pub(super) fn write_transaction(transaction: &Transaction, writer: &mut Writer) {
    writer.long(transaction.zxid).long(transaction.time_ms);
    writer.list(&transaction.changes, |change, writer| match change {
        Change::Create { path, data, acl, lifetime } => {
            writer.int(CREATE).string(path).buffer(data.as_ref()).list(acl.iter(), Acl::write);
            write_lifetime(*lifetime, writer);
        }
        Change::Delete { path } => _ = writer.int(DELETE).string(path),
        Change::SetData { path, data } => {
            _ = writer.int(SET_DATA).string(path).buffer(data.as_ref())
        }
        Change::SetAcl { path, acl } => {
            writer.int(SET_ACL).string(path).list(acl.iter(), Acl::write);
        }
        Change::Session(id, Some(it)) => write_session(it, writer.int(OPEN_SESSION).long(id.0)),
        Change::Session(id, None) => _ = writer.int(CLOSE_SESSION).long(id.0),
    });
}

pub(super) fn read_transaction(reader: &mut Reader) -> Result<Transaction, Malformed> {
    Ok(Transaction {
        zxid: reader.long()?,
        time_ms: reader.long()?,
        changes: reader.list(read_change)?,
    })
}

fn read_change(reader: &mut Reader) -> Result<Change, Malformed> {
    Ok(match reader.int()? {
        CREATE => Change::Create {
            path: reader.string()?,
            data: reader.buffer()?,
            acl: reader.list(Acl::read)?.into(),
            lifetime: read_lifetime(reader)?,
        },
        DELETE => Change::Delete { path: reader.string()? },
        SET_DATA => Change::SetData { path: reader.string()?, data: reader.buffer()? },
        SET_ACL => Change::SetAcl { path: reader.string()?, acl: reader.list(Acl::read)?.into() },
        OPEN_SESSION => Change::Session(SessionId(reader.long()?), Some(read_session(reader)?)),
        CLOSE_SESSION => Change::Session(SessionId(reader.long()?), None),
        _ => return Err(Malformed),
    })
}

pub(super) fn write_state(state: &State, writer: &mut Writer) {
    writer.long(state.zxid);
    writer.list(&state.sessions, |(id, session), writer| write_session(session, writer.long(id.0)));
    writer.list(state.tree.iter(), |(path, node), writer| {
        writer.string(&path).buffer(node.data.as_ref()).list(node.acl.iter(), Acl::write);
        write_lifetime(node.lifetime, writer);
        writer.long(node.czxid).long(node.mzxid).long(node.pzxid).long(node.ctime).long(node.mtime);
        writer.int(node.version).int(node.aversion);
        writer.int(node.children_created).int(node.num_children);
    });
}

pub(super) fn read_state(reader: &mut Reader) -> Result<State, Malformed> {
    let zxid = reader.long()?;
    let sessions = reader.list(|reader| Ok((SessionId(reader.long()?), read_session(reader)?)))?;
    let mut tree = Tree::default();
    reader.list(|reader| {
        let path = reader.string()?;
        let node = Node {
            data: reader.buffer()?,
            acl: reader.list(Acl::read)?.into(),
            lifetime: read_lifetime(reader)?,
            czxid: reader.long()?,
            mzxid: reader.long()?,
            pzxid: reader.long()?,
            ctime: reader.long()?,
            mtime: reader.long()?,
            version: reader.int()?,
            aversion: reader.int()?,
            children_created: reader.int()?,
            num_children: reader.int()?,
        };
        tree.put(&path, Some(node));
        Ok(())
    })?;
    Ok(State { zxid, tree, sessions: BTreeMap::from_iter(sessions) })
}

fn write_session(session: &Session, writer: &mut Writer) {
    writer.buffer(Some(&session.password)).int(session.timeout_ms);
}

fn read_session(reader: &mut Reader) -> Result<Session, Malformed> {
    Ok(Session { password: reader.buffer()?.ok_or(Malformed)?, timeout_ms: reader.int()? })
}

fn write_lifetime(lifetime: Lifetime, writer: &mut Writer) {
    writer.long(match lifetime {
        Lifetime::Persistent => 0,
        Lifetime::Ephemeral(session) => session.0,
        Lifetime::Container => CONTAINER,
    });
}

fn read_lifetime(reader: &mut Reader) -> Result<Lifetime, Malformed> {
    Ok(match reader.long()? {
        0 => Lifetime::Persistent,
        CONTAINER => Lifetime::Container,
        session => Lifetime::Ephemeral(SessionId(session)),
    })
}
