//! Rotated files that gzip has compressed before they were read to their ends.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use flate2::read::MultiGzDecoder;

use super::cursor::{Mark, WINDOW, open};
use crate::{Config, Error, Result};

pub(super) struct Archive {
    file: File,
    modified: SystemTime,
    /// The mark before its first line.
    pub(super) start: Mark,
}

impl Archive {
    /// The finished archives beside `path` whose names without `.gz` are wanted, oldest first.
    pub(super) fn list(
        config: &Config,
        path: &Path,
        is_wanted: impl Fn(&Path) -> bool,
    ) -> Result<Vec<Self>> {
        let names = || -> BTreeMap<PathBuf, SystemTime> {
            let entries = path.with_file_name(".").read_dir().into_iter().flatten().flatten();
            let archives = entries.filter_map(|entry| {
                let plain = path.with_file_name(entry.file_name().to_str()?.strip_suffix(".gz")?);
                let modified = entry.metadata().ok()?.modified().ok()?;
                (is_wanted(&plain) && !plain.exists()).then(|| (entry.path(), modified))
            });
            archives.collect()
        };
        let (listed, mut all) = (names(), Vec::new());
        for (path, &modified) in &listed {
            let (file, mut first) = (open(config, path, File::options().read(true))?, Vec::new());
            if MultiGzDecoder::new(&file).take(WINDOW).read_to_end(&mut first).is_ok() {
                all.push(Self { file, modified, start: Mark::before(&first) });
            }
        }
        if names() != listed {
            return Err(Error::retriable(format!("{} is being rotated", path.display())));
        }
        all.sort_by_key(|archive| archive.modified);
        Ok(all)
    }

    /// Decompresses into a temporary file without a name.
    pub(super) fn unpack(&self) -> io::Result<File> {
        let mut plain = tempfile::tempfile()?;
        (&self.file).rewind()?;
        io::copy(&mut MultiGzDecoder::new(&self.file), &mut plain)?;
        plain.set_modified(self.modified)?;
        Ok(plain)
    }
}
