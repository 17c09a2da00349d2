//! Checks a config file as the broker would read it.

use std::iter;

use ottla_broker::broker::{read_tls, with_stored_id};
use ottla_broker::login::Logins;
use ottla_config::{LoadError, Loaded, Notice, Settings};
use ottla_inspect::doctor::{Replication, Section};
use ottla_log::storage::RealDisk;
use ottla_log::storage::check::Severity;
use ottla_metadata::SAFE_REPLICAS;

use crate::failure::Failure;

/// Checks the settings that `ottla start` would load, and returns them if it would accept them.
pub(super) fn check(loaded: Result<Loaded, Failure>) -> (Section, Option<Settings>) {
    let mut section = Section::new("settings");
    let mut loaded = match loaded {
        Ok(loaded) => loaded,
        Err(failure) => {
            section.summary = "invalid".to_owned();
            match failure {
                Failure::Settings(error) => {
                    refuse(&error, &mut section);
                    note(&error.beside.notices, &mut section);
                }
                other => section.add(Severity::Error, "settings", other.to_string(), ""),
            }
            return (section, None);
        }
    };
    let given = loaded.settings.values().fixed().count();
    section.summary = format!("{given} set, the rest are defaults");
    if let Err(error) = loaded.settings.check_spelling() {
        refuse(&error, &mut section);
    }
    note(&loaded.notices, &mut section);
    loaded.settings = with_stored_id(&loaded.settings, &RealDisk).unwrap_or(loaded.settings);
    if let Err(error) = loaded.settings.check_standalone() {
        let has_run = super::is_in_use(&loaded.settings);
        let severity = if has_run { Severity::Warning } else { Severity::Error };
        section.add(severity, "settings", error.to_string(), "");
    }
    if let Err(error) = Logins::check(&loaded.settings) {
        let place = error.key().and_then(|key| loaded.settings.values().place(key));
        section.add(Severity::Error, place.as_deref().unwrap_or("settings"), error.to_string(), "");
    }
    replication(&loaded.settings, &mut section);
    tls(&loaded.settings, &mut section);
    (section, Some(loaded.settings))
}

/// Reports TLS stores that a broker could not load, and certificates that expire soon.
fn tls(settings: &Settings, section: &mut Section) {
    let views = match read_tls(settings, &RealDisk) {
        Ok(tls) => tls.views(),
        Err(error) => return section.add(Severity::Error, "TLS", error.to_string(), ""),
    };
    for view in views {
        if let Some(what) = view.host_mismatch.clone() {
            section.add(Severity::Warning, format!("listener {}", view.listener), what, "");
        }
        if let Some(days) = view.expires_soon() {
            let what = format!("its certificate expires in {} days", days.floor());
            let advice = "replace the key store file; a running broker reloads it";
            section.add(Severity::Warning, format!("listener {}", view.listener), what, advice);
        }
    }
}

fn refuse(error: &LoadError, section: &mut Section) {
    for fault in iter::once(error).chain(&error.beside.more) {
        let place = fault.place.as_deref().unwrap_or("settings");
        section.add(Severity::Error, place, fault.error.to_string(), "");
    }
}

fn note(notices: &[Notice], section: &mut Section) {
    for notice in notices {
        section.add(Severity::Note, "settings", notice.to_string(), "");
    }
}

/// Reports replication settings under which new topics get fewer copies than `min.insync.replicas`
/// asks for, or cannot be written with one broker down.
fn replication(settings: &Settings, section: &mut Section) {
    let number = |key: &str| settings.get(key).and_then(|text| text.parse().ok());
    let (Some(replicas), Some(min_isr)) =
        (number("default.replication.factor"), number("min.insync.replicas"))
    else {
        return;
    };
    // The default depends on the brokers, which one node's settings do not list.
    let is_set = settings.values().given("default.replication.factor").is_some();
    let replicas = if is_set || settings.quorum.is_none() { replicas } else { SAFE_REPLICAS };
    let replication = Replication { replicas, min_isr };
    replication.note_if_capped("default.replication.factor", section);
    if replication.effective_min_isr() == replicas && replicas > 1 {
        section.add(
            Severity::Warning,
            "min.insync.replicas",
            format!("{min_isr} is not below default.replication.factor, which is {replicas}"),
            "writes with acks=all are rejected while any broker is down: keep it below the \
             replication factor",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(pairs: &[(&str, &str)]) -> Vec<Severity> {
        let settings = Settings::with(pairs.iter().copied()).expect("settings");
        let mut section = Section::new("settings");
        replication(&settings, &mut section);
        section.findings.iter().map(|line| line.severity).collect()
    }

    #[test]
    fn replicas_must_be_more_than_have_to_be_in_sync() {
        let (factor, in_sync) = ("default.replication.factor", "min.insync.replicas");
        assert_eq!(of(&[]), []);
        assert_eq!(of(&[(factor, "3"), (in_sync, "2")]), []);
        assert_eq!(of(&[(factor, "2"), (in_sync, "2")]), [Severity::Warning]);
        assert_eq!(of(&[(factor, "1"), (in_sync, "2")]), [Severity::Note]);
        assert_eq!(of(&[(factor, "2"), (in_sync, "3")]), [Severity::Note, Severity::Warning]);
    }
}
