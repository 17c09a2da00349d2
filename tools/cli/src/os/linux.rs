//! Other processes, as `/proc` and pidfds show them.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use super::{LOCK, is_readable, numbered_entries};

/// What is known about a process that was not recognised as a broker.
pub(crate) const NOT_A_BROKER: &str = "which is not `ottla start`";

/// Makes this server visible to other commands, which `/proc` does already.
pub(crate) fn announce(_data_dirs: &[PathBuf]) {}

pub(crate) fn process_ids() -> impl Iterator<Item = i32> {
    numbered_entries("/proc")
}

pub(crate) fn program_name(id: Pid) -> Option<String> {
    Some(fs::read_to_string(format!("/proc/{}/comm", id.as_raw_pid())).ok()?.trim().to_owned())
}

/// Another process that runs this program.
#[derive(Debug)]
pub(crate) struct ProcessHandle {
    /// Becomes readable when the process exits.
    exit: OwnedFd,
    /// The command line.
    pub(crate) words: Vec<String>,
    /// The directory in `/proc`.
    dir: PathBuf,
}

impl ProcessHandle {
    /// The pidfd is opened before the process is inspected, to guard against pid reuse.
    pub(crate) fn open(id: Pid) -> Option<Self> {
        let exit = pidfd_open(id, PidfdFlags::empty()).ok()?;
        let dir = PathBuf::from(format!("/proc/{}", id.as_raw_pid()));
        let words = words(&fs::read(dir.join("cmdline")).ok()?);
        // `/proc/PID/exe` is unreadable for another user's process, so fall back to the first word
        // of its command line.
        let program = fs::read_link(dir.join("exe")).ok();
        let program = program.or_else(|| words.first().map(PathBuf::from))?;
        let own = std::env::current_exe().ok()?;
        let is_ours = file_name(&program)? == file_name(&own)?;
        is_ours.then_some(Self { exit, words, dir })
    }

    pub(crate) fn user(&self) -> Option<u32> {
        Some(fs::metadata(&self.dir).ok()?.uid())
    }

    /// The variables, each as `NAME=value`.
    pub(crate) fn environment(&self) -> Vec<String> {
        words(&fs::read(self.dir.join("environ")).unwrap_or_default())
    }

    pub(crate) fn working_dir(&self) -> PathBuf {
        fs::read_link(self.dir.join("cwd")).unwrap_or_default()
    }

    pub(crate) fn stdout(&self) -> Option<PathBuf> {
        fs::read_link(self.dir.join("fd/1")).ok()
    }

    pub(crate) fn cgroups(&self) -> Option<String> {
        fs::read_to_string(self.dir.join("cgroup")).ok()
    }

    /// Returns the targets of the process's file descriptors; empty for another user's process.
    fn open_files(&self) -> impl Iterator<Item = PathBuf> {
        let open = fs::read_dir(self.dir.join("fd")).into_iter().flatten().flatten();
        open.filter_map(|entry| fs::read_link(entry.path()).ok())
    }

    pub(crate) fn locked_dirs(&self) -> Vec<PathBuf> {
        let locks = self.open_files().filter(|path| path.file_name() == Some(OsStr::new(LOCK)));
        locks.filter_map(|it| Some(it.parent()?.to_owned())).collect()
    }

    /// The addresses that the process listens on.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        let sockets = self.open_files().map(|path| path.to_string_lossy().into_owned());
        let sockets: BTreeSet<String> = sockets.collect();
        let tables = ["net/tcp", "net/tcp6"].map(|name| fs::read_to_string(self.dir.join(name)));
        let lines: Vec<String> = tables.into_iter().flatten().collect();
        let found = lines.iter().flat_map(|table| table.lines()).filter_map(listening);
        let own = found.filter(|(inode, _)| sockets.contains(&format!("socket:[{inode}]")));
        own.map(|(_, address)| address).collect()
    }

    pub(crate) fn wait_for_exit(&self, limit: Duration) -> Result<bool, Errno> {
        is_readable(&self.exit, limit)
    }

    pub(crate) fn send(&self, signal: Signal) -> Result<(), Errno> {
        pidfd_send_signal(&self.exit, signal)
    }
}

/// Returns the inode and address of a listening socket from its line in `/proc`.
fn listening(line: &str) -> Option<(&str, SocketAddr)> {
    /// The TCP state of a listening socket.
    const LISTEN: &str = "0A";
    let mut words = line.split_whitespace().skip(1);
    let (host, port) = words.next()?.rsplit_once(':')?;
    let state = words.nth(1)?;
    let inode = words.nth(5)?;
    // The kernel prints an address as 32-bit words in the machine's byte order.
    let word =
        |at: usize| u32::from_str_radix(host.get(at..at + 8)?, 16).ok().map(u32::to_ne_bytes);
    let bytes = (0..host.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let v4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    let ip = v4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok()?;
    (state == LISTEN).then_some((inode, SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?)))
}

/// Returns an executable's file name, even if the file was replaced while running.
fn file_name(path: &Path) -> Option<String> {
    let name = path.file_name()?.to_string_lossy().into_owned();
    Some(name.strip_suffix(" (deleted)").map_or(name.clone(), str::to_owned))
}

/// Splits NUL-terminated strings.
fn words(bytes: &[u8]) -> Vec<String> {
    let words = bytes.split(|byte| *byte == 0).filter(|word| !word.is_empty());
    words.map(|word| OsStr::from_bytes(word).to_string_lossy().into_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_socket_table_identifies_listeners() {
        let line = "   0: 0100007F:2384 00000000:0000 0A 00000000:00000000 00:00000000 00000000  \
                    1000        0 41234 1 0000000000000000 100 0 0 10 0";
        assert_eq!(listening(line).map(|(inode, at)| (inode, at.port())), Some(("41234", 9092)));
        assert_eq!(listening(&line.replace(" 0A ", " 01 ")), None);
        assert_eq!(listening("  sl  local_address rem_address   st tx_queue rx_queue tr"), None);
    }
}
