//! Lists the files of the source, in a clone and in an unpacked archive.

use std::path::Path;
use std::process::Command;

use glob::{MatchOptions, Pattern};

/// The files below `root` that are not ignored, relative to it.
pub(crate) fn list(root: &Path) -> Vec<String> {
    let mut files = ask_git(root).unwrap_or_else(|| walk(root, "", Vec::new()));
    files.retain(|path| root.join(path).is_file());
    files
}

/// Git is preferred because it also knows the files that its user ignores in every repository.
fn ask_git(root: &Path) -> Option<Vec<String>> {
    // An archive may be unpacked inside another repository, whose rules do not apply to it.
    if !root.join(".git").exists() {
        return None;
    }
    let mut git = Command::new("git");
    git.args(["ls-files", "--cached", "--others", "--exclude-standard"]).current_dir(root);
    let output = git.output().ok().filter(|output| output.status.success())?;
    let list = String::from_utf8(output.stdout).expect("paths are UTF-8");
    Some(list.lines().map(str::to_owned).collect())
}

/// Lists the directory `prefix`, which is empty or ends with a slash. Of the syntax of
/// `.gitignore`, it knows comments, wildcards and anchors.
fn walk(root: &Path, prefix: &str, mut ignored: Vec<Pattern>) -> Vec<String> {
    let dir = root.join(prefix);
    let rules = std::fs::read_to_string(dir.join(".gitignore")).unwrap_or_default();
    for rule in rules.lines().filter(|rule| !rule.is_empty() && !rule.starts_with('#')) {
        let rule = rule.trim_end_matches('/');
        let depth = if rule.contains('/') { "" } else { "**/" };
        let pattern = format!("{}{depth}{}", Pattern::escape(prefix), rule.trim_start_matches('/'));
        ignored.push(Pattern::new(&pattern).expect("a valid rule"));
    }
    let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).expect("a directory").flatten() {
        let path = format!("{prefix}{}", entry.file_name().to_string_lossy());
        if path == ".git" || ignored.iter().any(|rule| rule.matches_with(&path, options)) {
            continue;
        }
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            files.extend(walk(root, &format!("{path}/"), ignored.clone()));
        } else {
            files.push(path);
        }
    }
    files.sort();
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_is_listed_without_its_ignored_files() {
        let kept = [".gitignore", "a/data/b.rs", "corpus", "fuzz/.gitignore", "out/c/d.log"];
        let ignored = ["data/a", "a/b.pyc", "b.pyc", "a/cache/b", "fuzz/corpus/a", "out/d.log"];
        let archive = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = archive.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        kept.iter().chain(&ignored).for_each(|path| write(path, ""));
        write(".gitignore", "/data/\n\n*.pyc\ncache/\n/out/*.log\n");
        write("fuzz/.gitignore", "corpus\n");
        assert_eq!(list(archive.path()), kept);
    }
}
