//! `ottla logs`: prints the local broker's log, or says where to find it.
//!
//! A broker writes daily files if `ottla.log.dir` is set or it was started in the background.
//! Otherwise it logs to stdout, which may be redirected to a file.

use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ottla_tools::kit::absolute;

use super::here::{self, LocalBroker};
use super::process::{Holder, Process};
use super::server_start;
use crate::failure::Failure;

/// The number of existing lines that `--follow` prints first.
const FOLLOW_LINES: usize = 10;
/// How often to poll for new lines.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The number of bytes read at a time when scanning a file backwards for line starts.
const CHUNK: u64 = 64 << 10;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(flatten)]
    place: here::Arguments,
    /// Keep printing new lines until Ctrl-C
    #[arg(long, short)]
    follow: bool,
    /// Start with the last N lines [default: the whole newest file; 10 with --follow]
    #[arg(long, short = 'n', value_name = "N")]
    lines: Option<usize>,
}

/// The location of the broker's log.
#[derive(Debug, PartialEq, Eq)]
enum Source {
    /// A directory with one file per day.
    Daily(PathBuf),
    /// A single file.
    File(PathBuf),
    /// No readable file. The text says where the log goes and how to view it.
    Elsewhere(String),
}

impl Source {
    fn of(found: &LocalBroker) -> Self {
        let Holder::Broker(broker) = &found.holder else {
            // No broker is running: use the files that the last one left.
            let set = found.settings.ottla_log_dir.as_ref().map(PathBuf::from);
            let dir = set.unwrap_or_else(super::daemon::own_log_dir);
            return match newest(&dir) {
                Some(_) => Self::Daily(dir),
                None => Self::Elsewhere(format!(
                    "no broker uses {}, and {} contains no log; see {ADVICE}",
                    found.dirs_text(),
                    absolute(dir).display()
                )),
            };
        };
        let there = broker.process_env();
        let beside = broker.arguments().and_then(|arguments| arguments.beside);
        let settings = broker.settings().ok();
        let set = settings.and_then(|loaded| loaded.settings.ottla_log_dir);
        let dir = set.map(|dir| there.dir.join(dir)).or(beside);
        match dir.filter(|dir| newest(dir).is_some()) {
            Some(dir) => Self::Daily(dir),
            None => Self::of_stdout(broker),
        }
    }

    /// Resolves where a broker's stdout is redirected to.
    fn of_stdout(broker: &Process) -> Self {
        let pid = broker.pid;
        let Some(to) = broker.handle.stdout() else {
            let why = format!("cannot read the stdout of process {pid}: try sudo, or {ADVICE}");
            return Self::Elsewhere(why);
        };
        if to.is_file() {
            return Self::File(to);
        }
        let to = to.display().to_string();
        let where_to = if broker.process_env().variable("JOURNAL_STREAM").is_some() {
            format!("the journal: {}", journal(broker))
        } else if to.starts_with("/dev/") {
            to
        } else {
            format!("another program, as in a container: {ADVICE}")
        };
        Self::Elsewhere(format!("process {pid} writes its log to {where_to}"))
    }

    /// Returns the file that is currently being written.
    fn newest(&self) -> Option<PathBuf> {
        match self {
            Self::Daily(dir) => newest(dir),
            Self::File(path) => Some(path.clone()),
            Self::Elsewhere(_) => None,
        }
    }
}

/// Advice on finding the log of a broker that writes no files.
const ADVICE: &str = "`journalctl -u ottla` for a service, `docker logs` for a container, and \
                      ottla.log.dir for files";

/// Returns the command that prints the broker's journal.
fn journal(broker: &Process) -> String {
    let groups = broker.handle.cgroups().unwrap_or_default();
    let last = groups.lines().filter_map(|line| line.rsplit('/').next());
    match last.filter_map(|name| name.strip_suffix(".service")).next() {
        Some(unit) => format!("journalctl -u {unit}"),
        None => format!("journalctl _PID={}", broker.pid),
    }
}

