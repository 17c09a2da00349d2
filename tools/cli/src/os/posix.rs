//! The portable counterpart of `linux.rs`.
//!
//! POSIX cannot inspect another process, so each server describes itself, on a Unix socket that is
//! named after its pid and that only its user can reach. A file would put the secrets of its
//! environment on the disk, and macOS deletes old files in `/tmp`. The server keeps each connection
//! open, so the end of the stream shows its exit, as a pidfd does.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::SocketAddr;
use std::os::fd::{BorrowedFd, OwnedFd, RawFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, thread};

use rustix::io::Errno;
use rustix::net::{getpeername, getsockname, sockopt};
use rustix::process::{Pid, Signal, geteuid, getpid, kill_process, test_kill_process};
use serde_json::{Value, json};

use super::{LOCK, holder, is_readable, numbered_entries};

pub(crate) const NOT_A_BROKER: &str = "which is suspended, another user's, or not `ottla start`";

/// How long either end waits for the other, which may be suspended.
const TIMEOUT: Duration = Duration::from_secs(2);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
const EXIT_GRACE: Duration = Duration::from_secs(1);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(5);
const MAX_CLIENTS: usize = 256;
const MAX_DESCRIPTION_BYTES: u64 = 16 << 20;
/// The descriptors that are tried even if `/dev/fd` does not list them.
const LOW_DESCRIPTORS: RawFd = 256;

/// The directory of this user's sockets. It ignores TMPDIR, which differs between a service and a
/// shell, and may be too long for a socket's address.
fn socket_dir() -> io::Result<PathBuf> {
    let user = geteuid().as_raw();
    let dir = format!("/tmp/ottla-servers-{user}");
    let created = DirBuilder::new().mode(0o700).create(&dir);
    let found = fs::symlink_metadata(&dir).map_err(|error| created.err().unwrap_or(error))?;
    if !found.is_dir() || found.uid() != user || found.mode() & 0o077 != 0 {
        return Err(io::Error::other(format!("{dir} is not a private directory of this user")));
    }
    Ok(dir.into())
}

fn socket_path(id: Pid) -> io::Result<PathBuf> {
    Ok(socket_dir()?.join(id.as_raw_pid().to_string()))
}

pub(crate) fn process_ids() -> impl Iterator<Item = i32> {
    socket_dir().into_iter().flat_map(numbered_entries)
}

pub(crate) fn announce(data_dirs: &[PathBuf]) {
    if let Err(error) = listen(data_dirs.to_vec()) {
        tracing::warn!(%error, "`ottla status` and `ottla stop` will not find this process");
    }
}

fn listen(data_dirs: Vec<PathBuf>) -> io::Result<()> {
    let is_stale = |id: &Pid| *id == getpid() || test_kill_process(*id) == Err(Errno::SRCH);
    for id in process_ids().filter_map(Pid::from_raw).filter(is_stale) {
        // Another server may have removed it first.
        drop(fs::remove_file(socket_path(id)?));
    }
    let listener = UnixListener::bind(socket_path(getpid())?)?;
    // This is no actor, because it must respond while the actors hang, and outlive them.
    thread::Builder::new().spawn(move || serve(&listener, &data_dirs)).map(drop)
}

fn serve(listener: &UnixListener, data_dirs: &[PathBuf]) {
    let mut clients: Vec<OwnedFd> = Vec::new();
    for client in listener.incoming() {
        clients.retain(|client| is_readable(client, Duration::ZERO) != Ok(true));
        let Ok(mut client) = client else {
            thread::park_timeout(ACCEPT_BACKOFF);
            continue;
        };
        if clients.len() < MAX_CLIENTS
            && client.set_write_timeout(Some(TIMEOUT)).is_ok()
            && client.write_all(format!("{}\n", describe(data_dirs)).as_bytes()).is_ok()
        {
            clients.push(client.into());
        }
    }
}

/// Other releases read this, so fields may only be added.
fn describe(data_dirs: &[PathBuf]) -> Value {
    let words = env::args_os().map(|word| word.display().to_string());
    let variables =
        env::vars_os().map(|(name, value)| format!("{}={}", name.display(), value.display()));
    let descriptors = numbered_entries("/dev/fd").chain(0..LOW_DESCRIPTORS);
    json!({
        "words": Vec::from_iter(words),
        "environment": Vec::from_iter(variables),
        "working_dir": env::current_dir().unwrap_or_default().to_string_lossy(),
        "stdout": stdout_path().unwrap_or_default(),
        "data_dirs": Vec::from_iter(data_dirs.iter().map(|dir| dir.to_string_lossy())),
        "addresses": BTreeSet::from_iter(descriptors.filter_map(listening)),
    })
}

