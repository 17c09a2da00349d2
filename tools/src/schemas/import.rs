//! `ottla schemas import`.

use ottla_registry::Registry;
use ottla_registry::migration::migrate;
use serde_json::json;

use super::{Outcome, connection};
use crate::kit::{ParsedArgs, Properties, Stop};

pub(super) async fn run(given: &ParsedArgs, destination: &Registry) -> Outcome {
    given.require(&["from"])?;
    // The destination's login must not be sent to the source.
    let properties = given.value("from-config")?.map(Properties::file).transpose()?;
    let url = given.value("from")?.unwrap_or_default();
    let source = connection::remote(url, &properties.unwrap_or_default())?;
    let dry_run = given.has("dry-run");
    let ignored = given.values("ignore");
    let report = migrate(&source, destination, dry_run, &ignored).await.map_err(Stop::error)?;
    let mut lines = vec![
        format!("Subjects in the source: {}", report.subjects),
        format!("Versions in the source: {}", report.versions),
        format!("Versions to copy:       {}", report.changed_versions),
        format!("Settings to copy:       {}", report.changed_settings),
    ];
    lines.extend(report.warnings.iter().map(|it| format!("Warning: {it}")));
    lines.extend(report.problems.iter().map(|it| format!("Problem: {it}")));
    let place = given.context_suffix();
    lines.push(match (report.problems.is_empty(), dry_run) {
        (false, _) => format!("The registry{place} does not match the source."),
        (true, true) => "Nothing was changed, because of --dry-run.".to_owned(),
        (true, false) => format!("Verified: the registry{place} has every version, id and level."),
    });
    Ok((json!(report), lines.join("\n")))
}
