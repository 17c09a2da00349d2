//! A test disk on which any call can fail with any errno.

use std::fmt;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::storage::{Disk, DiskCall, DiskFile, DiskLayer, FileCall};

/// A disk wrapper on which selected calls fail without effect, except that writes leave their first
/// half. Every call is counted, including read-only ones. Clones share the same state.
#[derive(Clone)]
pub struct ErrnoDisk {
    inner: Arc<dyn Disk>,
    script: Arc<Mutex<Script>>,
}

#[derive(Debug, Default)]
struct Script {
    calls: u64,
    /// The half-open range of call numbers that fail.
    from: u64,
    to: u64,
    errno: i32,
    which: Which,
}

/// Which kinds of call fail; the others succeed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Which {
    #[default]
    All,
    /// Calls that need a new file descriptor.
    Opens,
    /// Calls that need disk space.
    Writes,
}

impl ErrnoDisk {
    /// Wraps a disk, initially without faults.
    #[must_use]
    pub fn over(inner: Arc<dyn Disk>) -> Self {
        Self { inner, script: Arc::default() }
    }

    /// The number of calls so far.
    #[must_use]
    pub fn calls(&self) -> u64 {
        self.script.lock().calls
    }

    /// Makes `count` calls fail with `errno`, starting at call number `from` (counted from 0).
    pub fn fail(&self, from: u64, count: u64, errno: i32) {
        let mut script = self.script.lock();
        (script.from, script.to, script.errno) = (from, from.saturating_add(count), errno);
        script.which = Which::All;
    }

    /// Like [`Self::fail`], but only writes fail, as on a full disk.
    pub fn fail_writes(&self, from: u64, count: u64, errno: i32) {
        self.fail(from, count, errno);
        self.script.lock().which = Which::Writes;
    }

    fn call(&self, kind: Which) -> io::Result<()> {
        let mut script = self.script.lock();
        let number = script.calls;
        script.calls += 1;
        let fails = (script.from..script.to).contains(&number)
            && (script.which == Which::All || script.which == kind);
        if fails { Err(io::Error::from_raw_os_error(script.errno)) } else { Ok(()) }
    }
}

impl fmt::Debug for ErrnoDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ErrnoDisk({:?})", self.script.lock())
    }
}

impl DiskLayer for ErrnoDisk {
    fn inner(&self) -> &dyn Disk {
        &*self.inner
    }

    fn before(&self, call: DiskCall<'_>) -> io::Result<()> {
        self.call(match call {
            DiskCall::List(_)
            | DiskCall::Open(..)
            | DiskCall::RemoveDir(_)
            | DiskCall::SyncDir(_)
            | DiskCall::Lock(_) => Which::Opens,
            _ => Which::All,
        })
    }

    fn before_file(&self, _: &Path, file: &dyn DiskFile, call: FileCall<'_>) -> io::Result<()> {
        let FileCall::Write(bufs, position) = call else { return self.call(Which::All) };
        self.call(Which::Writes).or_else(|error| {
            let all: Vec<u8> = bufs.iter().flat_map(|buf| buf.iter().copied()).collect();
            let half = all.get(..all.len() / 2).unwrap_or_default();
            file.write_at(&[IoSlice::new(half)], position)?;
            Err(error)
        })
    }
}
