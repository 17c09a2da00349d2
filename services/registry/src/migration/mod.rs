//! Copies a live registry into another: read both, write what differs, read again and compare.
//! The source is only read. A run can be interrupted and repeated.

mod contents;

use std::collections::{BTreeMap, BTreeSet};

use contents::{Contents, Entry, Place, or_default, retried};
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::api::{self, Call, Endpoint};
use crate::error::{RegistryError, Result, error};
use crate::{Registry, subject};

/// Apicurio's default limit on the list of subjects, which it applies without notice.
const APICURIO_MAX_SUBJECTS: usize = 1000;

/// The names of the obstacles to a migration: the source may hide subjects, or has settings that
/// cannot be copied.
pub const OBSTACLES: [&str; 2] = [SUBJECTS, SETTINGS];
const SUBJECTS: &str = "subjects";
const SETTINGS: &str = "settings";

/// The result of [`migrate`].
#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// How many subjects the source has, soft-deleted ones included.
    pub subjects: usize,
    /// How many versions those have.
    pub versions: usize,
    /// How many of them were missing, or differed in being deleted.
    pub changed_versions: usize,
    /// How many subjects, contexts and defaults had another level or mode.
    pub changed_settings: usize,
    /// Why the destination does not match the source.
    pub problems: Vec<String>,
    /// What was left out.
    pub warnings: Vec<String>,
}

impl Report {
    /// Adds a problem, or only a warning if its `name` is among the `ignored`.
    fn add_obstacle(&mut self, name: &str, what: String, ignored: &[&str]) {
        match ignored.contains(&name) {
            true => self.warnings.push(what),
            false => {
                self.problems.push(format!("{what}. To go on despite this, add --ignore {name}"))
            }
        }
    }
}

/// What a subject, a context or the whole registry has set for itself.
struct Settings {
    config: Map<String, Value>,
    mode: Option<String>,
}

impl Settings {
    async fn read(registry: &Registry, scope: &str) -> Result<Self> {
        let config = or_default(registry, scoped(scope, &api::GLOBAL_LEVEL, &api::LEVEL)).await?;
        let mode: Value =
            or_default(registry, scoped(scope, &api::GLOBAL_MODE, &api::MODE)).await?;
        Ok(Self { config, mode: mode["mode"].as_str().map(str::to_owned) })
    }

    fn level(&self) -> Option<&str> {
        self.config.get("compatibilityLevel")?.as_str()
    }

    fn flags(&self) -> Map<String, Value> {
        let stored = |name: &String, value| api::other_setting(name, value).ok()?;
        let all = self.config.iter();
        all.filter_map(|(name, value)| Some((name.clone(), stored(name, value)?))).collect()
    }

    fn is_met_by(&self, found: &Self) -> bool {
        // With flags alone, a registry may report the inherited level too.
        (self.level() == found.level() || self.level().is_none() && !self.flags().is_empty())
            && self.flags().iter().all(|(name, it)| found.config.get(name) == Some(it))
            && self.mode == found.mode
    }
}

fn scoped(scope: &str, global: &'static Endpoint, own: &'static Endpoint) -> Call {
    if scope.is_empty() { global.call() } else { own.of(scope) }
}

/// Copies the versions, ids, levels and read-only modes of `source`, and verifies them. Writes
/// nothing with `dry_run`, if `destination` has an id or a version with another schema, or if there
/// is one of the [`OBSTACLES`] that is not `ignored`.
///
/// # Errors
/// A registry is unavailable, or a right is missing.
pub async fn migrate(
    source: &Registry,
    destination: &Registry,
    dry_run: bool,
    ignored: &[&str],
) -> Result<Report> {
    let in_source = |cause: RegistryError| error(cause.code, format!("the source: {cause}"));
    let wanted = Contents::read(source).await.map_err(in_source)?;
    let found = Contents::read(destination).await?;
    let subjects: BTreeSet<&str> = wanted.versions.keys().map(|it| it.0.as_str()).collect();
    let mut report = Report {
        subjects: subjects.len(),
        versions: wanted.versions.len(),
        changed_versions: differing(&wanted, &found).len(),
        problems: conflicts(&wanted, &found),
        ..Report::default()
    };
    if subjects.len() == APICURIO_MAX_SUBJECTS {
        let what = format!(
            "the source lists exactly {APICURIO_MAX_SUBJECTS} subjects and may have more: if it is \
             Apicurio, raise its ccompat.max-subjects"
        );
        report.add_obstacle(SUBJECTS, what, ignored);
    }
    if !report.problems.is_empty() {
        return Ok(report);
    }
    let default_mode = Settings::read(source, "").await.map_err(in_source)?.mode;
    let mut scopes = subjects;
    scopes.extend(wanted.highest_ids.keys().map(String::as_str).chain([""]));
    let mut settings = Vec::new();
    for scope in scopes {
        let mut own = Settings::read(source, scope).await.map_err(in_source)?;
        let before = Settings::read(destination, scope).await?;
        // A source that is frozen for the move does not freeze the destination. The mode IMPORT on
        // a subject is left from an interrupted run.
        own.mode.take_if(|it| !it.starts_with("READONLY") || default_mode.as_ref() == Some(&*it));
        own.mode = own.mode.or(before.mode.clone().filter(|it| scope.is_empty() || it != "IMPORT"));
        report.changed_settings += usize::from(!own.is_met_by(&before));
        for (name, value) in &own.config {
            if let Err(error) = api::other_setting(name, value) {
                report.add_obstacle(SETTINGS, format!("{}: {error}", label(scope)), ignored);
            }
        }
        settings.push((scope, own));
    }
    if dry_run || !report.problems.is_empty() {
        return Ok(report);
    }
    let refusals = copy_versions(destination, &wanted, &found).await?;
    for (scope, own) in settings {
        if !copy_settings(destination, scope, &own).await? {
            report.problems.push(format!("{}: the level or the mode differs", label(scope)));
        }
    }
    let found = Contents::read(destination).await?;
    for (place, _) in differing(&wanted, &found) {
        let reason =
            refusals.get(place).map_or("it reads back differently", |it| it.message.as_str());
        report.problems.push(format!("version {} of {}: {reason}", place.1, place.0));
    }
    let extra = found.versions.keys().filter(|it| !wanted.versions.contains_key(*it)).count();
    if extra > 0 {
        report.warnings.push(format!("versions that only the destination has, and keeps: {extra}"));
    }
    Ok(report)
}

