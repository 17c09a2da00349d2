//! The file and memory calls that differ between Linux and other systems. Most implement the method
//! of the same name of `Disk` or `DiskFile`, which documents them.

mod boot_id;
#[cfg_attr(all(target_os = "linux", not(ottla_posix)), path = "linux.rs")]
#[cfg_attr(any(not(target_os = "linux"), ottla_posix), path = "posix.rs")]
mod imp;
mod mapped;

pub(crate) use boot_id::boot_id;
pub(crate) use imp::{
    HUGE_PAGES, RELEASE_PAGES, advise_huge_pages, dirty_allowance, evict, is_resident,
    no_read_ahead, overwrites_in_place, read_direct, reserve, skip_access_times, sync_file_system,
    syncs_file_system, thread_sleeps, will_need, write_back,
};
pub(crate) use mapped::Mapping;
