//! Follows the advice with which a broker refuses to start on files that the operator has changed.

use std::sync::Arc;

use ottla_broker::broker::StartError;
use ottla_log::storage::StorageError;
use ottla_log::storage::start::StartupConflict;

use super::Machine;
use crate::check::losses::Loss;

/// The overrides that the operator accepts if a refusal mentions both their key and their value.
const OVERRIDES: [(&str, &str); 2] =
    [("ottla.missing.logs", "recreate"), ("ottla.unknown.logs", "quarantine")];

impl Machine {
    /// Prepares the next start as `refusal` advises.
    ///
    /// # Errors
    /// The files cannot be changed.
    pub(super) fn follow_advice(&mut self, refusal: &StartError) -> Result<(), String> {
        let text = refusal.to_string();
        self.env.log(format!("node {} refuses to start: {text}", self.host_id));
        for (key, value) in OVERRIDES {
            let is_set = self.overrides.iter().any(|(other, _)| *other == key);
            if text.contains(key) && text.contains(value) && !is_set {
                self.env.log(format!("start node {} with {key}={value}", self.host_id));
                self.overrides.push((key, value.to_owned()));
            }
        }
        let StartError::LogDir(StorageError::Refused(conflict)) = refusal else { return Ok(()) };
        match &**conflict {
            StartupConflict::Twofold { partition, first, second, current } => {
                let other = if current.as_ref() == Some(second) { first } else { second };
                let other = other.join(partition.dir_name());
                self.env.log(format!("remove {} on node {}", other.display(), self.host_id));
                self.change_files(Loss::Files, |disk| disk.remove_dir(&other))
            }
            StartupConflict::Namesakes { .. } => self.remove_logs_of_deleted_topics(),
            _ => Ok(()),
        }
    }

    /// Leaves only logs that can be imported together. That loses no record of an existing topic.
    fn remove_logs_of_deleted_topics(&self) -> Result<(), String> {
        let image = Arc::clone(&self.env.observer.borrow().image);
        for (_, log) in self.disk.replicas() {
            if self.disk.topic_id(&log).is_some_and(|id| image.topic_by_id(id).is_none()) {
                self.env.log(format!("remove {} on node {}", log.display(), self.host_id));
                self.disk.remove_dir(&log).map_err(|error| error.to_string())?;
            }
        }
        Ok(())
    }
}
