//! Follows the files that match a pattern through rotations.
//!
//! The rotated forms of a file, such as `access.log.1`, are followed too, so one that is not known
//! has been written since the last scan and is read whole. Only at the very first scan are they
//! history. A mark whose file is gone or truncated moves to the file that now holds its content.
//!
//! The same holds for archives: the offsets list those that are done with. Any other is either made
//! of a file that is still open, or is unpacked and then counts as a new rotated file.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use glob::{MatchOptions, Pattern};
use serde_json::{Value as Json, json};
use tokio::time::Instant;

use super::archive::{Archive, is_archive};
use super::cursor::{Mark, Next, is_utf16, open};
use super::rotation::{log_of, originals, pattern};
use crate::{Config, Error, ErrorKind, Result};

const MAX_FILES: usize = 10_000;
/// How long a file that was deleted or moved away stays open after its last line.
const LINGER: Duration = Duration::from_secs(60);
/// How long a rotated file is quiet before its last line counts without a line feed.
const SETTLE: Duration = Duration::from_secs(5);
/// How long bytes wait for their line feed before the status says so.
pub(super) const UNENDED_WARNING: Duration = Duration::from_secs(10);

/// A device and an inode.
type FileId = (u64, u64);

#[derive(Default, PartialEq)]
struct Listing {
    plain: BTreeMap<FileId, PathBuf>,
    archives: BTreeMap<Archive, PathBuf>,
    /// The rotated files that were written to lately, after their archives were made.
    overwritten: BTreeSet<FileId>,
    /// The directories that cannot be listed.
    unreadable: BTreeMap<PathBuf, Error>,
}

/// Where the lines of an archive are.
enum Content {
    /// In a temporary file that is not followed yet.
    Unpacked(File),
    /// In a followed file that may have unread ones.
    Followed(FileId),
    /// They are read, or history.
    Done,
}

pub(super) struct Followed {
    pub(super) path: PathBuf,
    pub(super) mark: Mark,
    file: File,
    /// Whether it has the name under which lines are written.
    is_live: bool,
    /// When it was last read or renamed.
    active_at: Instant,
    /// When it stopped fitting its mark, if no scan has succeeded since.
    rewritten_at: Option<Instant>,
    /// Since when the bytes after the mark have lacked a line feed.
    unended_since: Option<Instant>,
}

impl Followed {
    fn new(path: PathBuf, file: File) -> Self {
        Self {
            path,
            mark: Mark::default(),
            file,
            is_live: false,
            active_at: Instant::now(),
            rewritten_at: None,
            unended_since: None,
        }
    }

    fn is_behind(&self) -> bool {
        self.file.metadata().is_ok_and(|it| it.len() > self.mark.position) && !self.is_utf16()
    }

    fn is_utf16(&self) -> bool {
        self.mark.position == 0 && is_utf16(&self.file)
    }

    fn warning(&self, now: Instant) -> Option<String> {
        let path = self.path.display();
        if self.is_utf16() {
            return Some(format!("{path} is not read, because it is UTF-16: convert it to UTF-8"));
        }
        (now >= self.unended_since? + UNENDED_WARNING && self.is_behind()).then(|| {
            format!("{path}: the bytes from {} on wait for a line feed", self.mark.position)
        })
    }

    pub(super) fn next(&mut self) -> Result<Next> {
        let next =
            self.mark.advance(&self.file, !self.is_live && self.active_at.elapsed() > SETTLE);
        let next = next.map_err(|error| Error::from(error).within(self.path.display()))?;
        if !matches!(next, Next::End) {
            self.active_at = Instant::now();
            self.unended_since = None;
        } else if self.is_behind() {
            self.unended_since.get_or_insert_with(Instant::now);
        }
        Ok(next)
    }
}

/// A mark without a file.
struct Orphan {
    path: PathBuf,
    mark: Mark,
    was_live: bool,
}

impl Orphan {
    /// Whether lines may follow the mark.
    fn may_be_behind(&self) -> bool {
        self.was_live || self.mark.behind
    }
}

