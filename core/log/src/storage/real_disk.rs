//! The operating system's file system.
#![expect(
    clippy::disallowed_methods,
    reason = "this file is the sanctioned wrapper around std::fs"
)]

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::io::Errno;

use super::dir::has_segments;
use super::names::{DirKind, JOURNAL, METADATA_LOG_DIR, classify_dir};
use super::shortage::retry_on_shortage;
use super::{
    DirEntry, DirLock, Disk, DiskFile, DiskSpace, FileStat, MappedWords, OpenMode, links, lock_file,
};
use crate::os;

/// The maximum number of slices passed to one `pwritev`.
const MAX_SLICES: usize = 64;

/// Long writes are split into chunks that end at multiples of this size.
///
/// A file system with large folios sizes a new folio by the remaining length of the write, and much
/// of its work is per folio: on ext4, a megabyte takes 0.5 ms in chunks of 16 KiB and 0.3 ms in
/// chunks of this size. Larger folios save no more. They need larger free blocks of memory, which
/// the host of a VM is more likely to have reclaimed and must then fault back in page by page.
const WRITE_CHUNK: usize = 256 * 1024;

/// The permissions of a file's group and of other users.
const NON_OWNER_ACCESS: u32 = 0o077;

/// The permissions of users outside a file's group. The group keeps its own, because Kubernetes
/// gives a volume to a pod through them (`fsGroup`).
const OTHERS_ACCESS: u32 = 0o007;

/// The mode bit of a directory that all users share, such as `/tmp`.
const STICKY: u32 = 0o1000;

/// The table of file systems mounted at boot.
const FSTAB: &str = "/etc/fstab";

/// Linux's table of the current mounts, in the same format.
const MOUNTS: &str = "/proc/self/mounts";

/// The unit in which `stat` counts a file's blocks.
const STAT_BLOCK_BYTES: u64 = 512;

/// One line of a mount table.
struct Mount {
    point: PathBuf,
    /// Whether it is persistent and mounted automatically.
    is_expected: bool,
}

fn mounts(table: &str) -> impl Iterator<Item = Mount> {
    table.lines().filter(|line| !line.trim_start().starts_with('#')).filter_map(|line| {
        let mut fields = line.split_whitespace().skip(1);
        let (point, kind, options) = (fields.next()?, fields.next()?, fields.next().unwrap_or(""));
        let asked_for = options.split(',').any(|option| option == "noauto");
        // fstab escapes a space in a path as its octal code.
        let point = PathBuf::from(point.replace("\\040", " "));
        point.is_absolute().then_some(Mount { point, is_expected: !asked_for && kind != "tmpfs" })
    })
}

/// The mount point in `fstab` that is to hold `path`, if the table of the `current` mounts has
/// nothing at or below it that does. Links are resolved first, because they decide where files go.
fn missing_mount(path: &Path, fstab: &str, current: &str) -> Option<PathBuf> {
    let written = std::path::absolute(path).ok()?;
    let real = RealDisk.real_path(path).ok()?;
    // The device numbers work without that table, but show no bind mount within a file system.
    let mounted = mounts(current).map(|it| it.point).chain(RealDisk.mounted_at(path));
    let mounted: Vec<PathBuf> = mounted.filter(|point| real.starts_with(point)).collect();
    mounts(fstab).filter(|it| it.is_expected).map(|it| it.point).find(|point| {
        // An unrelated mount point is not resolved, because that may wait for a dead file server.
        let resolved = written.starts_with(point).then(|| RealDisk.real_path(point).ok());
        let point = resolved.flatten().unwrap_or_else(|| point.clone());
        real.starts_with(&point) && !mounted.iter().any(|it| it.starts_with(&point))
    })
}

