//! Process statistics from `/proc`.

use std::fs;

use super::Process;

impl Process {
    pub(crate) fn sample() -> Self {
        let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
        let fields = fields(&stat);
        let field = |at: usize| fields.get(at).and_then(|text| text.parse::<u64>().ok());
        let spent = field(UTIME).zip(field(STIME));
        let files = rustix::process::getrlimit(rustix::process::Resource::Nofile);
        let io = fs::read_to_string("/proc/self/io").unwrap_or_default();
        let io = |name: &str| io.lines().find_map(|line| line.strip_prefix(name)?.parse().ok());
        Self {
            disk_read: io("read_bytes: "),
            disk_written: io("write_bytes: "),
            cpu: spent.map(|(user, system)| (user + system) as f64 / TICKS),
            resident: resident(),
            threads: field(THREADS),
            open_files: open_files(),
            max_files: files.current,
            started: field(STARTED).zip(booted()).map(|(at, boot)| boot + at as f64 / TICKS),
        }
    }
}

/// Indexes into the fields that follow the process name in `/proc/PID/stat`. Each is the field's
/// number in `proc(5)` minus three.
const UTIME: usize = 11;
const STIME: usize = 12;
const THREADS: usize = 17;
const STARTED: usize = 19;

/// Clock ticks per second (`USER_HZ`), the unit in which Linux reports CPU time.
const TICKS: f64 = 100.0;

/// Returns the fields after the process name, which may itself contain spaces and parentheses.
fn fields(stat: &str) -> Vec<&str> {
    stat.rsplit_once(')').map_or_else(Vec::new, |(_, rest)| rest.split_whitespace().collect())
}

fn resident() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kilobytes: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kilobytes * 1024)
}

/// Returns the number of open file descriptors. Linux 6.2 and later report it as the size of
/// `/proc/self/fd`; on older kernels the entries are counted.
fn open_files() -> Option<u64> {
    let size = fs::metadata("/proc/self/fd").ok()?.len();
    if size > 0 {
        return Some(size);
    }
    // Subtract the descriptor of the directory being read.
    fs::read_dir("/proc/self/fd").ok().map(|files| (files.count() as u64).saturating_sub(1))
}

/// Returns the boot time, in seconds since the Unix epoch.
fn booted() -> Option<f64> {
    let stat = fs::read_to_string("/proc/stat").ok()?;
    let line = stat.lines().find_map(|line| line.strip_prefix("btime "))?;
    line.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_spaces_and_brackets_moves_no_field() {
        let stat = "7 (a) b (c) S 1 2 3 4 5 6 7 8 9 10 11 12 13";
        assert_eq!(fields(stat).get(UTIME), Some(&"11"));
    }

    #[test]
    fn this_process_has_memory_threads_and_files() {
        let seen = Process::sample();
        assert!(seen.resident.is_some_and(|bytes| bytes > 1 << 20), "{seen:?}");
        assert!(seen.threads.is_some_and(|threads| threads >= 1), "{seen:?}");
        assert!(seen.open_files <= seen.max_files && seen.open_files > Some(2), "{seen:?}");
        assert!(seen.cpu.is_some() && seen.started.is_some_and(|at| at > 1e9), "{seen:?}");
    }
}
