//! Releases the pages of the executable that were needed only at startup.
#![expect(unsafe_code, reason = "dropping mapped pages is unsafe by nature; argued at the block")]

use std::ops::Range;
use std::{fs, io};

use rustix::mm::{Advice, madvise};

/// Drops the executable's code pages from resident memory. Code that is still in use is faulted
/// back in from the page cache, 64 KiB at a time. Most of the code (command line, settings, log
/// recovery) runs only at startup and stays out, which about halves the memory of a mostly idle
/// broker.
pub(crate) fn release_code_pages() {
    if let Err(error) = unmap_code() {
        // A failure is harmless: it only leaves the process's reported memory usage higher.
        tracing::debug!(%error, "cannot unmap the code pages");
    }
}

fn unmap_code() -> io::Result<()> {
    let program = fs::read_link("/proc/self/exe")?;
    let maps = fs::read_to_string("/proc/self/maps")?;
    let own = maps.lines().filter_map(|line| code_range(line, program.to_str()?));
    for range in own {
        let start = std::ptr::with_exposed_provenance_mut(range.start);
        // SAFETY: the range is a non-writable mapping of this program's file, so each page still
        // equals the file's content and is read from the file again when any thread next touches
        // it.
        unsafe { madvise(start, range.len(), Advice::LinuxDontNeed)? };
    }
    Ok(())
}

/// Returns the address range of a `/proc/self/maps` line if it maps this program's code.
fn code_range(line: &str, program: &str) -> Option<Range<usize>> {
    let mut fields = line.split_ascii_whitespace();
    let (from, to) = fields.next()?.split_once('-')?;
    let code = fields.next()? == "r-xp" && line.ends_with(program);
    let address = |text| usize::from_str_radix(text, 16).ok();
    code.then_some(address(from)?..address(to)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_programs_own_code_is_unmapped() {
        let line = "5600f0000000-5600f0003000 r-xp 0001e000 fe:00 42   /opt/ottla";
        assert_eq!(code_range(line, "/opt/ottla"), Some(0x5600_f000_0000..0x5600_f000_3000));
        assert_eq!(code_range(line, "/lib/libc.so.6"), None);
        // A read-only, non-executable mapping must be left alone: it can hold relocated data, which
        // dropping its pages would lose.
        assert_eq!(code_range(&line.replace("r-xp", "r--p"), "/opt/ottla"), None);
        assert_eq!(code_range("nonsense", "nonsense"), None);
    }

    #[test]
    fn the_code_runs_on() {
        unmap_code().unwrap();
        assert!(unmap_code().is_ok());
    }
}
