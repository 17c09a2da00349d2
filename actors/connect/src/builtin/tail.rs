//! Follows the files that match a pattern through rotations.
//!
//! The rotated forms of a file, such as `access.log.1`, are followed too, so one that is not known
//! has been written since the last scan and is read whole. Only at the very first scan are they
//! history. A mark whose file is gone or truncated moves to the file that now holds its content.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use glob::{MatchOptions, Pattern};
use serde_json::{Value as Json, json};
use tokio::time::Instant;

use super::archive::Archive;
use super::cursor::{Mark, Next, open};
use crate::{Config, Error, Problem, Result};

const MAX_FILES: usize = 10_000;
const COMPRESSED: [&str; 7] = ["gz", "bz2", "xz", "zst", "lz4", "zip", "Z"];
/// How long a file that was deleted or moved away stays open after its last line.
const LINGER: Duration = Duration::from_secs(60);
/// How long a rotated file is quiet before its last line counts without a line feed.
const SETTLE: Duration = Duration::from_secs(5);

/// A device and an inode.
type FileId = (u64, u64);
type Listing = BTreeMap<FileId, PathBuf>;

pub(super) struct Followed {
    pub(super) path: PathBuf,
    pub(super) mark: Mark,
    file: File,
    /// Whether it has the name under which lines are written.
    is_live: bool,
    /// When it was last read or renamed.
    active_at: Instant,
}

