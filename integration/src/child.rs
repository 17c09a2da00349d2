//! A child process of a test. Its output goes to a log file, and it is killed by its process id.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::wait::poll_until;

/// How long a process may take to act on SIGSTOP.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A started process. Dropping it kills it, and prints the end of its log if the test is failing.
#[derive(Debug)]
pub struct ChildProcess {
    name: String,
    child: Child,
    log: PathBuf,
    over: Option<ExitStatus>,
    /// The last CPU time seen of each thread, so that the total does not fall when one ends.
    thread_nanos: Mutex<BTreeMap<PathBuf, u64>>,
}

impl ChildProcess {
    /// Starts `command` with stdout and stderr appended to `log`.
    pub fn start(name: &str, command: &mut Command, log: &Path) -> io::Result<Self> {
        let out = File::options().create(true).append(true).open(log)?;
        command.stdin(Stdio::null()).stdout(out.try_clone()?).stderr(out);
        let child = command.spawn()?;
        let thread_nanos = Mutex::default();
        Ok(Self { name: name.to_owned(), child, log: log.to_owned(), over: None, thread_nanos })
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Everything the process has printed so far.
    pub fn output(&self) -> String {
        fs::read(&self.log).map(|b| String::from_utf8_lossy(&b).into_owned()).unwrap_or_default()
    }

    /// The exit status if the process has ended.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        if self.over.is_none() {
            self.over = self.child.try_wait().ok().flatten();
        }
        self.over
    }

    /// Sends `signal` unless the process has ended. After SIGSTOP it waits until the process is
    /// paused, because all threads go on until one of them has been scheduled to take the signal.
    pub fn signal(&mut self, signal: Signal) {
        if self.exit_status().is_none()
            && let Ok(raw) = i32::try_from(self.child.id())
            && let Some(pid) = Pid::from_raw(raw)
        {
            // Even if the process has just exited, it is not reaped yet, so its id cannot be
            // reused.
            let _ = kill_process(pid, signal);
            if signal == Signal::STOP {
                poll_until(PAUSE_TIMEOUT, || self.is_paused().then_some(()));
            }
        }
    }

    /// Whether a thread is stopped, after which no other returns from the kernel.
    fn is_paused(&self) -> bool {
        if !crate::IS_LINUX {
            let state =
                Command::new("ps").args(["-o", "state=", "-p", &self.id().to_string()]).output();
            return state.is_ok_and(|output| output.stdout.contains(&b'T'));
        }
        let threads = fs::read_dir(format!("/proc/{}/task", self.id())).into_iter().flatten();
        threads.flatten().any(|thread| {
            let status = fs::read_to_string(thread.path().join("status"));
            status.is_ok_and(|text| text.contains("State:\tT"))
        })
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        if self.over.is_none() {
            self.over = self.child.wait().ok();
        }
    }

    /// Waits for the process to exit.
    #[track_caller]
    pub fn wait_for_exit(&mut self, limit: Duration) -> ExitStatus {
        match poll_until(limit, || self.exit_status()) {
            Some(status) => status,
            None => panic!("{} did not end within {limit:?}:\n{}", self.name, self.tail()),
        }
    }

    /// Sends SIGTERM and waits for the process to exit.
    #[track_caller]
    pub fn stop(&mut self, limit: Duration) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait_for_exit(limit)
    }

    /// Resident memory in bytes, from `/proc`.
    pub fn resident_bytes(&self) -> u64 {
        self.status_bytes("VmRSS:")
    }

    /// The part of the resident memory that is not mapped from files, such as the program's code.
    pub fn anonymous_bytes(&self) -> u64 {
        self.status_bytes("RssAnon:")
    }

    fn status_bytes(&self, field: &str) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.id())).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix(field));
        let kib = line.and_then(|rest| rest.trim().trim_end_matches("kB").trim().parse().ok());
        kib.unwrap_or(0_u64) * 1024
    }

    /// The CPU time used by all threads of the process, from `/proc`.
    pub fn cpu_time(&self) -> Duration {
        let threads = fs::read_dir(format!("/proc/{}/task", self.id())).into_iter().flatten();
        let used = |thread: fs::DirEntry| {
            let text = fs::read_to_string(thread.path().join("schedstat")).ok()?;
            Some((thread.path(), text.split(' ').next()?.parse::<u64>().ok()?))
        };
        let mut nanos = self.thread_nanos.lock().expect("no holder panics");
        nanos.extend(threads.flatten().filter_map(used));
        Duration::from_nanos(nanos.values().sum())
    }

    /// The last lines of the log.
    pub fn tail(&self) -> String {
        let text = self.output();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(60)..].join("\n")
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("---- log of {} (pid {}):\n{}\n----", self.name, self.id(), self.tail());
        }
    }
}
