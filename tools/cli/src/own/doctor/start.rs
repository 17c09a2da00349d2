//! Checks whether a broker would start on its log directories, using the startup code's own logic.

use ottla_inspect::doctor::Section;
use ottla_log::storage::check::Severity;
use ottla_log::storage::start::{StartupConflict, StartupSettings, decide, inspect};
use ottla_log::storage::{DirOrigin, MetadataFault, RealDisk, StorageError};

/// Checks the log directories against the metadata, without changing anything.
pub(super) fn check(asked: &StartupSettings) -> Section {
    let mut section = Section::new("start");
    let plan = inspect(&RealDisk, asked).and_then(|seen| Ok(decide(asked, &seen)?));
    match plan {
        Ok(plan) => {
            section.summary = format!("the metadata log is in {}", plan.metadata_dir.display());
            for partition in &plan.recreate {
                let what = "its log is missing: it will be recreated empty";
                section.add(Severity::Warning, partition.to_string(), what, "");
            }
            for log in plan.quarantined() {
                let place = log.dir.join(log.partition.dir_name()).display().to_string();
                let why = match plan.replaced.contains(log) {
                    true => "was replaced while its directory was offline",
                    false => "belongs to no topic",
                };
                let what = format!("{why}: it will be quarantined by renaming");
                section.add(Severity::Warning, place, what, "");
            }
        }
        Err(StorageError::Locked { .. }) => {
            section.summary = "a broker has the directories open".to_owned();
        }
        Err(StorageError::Refused(it))
            if matches!(*it, StartupConflict::Unknown { .. }) && is_kafkas(asked) =>
        {
            section.summary = "the directories are a Kafka broker's; `ottla start --dry-run` \
                               checks their takeover"
                .to_owned();
        }
        Err(StorageError::Refused(it)) if asked.has_peers && is_corrupt_metadata(&it) => {
            section.summary =
                "a broker would start only if another node has the metadata".to_owned();
            section.add(Severity::Error, "log.dirs", it.to_string(), "");
        }
        Err(error) => {
            section.summary = "a broker would not start".to_owned();
            section.add(Severity::Error, "log.dirs", error.to_string(), "");
        }
    }
    section
}

fn is_corrupt_metadata(conflict: &StartupConflict) -> bool {
    use MetadataFault::{Damaged, Missing};
    matches!(conflict, StartupConflict::Metadata(Damaged { .. } | Missing { .. }))
}

fn is_kafkas(asked: &StartupSettings) -> bool {
    asked.log_dirs.iter().any(|dir| DirOrigin::of(&RealDisk, dir) != DirOrigin::Other)
}