impl Followed {
    pub(super) fn next(&mut self) -> Result<Next> {
        let next =
            self.mark.advance(&self.file, !self.is_live && self.active_at.elapsed() > SETTLE);
        let next = next.map_err(|error| Error::from(error).within(self.path.display()))?;
        if !matches!(next, Next::End) {
            self.active_at = Instant::now();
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

pub(super) struct Tail<'a> {
    config: &'a Config,
    pattern: Pattern,
    pub(super) files: BTreeMap<FileId, Followed>,
    orphans: Vec<Orphan>,
    is_first_scan: bool,
    /// The offsets as the runtime has them, by the text of their partitions.
    saved: BTreeMap<String, Mark>,
    /// The last file that has vanished before it was known to be read to its end.
    pub(super) lost: Option<PathBuf>,
}

pub(super) fn pattern(config: &Config) -> Result<Pattern, Problem> {
    // The paths that a search returns have no `.` and no doubled separator.
    let parts = Path::new(config.string("file")).components();
    let path = PathBuf::from_iter(parts.filter(|it| *it != std::path::Component::CurDir));
    Pattern::new(&path.to_string_lossy()).map_err(|error| Problem::new("file", error))
}

/// The names of which `path` could be a rotated form.
fn originals(path: &Path) -> impl Iterator<Item = PathBuf> {
    let name = path.file_name().and_then(|it| it.to_str()).unwrap_or_default();
    name.match_indices(['.', '-', '_']).filter_map(move |(at, _)| {
        let suffix = &name[at + 1..];
        let is_number = suffix.starts_with(|it: char| it.is_ascii_digit())
            && suffix.chars().all(|it| it.is_ascii_digit() || ".-_:T".contains(it));
        (is_number || suffix == "old").then(|| path.with_file_name(&name[..at]))
    })
}

fn id_of(path: &Path) -> Option<FileId> {
    let is_compressed = path.extension().is_some_and(|it| COMPRESSED.iter().any(|one| it == *one));
    path.metadata().ok().filter(|it| it.is_file() && !is_compressed).map(|it| (it.dev(), it.ino()))
}

impl<'a> Tail<'a> {
    pub(super) fn new<'o>(
        config: &'a Config,
        offsets: impl Iterator<Item = (Json, &'o Json)>,
    ) -> Result<Self> {
        let (pattern, (files, orphans, saved, lost)) = (pattern(config)?, Default::default());
        let mut tail = Self { config, pattern, files, orphans, is_first_scan: true, saved, lost };
        for (partition, offset) in offsets {
            let path = PathBuf::from(
                partition["filename"].as_str().unwrap_or_default().trim_start_matches("./"),
            );
            if tail.covers(&path) {
                let invalid = |error| Error::fatal(format!("the offset of {partition}: {error}"));
                let mark: Mark = serde_json::from_value(offset.clone()).map_err(invalid)?;
                tail.is_first_scan &= mark.inode.is_none();
                tail.saved.insert(partition.to_string(), mark);
                tail.orphans.push(Orphan { path, mark, was_live: partition["inode"].is_null() });
            }
        }
        Ok(tail)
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
        let mut listing = Listing::new();
        for path in glob::glob(&wide).map_err(Error::fatal)? {
            let path = path.map_err(Error::retriable)?;
            listing.extend(
                Some(path).filter(|it| self.covers(it)).and_then(|it| Some((id_of(&it)?, it))),
            );
            if listing.len() > MAX_FILES {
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
        let (path, mark) = (path.to_owned(), Mark::default());
        Ok(Some(Followed { path, mark, file: file?, is_live: false, active_at: Instant::now() }))
    }

    /// Turns the marks of truncated files into orphans, and returns whether there were any.
    fn release_truncated(&mut self) -> Result<bool> {
        let before = self.orphans.len();
        for followed in self.files.values_mut() {
            if !followed.mark.fits(&followed.file)? {
                let (path, mark) = (followed.path.clone(), std::mem::take(&mut followed.mark));
                self.orphans.push(Orphan { path, mark, was_live: followed.is_live });
            }
        }
        Ok(self.orphans.len() > before)
    }

    /// Looks for new, renamed and truncated files. After `false`, there are none or a rotation has
    /// interfered, and nothing may be read or saved before a scan succeeds.
    pub(super) fn scan(&mut self) -> Result<bool> {
        self.release_truncated()?;
        let listing = self.list()?;
        if listing.is_empty() && self.files.is_empty() {
            // The files may be on another worker, or not mounted yet, so their offsets stay.
            self.is_first_scan &= !self.orphans.is_empty();
            return Ok(false);
        }
        // A file from which nothing was read has no identity yet: a copy may be overwriting it.
        let unread =
            self.files.extract_if(.., |id, it| it.mark.position == 0 && listing.contains_key(id));
        let unread = BTreeMap::from_iter(unread.map(|(id, it)| (id, it.active_at)));
        let mut new = BTreeMap::new();
        for (id, path) in listing.iter().filter(|(id, _)| !self.files.contains_key(id)) {
            let Some(followed) = self.open(*id, path)? else { return Ok(false) };
            let active_at = unread.get(id).copied().unwrap_or(followed.active_at);
            new.insert(*id, Followed { active_at, ..followed });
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
        self.rename(&listing);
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
        let unread = Vec::from_iter(orphans.extract_if(.., |it| it.mark.is_unread_archive()));
        orphans.retain(|orphan| orphan.mark.position > 0);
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
        // The live files go last, because they claim every later archive that is not followed.
        orphans.sort_by_key(|orphan| orphan.was_live);
        for orphan in unread.into_iter().chain(orphans) {
            let of_archive =
                |it: Error| it.within(format!("an archive of {}", orphan.path.display()));
            let is_found = orphan.mark.position > 0 && self.search_directory(&orphan)?
                || self.search_archives(&orphan, new).map_err(of_archive)?;
            if !is_found && orphan.was_live {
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

    /// Continues in a compressed file. If that was the live one, the later ones are unread.
    fn search_archives(
        &mut self,
        orphan: &Orphan,
        new: &BTreeMap<FileId, Followed>,
    ) -> Result<bool> {
        let Orphan { ref path, mark, was_live } = *orphan;
        let names = Vec::from_iter(originals(path).filter(|_| !was_live).chain([path.clone()]));
        let archives =
            Archive::list(self.config, path, |it| originals(it).any(|it| names.contains(&it)))?;
        let mut archives = archives.iter().skip_while(|it| it.start.head != mark.head);
        let Some(file) = archives.next().map(Archive::unpack).transpose()? else {
            return Ok(false);
        };
        let is_ambiguous = archives.clone().any(|it| it.start.head == mark.head);
        let mut found = Vec::new();
        if mark.fits(&file)? {
            found.push((mark, file));
        } else if is_ambiguous || !mark.follows(&Mark::at_end(&file)?) {
            return Ok(false);
        }
        let open =
            self.files.values().chain(new.values()).map(|it| Ok(Mark::at_end(&it.file)?.head));
        let open = open.collect::<Result<BTreeSet<_>>>()?;
        for later in
            archives.filter(|it| was_live && !is_ambiguous && !open.contains(&it.start.head))
        {
            found.push((later.start, later.unpack()?));
        }
        for (mark, file) in found {
            let (id, active_at) = (file.metadata().map(|it| (it.dev(), it.ino()))?, Instant::now());
            self.files
                .insert(id, Followed { path: path.clone(), mark, file, is_live: false, active_at });
        }
        Ok(!is_ambiguous)
    }

    fn rename(&mut self, listing: &Listing) {
        let mut files = std::mem::take(&mut self.files);
        files.retain(|id, followed| {
            let listed = listing.get(id);
            let is_live =
                listed.is_some_and(|it| self.matches(it) && !originals(it).any(|it| it.is_file()));
            if std::mem::replace(&mut followed.is_live, is_live) != is_live {
                followed.active_at = Instant::now();
            }
            followed.mark.inode = Some(id.1);
            followed.path = listed.unwrap_or(&followed.path).clone();
            listed.is_some()
                || followed.active_at.elapsed() < LINGER
                || followed.file.metadata().is_ok_and(|it| it.len() > followed.mark.position)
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
        for Followed { path, mark, is_live, .. } in self.files.values() {
            let mut partition = json!({"filename": path.to_string_lossy()});
            if !is_live {
                partition["inode"] = json!(mark.inode);
            }
            let key = partition.to_string();
            if old.remove(&key) != Some(*mark) {
                set_offset(&partition, json!(mark));
            }
            self.saved.insert(key, *mark);
        }
        old.keys().for_each(|key| set_offset(&key.parse().unwrap_or_default(), Json::Null));
    }
}
