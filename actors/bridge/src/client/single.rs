//! Requests on a single znode, with its whole stat and ACL, for the command-line tools.

use std::fmt;

use bytes::{Buf, BufMut, Bytes};

use super::Session;
use super::codec::{
    self, AUTH, Request, Stat, put_bytes, put_path, take_bytes, take_list, take_stat, take_string,
};
use super::session::malformed;
use crate::znode::ZkError;

const EXISTS: i32 = 3;
const GET_ACL: i32 = 6;
const SET_ACL: i32 = 7;
const SYNC: i32 = 9;
const GET_CHILDREN2: i32 = 12;
const CREATE_CONTAINER: i32 = 19;

/// One entry of an ACL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acl {
    /// ZooKeeper's permission bits.
    pub permissions: i32,
    /// The authentication scheme, such as `digest`.
    pub scheme: String,
    /// The identity within that scheme.
    pub id: String,
}

/// The kind of a new znode; the values are ZooKeeper's flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreateMode {
    /// Stays until it is deleted.
    Persistent = 0,
    /// Ends with the session.
    Ephemeral = 1,
    /// Persistent, with a counter appended to the name.
    PersistentSequential = 2,
    /// Ephemeral, with a counter appended to the name.
    EphemeralSequential = 3,
    /// Ends with its last child; needs ZooKeeper 3.5.
    Container = 4,
}

/// Why a request on a single znode failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestError {
    /// The znode, or the parent of a new one, does not exist.
    NoNode,
    /// The znode to create exists.
    NodeExists,
    /// The znode to delete has children.
    NotEmpty,
    /// The znode's ACL denies access.
    NoAuth,
    /// Anything else.
    Other(ZkError),
}

impl RequestError {
    fn of(code: i32) -> Self {
        let rejected = |reason: &str| Self::Other(ZkError::Rejected(reason.to_owned()));
        match code {
            codec::NO_NODE => Self::NoNode,
            -102 => Self::NoAuth,
            -110 => Self::NodeExists,
            -111 => Self::NotEmpty,
            -8 => rejected("the path is invalid"),
            -103 => rejected("the znode has another version"),
            -108 => rejected("an ephemeral znode cannot have children"),
            -114 => rejected("the ACL is invalid"),
            -115 => rejected("authentication failed"),
            code => Self::Other(codec::error(code)),
        }
    }
}

