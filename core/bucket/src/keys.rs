//! The keys of objects. Each starts with a padded sequence number, so listings are in commit order.

/// The folder of commits.
pub const COMMITS: &str = "commits";
/// The folder of checkpoints.
pub const CHECKPOINTS: &str = "checkpoints";
/// The folder of packs.
pub const PACKS: &str = "packs";
/// What the key of a damage report ends with.
const DAMAGE_SUFFIX: &str = "-next-is-damaged";

/// What all keys in `folder` with this sequence number start with.
#[must_use]
pub fn prefix(folder: &str, sequence: u64) -> String {
    format!("{folder}/{sequence:020}")
}

/// The key of a commit.
#[must_use]
pub fn commit(sequence: u64) -> String {
    prefix(COMMITS, sequence)
}

/// The sequence number in a key; `None` if the object is not Ottla's.
#[must_use]
pub fn sequence_of(key: &str) -> Option<u64> {
    let (_, name) = key.split_once('/')?;
    name.split('-').next().filter(|digits| digits.len() == 20)?.parse().ok()
}

/// Identifies a pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PackId {
    /// The sequence number of the catalog that it was planned on. Only the next commit can add it.
    pub sequence: u64,
    /// A random number, or the one after that of the previous pack of the same upload.
    pub nonce: u64,
}

impl PackId {
    /// The key of the object.
    #[must_use]
    pub fn key(&self) -> String {
        format!("{}-{:016x}", prefix(PACKS, self.sequence), self.nonce)
    }

    /// The key of an object whose existence says that a reader has found this pack damaged. It is
    /// listed just before the pack. The suffix tells it from a pack with the previous nonce, which
    /// every large upload has.
    #[must_use]
    pub fn damage_report(&self) -> String {
        self.previous().key() + DAMAGE_SUFFIX
    }

    /// The id with the previous nonce. Releases up to 0.3.0 use its key for a damage report.
    #[must_use]
    pub fn previous(&self) -> Self {
        Self { nonce: self.nonce.wrapping_sub(1), ..*self }
    }

    /// The inverse of [`Self::key`]. It ignores the suffix of a damage report, so that the report
    /// is collected like a pack.
    #[must_use]
    pub fn parse(key: &str) -> Option<Self> {
        let (_, nonce) = key.trim_end_matches(DAMAGE_SUFFIX).split_once('-')?;
        Some(Self { sequence: sequence_of(key)?, nonce: u64::from_str_radix(nonce, 16).ok()? })
    }
}

/// Identifies a checkpoint. Its key has all that is needed to decide when it expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CheckpointId {
    /// The last commit that it includes.
    pub sequence: u64,
    /// When it was written, in milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// The sequence number of the newest restore point at that time; 0 if there was none.
    pub point: u64,
}

impl CheckpointId {
    /// The key of the object.
    #[must_use]
    pub fn key(&self) -> String {
        format!("{}-{}-{}", prefix(CHECKPOINTS, self.sequence), self.time_ms, self.point)
    }

    /// The inverse of [`Self::key`].
    #[must_use]
    pub fn parse(key: &str) -> Option<Self> {
        let (time_ms, point) = key.split_once('-')?.1.rsplit_once('-')?;
        let sequence = sequence_of(key)?;
        Some(Self { sequence, time_ms: time_ms.parse().ok()?, point: point.parse().ok()? })
    }
}