pub(super) struct Tail<'a> {
    config: &'a Config,
    pattern: Pattern,
    pub(super) files: BTreeMap<FileId, Followed>,
    orphans: Vec<Orphan>,
    archives: BTreeMap<Archive, Content>,
    is_first_scan: bool,
    /// The offsets as the runtime has them, by the text of their partitions.
    saved: BTreeMap<String, Mark>,
    /// The last file that has vanished before it was known to be read to its end.
    pub(super) lost: Option<PathBuf>,
    /// The files and directories that the last scan could not open.
    unreadable: BTreeMap<PathBuf, Error>,
}

fn id_of(path: &Path) -> Option<FileId> {
    path.metadata()
        .ok()
        .filter(|it| it.is_file() && !is_archive(path))
        .map(|it| (it.dev(), it.ino()))
}

/// Whether `plain` was changed after `archive`, and within [`LINGER`].
fn has_just_outlived(plain: &Path, archive: &Path) -> bool {
    let modified = |path: &Path| path.metadata().and_then(|it| it.modified()).ok();
    modified(plain).zip(modified(archive)).is_some_and(|(plain, archive)| {
        plain > archive && plain.elapsed().unwrap_or_default() < LINGER
    })
}

/// Whether the file was changed within [`SETTLE`].
fn is_fresh(path: &Path) -> bool {
    let modified = path.metadata().and_then(|it| it.modified());
    modified.is_ok_and(|it| it.elapsed().is_ok_and(|age| age < SETTLE))
}

fn id_of_open(file: &File) -> Result<FileId> {
    Ok(file.metadata().map(|it| (it.dev(), it.ino()))?)
}

impl<'a> Tail<'a> {
    pub(super) fn new<'o>(
        config: &'a Config,
        offsets: impl Iterator<Item = (Json, &'o Json)>,
    ) -> Result<Self> {
        let mut tail = Self {
            config,
            pattern: pattern(config)?,
            files: BTreeMap::new(),
            orphans: Vec::new(),
            archives: BTreeMap::new(),
            is_first_scan: true,
            saved: BTreeMap::new(),
            lost: None,
            unreadable: BTreeMap::new(),
        };
        for (partition, offset) in offsets {
            let path = PathBuf::from(
                partition["filename"].as_str().unwrap_or_default().trim_start_matches("./"),
            );
            if let Ok(archive) = serde_json::from_value::<Archive>(partition.clone()) {
                tail.is_first_scan &= !tail.covers(&archive.log);
                tail.saved.insert(partition.to_string(), Mark::default());
                tail.archives.insert(archive, Content::Done);
            } else if partition == tail.waiting() {
                tail.is_first_scan = false;
                tail.saved.insert(partition.to_string(), Mark::default());
            } else if tail.covers(&path) {
                let invalid = |error| Error::fatal(format!("the offset of {partition}: {error}"));
                let mark: Mark = serde_json::from_value(offset.clone()).map_err(invalid)?;
                tail.is_first_scan &= mark.inode.is_none();
                tail.saved.insert(partition.to_string(), mark);
                tail.orphans.push(Orphan { path, mark, was_live: partition["inode"].is_null() });
            }
        }
        Ok(tail)
    }

    /// The partition that records a scan without files: none that appears later is history.
    fn waiting(&self) -> Json {
        json!({"waits_for": self.pattern.as_str()})
    }

    fn matches(&self, path: &Path) -> bool {
        let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
        self.pattern.matches_path_with(path, options)
    }

    fn covers(&self, path: &Path) -> bool {
        self.matches(path) || originals(path).any(|it| self.matches(&it))
    }

