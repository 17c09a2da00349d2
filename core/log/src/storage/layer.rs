//! Disk wrappers that intercept some calls to an inner disk.

use std::fmt;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::{DirEntry, DirLock, Disk, DiskFile, DiskSpace, FileStat, MappedWords, OpenMode};

/// A call to a disk.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum DiskCall<'a> {
    /// [`Disk::create_dir_all`].
    CreateDir(&'a Path),
    /// [`Disk::list`].
    List(&'a Path),
    /// [`Disk::open`].
    Open(&'a Path, OpenMode),
    /// [`Disk::rename`], from the first path to the second.
    Rename(&'a Path, &'a Path),
    /// [`Disk::remove_file`].
    RemoveFile(&'a Path),
    /// [`Disk::remove_dir_all`].
    RemoveDir(&'a Path),
    /// [`Disk::sync_dir`].
    SyncDir(&'a Path),
    /// [`Disk::stat`].
    Stat(&'a Path),
    /// [`Disk::lock`].
    Lock(&'a Path),
}

impl<'a> DiskCall<'a> {
    /// The path that the call operates on; for a rename, the old path.
    #[must_use]
    pub fn path(&self) -> &'a Path {
        match *self {
            Self::CreateDir(path)
            | Self::List(path)
            | Self::Open(path, _)
            | Self::Rename(path, _)
            | Self::RemoveFile(path)
            | Self::RemoveDir(path)
            | Self::SyncDir(path)
            | Self::Stat(path)
            | Self::Lock(path) => path,
        }
    }
}

/// A call to an open file.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum FileCall<'a> {
    /// [`DiskFile::read_at`], with the position and the number of bytes.
    Read(u64, usize),
    /// [`DiskFile::write_at`], with the bytes and their position.
    Write(&'a [IoSlice<'a>], u64),
    /// [`DiskFile::len`].
    Len,
    /// [`DiskFile::set_len`].
    SetLen(u64),
    /// [`DiskFile::write_back`].
    WriteBack,
    /// [`DiskFile::sync_data`].
    Sync,
}

/// A wrapper around another disk. Each call reaches the layer first and then the inner disk.
pub trait DiskLayer: Clone + fmt::Debug + Send + Sync + 'static {
    /// The wrapped disk.
    fn inner(&self) -> &dyn Disk;

    /// A hook that runs before each call. If it fails, the inner disk is not called.
    ///
    /// # Errors
    /// The error that the call is to fail with.
    fn before(&self, call: DiskCall<'_>) -> io::Result<()> {
        let _ = call;
        Ok(())
    }

    /// Like [`Self::before`], for a call to a file. Receives the path and the inner disk's file.
    ///
    /// # Errors
    /// The error that the call is to fail with.
    fn before_file(&self, path: &Path, file: &dyn DiskFile, call: FileCall<'_>) -> io::Result<()> {
        let _ = (path, file, call);
        Ok(())
    }

    /// Whether to retry a failed call to the inner disk that was to write `bytes`. Syncs are never
    /// retried.
    fn should_retry(&self, error: &io::Error, bytes: usize) -> bool {
        let _ = (error, bytes);
        false
    }

    /// [`Disk::space`].
    fn space(&self, path: &Path) -> Option<DiskSpace> {
        self.inner().space(path)
    }

    /// [`Disk::syncs_file_system`].
    fn syncs_file_system(&self) -> bool {
        false
    }

    /// Whether syncs are forwarded to the inner disk.
    fn syncs(&self) -> bool {
        true
    }

    /// [`Disk::dirty_allowance`].
    fn dirty_allowance(&self) -> u64 {
        u64::MAX
    }

    /// [`Disk::scaled`].
    fn scaled(&self, threshold: u64) -> u64 {
        self.inner().scaled(threshold)
    }
}

/// Runs `call`, a disk operation that writes `bytes` bytes, and repeats it after each error for
/// which `layer.should_retry` returns true.
fn with_retries<T>(
    layer: &impl DiskLayer,
    bytes: usize,
    call: impl Fn() -> io::Result<T>,
) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if layer.should_retry(&error, bytes) => {}
            result => return result,
        }
    }
}

