//! Finds the data of a broker that was started by hand before the Debian package replaced its file.
//!
//! That file had `log.dirs=data`, and an upgrade cannot know in which directories it was used. So
//! the upgrade writes the new, absolute value to `FILE.was-relative`. While the file has that
//! value, a `./data` that a broker has used takes precedence. A restore goes to the new path.

use std::fs;
use std::path::Path;

use ottla_config::{Layer, Settings};

/// The override that keeps a process in `working_dir` on the data that `file` used to name there.
/// `settings` were loaded from `file`.
#[must_use]
pub fn former_data_override(
    file: &Path,
    settings: &Settings,
    working_dir: &Path,
) -> Option<String> {
    let marker = file.canonicalize().ok()?.with_added_extension("was-relative");
    let marker = fs::read_to_string(marker).ok()?;
    let current = marker.trim_end();
    let former = working_dir.join("data");
    let applies = settings.values().given("log.dirs") == Some((current, Layer::File))
        && former.join("meta.properties").exists()
        && fs::canonicalize(former).ok() != fs::canonicalize(current).ok();
    applies.then(|| "log.dirs=data".to_owned())
}

#[cfg(test)]
mod tests {
    use ottla_config::Sources;

    use super::*;

    #[test]
    fn used_data_takes_precedence_only_over_the_value_that_the_upgrade_wrote() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        for dir in ["service", "used", "unused"] {
            fs::create_dir_all(root.join(dir).join("data")).unwrap();
        }
        for dir in ["service", "used"] {
            fs::write(root.join(dir).join("data/meta.properties"), "").unwrap();
        }
        let file = root.join("server.properties");
        let value = root.join("service/data").display().to_string();
        let line = format!("log.dirs={value}");
        fs::write(&file, &line).unwrap();
        let applies = |dir: &str, overrides: Vec<String>| {
            let sources = Sources { file: Some(file.clone()), overrides, ..Sources::default() };
            let settings = Settings::load(&sources).unwrap().settings;
            former_data_override(&file, &settings, &root.join(dir)).is_some()
        };
        assert!(!applies("used", Vec::new()));

        fs::write(root.join("server.properties.was-relative"), value + "\n").unwrap();
        assert!(applies("used", Vec::new()));
        assert!(!applies("unused", Vec::new()));
        assert!(!applies("service", Vec::new()));
        assert!(!applies("used", vec![line]));

        fs::write(&file, "log.dirs=/edited").unwrap();
        assert!(!applies("used", Vec::new()));
    }
}