/// A file's time in milliseconds since the Unix epoch, if it has one.
fn epoch_ms(time: io::Result<SystemTime>) -> Option<i64> {
    i64::try_from(time.ok()?.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
}

/// Clears the permission bits `access` of `path`, and keeps all others, such as setgid.
fn revoke(path: &Path, access: u32) -> io::Result<()> {
    match fs::metadata(path)?.mode() {
        mode if mode & access == 0 => Ok(()),
        mode => fs::set_permissions(path, fs::Permissions::from_mode(mode & !access)),
    }
}

/// Whether an entry of a log directory is a directory that neither a broker nor the file system
/// has made. With `log.dirs=/var/lib`, closing the whole would lock other programs out.
fn is_of_another_program(entry: &DirEntry) -> bool {
    let is_known = |start| entry.name.starts_with(start);
    entry.is_dir
        && matches!(classify_dir(&entry.name), DirKind::Other)
        && ![".", "lost+found", "ottla.", METADATA_LOG_DIR].into_iter().any(is_known)
}

/// The operating system's file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

#[derive(Debug)]
struct RealFile(File);

impl Disk for RealDisk {
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        fs::create_dir_all(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        let listing = retry_on_shortage(|| fs::read_dir(dir));
        for entry in listing.map_err(|error| links::explain(dir, error))? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            // A file may vanish between listing the directory and reading the file's metadata,
            // because another thread deletes old segments.
            let metadata = match links::metadata(&entry, &name) {
                Ok(metadata) => metadata,
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            entries.push(DirEntry { name, is_dir: metadata.is_dir(), len: metadata.len() });
        }
        Ok(entries)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true);
        // The metadata has the passwords and keys among the dynamic settings, and SCRAM's hashes.
        let is_secret = path.parent().is_some_and(|dir| dir.ends_with(METADATA_LOG_DIR));
        options.mode(0o666 & !if is_secret { NON_OWNER_ACCESS } else { OTHERS_ACCESS });
        match mode {
            OpenMode::Read => {}
            OpenMode::Write => {
                options.write(true);
            }
            OpenMode::Create => {
                options.write(true).create(true).truncate(false);
            }
            OpenMode::Truncate => {
                options.write(true).create(true).truncate(true);
            }
        }
        let file = retry_on_shortage(|| options.open(path));
        let file = file.map_err(|error| links::explain(path, error))?;
        if !matches!(mode, OpenMode::Read) {
            os::skip_access_times(&file);
        }
        Ok(Arc::new(RealFile(file)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        links::warn_if_target_stays(path);
        fs::remove_file(path)
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        links::warn_if_target_stays(dir);
        retry_on_shortage(|| fs::remove_dir_all(dir))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        // The parent of a single-component path is the empty path.
        let dir = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
        retry_on_shortage(|| File::open(dir))?.sync_all()
    }

    fn restrict_to_owner(&self, dir: &Path) -> io::Result<()> {
        let files = self.list(dir)?.into_iter().map(|entry| dir.join(entry.name));
        let mut paths = std::iter::once(dir.to_owned()).chain(files);
        paths.try_for_each(|path| revoke(&path, NON_OWNER_ACCESS))
    }

    fn close_to_others(&self, dir: &Path) -> io::Result<()> {
        let mode = fs::metadata(dir)?.mode();
        if mode & OTHERS_ACCESS == 0 {
            return Ok(());
        }
        let entries = self.list(dir)?;
        let is_shared = mode & STICKY != 0 || entries.iter().any(is_of_another_program);
        if !is_shared && revoke(dir, OTHERS_ACCESS).is_ok() {
            return Ok(());
        }
        let logs = entries.iter().filter(|entry| match entry.is_dir {
            true => has_segments(self, &dir.join(&entry.name)).unwrap_or(false),
            false => entry.name == JOURNAL,
        });
        // One failure does not leave the other logs open.
        let closed: Vec<_> = logs.map(|it| revoke(&dir.join(&it.name), OTHERS_ACCESS)).collect();
        closed.into_iter().collect()
    }

    fn boot_id(&self) -> Option<String> {
        os::boot_id()
    }

    fn real_path(&self, path: &Path) -> io::Result<PathBuf> {
        let path = std::path::absolute(path)?;
        let resolved = path.ancestors().find_map(|existing| {
            let mut real = fs::canonicalize(existing).ok()?;
            real.extend(path.strip_prefix(existing).ok()?);
            Some(real)
        });
        Ok(resolved.unwrap_or(path))
    }

    fn mounted_at(&self, path: &Path) -> Option<PathBuf> {
        let absolute = std::path::absolute(path).ok()?;
        let mut there = absolute.ancestors().find_map(|path| fs::canonicalize(path).ok())?;
        let device = |path: &Path| fs::metadata(path).map(|metadata| metadata.dev()).ok();
        let own = device(&there)?;
        while let Some(parent) = there.parent().filter(|parent| device(parent) == Some(own)) {
            there = parent.to_owned();
        }
        Some(there)
    }

    fn awaits_mount(&self, path: &Path) -> Option<PathBuf> {
        let fstab = fs::read_to_string(FSTAB).ok()?;
        let current = fs::read(MOUNTS).unwrap_or_default();
        missing_mount(path, &fstab, &String::from_utf8_lossy(&current))
    }

    fn syncs_file_system(&self) -> bool {
        os::syncs_file_system()
    }

    fn space(&self, path: &Path) -> Option<DiskSpace> {
        let volume = rustix::fs::statvfs(path).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(volume.f_frsize);
        let space = DiskSpace { free: bytes(volume.f_bavail), total: bytes(volume.f_blocks) };
        // A pseudo file system reports no blocks.
        (space.total > 0).then_some(space)
    }

    fn dirty_allowance(&self) -> u64 {
        os::dirty_allowance()
    }

    fn thread_sleeps(&self) -> Option<u64> {
        os::thread_sleeps()
    }

    fn stat(&self, path: &Path) -> io::Result<Option<FileStat>> {
        let metadata = match fs::metadata(path).map_err(|error| links::explain(path, error)) {
            Ok(metadata) => metadata,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let modified_ms = epoch_ms(metadata.modified()).unwrap_or(0);
        let created_ms = epoch_ms(metadata.created()).filter(|ms| *ms > 0).unwrap_or(modified_ms);
        Ok(Some(FileStat {
            len: metadata.len(),
            allocated: metadata.blocks().saturating_mul(STAT_BLOCK_BYTES),
            created_ms: created_ms.min(modified_ms),
            modified_ms,
            is_dir: metadata.is_dir(),
        }))
    }

    fn file_identity(&self, path: &Path) -> Option<u64> {
        let metadata = fs::metadata(path).ok()?;
        // The birth time is preferred: a copy often reuses the inode of the file that it replaces.
        let born = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let born_ns = born.and_then(|age| u64::try_from(age.as_nanos()).ok());
        Some(born_ns.filter(|ns| *ns > 0).unwrap_or_else(|| metadata.ino()))
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn DirLock>>> {
        lock_file::take(path)
    }
}

impl DiskFile for RealFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let mut read = 0;
        while let Some(rest) = buf.get_mut(read..).filter(|rest| !rest.is_empty()) {
            match self.0.read_at(rest, position + read as u64) {
                Ok(0) => break,
                Ok(count) => read += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(read)
    }

    fn write_at(&self, bufs: &[IoSlice<'_>], mut position: u64) -> io::Result<()> {
        for bufs in bufs.chunks(MAX_SLICES) {
            let (mut done, total) = (0, bufs.iter().map(|buf| buf.len()).sum());
            while done < total {
                let written = match chunk_len_at(position, total - done) {
                    length if length == total => rustix::io::pwritev(&self.0, bufs, position),
                    length => write_range(&self.0, bufs, done..done + length, position),
                };
                let written = match written {
                    Ok(0) => return Err(io::Error::from(io::ErrorKind::WriteZero)),
                    Ok(written) => written,
                    Err(Errno::INTR) => continue,
                    Err(error) => return Err(error.into()),
                };
                position += written as u64;
                done += written;
            }
        }
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn reserve(&self, from: u64, len: u64) -> io::Result<()> {
        os::reserve(&self.0, from, len)
    }

    fn write_back(&self, from: u64, len: u64) -> io::Result<()> {
        os::write_back(self.0.as_fd(), from, len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        Some(self.0.as_fd())
    }

    fn is_resident(&self, position: u64) -> bool {
        os::is_resident(&self.0, position)
    }

    fn read_direct(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        os::read_direct(&self.0, buf, position)
    }

    fn no_read_ahead(&self) {
        os::no_read_ahead(&self.0);
    }

    fn evict(&self) {
        os::evict(&self.0);
    }

    fn will_need(&self, position: u64, len: u64) {
        os::will_need(&self.0, position, len);
    }

    fn map_words(&self, position: u64, len: usize) -> io::Result<Arc<dyn MappedWords>> {
        Ok(match os::overwrites_in_place(&self.0) {
            true => Arc::new(os::Mapping::new(&self.0, position, len)?),
            false => Arc::new(WrittenWords { file: self.0.try_clone()?, position }),
        })
    }
}

/// Stands in for a mapping where a store could end the process.
#[derive(Debug)]
struct WrittenWords {
    file: File,
    position: u64,
}

impl MappedWords for WrittenWords {
    fn store(&self, index: usize, value: u64) {
        let position = self.position + (index * size_of::<u64>()) as u64;
        // The next write to a log reports a full or failed disk.
        drop(self.file.write_all_at(&value.to_le_bytes(), position));
    }
}

impl MappedWords for os::Mapping {
    fn store(&self, index: usize, value: u64) {
        self.store(index, value);
    }
}

/// How many of `remaining` bytes to write at `position` with one call.
fn chunk_len_at(position: u64, remaining: usize) -> usize {
    let into = usize::try_from(position % WRITE_CHUNK as u64).unwrap_or(0);
    if remaining < 2 * WRITE_CHUNK { remaining } else { WRITE_CHUNK - into }
}

/// Writes `range` of the concatenation of at most [`MAX_SLICES`] buffers with one call.
fn write_range(
    file: &File,
    bufs: &[IoSlice<'_>],
    range: Range<usize>,
    position: u64,
) -> Result<usize, Errno> {
    let mut start = 0;
    let parts = bufs.iter().filter_map(|buf| {
        let from = range.start.saturating_sub(start);
        let to = range.end.saturating_sub(start).min(buf.len());
        start += buf.len();
        buf.get(from..to).filter(|part| !part.is_empty())
    });
    let (mut slices, mut count) = ([IoSlice::new(&[]); MAX_SLICES], 0);
    for (slice, part) in slices.iter_mut().zip(parts) {
        *slice = IoSlice::new(part);
        count += 1;
    }
    rustix::io::pwritev(file, slices.get(..count).unwrap_or_default(), position)
}

#[cfg(test)]
#[path = "real_disk_tests.rs"]
mod tests;