impl<T: DiskLayer> Disk for T {
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.before(DiskCall::CreateDir(dir))?;
        with_retries(self, 0, || self.inner().create_dir_all(dir))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.before(DiskCall::List(dir))?;
        self.inner().list(dir)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.before(DiskCall::Open(path, mode))?;
        let file = with_retries(self, 0, || self.inner().open(path, mode))?;
        Ok(Arc::new(LayerFile { file, path: path.into(), layer: self.clone() }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.before(DiskCall::Rename(from, to))?;
        with_retries(self, 0, || self.inner().rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.before(DiskCall::RemoveFile(path))?;
        with_retries(self, 0, || self.inner().remove_file(path))
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.before(DiskCall::RemoveDir(dir))?;
        with_retries(self, 0, || self.inner().remove_dir_all(dir))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.before(DiskCall::SyncDir(dir))?;
        if self.syncs() { self.inner().sync_dir(dir) } else { Ok(()) }
    }

    fn stat(&self, path: &Path) -> io::Result<Option<FileStat>> {
        self.before(DiskCall::Stat(path))?;
        self.inner().stat(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn DirLock>>> {
        self.before(DiskCall::Lock(path))?;
        self.inner().lock(path)
    }

    fn restrict_to_owner(&self, dir: &Path) -> io::Result<()> {
        self.inner().restrict_to_owner(dir)
    }

    fn close_to_others(&self, dir: &Path) -> io::Result<()> {
        self.inner().close_to_others(dir)
    }

    fn boot_id(&self) -> Option<String> {
        self.inner().boot_id()
    }

    fn file_identity(&self, path: &Path) -> Option<u64> {
        self.inner().file_identity(path)
    }

    fn real_path(&self, path: &Path) -> io::Result<PathBuf> {
        self.inner().real_path(path)
    }

    fn mounted_at(&self, path: &Path) -> Option<PathBuf> {
        self.inner().mounted_at(path)
    }

    fn awaits_mount(&self, path: &Path) -> Option<PathBuf> {
        self.inner().awaits_mount(path)
    }

    fn space(&self, path: &Path) -> Option<DiskSpace> {
        DiskLayer::space(self, path)
    }

    fn is_durable(&self) -> bool {
        self.syncs()
    }

    fn syncs_file_system(&self) -> bool {
        DiskLayer::syncs_file_system(self)
    }

    fn dirty_allowance(&self) -> u64 {
        DiskLayer::dirty_allowance(self)
    }

    fn scaled(&self, threshold: u64) -> u64 {
        DiskLayer::scaled(self, threshold)
    }

    fn thread_sleeps(&self) -> Option<u64> {
        self.inner().thread_sleeps()
    }
}

#[derive(Debug)]
struct LayerFile<T> {
    file: Arc<dyn DiskFile>,
    path: Box<Path>,
    layer: T,
}

impl<T: DiskLayer> LayerFile<T> {
    fn before(&self, call: FileCall<'_>) -> io::Result<()> {
        self.layer.before_file(&self.path, &*self.file, call)
    }
}

impl<T: DiskLayer> DiskFile for LayerFile<T> {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.before(FileCall::Read(position, buf.len()))?;
        self.file.read_at(buf, position)
    }

    fn write_at(&self, bufs: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.before(FileCall::Write(bufs, position))?;
        let bytes = bufs.iter().map(|buf| buf.len()).sum();
        with_retries(&self.layer, bytes, || self.file.write_at(bufs, position))
    }

    fn len(&self) -> io::Result<u64> {
        self.before(FileCall::Len)?;
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.before(FileCall::SetLen(len))?;
        with_retries(&self.layer, 0, || self.file.set_len(len))
    }

    fn reserve(&self, from: u64, len: u64) -> io::Result<()> {
        self.file.reserve(from, len)
    }

    fn write_back(&self, from: u64, len: u64) -> io::Result<()> {
        self.before(FileCall::WriteBack)?;
        if self.layer.syncs() { self.file.write_back(from, len) } else { Ok(()) }
    }

    fn sync_data(&self) -> io::Result<()> {
        self.before(FileCall::Sync)?;
        if self.layer.syncs() { self.file.sync_data() } else { Ok(()) }
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.file.fd()
    }

    fn is_resident(&self, position: u64) -> bool {
        self.file.is_resident(position)
    }

    fn no_read_ahead(&self) {
        self.file.no_read_ahead();
    }

    fn read_direct(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.before(FileCall::Read(position, buf.len()))?;
        self.file.read_direct(buf, position)
    }

    fn held(&self, position: u64, len: usize) -> Option<Bytes> {
        self.file.held(position, len)
    }

    fn evict(&self) {
        self.file.evict();
    }

    fn will_need(&self, position: u64, len: u64) {
        self.file.will_need(position, len);
    }

    fn map_words(&self, position: u64, len: usize) -> io::Result<Arc<dyn MappedWords>> {
        self.file.map_words(position, len)
    }
}
