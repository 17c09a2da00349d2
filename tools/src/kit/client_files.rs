//! Writes a user's client files, and other files that hold secrets.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

pub(crate) use ottla_inspect::users::{ClientFiles, new_password, properties_text};

use super::Stop;

/// Writes both files of a user into `dir`.
///
/// # Errors
/// A file cannot be written.
pub(crate) fn write_client_files(files: &ClientFiles<'_>, dir: &Path) -> Result<(), Stop> {
    files.paths(dir).iter().zip(files.texts()).try_for_each(|(to, text)| replace_private(to, &text))
}

/// Creates or replaces a file that only its owner can read. A reader sees the old or the new file,
/// never a part.
///
/// # Errors
/// The file cannot be written.
pub(crate) fn write_private(path: &Path, text: &str) -> Result<(), Stop> {
    write_like(path, text, None)
}

/// Like [`write_private`], but keeps the file's owner, group and group permissions, because root
/// may replace a file that a service reads.
///
/// # Errors
/// The file cannot be written, or cannot be given to its owner.
pub(crate) fn replace_private(path: &Path, text: &str) -> Result<(), Stop> {
    write_like(path, text, fs::metadata(path).ok().as_ref())
}

fn write_like(path: &Path, text: &str, old: Option<&fs::Metadata>) -> Result<(), Stop> {
    let unfinished = path.with_added_extension(uuid::Uuid::new_v4().simple().to_string());
    let write = || -> io::Result<()> {
        let mut file =
            File::options().write(true).create_new(true).mode(0o600).open(&unfinished)?;
        if let Some(old) = old {
            let group = (old.mode() & 0o060 != 0).then(|| old.gid());
            fchown(&file, Some(old.uid()), group)?;
            file.set_permissions(PermissionsExt::from_mode(old.mode() & 0o660))?;
        }
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&unfinished, path)
    };
    write().map_err(|error| {
        // It may never have been created.
        _ = fs::remove_file(&unfinished);
        Stop::error(format!("cannot write {}: {error}", path.display()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_file_keeps_its_owner_and_group() {
        let file = tempfile::NamedTempFile::new().unwrap();
        if rustix::process::geteuid().is_root() {
            fchown(&file, Some(65_534), Some(65_533)).unwrap();
        }
        fs::set_permissions(&file, PermissionsExt::from_mode(0o644)).unwrap();
        let old = fs::metadata(&file).unwrap();
        replace_private(file.path(), "new").unwrap();
        let new = fs::metadata(&file).unwrap();
        assert_eq!((new.uid(), new.gid(), new.mode() & 0o777), (old.uid(), old.gid(), 0o640));
        assert_eq!(fs::read_to_string(&file).unwrap(), "new");
    }

    #[test]
    fn a_property_file_is_private_and_reads_back() {
        let dir = tempfile::tempdir().unwrap();
        let (path, value) = (dir.path().join("a.properties"), "a\\b \"c\"\nü€#=");
        write_private(&path, &properties_text(&[("key", value)])).unwrap();
        assert_eq!(ottla_config::read_properties(&path).unwrap(), [("key".into(), value.into())]);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
