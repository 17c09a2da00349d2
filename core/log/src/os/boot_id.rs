//! The kernel's boot id, for which POSIX has no call.

pub(crate) fn boot_id() -> Option<String> {
    Some(read()?.trim().to_owned()).filter(|id| !id.is_empty())
}

#[cfg(not(target_vendor = "apple"))]
fn read() -> Option<String> {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()
}

#[cfg(target_vendor = "apple")]
#[expect(unsafe_code, reason = "rustix has no sysctl; argued at the block")]
fn read() -> Option<String> {
    let name = c"kern.bootsessionuuid".as_ptr();
    let mut id = [0_u8; 64];
    let mut len = id.len();
    // SAFETY: the name ends in NUL, the call writes at most `len` bytes, and it sets no value.
    let result = unsafe {
        libc::sysctlbyname(name, id.as_mut_ptr().cast(), &raw mut len, std::ptr::null_mut(), 0)
    };
    let id = std::ffi::CStr::from_bytes_until_nul(&id).ok()?.to_str().ok()?;
    (result == 0).then(|| id.to_owned())
}
