//! Compressed files. A rotation may compress a file before it is read, or even seen.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use flate2::read::MultiGzDecoder;
use serde::{Deserialize, Serialize};

use super::cursor::open;
use crate::{Config, Error, Result};

/// The program that unpacks each extension. Having compressed the file, it is usually installed.
const PROGRAMS: [(&str, &str); 8] = [
    ("gz", "gzip"),
    ("bz2", "bzip2"),
    ("xz", "xz"),
    ("lzma", "xz"),
    ("zst", "zstd"),
    ("lz4", "lz4"),
    ("zip", "gzip"),
    ("Z", "gzip"),
];

fn program(path: &Path) -> Option<&'static str> {
    let extension = path.extension()?;
    PROGRAMS.iter().find(|(it, _)| extension == *it).map(|(_, program)| *program)
}

pub(super) fn is_archive(path: &Path) -> bool {
    program(path).is_some()
}

/// What identifies an archive while rotations rename it, and its source partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Archive {
    /// The name of the log, without the suffix of a rotation.
    #[serde(rename = "archive_of")]
    pub(super) log: PathBuf,
    /// The time of the last change, which compressors copy from the plain file.
    modified: String,
    bytes: u64,
}

fn modified(metadata: &std::fs::Metadata) -> String {
    format!("{}.{:09}", metadata.mtime(), metadata.mtime_nsec())
}

impl Archive {
    /// `None` if the file is gone or empty.
    pub(super) fn new(path: &Path, log: &Path) -> Option<Self> {
        let metadata = path.metadata().ok().filter(|it| it.is_file() && it.len() > 0)?;
        let log = log.to_string_lossy().into_owned().into();
        Some(Self { log, modified: modified(&metadata), bytes: metadata.len() })
    }

    /// Whether it was made of `file`, which belongs to the same log and has lost its name.
    pub(super) fn has_time_of(&self, file: &File) -> bool {
        file.metadata().is_ok_and(|it| modified(&it) == self.modified)
    }

    /// Whether `other` is this archive under the name of another log, as `app-1.log.gz` becomes
    /// `app-2.log.gz`.
    pub(super) fn is_same_file(&self, other: &Self) -> bool {
        self.modified == other.modified && self.bytes == other.bytes
    }

    /// Decompresses into a temporary file without a name; `None` if `path` is another file by now.
    pub(super) fn unpack(&self, config: &Config, path: &Path) -> Result<Option<File>> {
        let packed = open(config, path, File::options().read(true));
        if Self::new(path, &self.log).as_ref() != Some(self) {
            return Ok(None);
        }
        unpack(&packed?, path).map(Some).map_err(|error| {
            Error::retriable(format!(
                "{} may hold unread lines, but cannot be unpacked into TMPDIR: {error}. Unpack it \
                 in its place, or move it away to do without them",
                path.display()
            ))
        })
    }
}

fn unpack(packed: &File, path: &Path) -> io::Result<File> {
    let mut plain = tempfile::tempfile()?;
    // gzip is built in, because it is logrotate's default and a container may have no programs.
    if let Some(program) = program(path).filter(|_| path.extension().is_some_and(|it| it != "gz")) {
        let mut command = Command::new(program);
        let output = command.arg("-dc").stdin(packed.try_clone()?).stdout(plain.try_clone()?);
        let output = output.output().map_err(|it| io::Error::other(format!("{program}: {it}")))?;
        if !output.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim()));
        }
    } else {
        io::copy(&mut MultiGzDecoder::new(packed), &mut plain)?;
    }
    plain.set_modified(packed.metadata()?.modified()?)?;
    Ok(plain)
}
