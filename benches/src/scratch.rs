//! Temporary directories for the data of a benchmark.

use std::path::{Path, PathBuf};

use crate::error::BenchError;

/// A temporary directory, removed on drop.
#[derive(Debug)]
pub(crate) struct Scratch(pub(crate) PathBuf);

impl Scratch {
    /// Creates a directory named after its purpose and this process's id.
    pub(crate) fn new(parent: Option<&Path>, what: &str) -> Result<Self, BenchError> {
        let parent = parent.map_or_else(std::env::temp_dir, Path::to_owned);
        let dir = parent.join(format!("ottla-{what}-{}", std::process::id()));
        std::fs::create_dir_all(&dir).map_err(BenchError::system(dir.display().to_string()))?;
        Ok(Self(dir))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // best effort: a leftover directory is identifiable by its name
        _ = std::fs::remove_dir_all(&self.0);
    }
}
