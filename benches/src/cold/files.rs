//! The segment files of a topic in the broker's log directory: flushing, evicting from the page
//! cache, and reading at full speed.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::statvfs;

use crate::error::BenchError;
use crate::os;

/// The size of each read.
const CHUNK: usize = 256 * 1024;
/// The number of positions per file that are probed for being cached.
const PROBES: u64 = 16;
/// The number of attempts to evict the files from the page cache. A page that a CPU still holds
/// briefly survives one attempt, and a fast disk can load a page while it is being probed.
const ATTEMPTS: usize = 20;

/// The log files of a topic.
pub(super) struct Files(Vec<PathBuf>);

impl Files {
    /// Finds the segment files. A missing partition directory is an error.
    pub(super) fn find(dir: &Path, topic: &str, partitions: u16) -> Result<Self, BenchError> {
        let mut found = Vec::new();
        for partition in 0..partitions {
            let folder = dir.join(format!("{topic}-{partition}"));
            let entries = std::fs::read_dir(&folder).map_err(|error| {
                let folder = folder.display();
                BenchError::options(format!("{folder}: {error}; check --log-dir"))
            })?;
            let paths = entries.filter_map(|entry| Some(entry.ok()?.path()));
            found.extend(paths.filter(|path| path.extension().is_some_and(|e| e == "log")));
        }
        found.sort();
        Ok(Self(found))
    }

    /// Flushes the files and evicts them from the page cache. Returns the fraction of probed
    /// positions that are still cached, or `None` if the system cannot tell.
    pub(super) fn drop_pages(&self) -> io::Result<Option<f64>> {
        let mut cached = None;
        for _ in 0..ATTEMPTS {
            for path in &self.0 {
                let file = File::open(path)?;
                file.sync_all()?;
                os::evict(&file)?;
            }
            cached = self.cached()?;
            if cached == Some(0.0) {
                break;
            }
        }
        Ok(cached)
    }

    fn cached(&self) -> io::Result<Option<f64>> {
        let (mut there, mut all) = (0_u32, 0_u32);
        for path in &self.0 {
            let file = File::open(path)?;
            let length = file.metadata()?.len();
            for place in 0..PROBES.min(length) {
                let Some(is_cached) = os::is_cached(&file, length / PROBES * place)? else {
                    return Ok(None);
                };
                there += u32::from(is_cached);
                all += 1;
            }
        }
        Ok(Some(f64::from(there) / f64::from(all.max(1))))
    }

    /// Reads all files once, or until `ended` is set. Returns the bytes read.
    pub(super) fn read(&self, ended: &AtomicBool) -> io::Result<u64> {
        let mut buffer = vec![0; CHUNK];
        let mut bytes = 0;
        for path in &self.0 {
            let mut file = File::open(path)?;
            while !ended.load(Ordering::Relaxed) {
                match file.read(&mut buffer)? {
                    0 => break,
                    length => bytes += length as u64,
                }
            }
        }
        Ok(bytes)
    }
}

/// Fails if the disk has less than `wanted` bytes free.
pub(super) fn check_space(dir: &Path, wanted: u64) -> Result<(), BenchError> {
    let shown = dir.display();
    let disk = statvfs(dir).map_err(|e| BenchError::options(format!("--log-dir {shown}: {e}")))?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    if free >= wanted {
        return Ok(());
    }
    let gb = |bytes: u64| crate::report::count(crate::histogram::as_f64(bytes));
    let what = format!(
        "not enough disk space: {shown} has {}B free and {}B are needed; reduce --fill",
        gb(free),
        gb(wanted)
    );
    Err(BenchError::options(what))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(all(target_os = "linux", not(ottla_posix)))]
    fn pages_of_a_file_are_dropped_and_read_again() {
        // use the test binary's directory: the temporary directory may be in memory, where nothing
        // is evicted
        let own = std::env::current_exe().unwrap();
        let dir = own.parent().unwrap().join(format!("ottla-cold-{}", std::process::id()));
        let folder = dir.join("t-0");
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(folder.join("0.log"), vec![7; 3 << 20]).unwrap();
        std::fs::write(folder.join("0.index"), [1]).unwrap();
        let files = Files::find(&dir, "t", 1).unwrap();
        let before = files.cached().unwrap();
        let dropped = files.drop_pages().unwrap();
        let read = files.read(&AtomicBool::new(false)).unwrap();
        let after = files.cached().unwrap();
        let none = files.read(&AtomicBool::new(true)).unwrap();
        let missing = Files::find(&dir, "t", 2);
        std::fs::remove_dir_all(&dir).unwrap();
        assert_eq!((before, dropped, after), (Some(1.0), Some(0.0), Some(1.0)));
        assert_eq!((read, none), (3 << 20, 0), "only the .log file is read");
        let error = missing.err().unwrap().to_string();
        assert!(error.contains("t-1") && error.contains("--log-dir"), "{error}");
    }

    #[test]
    fn a_disk_that_is_too_small_is_named() {
        let dir = std::env::temp_dir();
        check_space(&dir, 0).unwrap();
        let error = check_space(&dir, u64::MAX).unwrap_err().to_string();
        assert!(error.contains("--fill") && error.contains("GB free"), "{error}");
    }
}
