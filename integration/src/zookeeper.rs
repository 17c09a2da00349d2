//! Ottla's ZooKeeper server, run as a separate process.

use std::fs;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::child::ChildProcess;
use crate::cluster::free_ports;
use crate::{binary, wait_for};

const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A server on a free port; dropping it kills the process and removes its data.
#[derive(Debug)]
pub struct ZooKeeperProcess {
    child: ChildProcess,
    port: u16,
    dir: TempDir,
}

impl ZooKeeperProcess {
    /// Starts a server and waits until it is ready.
    #[track_caller]
    pub fn start() -> Self {
        Self::start_in(tempfile::tempdir().expect("a temporary directory"))
    }

    /// Like [`start`](Self::start), with the data in `dir/data`.
    #[track_caller]
    pub fn start_in(dir: TempDir) -> Self {
        let (child, port) = launch(&dir, free_ports(1)[0]);
        Self { child, port, dir }
    }

    /// The value for `zookeeper.connect`, without a chroot.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self) {
        self.child.kill();
    }

    /// Starts the server again after [`kill`](Self::kill), with the same data and port.
    #[track_caller]
    pub fn start_again(&mut self) {
        self.child = launch(&self.dir, self.port).0;
    }
}

#[track_caller]
fn launch(dir: &TempDir, port: u16) -> (ChildProcess, u16) {
    let [file, port_file, log] = ["properties", "port", "log"].map(|name| dir.path().join(name));
    let text = format!("dataDir=data\nclientPortAddress=127.0.0.1\nclientPort={port}\n");
    fs::write(&file, text).expect("a file");
    _ = fs::remove_file(&port_file);
    let mut command = Command::new(binary::ottla());
    command.arg("zookeeper-server-start").arg(file).arg("--port-file").arg(&port_file);
    command.current_dir(dir.path()).env_remove("LOG_DIR");
    let mut child = ChildProcess::start("zookeeper", &mut command, &log).expect("the binary runs");
    let port = wait_for("the port file of ZooKeeper", START_TIMEOUT, || {
        assert!(child.exit_status().is_none(), "{}", child.tail());
        fs::read_to_string(&port_file).ok()?.strip_suffix('\n')?.rsplit(':').next()?.parse().ok()
    });
    (child, port)
}
