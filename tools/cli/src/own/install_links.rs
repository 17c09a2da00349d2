//! `ottla install-links`: creates symlinks named after Kafka's scripts.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde_json::json;

use crate::called::script_names;
use crate::failure::Failure;
use crate::output::Output;
use crate::tools::{SCRIPTS_ONLY, TOOLS};

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    /// The directory for the links; created if it does not exist
    dir: PathBuf,
    /// Also replace existing files and links that belong to other programs
    #[arg(long)]
    force: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

/// The outcome for one link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LinkOutcome {
    Created,
    AlreadyLinked,
    Replaced,
    Kept,
}

/// Creates a link for every command, with and without `.sh`, and reports each outcome.
///
/// Returns `false`, which becomes exit code 1, if a name belongs to another program and was left in
/// place.
pub(crate) fn run(arguments: &Arguments) -> Result<bool, Failure> {
    let cannot = |what: &Path, source| Failure::Write { what: what.display().to_string(), source };
    let program =
        std::env::current_exe().map_err(|source| cannot(Path::new("the ottla binary"), source))?;
    let dir = &arguments.dir;
    fs::create_dir_all(dir).map_err(|source| cannot(dir, source))?;
    let (mut text, mut rows) = (String::new(), Vec::new());
    let mut taken = false;
    for tool in TOOLS.iter().chain(SCRIPTS_ONLY) {
        for name in script_names(tool.name) {
            let path = dir.join(&name);
            let done = link(&program, &path, arguments.force);
            let done = done.map_err(|source| cannot(&path, source))?;
            taken |= done == LinkOutcome::Kept;
            text.push_str(&format!("{}: {}\n", path.display(), label(done)));
            rows.push(json!({"link": path.display().to_string(), "state": label(done)}));
        }
    }
    arguments.output.print(&text, &rows.into())?;
    if taken {
        eprintln!(
            "ottla: names marked as kept belong to another program; pass --force to replace them"
        );
    }
    Ok(!taken)
}

fn label(done: LinkOutcome) -> &'static str {
    match done {
        LinkOutcome::Created => "linked",
        LinkOutcome::AlreadyLinked => "already linked",
        LinkOutcome::Replaced => "replaced",
        LinkOutcome::Kept => "kept",
    }
}

fn link(program: &Path, path: &Path, force: bool) -> io::Result<LinkOutcome> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            symlink(program, path).map(|()| LinkOutcome::Created)
        }
        Err(error) => Err(error),
        Ok(_) if fs::read_link(path).is_ok_and(|to| to == program) => {
            Ok(LinkOutcome::AlreadyLinked)
        }
        Ok(_) if !force && !is_stale_link(path) => Ok(LinkOutcome::Kept),
        Ok(found) if found.is_dir() => Err(io::ErrorKind::IsADirectory.into()),
        Ok(_) => {
            // Create the link under a temporary name and rename it over `path`, so that `path` is
            // never missing.
            let mut fresh = path.as_os_str().to_owned();
            fresh.push(format!(".{}", std::process::id()));
            symlink(program, &fresh)?;
            fs::rename(&fresh, path).map(|()| LinkOutcome::Replaced)
        }
    }
}

/// Whether `path` is a dangling link to an `ottla` binary that was moved or removed.
fn is_stale_link(path: &Path) -> bool {
    let ours =
        fs::read_link(path).is_ok_and(|to| to.file_name().is_some_and(|name| name == "ottla"));
    let dangling = fs::metadata(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
    ours && dangling
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_files_are_kept_unless_forced() {
        let dir = tempfile::tempdir().expect("a directory");
        let (program, path) = (dir.path().join("ottla"), dir.path().join("kafka-topics.sh"));
        let link = |force| link(&program, &path, force).expect("a link");
        assert_eq!(link(false), LinkOutcome::Created);
        assert_eq!(link(false), LinkOutcome::AlreadyLinked);
        fs::remove_file(&path).expect("removed");
        fs::write(&path, "#!/bin/sh").expect("written");
        assert_eq!(link(false), LinkOutcome::Kept);
        assert_eq!(link(true), LinkOutcome::Replaced);
        assert_eq!(fs::read_link(&path).expect("a link"), program);
    }

    #[test]
    fn only_dangling_links_to_ottla_are_replaced() {
        let dir = tempfile::tempdir().expect("a directory");
        let (program, path) = (dir.path().join("ottla"), dir.path().join("kafka-topics.sh"));
        let old = dir.path().join("old").join("ottla");
        let link_over = |to: &Path| {
            let _ = fs::remove_file(&path);
            symlink(to, &path).expect("a link");
            link(&program, &path, false).expect("a link")
        };
        assert_eq!(link_over(&old), LinkOutcome::Replaced);
        assert_eq!(fs::read_link(&path).expect("a link"), program);
        // This link dangles too, but its target is not named `ottla`, so it is kept.
        assert_eq!(link_over(&dir.path().join("kafka/bin/kafka-topics.sh")), LinkOutcome::Kept);
        // A link to another `ottla` binary that still exists is kept, because the user may have
        // chosen it.
        fs::create_dir(dir.path().join("old")).expect("a directory");
        fs::write(&old, "").expect("a file");
        assert_eq!(link_over(&old), LinkOutcome::Kept);
        assert_eq!(fs::read_link(&path).expect("a link"), old);
    }
}
