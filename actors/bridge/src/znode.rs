//! ZooKeeper's reads and writes, as plain data.

/// A read. If the znode exists, the read can leave a watch, which has the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Read {
    /// The data at this path.
    Data(String),
    /// The names of the children of this path.
    Children(String),
}

/// The result of a [`Read`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// The znode does not exist.
    Missing,
    /// The result of [`Read::Data`].
    Data(Znode),
    /// The result of [`Read::Children`].
    Children(Vec<String>),
}

/// The data and the stat of a znode.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Znode {
    /// The data.
    pub data: Vec<u8>,
    /// The number of changes to the data.
    pub version: i32,
    /// The transaction that created the znode.
    pub czxid: i64,
    /// The transaction that last wrote the data.
    pub mzxid: i64,
    /// When the znode was created, in milliseconds since the Unix epoch.
    pub ctime: i64,
    /// Whether the znode is an ephemeral one of the reading session.
    pub is_own: bool,
}

/// One operation of a multi.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Creates a znode that anyone may read and write.
    Create {
        /// Its path.
        path: String,
        /// Its data.
        data: String,
        /// Whether it ends with the session.
        is_ephemeral: bool,
    },
    /// Replaces the data of a znode.
    Set {
        /// Its path.
        path: String,
        /// The new data.
        data: String,
        /// The version that it must have.
        version: i32,
    },
    /// Deletes a znode.
    Delete {
        /// Its path.
        path: String,
        /// The version that it must have; -1 for any.
        version: i32,
    },
    /// Fails the multi unless a znode has this version.
    Check {
        /// Its path.
        path: String,
        /// The version that it must have.
        version: i32,
    },
}

impl Op {
    /// Creates a persistent znode.
    pub fn create(path: &str, data: impl Into<String>) -> Self {
        Self::Create { path: path.to_owned(), data: data.into(), is_ephemeral: false }
    }

    pub(crate) fn ephemeral(path: &str, data: impl Into<String>) -> Self {
        Self::Create { path: path.to_owned(), data: data.into(), is_ephemeral: true }
    }

    pub(crate) fn delete(path: &str, found: &Znode) -> Self {
        Self::Delete { path: path.to_owned(), version: found.version }
    }

    pub(crate) fn check(path: &str, found: &Znode) -> Self {
        Self::Check { path: path.to_owned(), version: found.version }
    }

    /// Writes `data`, provided that the znode is still as it was `found`.
    pub(crate) fn put(path: &str, found: Option<&Znode>, data: String) -> Self {
        match found {
            Some(found) => Self::Set { path: path.to_owned(), data, version: found.version },
            None => Self::create(path, data),
        }
    }

    /// Like [`Self::put`], but only checks a znode that has the data already.
    pub(crate) fn ensure(path: &str, found: Option<&Znode>, data: String) -> Self {
        match found {
            Some(found) if found.data == data.as_bytes() => Self::check(path, found),
            _ => Self::put(path, found, data),
        }
    }

    pub(crate) fn is_check(&self) -> bool {
        matches!(self, Self::Check { .. })
    }
}

/// Why a request to ZooKeeper failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ZkError {
    /// A multi was not applied, because a znode was not in the expected state.
    #[error("another client changed the znodes meanwhile")]
    Conflict,
    /// No server responded. A write may have been applied.
    #[error("no server responds")]
    Unreachable,
    /// The request is invalid or not permitted, for this reason.
    #[error("{0}")]
    Rejected(String),
}
