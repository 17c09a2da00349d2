//! Startup benchmark: the time from launching a broker process to its first responses.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::clock::{SECOND, now, seconds};
use crate::error::BenchError;
use crate::options::Common;
use crate::report::Report;
use crate::stop::Stop;
use crate::usage::{Cpu, Memory};
use crate::wire::Client;

/// Benchmark startup: run the command, poll until the broker responds, then stop it.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct StartupOptions {
    #[command(flatten)]
    #[expect(missing_docs, reason = "clap would show it")]
    pub common: Common,
    /// Leave the broker running; its process id is included in the result
    #[arg(long)]
    pub keep_running: bool,
    /// Startup timeout in seconds
    #[arg(long, value_name = "S", default_value_t = 60.0)]
    pub timeout: f64,
    /// Command that starts the broker, after `--`; it must stay in the foreground
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}

/// A running broker process, killed on drop.
pub(crate) struct BrokerProcess {
    child: Option<Child>,
    /// The startup measurements.
    pub(crate) report: Report,
}

/// How long a broker may take to exit after SIGTERM.
const SHUTDOWN_TIMEOUT: u64 = 30 * SECOND;

impl BrokerProcess {
    /// Starts a broker and waits until it responds at `address`.
    pub(crate) async fn start(
        command: Command,
        address: &str,
        timeout: f64,
        stop: &Stop,
    ) -> Result<Self, BenchError> {
        if tokio::net::TcpStream::connect(address).await.is_ok() {
            let what = format!("{address} is already in use: another server is listening there");
            return Err(BenchError::Options { what });
        }
        let program = command.get_program().to_string_lossy().into_owned();
        let mut command = command;
        // use a separate process group, so that Ctrl-C reaches only this process, which then stops
        // the broker
        command.stdin(Stdio::null()).process_group(0);
        let begun = now();
        let child = command.spawn().map_err(BenchError::system(format!("cannot run {program}")))?;
        let mut started = Self { child: Some(child), report: Report::new("startup") };
        started.wait(address, begun, timeout, stop).await?;
        Ok(started)
    }

    async fn wait(
        &mut self,
        address: &str,
        begun: u64,
        timeout: f64,
        stop: &Stop,
    ) -> Result<(), BenchError> {
        let mut answered = false;
        loop {
            if let Some(status) = self.exit_status() {
                let what = format!("the broker exited before it was ready: {status}");
                return Err(BenchError::Options { what });
            }
            if seconds(now() - begun) > timeout {
                return Err(BenchError::TimedOut { what: "the broker to start".into() });
            }
            if stop.is_requested() {
                return Err(BenchError::Interrupted);
            }
            if let Ok(mut client) = Client::connect(address).await {
                if !answered {
                    self.report.number("api_versions_s", seconds(now() - begun));
                    answered = true;
                }
                if client.metadata(&[]).await.is_ok_and(|metadata| !metadata.nodes.is_empty()) {
                    self.report.number("metadata_s", seconds(now() - begun));
                    break;
                }
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        if let Some(pid) = self.pid() {
            self.report.set("pid", pid);
            if let Some(cpu) = Cpu::of(pid) {
                self.report.number("cpu_s", cpu.total());
            }
            if let Some(memory) = Memory::of(pid) {
                self.report.set("broker", memory.to_json());
            }
        }
        Ok(())
    }

    /// The process id.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    fn exit_status(&mut self) -> Option<std::process::ExitStatus> {
        self.child.as_mut()?.try_wait().ok().flatten()
    }

    /// Detaches the process, so that it keeps running.
    fn detach(&mut self) {
        self.child = None;
    }

    /// Sends SIGTERM, waits for the exit, and returns the seconds taken. Kills the process on
    /// timeout.
    pub(crate) async fn stop(&mut self) -> f64 {
        let begun = now();
        let id = self.pid().and_then(|pid| Pid::from_raw(i32::try_from(pid).ok()?));
        if let Some(id) = id
            && self.exit_status().is_none()
        {
            // the process may have just exited
            _ = kill_process(id, Signal::TERM);
        }
        while self.child.is_some()
            && self.exit_status().is_none()
            && now() - begun < SHUTDOWN_TIMEOUT
        {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        self.kill();
        seconds(now() - begun)
    }

    fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // nothing can be done if the kill fails
            _ = child.kill();
            _ = child.wait();
        }
    }
}

impl Drop for BrokerProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Runs the startup benchmark.
pub(crate) async fn run(options: &StartupOptions, stop: &Stop) -> Result<Report, BenchError> {
    let Some((program, arguments)) = options.command.split_first() else {
        return Err(BenchError::options("specify the broker's command after --"));
    };
    let mut command = Command::new(program);
    command.args(arguments);
    if options.common.json {
        // stdout is reserved for the result
        command.stdout(Stdio::null());
    }
    let address = &options.common.bootstrap_server;
    let mut started = BrokerProcess::start(command, address, options.timeout, stop).await?;
    if options.keep_running {
        started.detach();
    } else {
        let seconds = started.stop().await;
        started.report.number("stop_s", seconds);
    }
    Ok(started.report.clone())
}