/// Returns the latest daily file in `dir`, or else the console file of a background broker that has
/// written no other yet.
fn newest(dir: &Path) -> Option<PathBuf> {
    let names = fs::read_dir(dir).ok()?.flatten().map(|entry| entry.file_name());
    let names = names.filter_map(|name| name.into_string().ok());
    let daily = names.filter(|name| name.starts_with("ottla.") && name.ends_with(".log"));
    let console = dir.join(server_start::CONSOLE);
    daily.max().map(|name| dir.join(name)).or_else(|| console.is_file().then_some(console))
}

/// Prints the log.
pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let found = arguments.place.find()?;
    if let Some(stranger) = found.foreign_holder_error() {
        return Err(stranger);
    }
    let source = Source::of(&found);
    if let Source::Elsewhere(place) = &source {
        return Err(Failure::LocalBroker(format!("there is no log file: {place}")));
    }
    let lines = arguments.lines.or(arguments.follow.then_some(FOLLOW_LINES));
    match show(&source, lines, arguments.follow) {
        // The reader has closed the pipe.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        Err(source) => Err(Failure::Write { what: "the log to standard output".into(), source }),
        Ok(()) => Ok(()),
    }
}

fn show(source: &Source, lines: Option<usize>, follow: bool) -> io::Result<()> {
    let Some(mut path) = source.newest() else { return Ok(()) };
    let mut out = io::stdout().lock();
    let mut file = File::open(&path)?;
    if let Some(lines) = lines {
        let from = last_lines(&file, lines)?;
        file.seek(SeekFrom::Start(from))?;
    }
    loop {
        // Look for a newer log file before reading the current one. If there is one, the broker has
        // finished with the current file, so the read below gets all its remaining lines.
        let newest = source.newest();
        let copied = io::copy(&mut file, &mut out)?;
        out.flush()?;
        if !follow {
            return Ok(());
        }
        if copied > 0 {
            continue;
        }
        match newest.filter(|newest| *newest != path) {
            Some(newer) => {
                file = File::open(&newer)?;
                path = newer;
            }
            None => {
                // If the file is now shorter than the read position, it was truncated: start again
                // from its beginning.
                if file.metadata()?.len() < file.stream_position()? {
                    file.rewind()?;
                }
                std::thread::park_timeout(POLL_INTERVAL);
            }
        }
    }
}

/// Returns the position at which the last `lines` lines of the file start.
fn last_lines(file: &File, lines: usize) -> io::Result<u64> {
    let mut end = file.metadata()?.len();
    // Search backwards for one newline more than `lines`, because the file's final newline only
    // ends the last line.
    let mut ends = lines.saturating_add(1);
    while end > 0 {
        let from = end.saturating_sub(CHUNK);
        let mut part = vec![0; usize::try_from(end - from).unwrap_or(0)];
        file.read_exact_at(&mut part, from)?;
        for (behind, _) in part.iter().rev().enumerate().filter(|(_, byte)| **byte == b'\n') {
            ends -= 1;
            if ends == 0 {
                return Ok(end - behind as u64);
            }
        }
        end = from;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_lines_are_found_from_the_end() {
        let mut file = tempfile::tempfile().expect("a file");
        let long = "x".repeat(usize::try_from(CHUNK).expect("small"));
        write!(file, "first\n{long}\nlast\n").expect("written");
        let all = file.metadata().expect("a file").len();
        assert_eq!(last_lines(&file, 0).expect("read"), all);
        assert_eq!(last_lines(&file, 1).expect("read"), all - 5);
        assert_eq!(last_lines(&file, 2).expect("read"), 6);
        assert_eq!(last_lines(&file, 9).expect("read"), 0);
    }

    #[test]
    fn the_newest_file_is_that_of_the_last_day() {
        let dir = tempfile::tempdir().expect("a directory");
        assert_eq!(newest(dir.path()), None);
        for name in [server_start::CONSOLE, "ottla.2026-12-31.log", "ottla.2027-01-01.log", "z"] {
            fs::write(dir.path().join(name), "").expect("a file");
        }
        assert_eq!(newest(dir.path()), Some(dir.path().join("ottla.2027-01-01.log")));
    }
}