    fn list(&self) -> Result<Listing> {
        let wide = format!("{}*", self.pattern.as_str().trim_end_matches('*'));
        let mut listing = Listing::default();
        for path in glob::glob(&wide).map_err(Error::fatal)? {
            let path = match path {
                Ok(path) => path,
                Err(failure) => {
                    let error = Error::retriable(failure.error()).within(failure.path().display());
                    listing.unreadable.insert(failure.path().to_owned(), error);
                    continue;
                }
            };
            let plain = path.with_extension("");
            if !is_archive(&path) && self.covers(&path) {
                listing.plain.extend(id_of(&path).map(|id| (id, path)));
            } else if is_archive(&path)
                && self.covers(&plain)
                && let Some(archive) = Archive::new(&path, &log_of(&plain))
            {
                // A compressor deletes the plain file when it has finished.
                if self.archives.contains_key(&archive) || !plain.exists() {
                    listing.archives.insert(archive, path);
                } else if originals(&plain).any(|it| self.matches(&it))
                    && has_just_outlived(&plain, &path)
                {
                    listing.overwritten.extend(id_of(&plain));
                }
            }
            if listing.plain.len() > MAX_FILES {
                return Err(Error::fatal(format!("file: more than {MAX_FILES} files match")));
            }
        }
        Ok(listing)
    }

    /// Opens a listed file; `None` if it has been renamed since.
    fn open(&self, id: FileId, path: &Path) -> Result<Option<Followed>> {
        let file = open(self.config, path, File::options().read(true));
        if id_of(path) != Some(id) {
            return Ok(None);
        }
        Ok(Some(Followed::new(path.to_owned(), file?)))
    }

    /// Notes a file that cannot be opened, so that it does not stop the others.
    fn pass_over(&mut self, path: &Path, error: Error) -> Result<()> {
        if error.kind() != ErrorKind::Retriable {
            return Err(error);
        }
        self.unreadable.insert(path.to_owned(), error);
        Ok(())
    }

    /// Whether the content of an orphan may be in a file that cannot be opened.
    fn may_be_unreadable(&self, orphan: &Orphan) -> bool {
        self.unreadable.keys().any(|path| {
            orphan.path.starts_with(path)
                || id_of(path).is_some_and(|(_, inode)| orphan.mark.inode == Some(inode))
                || (orphan.may_be_behind() && log_of(path) == log_of(&orphan.path))
        })
    }

    /// Why lines are missing or late.
    pub(super) fn warnings(&self, now: Instant) -> Vec<String> {
        let lost = self.lost.iter().map(|path| {
            format!(
                "{} is gone or replaced, and no copy is recognised: its last lines may be missing",
                path.display()
            )
        });
        let unreadable = self.unreadable.values().map(|error| format!("cannot read {error}"));
        lost.chain(unreadable).chain(self.files.values().filter_map(|it| it.warning(now))).collect()
    }

    /// Finds the content of new archives, and adds to `new` what no open file has. False if a
    /// rotation has interfered.
    fn open_archives(
        &mut self,
        listing: &Listing,
        new: &mut BTreeMap<FileId, Followed>,
    ) -> Result<bool> {
        for (archive, path) in &listing.archives {
            if !self.archives.contains_key(archive) {
                let content = match self.locate(archive, path, listing) {
                    Ok(Some(content)) => content,
                    Ok(None) => return Ok(false),
                    Err(error) if open(self.config, path, File::options().read(true)).is_err() => {
                        self.pass_over(&path.with_extension(""), error)?;
                        continue;
                    }
                    Err(error) => return Err(error),
                };
                self.archives.insert(archive.clone(), content);
            }
            if let Some(Content::Unpacked(file)) = self.archives.get(archive) {
                new.insert(
                    id_of_open(file)?,
                    Followed::new(path.with_extension(""), file.try_clone()?),
                );
            }
        }
        Ok(true)
    }