#[cfg(target_vendor = "apple")]
fn stdout_path() -> Option<String> {
    rustix::fs::getpath(io::stdout()).ok()?.into_string().ok()
}

#[cfg(not(target_vendor = "apple"))]
fn stdout_path() -> Option<String> {
    Some(fs::read_link("/dev/fd/1").ok()?.display().to_string())
}

/// The address on which a descriptor of this process listens.
#[expect(unsafe_code, reason = "the sockets belong to other crates; argued at the block")]
fn listening(number: RawFd) -> Option<SocketAddr> {
    // SAFETY: the number is not negative. The calls below only read attributes, so they fail or
    // describe another socket if it has been closed.
    let socket = unsafe { BorrowedFd::borrow_raw(number) };
    // macOS cannot read `SO_ACCEPTCONN`. Our listeners reuse their address, and our clients do not.
    if !sockopt::socket_reuseaddr(socket).ok()? || getpeername(socket).is_ok() {
        return None;
    }
    SocketAddr::try_from(getsockname(socket).ok()?).ok().filter(|address| address.port() != 0)
}

pub(crate) fn program_name(id: Pid) -> Option<String> {
    let pid = id.as_raw_pid().to_string();
    let output = Command::new("/bin/ps").args(["-o", "comm=", "-p", &pid]).output().ok()?;
    let name = str::from_utf8(&output.stdout).ok()?.trim().rsplit('/').next()?;
    output.status.success().then(|| name.to_owned())
}

#[derive(Debug)]
pub(crate) struct ProcessHandle {
    exit: OwnedFd,
    pub(crate) words: Vec<String>,
    id: Pid,
    description: Value,
}

impl ProcessHandle {
    pub(crate) fn open(id: Pid) -> Option<Self> {
        let server = UnixStream::connect(socket_path(id).ok()?).ok()?;
        server.set_read_timeout(Some(TIMEOUT)).ok()?;
        let mut line = String::new();
        BufReader::new((&server).take(MAX_DESCRIPTION_BYTES)).read_line(&mut line).ok()?;
        let description: Value = serde_json::from_str(&line).ok()?;
        Some(Self { exit: server.into(), words: list(&description["words"]), id, description })
    }

    pub(crate) fn user(&self) -> Option<u32> {
        Some(geteuid().as_raw())
    }

    pub(crate) fn environment(&self) -> Vec<String> {
        list(&self.description["environment"])
    }

    pub(crate) fn working_dir(&self) -> PathBuf {
        self.description["working_dir"].as_str().unwrap_or_default().into()
    }

    pub(crate) fn stdout(&self) -> Option<PathBuf> {
        self.description["stdout"].as_str().map(PathBuf::from)
    }

    pub(crate) fn cgroups(&self) -> Option<String> {
        None
    }

    pub(crate) fn locked_dirs(&self) -> Vec<PathBuf> {
        let mut dirs: Vec<PathBuf> = list(&self.description["data_dirs"]);
        dirs.retain(|dir| {
            let found = File::open(dir.join(LOCK)).and_then(|file| holder(&file));
            found.is_ok_and(|id| id.flatten() == Some(self.id))
        });
        dirs
    }

    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        list(&self.description["addresses"])
    }

    pub(crate) fn wait_for_exit(&self, limit: Duration) -> Result<bool, Errno> {
        if !is_readable(&self.exit, limit)? {
            return Ok(false);
        }
        // The kernel may still be closing the ports and locks of the process. Its pid goes only
        // when its parent has waited for it, which may be never.
        let closed = Instant::now();
        while test_kill_process(self.id).is_ok() && closed.elapsed() < EXIT_GRACE {
            thread::park_timeout(EXIT_POLL_INTERVAL);
        }
        Ok(true)
    }

    pub(crate) fn send(&self, signal: Signal) -> Result<(), Errno> {
        // After the exit, the pid may belong to another process.
        if is_readable(&self.exit, Duration::ZERO)? {
            return Err(Errno::SRCH);
        }
        kill_process(self.id, signal)
    }
}

fn list<T: std::str::FromStr>(texts: &Value) -> Vec<T> {
    texts.as_array().into_iter().flatten().filter_map(|text| text.as_str()?.parse().ok()).collect()
}