impl fmt::Display for RequestError {
    /// Scripts match on these prefixes of ZooKeeper's shell.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoNode => f.write_str("Node does not exist"),
            Self::NodeExists => f.write_str("Node already exists"),
            Self::NotEmpty => f.write_str("Node not empty"),
            Self::NoAuth => f.write_str("Insufficient permission"),
            Self::Other(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for RequestError {}

/// A version of `None` matches any. Every request fails with the server's error, or when the
/// connection is lost.
#[expect(clippy::missing_errors_doc, reason = "the errors are the same for all requests")]
impl Session {
    /// Returns a znode's data.
    pub async fn get_data(&self, path: &str) -> Result<(Vec<u8>, Stat), RequestError> {
        let decode = |body: &mut Bytes| Some((take_bytes(body)?.into(), take_stat(body)?));
        self.ask(self.on_path(codec::GET_DATA, path, &[0]), decode).await
    }

    /// Returns the sorted names of a znode's children.
    pub async fn get_children(&self, path: &str) -> Result<(Vec<String>, Stat), RequestError> {
        let decode = |body: &mut Bytes| {
            let mut names = take_list(body, take_string)?;
            names.sort_unstable();
            Some((names, take_stat(body)?))
        };
        self.ask(self.on_path(GET_CHILDREN2, path, &[0]), decode).await
    }

    /// Returns a znode's stat.
    pub async fn stat(&self, path: &str) -> Result<Stat, RequestError> {
        self.ask(self.on_path(EXISTS, path, &[0]), take_stat).await
    }

    /// Returns a znode's ACL.
    pub async fn get_acl(&self, path: &str) -> Result<(Vec<Acl>, Stat), RequestError> {
        let decode = |body: &mut Bytes| Some((take_list(body, take_acl)?, take_stat(body)?));
        self.ask(self.on_path(GET_ACL, path, &[]), decode).await
    }

    /// Creates a znode and returns its path, which for a sequential one ends in its counter.
    pub async fn create(
        &self,
        path: &str,
        data: &[u8],
        acls: &[Acl],
        mode: CreateMode,
    ) -> Result<String, RequestError> {
        let op = if mode == CreateMode::Container { CREATE_CONTAINER } else { codec::CREATE };
        let mut request = self.on_path(op, path, &[]);
        put_bytes(&mut request.body, data);
        put_acls(&mut request.body, acls);
        request.body.put_i32(mode as i32);
        let created = self.ask(request, take_string).await?;
        Ok(created.strip_prefix(self.root()).unwrap_or(&created).to_owned())
    }

    /// Replaces a znode's data.
    pub async fn set_data(
        &self,
        path: &str,
        data: &[u8],
        version: Option<i32>,
    ) -> Result<Stat, RequestError> {
        let mut request = self.on_path(codec::SET_DATA, path, &[]);
        put_bytes(&mut request.body, data);
        request.body.put_i32(version.unwrap_or(-1));
        self.ask(request, take_stat).await
    }

    /// Replaces a znode's ACL.
    pub async fn set_acl(
        &self,
        path: &str,
        acls: &[Acl],
        version: Option<i32>,
    ) -> Result<Stat, RequestError> {
        let mut request = self.on_path(SET_ACL, path, &[]);
        put_acls(&mut request.body, acls);
        request.body.put_i32(version.unwrap_or(-1));
        self.ask(request, take_stat).await
    }

    /// Deletes a znode without children.
    pub async fn delete(&self, path: &str, version: Option<i32>) -> Result<(), RequestError> {
        let version = version.unwrap_or(-1).to_be_bytes();
        self.ask(self.on_path(codec::DELETE, path, &version), |_| Some(())).await
    }

    /// Waits until this server has caught up with the ensemble's leader.
    pub async fn sync(&self, path: &str) -> Result<(), RequestError> {
        self.ask(self.on_path(SYNC, path, &[]), |_| Some(())).await
    }

    /// Adds an identity to the connection.
    pub async fn add_auth(&self, scheme: &str, auth: &[u8]) -> Result<(), RequestError> {
        let mut body = vec![0; 4];
        put_bytes(&mut body, scheme.as_bytes());
        put_bytes(&mut body, auth);
        self.ask(Request { op: AUTH, body }, |_| Some(())).await
    }

    fn on_path(&self, op: i32, path: &str, rest: &[u8]) -> Request {
        let mut body = Vec::new();
        put_path(&mut body, self.root(), path);
        body.put_slice(rest);
        Request { op, body }
    }

    async fn ask<T>(
        &self,
        request: Request,
        decode: impl FnOnce(&mut Bytes) -> Option<T>,
    ) -> Result<T, RequestError> {
        let mut reply = self.call(&request).await.map_err(RequestError::Other)?;
        match reply.error {
            0 => decode(&mut reply.body).ok_or_else(|| RequestError::Other(malformed())),
            code => Err(RequestError::of(code)),
        }
    }
}

fn put_acls(out: &mut Vec<u8>, acls: &[Acl]) {
    out.put_i32(acls.len().try_into().unwrap_or(i32::MAX));
    for acl in acls {
        out.put_i32(acl.permissions);
        put_bytes(out, acl.scheme.as_bytes());
        put_bytes(out, acl.id.as_bytes());
    }
}

fn take_acl(body: &mut Bytes) -> Option<Acl> {
    let permissions = body.try_get_i32().ok()?;
    Some(Acl { permissions, scheme: take_string(body)?, id: take_string(body)? })
}
