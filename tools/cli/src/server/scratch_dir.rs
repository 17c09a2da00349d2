//! A temporary directory that is removed however this process ends.
//!
//! No handler runs at SIGKILL, so a shell waits for the end of a pipe that only this process holds,
//! and then removes the directory.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// `command -p` finds `rm` whatever PATH is.
const CLEANER: &str = r#"trap '' HUP INT TERM; read -r _; command -p rm -rf -- "$0""#;

pub(super) struct ScratchDir {
    path: PathBuf,
    cleaner: Option<Child>,
}

impl ScratchDir {
    /// Returns a new path in the system's temporary directory.
    pub(super) fn unused_path() -> PathBuf {
        std::env::temp_dir().join(format!("ottla-{}", uuid::Uuid::new_v4().simple()))
    }

    /// Creates the directory at a path from [`Self::unused_path`].
    pub(super) fn create(path: PathBuf) -> io::Result<Self> {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", CLEANER]).arg(&path);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        // Test runners kill whole process groups. The cleaner starts first, so that the directory
        // never exists without it.
        let cleaner = command.process_group(0).spawn().inspect_err(|error| {
            tracing::warn!(%error, "cannot run /bin/sh: SIGKILL would leave {}", path.display());
        });
        let directory = Self { path, cleaner: cleaner.ok() };
        DirBuilder::new().mode(0o700).create(&directory.path)?;
        Ok(directory)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        let removed = fs::remove_dir_all(&self.path);
        if let Some(cleaner) = &mut self.cleaner {
            // `wait` closes the pipe first.
            _ = cleaner.wait();
        }
        if let Err(error) = removed
            && self.path.exists()
        {
            tracing::warn!(%error, "cannot remove {}", self.path.display());
        }
    }
}
