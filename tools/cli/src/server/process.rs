//! Local broker processes: which one has a data directory open, what it was started with, and how
//! to signal it.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, FromArgMatches};
use ottla_config::Loaded;
use rustix::process::{Pid, Signal, getpid};

use super::{server_start, start};
use crate::called::Invocation;
use crate::failure::Failure;
use crate::os::{self, LOCK, ProcessHandle, holder};
use crate::settings::ProcessEnv;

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
            // The lock holder may have exited and its pid been reused before the handle was opened.
            // Check that the same pid still holds the lock, and retry if not.
            if holder(&file)? != Some(Some(id)) {
                continue;
            }
            return Ok(match process {
                Some(process) if process.arguments().is_some() => Self::Broker(process),
                _ => {
                    let name = os::program_name(id).unwrap_or_else(|| "unknown".to_owned());
                    Self::Other(id.as_raw_pid(), name)
                }
            });
        }
    }
}

/// A running instance of this program. The handle keeps referring to the same process even if it
/// exits and its pid is reused.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) pid: i32,
    pub(super) handle: ProcessHandle,
}

impl Process {
    /// The ids of the processes that may be servers.
    pub(crate) fn ids() -> impl Iterator<Item = i32> {
        os::process_ids()
    }

    /// Opens the process if it runs this program.
    pub(crate) fn of(pid: i32) -> Option<Self> {
        let id = Pid::from_raw(pid).filter(|id| *id != getpid())?;
        Some(Self { pid, handle: ProcessHandle::open(id)? })
    }

    /// Returns the id of the owning user.
    pub(crate) fn user(&self) -> Option<u32> {
        self.handle.user()
    }

    /// Returns how the process was invoked.
    pub(crate) fn invocation(&self) -> Invocation {
        Invocation::of(self.handle.words.iter().map(OsString::from))
    }

    /// Returns the broker's start arguments, or `None` if the process is not a broker.
    pub(crate) fn arguments(&self) -> Option<start::Arguments> {
        arguments(&self.invocation(), &self.process_env())
    }

    /// Returns the process's environment and working directory.
    pub(crate) fn process_env(&self) -> ProcessEnv {
        let environment = self.handle.environment();
        let pairs = environment.iter().filter_map(|pair| pair.split_once('='));
        ProcessEnv {
            dir: self.handle.working_dir(),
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
        if self.handle.words.iter().any(|word| word == "/dev/stdin" || word.starts_with("/dev/fd/"))
        {
            let why = format!("process {} read its settings from a pipe", self.pid);
            return Err(Failure::LocalBroker(why));
        }
        arguments.load(&self.process_env())
    }

    /// Returns the directories that the process has locked; empty for another user's process.
    pub(crate) fn data_dirs(&self) -> Vec<PathBuf> {
        let mut dirs = self.handle.locked_dirs();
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
        self.handle.addresses()
    }

    /// Sends a signal. Succeeds if the process has already exited.
    ///
    /// # Errors
    /// Fails if the process belongs to another user.
    pub(crate) fn send(&self, signal: Signal) -> io::Result<()> {
        match self.handle.send(signal) {
            Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Waits up to `limit` for the process to exit, and returns whether it did.
    pub(crate) fn wait_for_exit(&self, limit: Duration) -> io::Result<bool> {
        Ok(self.handle.wait_for_exit(limit)?)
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
}
