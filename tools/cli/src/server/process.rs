//! Local broker processes: which one has a data directory open, what it was started with, and how
//! to signal it.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, FromArgMatches};
use ottla_config::Loaded;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fd::OwnedFd;
use rustix::process::{
    Flock, FlockType, Pid, PidfdFlags, Signal, fcntl_getlk, getpid, pidfd_open, pidfd_send_signal,
};

use super::{server_start, start};
use crate::called::Invocation;
use crate::failure::Failure;
use crate::settings::ProcessEnv;

/// The file that a process keeps locked while it has a data directory open.
const LOCK: &str = ".lock";

/// The process that has a data directory open.
#[derive(Debug)]
pub(crate) enum Holder {
    Nobody,
    Broker(Process),
    /// Another program, or an ottla process that is not running a broker.
    Other(i32, String),
    /// A process that is not visible from this pid namespace.
    Hidden,
}

impl Holder {
    /// Finds the holder of a directory's lock.
    ///
    /// # Errors
    /// Fails if the lock file cannot be read, although it may exist.
    pub(crate) fn of(dir: &Path) -> io::Result<Self> {
        let file = match File::open(dir.join(LOCK)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::Nobody),
            file => file?,
        };
        loop {
            let Some(id) = holder(&file)? else { return Ok(Self::Nobody) };
            let Some(id) = id else { return Ok(Self::Hidden) };
            let process = Process::of(id.as_raw_pid());
            // The lock holder may have exited and its pid been reused before the pidfd was opened.
            // Check that the same pid still holds the lock, and retry if not.
            if holder(&file)? != Some(Some(id)) {
                continue;
            }
            return Ok(match process {
                Some(process) if process.arguments().is_some() => Self::Broker(process),
                _ => {
                    let name = fs::read_to_string(format!("/proc/{}/comm", id.as_raw_pid()));
                    let name = name.map_or_else(|_| "unknown".to_owned(), |it| it.trim().into());
                    Self::Other(id.as_raw_pid(), name)
                }
            });
        }
    }
}

/// Returns the process that holds the lock. The inner value is `None` if it has no pid here, for
/// example because it runs in another container.
fn holder(file: &File) -> io::Result<Option<Option<Pid>>> {
    let wanted = Flock::from(FlockType::WriteLock);
    Ok(fcntl_getlk(file, &wanted)?.map(|lock| lock.pid))
}

/// A running instance of this program. The pidfd keeps referring to the same process even if it
/// exits and its pid is reused.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) pid: i32,
    handle: OwnedFd,
    words: Vec<String>,
}

