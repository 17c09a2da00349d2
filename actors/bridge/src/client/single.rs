//! Requests on a single znode, with its whole stat and ACL, for the command-line tools.

use std::fmt;

use ottla_wire::zookeeper::{Acl, Malformed, Reader, Stat, Writer, op};

use super::Session;
use super::codec::{self, Request, put_path};
use super::session::malformed;
use crate::znode::ZkError;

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
        let decode =
            |body: &mut Reader| Ok((body.buffer()?.unwrap_or_default().into(), Stat::read(body)?));
        self.ask(self.unwatched(op::GET_DATA, path), decode).await
    }

    /// Returns the sorted names of a znode's children.
    pub async fn get_children(&self, path: &str) -> Result<(Vec<String>, Stat), RequestError> {
        let decode = |body: &mut Reader| {
            let mut names = body.list(Reader::string)?;
            names.sort_unstable();
            Ok((names, Stat::read(body)?))
        };
        self.ask(self.unwatched(op::GET_CHILDREN2, path), decode).await
    }

    /// Returns a znode's stat.
    pub async fn stat(&self, path: &str) -> Result<Stat, RequestError> {
        self.ask(self.unwatched(op::EXISTS, path), Stat::read).await
    }

    /// Returns a znode's ACL.
    pub async fn get_acl(&self, path: &str) -> Result<(Vec<Acl>, Stat), RequestError> {
        let decode = |body: &mut Reader| Ok((body.list(Acl::read)?, Stat::read(body)?));
        self.ask(self.on_path(op::GET_ACL, path), decode).await
    }

    /// Creates a znode and returns its path, which for a sequential one ends in its counter.
    pub async fn create(
        &self,
        path: &str,
        data: &[u8],
        acls: &[Acl],
        mode: CreateMode,
    ) -> Result<String, RequestError> {
        let op = if mode == CreateMode::Container { op::CREATE_CONTAINER } else { op::CREATE };
        let mut request = self.on_path(op, path);
        request.body.bytes(data);
        request.body.list(acls, Acl::write);
        request.body.int(mode as i32);
        let created = self.ask(request, Reader::string).await?;
        Ok(created.strip_prefix(self.root()).unwrap_or(&created).to_owned())
    }

    /// Replaces a znode's data.
    pub async fn set_data(
        &self,
        path: &str,
        data: &[u8],
        version: Option<i32>,
    ) -> Result<Stat, RequestError> {
        let mut request = self.on_path(op::SET_DATA, path);
        request.body.bytes(data);
        request.body.int(version.unwrap_or(-1));
        self.ask(request, Stat::read).await
    }

    /// Replaces a znode's ACL.
    pub async fn set_acl(
        &self,
        path: &str,
        acls: &[Acl],
        version: Option<i32>,
    ) -> Result<Stat, RequestError> {
        let mut request = self.on_path(op::SET_ACL, path);
        request.body.list(acls, Acl::write);
        request.body.int(version.unwrap_or(-1));
        self.ask(request, Stat::read).await
    }

    /// Deletes a znode without children.
    pub async fn delete(&self, path: &str, version: Option<i32>) -> Result<(), RequestError> {
        let mut request = self.on_path(op::DELETE, path);
        request.body.int(version.unwrap_or(-1));
        self.ask(request, |_| Ok(())).await
    }

    /// Waits until this server has caught up with the ensemble's leader.
    pub async fn sync(&self, path: &str) -> Result<(), RequestError> {
        self.ask(self.on_path(op::SYNC, path), |_| Ok(())).await
    }

    /// Adds an identity to the connection.
    pub async fn add_auth(&self, scheme: &str, auth: &[u8]) -> Result<(), RequestError> {
        let mut body = Writer::default();
        body.int(0);
        body.string(scheme);
        body.bytes(auth);
        self.ask(Request { op: op::AUTH, body }, |_| Ok(())).await
    }

    fn on_path(&self, op: i32, path: &str) -> Request {
        let mut body = Writer::default();
        put_path(&mut body, self.root(), path);
        Request { op, body }
    }

    fn unwatched(&self, op: i32, path: &str) -> Request {
        let mut request = self.on_path(op, path);
        request.body.bool(false);
        request
    }

    async fn ask<T>(
        &self,
        request: Request,
        decode: impl FnOnce(&mut Reader) -> Result<T, Malformed>,
    ) -> Result<T, RequestError> {
        let mut reply = self.call(request).await.map_err(RequestError::Other)?;
        match reply.error {
            0 => decode(&mut reply.body).map_err(|_| RequestError::Other(malformed())),
            code => Err(RequestError::of(code)),
        }
    }
}
