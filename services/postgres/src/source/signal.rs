//! Requests for a snapshot: Debezium's signals from a table or a topic, and our own setting.

use ottla_connect::Result;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::catalog::Relation;
use super::column::Cell;
use super::filter::Patterns;
use super::settings::{REQUEST, SIGNAL_CHANNELS};
use super::task::Task;

/// The requests that have taken effect. `ottla connect snapshot` reads this in the offsets.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Handled {
    /// The last value of `ottla.snapshot.request`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) request: Option<String>,
    /// Its entries that matched no captured table.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unmatched: Vec<String>,
    /// The next offset in the signal topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    signal_offset: Option<i64>,
}

/// Makes a snapshot of the `wanted` tables due, and returns the entries that match none.
async fn request(task: &mut Task<'_>, wanted: &Patterns) -> Result<Vec<String>> {
    let mut paths = Vec::new();
    for table in task.tables().await? {
        if table.is_captured && wanted.matches(&table.path()) {
            tracing::info!(table = table.quoted, "a snapshot was requested");
            task.state.invalidate(table.oid);
            paths.push(table.path());
        }
    }
    Ok(wanted.unmatched(&paths).into_iter().map(str::to_owned).collect())
}

/// Whether the setting holds a new request for a captured table.
pub(super) async fn is_pending(task: &mut Task<'_>) -> Result<bool> {
    let settings = task.settings;
    Ok(settings.config.get(REQUEST) != task.state.position.signals.request.as_deref()
        && task
            .tables()
            .await?
            .iter()
            .any(|it| it.is_captured && settings.requested.matches(&it.path())))
}

pub(super) async fn read_setting(task: &mut Task<'_>) -> Result<()> {
    let settings = task.settings;
    let value = settings.config.get(REQUEST);
    if value.is_some() && value != task.state.position.signals.request.as_deref() {
        task.state.position.signals.unmatched = request(task, &settings.requested).await?;
        task.state.position.signals.request = value.map(str::to_owned);
        task.state.commit(task.context).await?;
    }
    Ok(())
}

/// Executes an insert into the signal table, whose columns are an id, a type and data.
pub(super) async fn read_row(task: &mut Task<'_>, table: &Relation, row: &[Cell]) -> Result<()> {
    let text = |name: &str, usual: usize| {
        row.get(table.position(name).unwrap_or(usual)).and_then(Cell::text).unwrap_or_default()
    };
    let data: Value = text("data", 2).parse().unwrap_or_default();
    execute(task, text("type", 1), &data).await
}

/// Executes the new records of the signal topic whose key is the `topic.prefix`.
pub(super) async fn read_topic(task: &mut Task<'_>) -> Result<()> {
    let settings = task.settings;
    if !settings.config.list(SIGNAL_CHANNELS).contains(&"kafka") {
        return Ok(());
    }
    let default = format!("{}-signal", settings.prefix());
    let topic = settings.config.get("signal.kafka.topic").unwrap_or(&default);
    let next = &mut task.state.position.signals.signal_offset;
    for value in task.context.read_signals(topic, settings.prefix(), next).await? {
        let signal: Value = serde_json::from_slice(&value).unwrap_or_default();
        execute(task, signal["type"].as_str().unwrap_or_default(), &signal["data"]).await?;
    }
    Ok(())
}

async fn execute(task: &mut Task<'_>, kind: &str, data: &Value) -> Result<()> {
    let failure = match kind {
        // A Debezium connector on the same table writes these for itself.
        "snapshot-window-open" | "snapshot-window-close" => return Ok(()),
        "log" => {
            tracing::info!("a signal says {}", data["message"]);
            None
        }
        "execute-snapshot" => match collections(data) {
            Ok(wanted) => {
                let unmatched = request(task, &wanted).await?;
                unmatched.first().map(|it| format!("{it} matches no captured table"))
            }
            Err(reason) => Some(reason),
        },
        _ => Some(format!("its type is '{kind}', not execute-snapshot or log")),
    };
    task.signal_failure = failure.map(|it| format!("the last signal has failed: {it:.300}"));
    Ok(())
}

fn collections(data: &Value) -> Result<Patterns, String> {
    let has_conditions = data["additional-conditions"].as_array().is_some_and(|it| !it.is_empty());
    if has_conditions || data["additional-condition"].is_string() {
        return Err("a snapshot reads whole tables, so remove additional-conditions".to_owned());
    }
    let names = Vec::<String>::deserialize(&data["data-collections"])
        .map_err(|_| "its data needs a JSON list in data-collections")?;
    Patterns::new("", &names.join(",").replace('"', "")).map_err(|it| it.message)
}