    fn locate(
        &mut self,
        archive: &Archive,
        path: &Path,
        listing: &Listing,
    ) -> Result<Option<Content>> {
        if self.is_first_scan {
            return Ok(Some(Content::Done));
        }
        let is_renamed =
            |it: &&Archive| it.is_same_file(archive) && !listing.archives.contains_key(*it);
        if let Some(former) = self.archives.keys().find(is_renamed).cloned() {
            return Ok(self.archives.remove(&former));
        }
        // The content decides and not the name: Logback turns `app.log` into `app-DATE.0.log.gz`.
        let mut gone = self.files.iter().filter(|(id, _)| !listing.plain.contains_key(id));
        // This spares the usual rotation the unpacking.
        let is_source =
            |it: &Followed| log_of(&it.path) == archive.log && archive.has_time_of(&it.file);
        if let Some((id, _)) = gone.clone().find(|(_, it)| is_source(it)) {
            return Ok(Some(Content::Followed(*id)));
        }
        // A compressor may still be reading a file that it has given a temporary name.
        let may_be_unfinished = is_fresh(path)
            && gone.clone().any(|(_, it)| it.file.metadata().is_ok_and(|it| it.nlink() > 0));
        let file = match archive.unpack(self.config, path) {
            Ok(Some(file)) => file,
            Err(error) if !may_be_unfinished => return Err(error),
            _ => return Ok(None),
        };
        let end = Mark::at_end(&file)?;
        Ok(Some(match gone.find(|(_, it)| end.fits(&it.file).unwrap_or(false)) {
            _ if end.position == 0 => Content::Done,
            Some((id, _)) => Content::Followed(*id),
            None => Content::Unpacked(file),
        }))
    }

    /// Turns the marks of truncated files into orphans, and returns whether there were any.
    fn release_truncated(&mut self) -> Result<bool> {
        let before = self.orphans.len();
        for followed in self.files.values_mut() {
            if !followed.mark.fits(&followed.file)? {
                let (path, mark) = (followed.path.clone(), std::mem::take(&mut followed.mark));
                self.orphans.push(Orphan { path, mark, was_live: followed.is_live });
                followed.rewritten_at = Some(Instant::now());
            }
        }
        Ok(self.orphans.len() > before)
    }

    /// Whether `shred` may be filling a rotated file with random bytes. Its mark then stays an
    /// orphan until the file is gone and its archive is listed.
    fn is_shredding(&self, listing: &Listing) -> bool {
        let is_intact = |id| self.files.get(id).is_some_and(|it| it.mark.position > 0);
        let is_rewritten =
            |it: &Followed| !it.is_live && it.rewritten_at.is_some_and(|at| at.elapsed() < SETTLE);
        (!self.is_first_scan && !listing.overwritten.iter().all(is_intact))
            || self.files.iter().any(|(id, it)| listing.plain.contains_key(id) && is_rewritten(it))
    }

    /// Looks for new, renamed and truncated files. After `false`, all are missing or a rotation
    /// has interfered, and nothing may be read or saved before a scan succeeds.
    pub(super) fn scan(&mut self) -> Result<bool> {
        self.release_truncated()?;
        let listing = self.list()?;
        self.unreadable = listing.unreadable.clone();
        let has_offsets = !self.orphans.is_empty() || !self.archives.is_empty();
        if listing == Listing::default() && self.files.is_empty() && has_offsets {
            // The files may be on another worker, or not mounted yet, so their offsets stay.
            return Ok(false);
        }
        if self.is_shredding(&listing) {
            return Ok(false);
        }
        // What was overwritten and then deleted holds no lines.
        self.files.retain(|_, it| {
            it.rewritten_at.is_none() || it.file.metadata().is_ok_and(|it| it.nlink() > 0)
        });
        // A file from which nothing was read has no identity yet: a copy may be overwriting it.
        let unread = self
            .files
            .extract_if(.., |id, it| it.mark.position == 0 && listing.plain.contains_key(id));
        let unread =
            BTreeMap::from_iter(unread.map(|(id, it)| (id, (it.active_at, it.unended_since))));
        let mut new = BTreeMap::new();
        for (id, path) in &listing.plain {
            if self.files.contains_key(id) {
                continue;
            }
            match self.open(*id, path) {
                Ok(Some(mut followed)) => {
                    if let Some(times) = unread.get(id) {
                        (followed.active_at, followed.unended_since) = *times;
                    }
                    new.insert(*id, followed);
                }
                Ok(None) => return Ok(false),
                Err(error) => self.pass_over(path, error)?,
            }
        }
        if !self.open_archives(&listing, &mut new)? {
            return Ok(false);
        }
        let copies = self.unfinished_copies(&new)?;
        if self.list()? != listing || self.release_truncated()? {
            return Ok(false);
        }
        self.release_replaced(&new);
        self.place_orphans(&mut new)?;
        for (id, mut followed) in new.into_iter().filter(|(id, _)| !copies.contains(id)) {
            if self.is_first_scan && !self.matches(&followed.path) {
                followed.mark = Mark::at_end(&followed.file)?;
            }
            self.files.insert(id, followed);
        }
        self.is_first_scan = false;
        self.archives.retain(|archive, _| {
            listing.archives.contains_key(archive)
                || listing.unreadable.keys().any(|it| archive.log.starts_with(it))
        });
        for content in self.archives.values_mut() {
            if let Content::Unpacked(file) = content
                && let Some(id) = Some(id_of_open(file)?).filter(|id| self.files.contains_key(id))
            {
                *content = Content::Followed(id);
            }
        }
        self.rename(&listing.plain);
        Ok(true)
    }

