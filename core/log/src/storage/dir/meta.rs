//! `meta.properties`: which broker of which cluster a log directory belongs to.
//!
//! ```text
//! #
//! #Sat Nov 21 04:40:30 UTC 2026
//! cluster.id=_kEcQe8aRgTnBkpKyQG8VQ
//! directory.id=VURcqOoeqq2F53ZYKZhb3Q
//! node.id=1
//! version=1
//! ```
//!
//! Version 0, from ZooKeeper mode, has `broker.id` instead of `node.id`, usually no `directory.id`,
//! and before Kafka 2.4 no `cluster.id`.

use std::path::{Path, PathBuf};

use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use jiff::Timestamp;
use uuid::Uuid;

use super::{Owner, layout};
use crate::storage::names::{DirKind, METADATA_LOG_DIR, classify_dir};
use crate::storage::{Disk, StorageError};

const FILE: &str = "meta.properties";
const MAX_FILE: usize = 64 << 10;
/// Like Java's decoder, this ignores the spare bits of the last digit. Hand-written ids set them.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

/// The owner and id of a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetaProperties {
    /// `cluster.id`; empty if version 0 has none.
    pub cluster_id: String,
    /// `node.id`, or `broker.id` of version 0.
    pub node_id: i32,
    /// `directory.id` (KIP-858); nil in version 0.
    pub directory_id: Uuid,
}

/// Formats a UUID as Kafka does: 22 base64 characters.
#[must_use]
pub fn base64_uuid(id: Uuid) -> String {
    BASE64.encode(id)
}

/// Parses a UUID in Kafka's base64 format.
#[must_use]
pub fn parse_base64_uuid(text: &str) -> Option<Uuid> {
    Uuid::from_slice(&BASE64.decode(text.trim_end_matches('=')).ok()?).ok()
}

/// The path of a directory's `meta.properties`.
pub(super) fn path(dir: &Path) -> PathBuf {
    dir.join(FILE)
}

/// Reads a directory's `meta.properties`; `None` if there is none.
pub(super) fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<MetaProperties>, StorageError> {
    let path = path(dir);
    let lines = layout::read_lines(disk, &path, MAX_FILE)?;
    if lines.is_empty() {
        return Ok(None);
    }
    let find = |key: &str| {
        lines.iter().enumerate().find_map(|(at, line)| {
            let (name, value) = line.split_once('=')?;
            // java.util.Properties writes a colon or an equals sign in a value as \: and \=
            (name.trim() == key).then(|| (at + 1, value.trim().replace('\\', "")))
        })
    };
    let malformed = |line, expected| StorageError::Malformed { path: path.clone(), line, expected };
    let (id_key, expected) = match find("version") {
        Some((_, version)) if version == "1" => ("node.id", "node.id= and a number"),
        Some((_, version)) if version == "0" => ("broker.id", "broker.id= and a number"),
        Some((line, _)) => return Err(malformed(line, "version=0 or version=1")),
        None => return Err(malformed(lines.len(), "version=1")),
    };
    let (line, id) = find(id_key).ok_or_else(|| malformed(lines.len(), expected))?;
    let node_id = id.parse().map_err(|_| malformed(line, expected))?;
    let cluster_id = match find("cluster.id") {
        Some((_, id)) => id,
        None if id_key == "broker.id" => String::new(),
        None => return Err(malformed(lines.len(), "cluster.id=")),
    };
    let directory_id = match find("directory.id") {
        Some((line, id)) => parse_base64_uuid(&id)
            .ok_or_else(|| malformed(line, "directory.id= and an id in base64"))?,
        None => Uuid::nil(),
    };
    Ok(Some(MetaProperties { cluster_id, node_id, directory_id }))
}

/// Whether a directory's `meta.properties` is readable and of Kafka's ZooKeeper mode.
pub(super) fn is_version_0(disk: &dyn Disk, dir: &Path) -> bool {
    let lines = layout::read_lines(disk, &path(dir), MAX_FILE).unwrap_or_default();
    let mut pairs = lines.iter().filter_map(|line| line.split_once('='));
    pairs.any(|(key, value)| (key.trim(), value.trim()) == ("version", "0"))
}

/// Reads `meta.properties` and checks that it names `owner`. Writes a new file if it is missing,
/// is of version 0, has no `directory.id` yet, or names another node of the same cluster while the
/// directory holds no logs.
pub(super) fn load_or_create(
    disk: &dyn Disk,
    dir: &Path,
    owner: &Owner,
    fresh_id: Uuid,
    wall_ms: i64,
) -> Result<MetaProperties, StorageError> {
    let found = load(disk, dir)?;
    if let Some(meta) = &found {
        let wrong = |key, found: String, expected: String| StorageError::WrongOwner {
            path: path(dir),
            key,
            found,
            expected,
        };
        if !meta.cluster_id.is_empty() && meta.cluster_id != owner.cluster_id {
            let expected = owner.cluster_id.clone();
            return Err(wrong("cluster.id", meta.cluster_id.clone(), expected));
        }
        let is_its_own = meta.node_id == owner.node_id;
        if !is_its_own && holds_logs(disk, dir)? {
            let expected = owner.node_id.to_string();
            return Err(wrong("node.id", meta.node_id.to_string(), expected));
        }
        if is_its_own && !meta.directory_id.is_nil() && !is_version_0(disk, dir) {
            return Ok(meta.clone());
        }
    }
    let own = found.filter(|meta| meta.node_id == owner.node_id && !meta.directory_id.is_nil());
    let meta = MetaProperties {
        cluster_id: owner.cluster_id.clone(),
        node_id: owner.node_id,
        directory_id: own.map_or(fresh_id, |meta| meta.directory_id),
    };
    let text = format!(
        "#\n#{}\ncluster.id={}\ndirectory.id={}\nnode.id={}\nversion=1\n",
        java_date(wall_ms),
        meta.cluster_id,
        base64_uuid(meta.directory_id),
        meta.node_id
    );
    layout::write_atomically(disk, &path(dir), text.as_bytes())?;
    Ok(meta)
}

/// Durably removes a directory's `meta.properties`.
pub(super) fn remove(disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
    let removed = disk.remove_file(&path(dir)).and_then(|()| disk.sync_dir(dir));
    removed.map_err(|error| StorageError::io("remove", &path(dir), error))
}

/// Whether a directory holds any log, including the metadata log.
fn holds_logs(disk: &dyn Disk, dir: &Path) -> Result<bool, StorageError> {
    let entries = disk.list(dir).map_err(|error| StorageError::io("list", dir, error))?;
    Ok(entries.iter().any(|entry| {
        let is_log = entry.name == METADATA_LOG_DIR || classify_dir(&entry.name) != DirKind::Other;
        entry.is_dir && is_log
    }))
}

/// Formats a time as `java.util.Date` does, in UTC: `Sat Nov 21 04:40:30 UTC 2026`.
fn java_date(wall_ms: i64) -> String {
    let at = Timestamp::from_millisecond(wall_ms).unwrap_or_default();
    at.strftime("%a %b %d %T UTC %Y").to_string()
}

#[cfg(test)]
#[path = "meta_tests.rs"]
mod tests;
