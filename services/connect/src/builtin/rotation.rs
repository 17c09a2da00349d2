//! The names of log files and of their rotated forms.

use std::path::{Path, PathBuf};

use glob::Pattern;

use crate::{Config, Problem};

pub(super) fn pattern(config: &Config) -> Result<Pattern, Problem> {
    // The paths that a search returns have no `.` and no doubled separator.
    let parts = Path::new(config.string("file")).components();
    let path = PathBuf::from_iter(parts.filter(|it| *it != std::path::Component::CurDir));
    Pattern::new(&path.to_string_lossy()).map_err(|error| Problem::new("file", error))
}

/// The names of which `path` could be a rotated form.
pub(super) fn originals(path: &Path) -> impl Iterator<Item = PathBuf> {
    let name = path.file_name().and_then(|it| it.to_str()).unwrap_or_default();
    name.match_indices(['.', '-', '_']).filter_map(move |(at, separator)| {
        let suffix = &name[at + 1..];
        let is_number = suffix.starts_with(|it: char| it.is_ascii_digit())
            && suffix.chars().all(|it| it.is_ascii_digit() || ".-_:T".contains(it));
        // `tenant-2` is a log of its own, unlike `tenant.2` and `tenant.log-2`.
        let is_appended = separator == "." || name[..at].contains('.') || is_date(suffix);
        ((is_number && is_appended) || suffix == "old").then(|| path.with_file_name(&name[..at]))
    })
}

/// The name that all rotated forms of a file share.
pub(super) fn log_of(path: &Path) -> PathBuf {
    originals(path).next().unwrap_or_else(|| path.to_owned())
}

/// Whether groups of digits look like `20260131`, `2026-01`, `31-01-2026` or a Unix time.
fn is_date(suffix: &str) -> bool {
    let leading = suffix.bytes().take_while(u8::is_ascii_digit).count();
    let digits = suffix.bytes().filter(u8::is_ascii_digit).count();
    leading >= 8 || digits == 8 || (suffix.starts_with("20") && leading >= 4 && digits >= 6)
}
