//! Pre-faults memory before a measurement.
//!
//! A virtual machine returns unused memory to its host and faults it back in page by page. That
//! takes a microsecond or more per page, ten times as long as appending to the page. Without
//! pre-faulting, the broker that is measured first would take these page faults, and the next
//! broker would find the memory ready.

use std::fs;

use memmap2::MmapMut;

/// The size of each mapping.
const CHUNK: usize = 64 << 20;
/// The distance between touched bytes: no more than one page.
const STRIDE: usize = 4096;

/// Writes to every page of `megabytes` of memory, at most a third of what is available. Then frees
/// the memory, so that the page cache gets pages already backed by the VM host for the broker's
/// appends.
///
/// The memory is mapped and unmapped directly, because an allocator would retain it for a while and
/// make it unavailable during the benchmark.
pub(crate) fn touch(megabytes: u64) {
    let wanted = megabytes.min(available_mb() / 3) << 20;
    let chunks = usize::try_from(wanted).unwrap_or(0) / CHUNK;
    let mut held = Vec::with_capacity(chunks);
    for _ in 0..chunks {
        // best effort: if the mapping fails, the remaining page faults happen during the benchmark
        let Ok(mut chunk) = MmapMut::map_anon(CHUNK) else { break };
        for byte in chunk.iter_mut().step_by(STRIDE) {
            *byte = 1;
        }
        held.push(chunk);
    }
}

fn available_mb() -> u64 {
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix("MemAvailable:"));
    let kib = line.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or(0) / 1024
}

#[cfg(all(target_os = "linux", not(ottla_posix)))]
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn touched_memory_is_released() {
        let resident = || crate::usage::Memory::of(std::process::id()).unwrap().resident;
        assert!(available_mb() > 0);
        let before = resident();
        touch(1024);
        let kept = resident().saturating_sub(before);
        // leave slack for tests that run concurrently
        assert!(kept < 256 << 20, "{kept} bytes are still held");
    }
}
