//! A position in an open log file. Inodes are reused and files are truncated, so a position counts
//! only while the bytes before it are the ones that were read.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use bytes::Bytes;
use crc32c::crc32c;
use serde::{Deserialize, Serialize};

use crate::allowed::real_path;
use crate::{Config, Error, Result};

/// How many bytes a checksum covers.
const WINDOW: u64 = 1024;
const READ_BYTES: u64 = 128 << 10;
pub(super) const MAX_LINE_BYTES: u64 = 16 << 20;

/// Opens a regular file that the connector may use.
pub(super) fn open(config: &Config, path: &Path, options: &mut OpenOptions) -> Result<File> {
    let real = real_path(path).unwrap_or_else(|| path.to_owned());
    config.check_path(&real)?;
    // A link that has appeared since the check is not followed, and a pipe does not block.
    let file = options.custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(real);
    let file = file.map_err(|error| Error::from(error).within(path.display()))?;
    if !file.metadata()?.is_file() {
        return Err(Error::fatal(format!("{} is not a regular file", path.display())));
    }
    Ok(file)
}

/// Reads with one system call, so that no truncation falls between two parts.
fn read(file: &File, start: u64, end: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; end.saturating_sub(start) as usize];
    let count = file.read_at(&mut bytes, start)?;
    bytes.truncate(count);
    Ok(bytes)
}

/// Whether the file starts with the byte order mark of UTF-16.
pub(super) fn is_utf16(file: &File) -> bool {
    read(file, 0, 2).is_ok_and(|it| matches!(it[..], [0xff, 0xfe] | [0xfe, 0xff]))
}

fn first_line(bytes: &[u8]) -> u32 {
    let bytes = &bytes[..bytes.len().min(WINDOW as usize)];
    crc32c(bytes.split(|it| *it == b'\n').next().unwrap_or_default())
}

/// The source offset of a file. Kafka's connector stores the position alone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    pub(super) position: u64,
    pub(super) inode: Option<u64>,
    /// The checksum of the first line.
    pub(super) head: Option<u32>,
    /// The checksum of the bytes before the position.
    tail: Option<u32>,
    /// Whether the position is inside a line that is too long.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    skipping: bool,
    /// Whether bytes follow the position in a rotated file, which would be lost with it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) behind: bool,
}

/// What follows a mark.
pub(super) enum Next {
    /// Whole lines; none if only bytes without meaning were passed.
    Lines(Bytes),
    TooLong,
    End,
}

impl Mark {
    /// The mark for a position in `file`, or `None` if that is shorter.
    pub(super) fn at(file: &File, position: u64) -> io::Result<Option<Self>> {
        let head = Some(first_line(&read(file, 0, position.min(WINDOW))?));
        let before = read(file, position.saturating_sub(WINDOW), position)?;
        let mark = Self { position, head, tail: Some(crc32c(&before)), ..Self::default() };
        Ok((before.len() as u64 == position.min(WINDOW)).then_some(mark))
    }

    pub(super) fn at_end(file: &File) -> io::Result<Self> {
        Ok(Self::at(file, file.metadata()?.len())?.unwrap_or_default())
    }

    /// Whether `file` holds what was read up to this mark.
    pub(super) fn fits(&self, file: &File) -> io::Result<bool> {
        let is_same = |it: Self| (it.head, it.tail) == (self.head, self.tail);
        Ok(self.position == 0 || Self::at(file, self.position)?.is_some_and(is_same))
    }

    /// Whether `other` may be an earlier mark in the same content.
    pub(super) fn follows(&self, other: &Self) -> bool {
        self.head == other.head && other.position < self.position
    }

    /// Moves past the next lines of `file`. If `is_final`, the last one needs no line feed.
    pub(super) fn advance(&mut self, file: &File, is_final: bool) -> io::Result<Next> {
        let (known, length) = (self.position.min(WINDOW) as usize, file.metadata()?.len());
        if length <= self.position || (self.position == 0 && is_utf16(file)) {
            return Ok(Next::End);
        }
        for size in [READ_BYTES, MAX_LINE_BYTES / 8, MAX_LINE_BYTES] {
            let end = length.min(self.position + size);
            let bytes = Bytes::from(read(file, self.position - known as u64, end)?);
            if bytes.len() <= known || known > 0 && Some(crc32c(&bytes[..known])) != self.tail {
                break;
            }
            let new = bytes.slice(known..);
            // A writer without O_APPEND leaves a hole after a truncation.
            let hole = new.iter().take_while(|it| **it == 0).count();
            let (count, next) = match memchr::memrchr(b'\n', &new) {
                _ if self.skipping => {
                    let end = memchr::memchr(b'\n', &new);
                    self.skipping = end.is_none();
                    (end.map_or(new.len(), |it| it + 1), Next::Lines(Bytes::new()))
                }
                _ if hole > 0 => (hole, Next::Lines(Bytes::new())),
                Some(last) => (last + 1, Next::Lines(new.slice(..=last))),
                None if end == length && is_final => (new.len(), Next::Lines(new)),
                None if size == MAX_LINE_BYTES && end < length => {
                    self.skipping = true;
                    (new.len(), Next::TooLong)
                }
                None if end < length => continue,
                None => break,
            };
            let passed = &bytes[..known + count];
            if self.position <= WINDOW {
                self.head = Some(first_line(passed));
            }
            self.tail = Some(crc32c(&passed[passed.len().saturating_sub(WINDOW as usize)..]));
            self.position += count as u64;
            return Ok(next);
        }
        Ok(Next::End)
    }
}