    /// Turns the mark of a file into an orphan if a longer copy has replaced it, as with rsync.
    fn release_replaced(&mut self, new: &BTreeMap<FileId, Followed>) {
        let replaced = self.files.extract_if(.., |_, old| {
            let continues =
                |it: &Followed| it.path == old.path && old.mark.fits(&it.file).unwrap_or(false);
            old.mark.position > 0
                && new.values().any(continues)
                && old.file.metadata().is_ok_and(|it| it.nlink() == 0)
        });
        self.orphans.extend(replaced.map(|(_, it)| Orphan {
            path: it.path,
            mark: it.mark,
            was_live: it.is_live,
        }));
    }

    /// The new files that repeat the beginning of their originals, which are not truncated yet.
    fn unfinished_copies(&self, new: &BTreeMap<FileId, Followed>) -> Result<BTreeSet<FileId>> {
        let mut copies = BTreeSet::new();
        for (id, copy) in new {
            for original in originals(&copy.path).filter_map(|it| id_of(&it)).filter(|it| it != id)
            {
                if let Some(original) = self.files.get(&original).or(new.get(&original))
                    && Mark::at_end(&copy.file)?.fits(&original.file)?
                {
                    copies.insert(*id);
                }
            }
        }
        Ok(copies)
    }

    /// Gives each orphan the new file that has its content, trying the strongest evidence first.
    fn place_orphans(&mut self, new: &mut BTreeMap<FileId, Followed>) -> Result<()> {
        type Test = fn(&Orphan, FileId, &Followed) -> std::io::Result<Option<Mark>>;
        let same_file: Test = |Orphan { path, mark, .. }, id, it| match mark.inode {
            None if *path == it.path => Mark::at(&it.file, mark.position),
            inode => Ok((inode == Some(id.1) && mark.fits(&it.file)?).then_some(*mark)),
        };
        let copy: Test = |Orphan { mark, .. }, _, it| Ok(mark.fits(&it.file)?.then_some(*mark));
        // Lines that were written between the copy and the truncation may have been read.
        let shorter_copy: Test = |Orphan { path, mark, was_live }, _, it| {
            let is_rotated = *was_live && originals(&it.path).any(|original| original == *path);
            Ok(Some(Mark::at_end(&it.file)?).filter(|end| is_rotated && mark.follows(end)))
        };
        let mut orphans = std::mem::take(&mut self.orphans);
        orphans.retain(|orphan| orphan.mark.position > 0);
        // A mark just after a header fits many files, so it chooses last.
        orphans.sort_by_key(|orphan| Reverse(orphan.mark.position));
        for test in [same_file, copy, shorter_copy] {
            for orphan in std::mem::take(&mut orphans) {
                let found = new
                    .iter()
                    .find_map(|(id, it)| Some((*id, test(&orphan, *id, it).transpose()?)));
                match found.and_then(|(id, mark)| Some((id, mark, new.remove(&id)?))) {
                    Some((id, mark, it)) => {
                        _ = self.files.insert(id, Followed { mark: mark?, ..it })
                    }
                    None => orphans.push(orphan),
                }
            }
        }
        for orphan in orphans {
            if self.may_be_unreadable(&orphan) {
                self.orphans.push(orphan);
            } else if !self.search_directory(&orphan)? && orphan.may_be_behind() {
                self.lost = Some(orphan.path);
            }
        }
        Ok(())
    }

