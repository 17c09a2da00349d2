//! Finds out where and as whom the systemd unit `ottla.service` runs a properties file.
//!
//! A relative `log.dirs`, as in the file of earlier packages, is below the unit's working
//! directory. `doctor` looks there. `restore` only warns, because it cannot know whether the
//! service or a broker in the operator's directory will follow.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use ottla_config::{Layer, Settings};

/// The directories of systemd's units, in rising precedence.
const UNIT_DIRS: [&str; 2] = ["/usr/lib/systemd/system", "/etc/systemd/system"];

/// How the installed unit runs the broker.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Service {
    pub(crate) working_dir: PathBuf,
    /// `None` for root.
    pub(crate) user: Option<String>,
}

impl Service {
    /// The installed service, if it starts the broker with `file` and no other argument.
    pub(crate) fn of(file: &Path) -> Option<Self> {
        let unit = read_unit(&UNIT_DIRS.map(PathBuf::from))?;
        let file = file.canonicalize().ok()?;
        Self::parse(&unit, |path| path.canonicalize().is_ok_and(|path| path == file))
    }

    fn parse(unit: &str, is_wanted_file: impl Fn(&Path) -> bool) -> Option<Self> {
        // The last assignment of a key wins.
        let pairs = unit.lines().filter_map(|line| line.split_once('='));
        let values: BTreeMap<_, _> = pairs.map(|(key, value)| (key.trim(), value.trim())).collect();
        let command: Vec<_> = values.get("ExecStart")?.split_whitespace().collect();
        let [_, "start", file] = command[..] else { return None };
        let working_dir = PathBuf::from(values.get("WorkingDirectory")?);
        let user = values.get("User").copied().filter(|user| !matches!(*user, "" | "root"));
        (working_dir.is_absolute() && is_wanted_file(&working_dir.join(file)))
            .then(|| Self { working_dir, user: user.map(str::to_owned) })
    }

    /// Whether `settings` name other directories for the service than for a process in `here`.
    pub(crate) fn uses_other_dirs(&self, settings: &Settings, here: &Path) -> bool {
        has_relative_dirs(settings) && !self.working_dir.canonicalize().is_ok_and(|it| it == here)
    }

    /// The overrides that turn the relative directories of `settings` into the service's.
    pub(crate) fn directory_overrides(&self, settings: &Settings) -> Vec<String> {
        if !has_relative_dirs(settings) {
            return Vec::new();
        }
        let resolve = |dir: &PathBuf| self.working_dir.join(dir).display().to_string();
        let list = |dirs: &[PathBuf]| dirs.iter().map(resolve).collect::<Vec<_>>().join(",");
        let mut overrides = vec![format!("log.dirs={}", list(&settings.log_dirs))];
        for (key, value) in [
            ("metadata.log.dir", resolve(&settings.metadata_log_dir)),
            ("cordoned.log.dirs", list(&settings.cordoned_log_dirs)),
        ] {
            if settings.values().given(key).is_some() {
                overrides.push(format!("{key}={value}"));
            }
        }
        overrides
    }
}

/// Whether the file or the defaults leave the place of the data to the working directory.
pub(crate) fn has_relative_dirs(settings: &Settings) -> bool {
    let keys = ["log.dirs", "log.dir", "metadata.log.dir"];
    let mut given = keys.iter().filter_map(|key| settings.values().given(key));
    given.all(|(_, layer)| layer == Layer::File)
        && settings.log_dirs.iter().chain([&settings.metadata_log_dir]).any(|it| it.is_relative())
}

/// The text of the unit, followed by its drop-ins in the order in which systemd applies them.
fn read_unit(dirs: &[PathBuf]) -> Option<String> {
    let unit = dirs.iter().rev().map(|dir| dir.join("ottla.service")).find(|it| it.exists())?;
    let drop_ins: BTreeMap<_, _> = dirs
        .iter()
        .filter_map(|dir| fs::read_dir(dir.join("ottla.service.d")).ok())
        .flat_map(Iterator::flatten)
        .map(|entry| (entry.file_name(), entry.path()))
        .filter(|(_, path)| path.extension().is_some_and(|extension| extension == "conf"))
        .collect();
    let files = [unit].into_iter().chain(drop_ins.into_values());
    files.map(|path| Some(fs::read_to_string(path).ok()? + "\n")).collect()
}

#[cfg(test)]
mod tests {
    use ottla_config::Sources;

    use super::*;

    const UNIT: &str = "[Service]\nExecStart=/usr/bin/ottla start /etc/a\nUser=ottla\n\
                        WorkingDirectory=/srv\n#WorkingDirectory=/old\n";

    fn parse(unit: &str) -> Option<Service> {
        Service::parse(unit, |file| file == Path::new("/etc/a"))
    }

    #[test]
    fn only_a_unit_that_plainly_starts_the_file_counts() {
        assert_eq!(parse(UNIT).unwrap().user.as_deref(), Some("ottla"));
        for line in [
            "ExecStart=/usr/bin/ottla start /etc/b",
            "ExecStart=/usr/bin/ottla start /etc/a --data /mnt",
            "WorkingDirectory=~",
        ] {
            assert_eq!(parse(&format!("{UNIT}{line}")), None, "{line}");
        }
    }

    #[test]
    fn a_relative_directory_is_the_services_only_in_its_working_directory() {
        let service = Service { working_dir: "/".into(), user: None };
        assert!(service.uses_other_dirs(&Settings::defaults(), Path::new("/home")));
        assert!(!service.uses_other_dirs(&Settings::defaults(), Path::new("/")));
    }

    #[test]
    fn drop_ins_override_the_unit() {
        let root = tempfile::tempdir().unwrap();
        let dirs = [root.path().to_owned(), root.path().join("etc")];
        let drop_ins = dirs[1].join("ottla.service.d");
        fs::create_dir_all(&drop_ins).unwrap();
        fs::write(dirs[0].join("ottla.service"), UNIT).unwrap();
        fs::write(drop_ins.join("a.conf"), "WorkingDirectory = /mnt\nUser=").unwrap();
        fs::write(drop_ins.join("a.conf.old"), "WorkingDirectory=/old").unwrap();
        let service = parse(&read_unit(&dirs).unwrap());
        assert_eq!(service, Some(Service { working_dir: "/mnt".into(), user: None }));
    }

    #[test]
    fn only_relative_directories_from_the_file_are_resolved() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let resolve = |text: &str, variable: Option<&str>| {
            fs::write(&file, text).unwrap();
            let variable = variable.map(|dir| ("KAFKA_LOG_DIRS".to_owned(), dir.to_owned()));
            let sources = Sources {
                file: Some(file.path().to_owned()),
                environment: variable.into_iter().collect(),
                overrides: Vec::new(),
            };
            parse(UNIT).unwrap().directory_overrides(&Settings::load(&sources).unwrap().settings)
        };
        assert_eq!(resolve("", None), ["log.dirs=/srv/data"]);
        assert_eq!(
            resolve("log.dirs=a,/b\nmetadata.log.dir=c", None),
            ["log.dirs=/srv/a,/b", "metadata.log.dir=/srv/c"]
        );
        assert!(resolve("log.dirs=/b", None).is_empty());
        assert!(resolve("log.dirs=a", Some("drill")).is_empty());
    }
}
