//! The errors of a bucket.

use ottla_bucket::FormatError;
use ottla_metadata::BucketFence;
use ottla_runtime::BlockingError;

use crate::StoreError;

/// Why an operation on a bucket failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BucketError {
    /// The URL, the environment or the kind of store is unusable.
    #[error("{0}")]
    Config(String),
    /// A request failed.
    #[error("cannot {action} {url}: {source}")]
    Store {
        /// What was tried.
        action: &'static str,
        /// The bucket's URL.
        url: String,
        /// The last attempt's error.
        source: StoreError,
    },
    /// An object that should exist does not.
    #[error("the object {key} is missing from the bucket")]
    Missing {
        /// Its key.
        key: String,
    },
    /// An object cannot be decoded.
    #[error("the object {key} is damaged or unreadable: {error}")]
    Damaged {
        /// Its key.
        key: String,
        /// What is wrong with it.
        error: FormatError,
    },
    /// The wanted restore point is, or may be, behind a damaged or missing commit.
    #[error("{cause}; select the last restore point before it with --time {}", rfc3339(*intact_ms))]
    BrokenChain {
        /// What is wrong with the commit.
        cause: Box<BucketError>,
        /// The time of that earlier point, in milliseconds since the Unix epoch.
        intact_ms: i64,
    },
    /// No cluster has written under the URL.
    #[error("there is no backup at this URL: check the bucket and the prefix")]
    Empty,
    /// There are commits, but none is a restore point.
    #[error(
        "the bucket has no restore point: ottla.backup.enable is off, or the first backup has not \
         finished"
    )]
    NoPoint,
    /// All restore points are later than the requested time.
    #[error("there is no restore point that early: the oldest is from {}", rfc3339(*oldest_ms))]
    TooEarly {
        /// The time of the oldest, in milliseconds since the Unix epoch.
        oldest_ms: i64,
    },
    /// The history at a commit is no longer kept.
    #[error("restore point {sequence} has expired: restore a later one")]
    Expired {
        /// The commit.
        sequence: u64,
    },
    /// The bucket has been claimed by a cluster that this one does not continue.
    #[error(
        "the bucket holds the data of another cluster, with id {cluster_id}: restore that with \
         `ottla restore`, or give ottla.remote.url another prefix"
    )]
    OtherCluster {
        /// Its id, which is this cluster's if that was set up again with empty disks.
        cluster_id: String,
    },
    /// The bucket has another owner.
    #[error("{}", .0.message())]
    Fenced(BucketFence),
    /// Another process may own the bucket, which its next commit or its silence will show.
    #[error("waiting to see whether the bucket's last owner is still running")]
    Contested,
    /// The cluster's metadata cannot be read or changed.
    #[error("the controller quorum does not respond")]
    NoQuorum,
    /// The cluster is a drill, or was restored and has had backup off since.
    #[error("a restored cluster takes over the bucket only with ottla.backup.enable=true")]
    ReadOnly,
    /// The catalog was outdated. The operation can be planned again.
    #[error("the bucket's catalog has changed in the meantime")]
    Conflict,
    /// A commit would break an invariant of the catalog.
    #[error("cannot commit to the bucket: {0}")]
    Invalid(FormatError),
    /// A worker thread did not finish.
    #[error(transparent)]
    Interrupted(#[from] BlockingError),
}

impl BucketError {
    /// Whether an object is damaged or missing.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Missing { .. } | Self::Damaged { .. })
    }

    /// Like [`Self::is_damage`], except for an object that a later release can read.
    pub(crate) fn is_loss(&self) -> bool {
        self.is_damage() && !matches!(self, Self::Damaged { error: FormatError::Version(_), .. })
    }
}

/// Formats a Unix time in milliseconds as `--time` takes it.
#[must_use]
pub fn rfc3339(time_ms: i64) -> String {
    let time = ottla_config::spelling::utc(time_ms);
    time.map_or_else(|| format!("{time_ms} ms after 1970"), |time| format!("{time:.3}Z"))
}