fn label(scope: &str) -> &str {
    if scope.is_empty() { "the defaults" } else { scope }
}

/// The versions of `wanted` that `found` lacks or has otherwise, each after its references.
fn differing<'a>(wanted: &'a Contents, found: &Contents) -> Vec<(&'a Place, &'a Entry)> {
    let mut all = wanted.in_dependency_order();
    all.retain(|&(place, entry)| {
        !found
            .versions
            .get(place)
            .is_some_and(|it| it.deleted == entry.deleted && it.is_same(entry))
    });
    all
}

fn conflicts(wanted: &Contents, found: &Contents) -> Vec<String> {
    let ids = found.versions.iter().map(|(place, it)| ((subject::split(&place.0).0, it.id), it));
    let by_id: BTreeMap<_, _> = ids.collect();
    let conflicts = wanted.versions.iter().filter_map(|(place, entry)| {
        let (name, number) = place;
        let same_id = by_id.get(&(subject::split(name).0, entry.id)).copied();
        found.versions.get(place).or(same_id).filter(|it| !it.is_same(entry))?;
        Some(format!(
            "version {number} of {name}: the destination uses that version or its id {} otherwise",
            entry.id
        ))
    });
    conflicts.collect()
}

/// Only one subject enters the mode, so that the others stay in service.
fn import_mode(name: &str, highest_id: Option<i32>) -> Call {
    api::SET_MODE.of(name).with("force", true).body(json!({"mode": "IMPORT", "maxId": highest_id}))
}

/// Returns why the destination has refused some versions.
async fn copy_versions<'a>(
    destination: &Registry,
    wanted: &'a Contents,
    found: &Contents,
) -> Result<BTreeMap<&'a Place, RegistryError>> {
    // First, so that a registration in the destination takes none of the source's ids meanwhile.
    for (context, highest) in &wanted.highest_ids {
        if found.highest_ids.get(context) < Some(highest)
            && let Some((name, _)) =
                wanted.versions.keys().find(|it| subject::split(&it.0).0 == context)
        {
            retried(destination, import_mode(name, Some(*highest))).await?;
        }
    }
    let changes = differing(wanted, found);
    let registrations = changes.iter().map(|&(place, entry)| {
        let mut body = json!(entry.definition);
        body["id"] = entry.id.into();
        body["version"] = place.1.into();
        body["guid"] = json!(entry.guid);
        if let Some(descriptor) = &entry.descriptor {
            body[api::DESCRIPTOR] = descriptor.clone();
        }
        body["metadata"] = entry.metadata.clone();
        body["ruleSet"] = entry.rule_set.clone();
        (place, api::REGISTER.of(&place.0).with("deleted", true).body(body))
    });
    let deletions = changes
        .iter()
        .rev()
        .filter(|it| it.1.deleted)
        .map(|&(place, _)| (place, api::DELETE_VERSION.of(&place.0).with("version", place.1)));
    let mut importing = BTreeSet::new();
    let mut refusals = BTreeMap::<&Place, RegistryError>::new();
    for (place, call) in registrations.chain(deletions) {
        if refusals.contains_key(place) {
            continue;
        }
        if importing.insert(&place.0) {
            retried(destination, import_mode(&place.0, None)).await?;
        }
        match retried(destination, call).await {
            Err(cause) if cause.is_retriable() => return Err(cause),
            Err(cause) => _ = refusals.insert(place, cause),
            Ok(_) => {}
        }
    }
    Ok(refusals)
}

/// Sets the level, ends the mode IMPORT, and returns whether both read back as wanted.
async fn copy_settings(destination: &Registry, scope: &str, wanted: &Settings) -> Result<bool> {
    let found = Settings::read(destination, scope).await?;
    if wanted.is_met_by(&found) {
        return Ok(true);
    }
    let set_mode = |mode: &str| {
        let call = scoped(scope, &api::SET_GLOBAL_MODE, &api::SET_MODE);
        call.with("force", true).body(json!({"mode": mode}))
    };
    // The level cannot change in a read-only mode, which a subject may inherit.
    let is_writable = matches!(found.mode.as_deref(), Some("IMPORT" | "READWRITE"));
    if !is_writable {
        retried(destination, set_mode("IMPORT")).await?;
    }
    let mut config = wanted.flags();
    if let Some(level) = wanted.level() {
        config.insert("compatibility".to_owned(), level.into());
    }
    let level = if config.is_empty() {
        scoped(scope, &api::RESET_GLOBAL_LEVEL, &api::RESET_LEVEL)
    } else {
        scoped(scope, &api::SET_GLOBAL_LEVEL, &api::SET_LEVEL).body(Value::Object(config))
    };
    let outcome = or_default::<Value>(destination, level).await;
    let reset_mode = scoped(scope, &api::RESET_GLOBAL_MODE, &api::RESET_MODE);
    retried(destination, wanted.mode.as_deref().map_or(reset_mode, set_mode)).await?;
    outcome?;
    Ok(wanted.is_met_by(&Settings::read(destination, scope).await?))
}