impl Process {
    /// The ids of all processes.
    pub(crate) fn ids() -> impl Iterator<Item = i32> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
    }

    /// Opens the process if it runs this program. The pidfd is opened before the process is
    /// inspected, to guard against pid reuse.
    pub(crate) fn of(pid: i32) -> Option<Self> {
        let id = Pid::from_raw(pid).filter(|id| *id != getpid())?;
        let handle = pidfd_open(id, PidfdFlags::empty()).ok()?;
        let dir = Self::dir_of(pid);
        let words = words(&fs::read(dir.join("cmdline")).ok()?);
        // `/proc/PID/exe` is unreadable for another user's process, so fall back to the first word
        // of its command line.
        let program = fs::read_link(dir.join("exe")).ok();
        let program = program.or_else(|| words.first().map(PathBuf::from))?;
        let own = std::env::current_exe().ok()?;
        let is_ours = file_name(&program)? == file_name(&own)?;
        is_ours.then_some(Self { pid, handle, words })
    }

    fn dir_of(pid: i32) -> PathBuf {
        PathBuf::from(format!("/proc/{pid}"))
    }

    /// Returns the path of one of the process's files in `/proc`.
    pub(crate) fn proc_path(&self, name: &str) -> PathBuf {
        Self::dir_of(self.pid).join(name)
    }

    /// Returns the id of the owning user.
    pub(crate) fn user(&self) -> Option<u32> {
        Some(fs::metadata(self.proc_path("")).ok()?.uid())
    }

    /// Returns how the process was invoked.
    pub(crate) fn invocation(&self) -> Invocation {
        Invocation::of(self.words.iter().map(OsString::from))
    }

    /// Returns the broker's start arguments, or `None` if the process is not a broker.
    pub(crate) fn arguments(&self) -> Option<start::Arguments> {
        arguments(&self.invocation(), &self.process_env())
    }

    /// Returns the process's environment and working directory.
    pub(crate) fn process_env(&self) -> ProcessEnv {
        let environment = words(&fs::read(self.proc_path("environ")).unwrap_or_default());
        let pairs = environment.iter().filter_map(|pair| pair.split_once('='));
        ProcessEnv {
            dir: fs::read_link(self.proc_path("cwd")).unwrap_or_default(),
            environment: pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        }
    }

    /// Reloads the settings from the sources that the broker was started with.
    ///
    /// # Errors
    /// Fails if the settings can no longer be read, or the process is not a broker.
    pub(crate) fn settings(&self) -> Result<Loaded, Failure> {
        let Some(arguments) = self.arguments() else {
            return Err(Failure::LocalBroker(format!("process {} is not a broker", self.pid)));
        };
        // In this process, such a path would name its own input, and reading it might block.
        if self.words.iter().any(|word| word == "/dev/stdin" || word.starts_with("/dev/fd/")) {
            let why = format!("process {} read its settings from a pipe", self.pid);
            return Err(Failure::LocalBroker(why));
        }
        arguments.load(&self.process_env())
    }

    /// Returns the targets of the process's file descriptors; empty for another user's process.
    fn open_files(&self) -> impl Iterator<Item = PathBuf> {
        let open = fs::read_dir(self.proc_path("fd")).into_iter().flatten().flatten();
        open.filter_map(|entry| fs::read_link(entry.path()).ok())
    }

    /// Returns the directories that the process has locked; empty for another user's process.
    pub(crate) fn data_dirs(&self) -> Vec<PathBuf> {
        let locks = self.open_files().filter(|path| path.file_name() == Some(OsStr::new(LOCK)));
        let mut dirs: Vec<PathBuf> = locks.filter_map(|it| Some(it.parent()?.to_owned())).collect();
        dirs.sort();
        dirs
    }

    /// Returns the ports that the process listens on; empty for another user's process.
    pub(crate) fn ports(&self) -> Vec<u16> {
        let mut ports: Vec<u16> = self.addresses().iter().map(SocketAddr::port).collect();
        ports.sort_unstable();
        ports.dedup();
        ports
    }

    /// Returns the addresses that the process listens on; empty for another user's process.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        let sockets = self.open_files().map(|path| path.to_string_lossy().into_owned());
        let sockets: BTreeSet<String> = sockets.collect();
        let tables = ["net/tcp", "net/tcp6"].map(|name| fs::read_to_string(self.proc_path(name)));
        let lines: Vec<String> = tables.into_iter().flatten().collect();
        let found = lines.iter().flat_map(|table| table.lines()).filter_map(listening);
        let own = found.filter(|(inode, _)| sockets.contains(&format!("socket:[{inode}]")));
        own.map(|(_, address)| address).collect()
    }

    /// Sends a signal. Succeeds if the process has already exited.
    ///
    /// # Errors
    /// Fails if the process belongs to another user.
    pub(crate) fn send(&self, signal: Signal) -> io::Result<()> {
        match pidfd_send_signal(&self.handle, signal) {
            Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Waits up to `limit` for the process to exit, and returns whether it did.
    pub(crate) fn wait_for_exit(&self, limit: Duration) -> io::Result<bool> {
        let limit = Timespec::try_from(limit).map_err(io::Error::other)?;
        let mut ended = [PollFd::new(&self.handle, PollFlags::IN)];
        Ok(poll(&mut ended, Some(&limit))? > 0)
    }
}

/// Parses the broker's start arguments from an invocation, or returns `None` if it does not run a
/// broker.
fn arguments(call: &Invocation, there: &ProcessEnv) -> Option<start::Arguments> {
    match call.name.as_str() {
        "server-start" => server_start::arguments(&call.args, there),
        "start" => {
            let command = start::Arguments::augment_args(clap::Command::new("start"));
            let matches = command.no_binary_name(true).try_get_matches_from(&call.args).ok()?;
            start::Arguments::from_arg_matches(&matches).ok()
        }
        _ => None,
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

    fn runs(line: &str) -> bool {
        let call = Invocation::of(line.split(' ').map(OsString::from));
        arguments(&call, &ProcessEnv::current()).is_some()
    }

    #[test]
    fn only_broker_processes_are_recognised() {
        for line in [
            "/opt/bin/ottla server-start --detached s.properties",
            "bin/kafka-server-start.sh s.properties",
            "ottla start",
            "ottla start s.properties --override a=b --data d",
        ] {
            assert!(runs(line), "{line}");
        }
        for line in [
            "ottla topics start",
            "vi kafka-server-start.sh",
            "ottla server-start -daemon s.properties",
            "ottla config start",
            "ottla",
        ] {
            assert!(!runs(line), "{line}");
        }
    }

    #[test]
    fn this_test_is_no_broker() {
        let own = i32::try_from(std::process::id()).expect("an id");
        assert!(Process::of(own).is_none());
        assert!(Process::of(1).is_none());
    }

    #[test]
    fn the_socket_table_identifies_listeners() {
        let line = "   0: 0100007F:2384 00000000:0000 0A 00000000:00000000 00:00000000 00000000  \
                    1000        0 41234 1 0000000000000000 100 0 0 10 0";
        assert_eq!(listening(line).map(|(inode, at)| (inode, at.port())), Some(("41234", 9092)));
        assert_eq!(listening(&line.replace(" 0A ", " 01 ")), None);
        assert_eq!(listening("  sl  local_address rem_address   st tx_queue rx_queue tr"), None);
    }
}