    /// Looks for a file that was rotated to an unusual name.
    fn search_directory(&mut self, orphan: &Orphan) -> Result<bool> {
        let Orphan { ref path, mark, was_live } = *orphan;
        for entry in path.with_file_name(".").read_dir().into_iter().flatten().flatten() {
            if let Some(id) = id_of(&entry.path()).filter(|id| !self.files.contains_key(id))
                && (was_live || mark.inode == Some(id.1))
                && let Ok(Some(found)) = self.open(id, &entry.path())
                && mark.fits(&found.file)?
            {
                self.files.insert(id, Followed { path: path.clone(), mark, ..found });
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn rename(&mut self, listing: &BTreeMap<FileId, PathBuf>) {
        let mut files = std::mem::take(&mut self.files);
        files.retain(|id, followed| {
            let listed = listing.get(id);
            let is_live =
                listed.is_some_and(|it| self.matches(it) && !originals(it).any(|it| it.is_file()));
            if std::mem::replace(&mut followed.is_live, is_live) != is_live {
                followed.active_at = Instant::now();
            }
            (followed.mark.inode, followed.rewritten_at) = (Some(id.1), None);
            followed.path = listed.unwrap_or(&followed.path).clone();
            listed.is_some()
                || followed.active_at.elapsed() < LINGER
                || followed.is_behind()
                || self.unreadable.keys().any(|it| followed.path.starts_with(it) && it.is_dir())
        });
        self.files = files;
    }

    /// The files with unread bytes and their lengths, rotated and older ones first.
    pub(super) fn backlog(&self) -> Result<Vec<(FileId, u64)>> {
        let mut all = BTreeSet::new();
        for (id, followed) in &self.files {
            let metadata = followed.file.metadata()?;
            if metadata.len() > followed.mark.position {
                all.insert((followed.is_live, metadata.modified()?, *id, metadata.len()));
            }
        }
        Ok(all.into_iter().map(|(.., id, length)| (id, length)).collect())
    }

    /// Passes on each offset that has changed since the last call.
    pub(super) fn save(&mut self, mut set_offset: impl FnMut(&Json, Json)) {
        let mut old = std::mem::take(&mut self.saved);
        let waiting = self.files.is_empty().then(|| self.waiting());
        let mut save = |partition: Json, mark: Mark| {
            let key = partition.to_string();
            if old.remove(&key) != Some(mark) {
                set_offset(&partition, json!(mark));
            }
            self.saved.insert(key, mark);
        };
        if let Some(partition) = waiting {
            save(partition, Mark::default());
        }
        for followed in self.files.values_mut() {
            let mut partition = json!({"filename": followed.path.to_string_lossy()});
            if !followed.is_live {
                partition["inode"] = json!(followed.mark.inode);
            }
            followed.mark.behind = !followed.is_live && followed.is_behind();
            save(partition, followed.mark);
        }
        for orphan in &self.orphans {
            let Orphan { path, mark, .. } = orphan;
            // The first line tells apart the marks of a file that was truncated repeatedly.
            let partition =
                json!({"filename": path.to_string_lossy(), "inode": mark.inode, "head": mark.head});
            let mut mark = *mark;
            mark.behind = orphan.may_be_behind();
            save(partition, mark);
        }
        for (archive, content) in &mut self.archives {
            match content {
                Content::Unpacked(_) => {}
                Content::Followed(id) if self.files.get(id).is_some_and(|it| it.mark.behind) => {}
                _ => {
                    *content = Content::Done;
                    save(json!(archive), Mark::default());
                }
            }
        }
        old.keys().for_each(|key| set_offset(&key.parse().unwrap_or_default(), Json::Null));
    }
}
