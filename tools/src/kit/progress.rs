//! A progress bar for long operations, shown only on a terminal.

use std::io::{self, IsTerminal};
use std::os::fd::BorrowedFd;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

/// Operations that finish sooner than this show no bar.
const SHOW_DELAY: Duration = Duration::from_millis(500);
const BYTES_TEMPLATE: &str = "{bar:40} {bytes}/{total_bytes} {bytes_per_sec} {eta}";

/// A progress bar on stderr, cleared on drop.
#[derive(Debug)]
pub struct Progress {
    bar: ProgressBar,
    since: std::time::Instant,
    done: u64,
}

impl Progress {
    /// Returns a bar over `total` bytes, or `None` if the total is unknown or stderr is not a
    /// terminal.
    pub fn of_bytes(total: Option<u64>) -> Option<Self> {
        Self::of(total, BYTES_TEMPLATE)
    }

    /// Like `of_bytes`, with the name of one of several steps.
    pub(crate) fn of_step(name: &str, total: u64) -> Option<Self> {
        Self::of(Some(total), &format!("{name} {BYTES_TEMPLATE}"))
    }

    /// Like `of_bytes`, but for a bar over `total` records.
    pub(crate) fn of_records(total: Option<u64>) -> Option<Self> {
        Self::of(total, "{bar:40} {human_pos}/{human_len} records, {per_sec} {eta}")
    }

    /// Like `of_bytes`, but for a bar over `total` partitions.
    pub(crate) fn of_partitions(total: u64) -> Option<Self> {
        Self::of(Some(total), "{bar:40} {human_pos}/{human_len} partitions")
    }

    fn of(total: Option<u64>, template: &str) -> Option<Self> {
        let total = total.filter(|total| *total > 0 && io::stderr().is_terminal())?;
        let bar = ProgressBar::new(total);
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        Some(Self { bar, since: std::time::Instant::now(), done: 0 })
    }

    /// Advances the bar.
    pub fn add(&mut self, more: u64) {
        self.done = self.done.saturating_add(more);
        if self.since.elapsed() >= SHOW_DELAY {
            self.bar.set_position(self.done);
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

/// Returns the length of an input if it is a regular file.
pub(crate) fn length_of(fd: BorrowedFd<'_>) -> Option<u64> {
    let file = std::fs::File::from(fd.try_clone_to_owned().ok()?);
    file.metadata().ok().filter(std::fs::Metadata::is_file).map(|found| found.len())
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn only_files_have_a_length() {
        let mut file = tempfile::tempfile().expect("a file");
        std::io::Write::write_all(&mut file, b"12345").expect("written");
        assert_eq!(length_of(file.as_fd()), Some(5));
        let (reader, _writer) = std::io::pipe().expect("a pipe");
        assert_eq!(length_of(reader.as_fd()), None);
        assert!(Progress::of_bytes(None).is_none());
    }
}
